//! The architectures that releases are built for, and the settings of a release build.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use clap::ValueEnum;

use crate::build::{self, Build};
use crate::files;
use crate::paths::Paths;
use crate::run::{self, Failure};

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Arch {
    #[value(name = "x86_64")]
    X86,
    #[value(name = "aarch64")]
    Arm,
}

impl Arch {
    pub const ALL: [Arch; 2] = [Arch::X86, Arch::Arm];
    /// The architecture of this machine.
    pub const HOST: Arch = if cfg!(target_arch = "aarch64") { Arch::Arm } else { Arch::X86 };

    /// Returns the name that the kernel, GCC and Rust use.
    pub fn name(self) -> &'static str {
        match self {
            Arch::X86 => "x86_64",
            Arch::Arm => "aarch64",
        }
    }

    /// Returns the name that Debian, Go and container images use.
    pub fn debian_name(self) -> &'static str {
        match self {
            Arch::X86 => "amd64",
            Arch::Arm => "arm64",
        }
    }

    /// Returns a cargo command that builds static binaries of this architecture, and installs what it needs.
    pub fn static_build(self, paths: &Paths, arguments: &[&str], rustflags: &[String]) -> Result<Command, Failure> {
        let name = self.name();
        let triple = format!("{name}-unknown-linux-gnu");
        let mut build = run::cargo(paths, arguments);
        build.args(["--target", &triple]);
        let mut compiler = "c++".to_owned();
        if self != Arch::HOST {
            run::run(run::command(paths, paths.checkout.join("dev/scripts/install-packages"), &[name]))?;
            run::run(run::command(paths, "rustup", &["target", "add", &triple]))?;
            compiler = format!("{name}-linux-gnu-g++");
            build.arg(format!("--config=target.{triple}.linker='{name}-linux-gnu-gcc'"));
            // bindgen's libclang knows only the C headers of this machine.
            let headers = format!("-isystem /usr/{name}-linux-gnu/include");
            build.env(format!("BINDGEN_EXTRA_CLANG_ARGS_{}", triple.replace('-', "_")), headers);
        }
        // librocksdb-sys asks for a shared C++ library. The linker takes the static one if it finds that first.
        let libraries = paths.target.join(&triple).join("static");
        let cxx = run::output(run::command(paths, compiler, &["-print-file-name=libstdc++.a"]))?;
        run::link(Path::new(cxx.trim()), &libraries, "libstdc++.a")?;

        let mut flags = vec!["-Ctarget-feature=+crt-static".to_owned(), format!("-Lnative={}", libraries.display())];
        if self == Arch::Arm {
            // On arm64, Rust links with GNU ld, which scans each library once. libstdc++ comes after libc but needs its
            // symbols, so link libc again.
            flags.push("-Clink-arg=-Wl,-Bstatic,--start-group,-lc,-lgcc,-lgcc_eh,--end-group".to_owned());
        }
        flags.extend_from_slice(rustflags);
        // Cargo adds these to the flags of .cargo/config.toml. RUSTFLAGS would replace them.
        build.arg(format!("--config=target.{triple}.rustflags={}", serde_json::json!(flags)));
        Ok(build)
    }
}

/// Returns rustc's flags that replace the local paths in panic messages, for reproducible builds.
pub fn remap_flags(paths: &Paths) -> Vec<String> {
    let home = || std::env::home_dir().unwrap_or_default().join(".cargo");
    let cargo = std::env::var_os("CARGO_HOME").map_or_else(home, PathBuf::from);
    // The registry's directory is named after the crates.io mirror in use, so remap it too.
    let sources = cargo.join("registry/src");
    let registries = files::names(&sources).unwrap_or_default().into_iter().map(move |name| sources.join(name));
    let registries = registries.map(|path| (path, "cargo/registry/src/index.crates.io-1949cf8c6b5b557f"));
    let prefixes = [(cargo, "cargo"), (paths.target.clone(), "target")].into_iter().chain(registries);
    prefixes.map(|(from, to)| format!("--remap-path-prefix={}={to}", from.display())).collect()
}

/// Cross-compiles the server and its tools for the other architecture, and writes QEMU wrapper scripts to
/// `bin/emulated/`.
pub fn emulated(paths: &Paths) -> Result<(), Failure> {
    let Some(other) = Arch::ALL.into_iter().find(|arch| *arch != Arch::HOST) else {
        return Ok(());
    };
    for binary in build::compile(paths, Build::Release(other), &["etcd", "etcdctl", "etcdutl"])? {
        let script = paths.emulated().join(binary.file_name().unwrap_or_default());
        files::write(&script, format!("#!/bin/sh\nexec qemu-{}-static '{}' \"$@\"\n", other.name(), binary.display()))?;
        std::fs::set_permissions(&script, std::fs::Permissions::from_mode(0o755))
            .map_err(Failure::io(format!("setting the mode of {}", script.display())))?;
    }
    Ok(())
}
