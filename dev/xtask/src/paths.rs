//! Paths of the checkout and of the cache. The cache stays when the checkout is deleted.

use std::path::PathBuf;

use crate::run::Failure;

/// Directories that the tasks use.
#[derive(Debug)]
pub struct Paths {
    /// The root of the repository.
    pub checkout: PathBuf,
    /// `QUORATE_CACHE` if set, else `~/.cache/quorate`. Without a home directory, `.cache/quorate` in the checkout.
    pub cache: PathBuf,
    /// `CARGO_TARGET_DIR` if set, else `target` in the checkout.
    pub target: PathBuf,
}

impl Paths {
    /// Reads the directories from environment variables.
    pub fn find() -> Result<Paths, Failure> {
        let crate_dir = std::env::var_os("CARGO_MANIFEST_DIR").map(PathBuf::from);
        let checkout = crate_dir.as_deref().and_then(|directory| directory.ancestors().nth(2));
        let checkout = checkout.ok_or_else(|| Failure("run this tool with `cargo xtask`".into()))?.to_path_buf();
        let home = std::env::var_os("HOME").filter(|home| !home.is_empty()).map(PathBuf::from);
        let cache = match std::env::var_os("QUORATE_CACHE") {
            Some(cache) => PathBuf::from(cache),
            None => home.unwrap_or_else(|| checkout.clone()).join(".cache/quorate"),
        };
        let target = checkout.join(std::env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into()));
        Ok(Paths { checkout, cache, target })
    }

    /// Returns the directory that contains copies of our binaries.
    pub fn bin(&self) -> PathBuf {
        self.checkout.join("bin")
    }

    /// Returns the directory of the binaries of `cargo build`, which tests use.
    pub fn development(&self) -> PathBuf {
        self.target.join("debug")
    }

    /// Returns the directory with links to the archives of container images.
    pub fn images(&self) -> PathBuf {
        self.checkout.join("bin/images")
    }

    /// Returns the directory with the files of a release.
    pub fn release(&self) -> PathBuf {
        self.checkout.join("bin/release")
    }

    /// Returns the directory with scripts that run binaries for another architecture.
    pub fn emulated(&self) -> PathBuf {
        self.checkout.join("bin/emulated")
    }

    /// Returns the directory with links to the test clients in other languages.
    pub fn clients(&self) -> PathBuf {
        self.checkout.join("bin/clients")
    }

    /// Returns the directory with links to the third-party tools.
    pub fn tools(&self) -> PathBuf {
        self.checkout.join("bin/tools")
    }
}
