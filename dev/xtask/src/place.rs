//! Paths of the checkout and of the cache. The cache stays when the checkout is deleted.

use std::path::{Path, PathBuf};

use crate::run::Failure;

/// Folders that the tasks use.
#[derive(Debug)]
pub struct Place {
    /// The root of the repository.
    pub checkout: PathBuf,
    /// `QUORATE_CACHE` if set, else `~/.cache/quorate`. Without a home folder, `.cache/quorate` in the checkout.
    pub cache: PathBuf,
    /// `CARGO_TARGET_DIR` if set, else `target` in the cache.
    pub target: PathBuf,
}

impl Place {
    /// Reads the folders from environment variables.
    pub fn find() -> Result<Place, Failure> {
        // Read at run time, not compiled in: another checkout with the same target folder may have built this program.
        let crate_dir = std::env::var_os("CARGO_MANIFEST_DIR").map(PathBuf::from);
        let checkout = crate_dir.as_deref().and_then(Path::parent);
        let checkout = checkout.ok_or_else(|| Failure("start this program with `cargo xtask`".into()))?.to_path_buf();
        let home = std::env::var_os("HOME").filter(|home| !home.is_empty()).map(PathBuf::from);
        let cache = match std::env::var_os("QUORATE_CACHE") {
            Some(cache) => PathBuf::from(cache),
            None => home.unwrap_or_else(|| checkout.clone()).join(".cache/quorate"),
        };
        let target = std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| cache.join("target"), PathBuf::from);
        Ok(Place { checkout, cache, target })
    }

    /// Returns the folder that contains copies of our binaries.
    pub fn bin(&self) -> PathBuf {
        self.checkout.join("bin")
    }

    /// Returns the folder with links to the archives of container images.
    pub fn images(&self) -> PathBuf {
        self.checkout.join("bin/images")
    }

    /// Returns the folder with the files of a release.
    pub fn release(&self) -> PathBuf {
        self.checkout.join("bin/release")
    }

    /// Returns the folder with scripts that run binaries for another processor.
    pub fn emulated(&self) -> PathBuf {
        self.checkout.join("bin/emulated")
    }

    /// Returns the folder with links to the test programs in other languages.
    pub fn clients(&self) -> PathBuf {
        self.checkout.join("bin/clients")
    }

    /// Returns the folder with links to the foreign tools.
    pub fn tools(&self) -> PathBuf {
        self.checkout.join("bin/tools")
    }
}
