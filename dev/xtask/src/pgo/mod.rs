//! Builds the server of a release, with link-time optimisation (LTO) and profile-guided optimisation (PGO).
//!
//! An instrumented server runs the [`training`] load on a [`cluster`], and counts its branches and calls. A second
//! build optimises for that profile. The counts differ from run to run, so a release includes its profile.
//!
//! A profile names functions by their symbols. These depend on the target, the features and cargo's profile settings,
//! but not on `rustflags`. So the two builds may differ only in `rustflags`.

mod cluster;
mod training;

use std::path::{Path, PathBuf};

use sha2::{Digest, Sha256};

use crate::arch::{self, Arch};
use crate::paths::Paths;
use crate::prerequisite::tools;
use crate::run::{self, Failure};
use crate::{build, files};

/// Flags of the instrumented build. The `cfg` makes the server write its counters when it stops. rustc adds the
/// counters before LTO, so LTO would only take time.
const INSTRUMENTED: [&str; 5] =
    ["-Cprofile-generate", "--cfg=profile_generate", "-Clto=off", "-Clinker-plugin-lto=no", "-Cembed-bitcode=no"];

/// Flags of the optimised build for x86-64. On arm64, rustc and GNU ld do the same by default.
const OPTIMISED_X86: [&str; 3] = [
    // Keeps hot functions together, and cold ones apart.
    "-Clink-arg=-Wl,-z,keep-text-section-prefix",
    // With full RELRO, rustc calls C functions such as the allocator's indirectly, through the GOT. So only the linker
    // is asked for it.
    "-Crelro-level=partial",
    "-Clink-arg=-Wl,-z,now",
];

/// Builds the server for this machine, and copies it and its profile to `bin/`.
pub fn build(paths: &Paths, profiles: &Profiles) -> Result<(), Failure> {
    let server = Server { paths, arch: Arch::HOST, commit: None };
    build::install(paths, &server.build(profiles, &paths.bin())?)
}

/// The profiles of an earlier build.
#[derive(Debug, Default)]
pub struct Profiles(Vec<(Arch, Vec<u8>)>);

impl Profiles {
    /// Reads the profiles in `dir`, if there is one. They are kept in memory, because a release may empty `dir`.
    pub fn read(dir: Option<&Path>) -> Result<Profiles, Failure> {
        let Some(dir) = dir else { return Ok(Profiles::default()) };
        let mut profiles = Vec::new();
        for arch in Arch::ALL {
            let path = dir.join(file_name(arch));
            if path.exists() {
                profiles.push((arch, files::read_bytes(&path)?));
            }
        }
        if profiles.is_empty() {
            let names = Arch::ALL.map(file_name).join(" or ");
            return Err(Failure(format!("{} has no {names}: name the directory of a release", dir.display())));
        }
        Ok(Profiles(profiles))
    }

    fn get(&self, arch: Arch) -> Option<&[u8]> {
        self.0.iter().find(|(other, _)| *other == arch).map(|(_, profile)| profile.as_slice())
    }
}

fn file_name(arch: Arch) -> String {
    format!("quorate-{}.profdata", arch.debian_name())
}

/// The `etcd` binary to build.
pub struct Server<'a> {
    pub paths: &'a Paths,
    pub arch: Arch,
    /// The commit that the binary reports.
    pub commit: Option<&'a str>,
}

impl Server<'_> {
    /// Builds the optimised binary, and returns its path. Writes the profile that it used to `dir`.
    pub fn build(&self, profiles: &Profiles, dir: &Path) -> Result<PathBuf, Failure> {
        let profile = match profiles.get(self.arch) {
            Some(profile) => Some(profile.to_vec()),
            None if self.arch == Arch::HOST => Some(self.train()?),
            None => None,
        };
        let mut flags = arch::remap_flags(self.paths);
        if self.arch == Arch::X86 {
            flags.extend(OPTIMISED_X86.map(str::to_owned));
        }
        if let Some(profile) = profile {
            files::write(&dir.join(file_name(self.arch)), &profile)?;
            // Named by its content, so that cargo compiles the dependencies again only for another profile.
            let path = self.paths.target.join(format!("pgo/{}.profdata", run::hex(&Sha256::digest(&profile)[..8])));
            if !files::read_bytes(&path).is_ok_and(|stored| stored == profile) {
                files::write(&path, &profile)?;
            }
            // The `cfg` makes the server log that it is this build.
            flags.extend([format!("-Cprofile-use={}", path.display()), "--cfg=profile_use".to_owned()]);
        } else {
            eprintln!("pgo: this machine can't train the server for {}, so it gets only LTO", self.arch.name());
        }
        self.compile(&flags)
    }

    /// Builds and trains an instrumented binary, and returns its profile.
    fn train(&self) -> Result<Vec<u8>, Failure> {
        let paths = self.paths;
        let mut merge = run::command(paths, llvm_profdata(paths)?, &["merge", "--output"]);
        tools::build(paths, &["etcd", "etcd-tools"])?;
        // Without `--remap-path-prefix`, cargo names its files by the flags. The optimised build then doesn't overwrite
        // them.
        let binary = self.compile(&INSTRUMENTED.map(str::to_owned))?;

        let dir = paths.target.join("pgo/training");
        let _ = std::fs::remove_dir_all(&dir); // A failed run leaves its logs here.
        let (counters, merged) = (dir.join("counters"), dir.join("merged"));
        training::run(paths, &binary, &dir, &counters)
            .map_err(|Failure(text)| Failure(format!("{text}\nThe logs are in {}", dir.display())))?;
        merge.arg(&merged).arg(&counters);
        run::run(merge)?;
        let profile = files::read_bytes(&merged)?;
        files::remove_dir(&dir)?;
        Ok(profile)
    }

    fn compile(&self, flags: &[String]) -> Result<PathBuf, Failure> {
        let mut cargo = self.arch.static_build(self.paths, &["rustc", "--profile=pgo"], flags)?;
        cargo.args(["--package=quorate-server", "--bin=etcd", "--message-format=json-render-diagnostics"]);
        // rustc keeps unused sections in an instrumented binary. Some refer to parts of RocksDB that we don't compile.
        cargo.args(["--", "-Clink-arg=-Wl,--gc-sections"]);
        cargo.envs(self.commit.map(|commit| (build::COMMIT_VARIABLE, commit)));
        build::executables(&run::output(cargo)?).pop().ok_or_else(|| Failure("cargo built no binary".into()))
    }
}

/// Returns the path of `llvm-profdata`, and installs it if it is missing. It must be of rustc's LLVM version.
fn llvm_profdata(paths: &Paths) -> Result<PathBuf, Failure> {
    let libraries = run::output(run::command(paths, "rustc", &["--print=target-libdir"]))?;
    let tool = Path::new(libraries.trim()).with_file_name("bin/llvm-profdata");
    if tool.exists() {
        return Ok(tool);
    }
    let version = run::output(run::command(paths, "rustc", &["--version", "--verbose"]))?;
    if let Some(packaged) = debian_profdata(&version).filter(|tool| run::succeeds(&[tool, "--version"])) {
        return Ok(packaged.into());
    }
    run::run(run::command(paths, "rustup", &["component", "add", "llvm-tools"]))?;
    Ok(tool)
}

/// Returns Debian's name for the `llvm-profdata` that fits this output of `rustc --version --verbose`.
fn debian_profdata(version: &str) -> Option<String> {
    let (major, _) = version.split_once("LLVM version: ")?.1.split_once('.')?;
    Some(format!("llvm-profdata-{major}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn profile_applies_only_to_its_architecture() {
        let dir = tempfile::tempdir().unwrap();
        files::write(&dir.path().join("quorate-arm64.profdata"), "counts").unwrap();
        let profiles = Profiles::read(Some(dir.path())).unwrap();
        assert_eq!(profiles.get(Arch::Arm), Some(&b"counts"[..]));
        assert_eq!(profiles.get(Arch::X86), None);
    }

    #[test]
    fn debian_tool_has_major_version_of_llvm() {
        assert_eq!(debian_profdata("release: 1.95.0\nLLVM version: 22.1.2\n").unwrap(), "llvm-profdata-22");
        assert_eq!(debian_profdata("release: 1.95.0\n"), None);
    }

    #[test]
    fn directory_without_profiles_is_rejected() {
        let dir = tempfile::tempdir().unwrap();
        let Failure(text) = Profiles::read(Some(dir.path())).unwrap_err();
        assert!(text.contains("has no quorate-amd64.profdata or quorate-arm64.profdata"), "{text}");
    }
}
