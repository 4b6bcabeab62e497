//! Processors that our programs are built for. All builds have the same description: the flags in `.cargo/config.toml`, the RocksDB of
//! `scripts/build-rocksdb`, and for another processor than this machine's the compilers of Debian.

use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use clap::ValueEnum;

use crate::build;
use crate::files;
use crate::place::Place;
use crate::run::{self, Failure};

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Processor {
    #[value(name = "x86_64")]
    X86,
    #[value(name = "aarch64")]
    Arm,
}

impl Processor {
    pub const ALL: [Processor; 2] = [Processor::X86, Processor::Arm];

    /// Returns the name that the kernel, GCC and Rust use.
    pub fn name(self) -> &'static str {
        match self {
            Processor::X86 => "x86_64",
            Processor::Arm => "aarch64",
        }
    }

    /// Returns the name that Debian, Go and container images use.
    pub fn architecture(self) -> &'static str {
        match self {
            Processor::X86 => "amd64",
            Processor::Arm => "arm64",
        }
    }

    /// Returns true if this machine has such a processor.
    pub fn is_here(self) -> bool {
        self.name() == std::env::consts::ARCH
    }

    /// Returns the command `cargo build` for this processor, and prepares everything that it needs.
    pub fn build(self, place: &Place) -> Result<Command, Failure> {
        let mut build = run::cargo(place, &["build"]);
        if self.is_here() {
            return Ok(build);
        }
        let name = self.name();
        let triple = format!("{name}-unknown-linux-gnu");
        let script = |script: &str| place.checkout.join("scripts").join(script);
        run::run(run::command(place, script("install-packages"), &["release", name]))?;
        run::run(run::command(place, script("build-rocksdb"), &[name]))?;
        let rustc = run::output(run::command(place, script("rustc-for"), &[name]))?;
        let rocksdb = std::env::var("ROCKSDB_LIB_DIR").map_err(|_| Failure("call this task through make".into()))?;
        // This compiler may be newer than the one that `etcd --version` names by default.
        let version = run::output(run::command(place, rustc.trim(), &["--version"]))?;
        build.envs(version.split(' ').nth(1).map(|number| ("QUORATE_RUSTC_VERSION", number)));
        build.env("RUSTC", rustc.trim()).env("ROCKSDB_LIB_DIR", format!("{rocksdb}-{name}"));
        build.env(
            format!("CARGO_TARGET_{}_LINKER", triple.to_uppercase().replace('-', "_")),
            format!("{name}-linux-gnu-gcc"),
        );
        // RocksDB's interface is read by libclang, which looks for the C library's headers only where this machine has its own.
        let headers = format!("-isystem /usr/{name}-linux-gnu/include");
        build.env(format!("BINDGEN_EXTRA_CLANG_ARGS_{}", triple.replace('-', "_")), headers);
        build.args(["--target", &triple]);
        Ok(build)
    }
}

/// Builds the server and its tools for another processor than this machine's, and puts scripts into `bin/emulated/` that run them with qemu.
pub fn emulated(place: &Place) -> Result<(), Failure> {
    let Some(other) = Processor::ALL.into_iter().find(|processor| !processor.is_here()) else { return Ok(()) };
    for program in build::compile(place, other.build(place)?, &["etcd", "etcdctl", "etcdutl"])? {
        let script = place.emulated().join(program.file_name().unwrap_or_default());
        files::write(
            &script,
            format!("#!/bin/sh\nexec qemu-{}-static '{}' \"$@\"\n", other.name(), program.display()),
        )?;
        std::fs::set_permissions(&script, std::fs::Permissions::from_mode(0o755))
            .map_err(Failure::io(format!("setting the mode of {}", script.display())))?;
    }
    Ok(())
}
