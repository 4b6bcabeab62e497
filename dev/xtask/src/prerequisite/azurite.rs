//! Installs Azurite, Microsoft's emulator of Azure's storage, with npm. All of its packages are pinned with hashes.
//! Don't upgrade it: the next release sends telemetry.

use crate::paths::Paths;
use crate::prerequisite::clients;
use crate::run::{self, Failure};

const NAME: &str = "azurite";

/// Installs Azurite unless the cache has it, and links its blob server in `bin/tools/`.
pub fn build(paths: &Paths) -> Result<(), Failure> {
    let sources = paths.checkout.join("e2e").join(NAME);
    let dir = paths.cache.join("tools").join(format!("{NAME}-{}", clients::cache_key(&sources)?));
    let built = clients::build_once(dir, |dir| clients::npm_install(paths, &sources, dir))?;
    run::link(&built.join("node_modules/.bin/azurite-blob"), &paths.tools(), "azurite-blob")
}
