//! Installs schemathesis, which tests an HTTP API from its OpenAPI description. It runs in a Python environment in the
//! cache, and all of its packages are pinned with hashes.

use crate::paths::Paths;
use crate::prerequisite::clients;
use crate::run::{self, Failure};

const NAME: &str = "schemathesis";

/// Installs schemathesis unless the cache has it, and links it in `bin/tools/`.
pub fn build(paths: &Paths) -> Result<(), Failure> {
    let sources = paths.checkout.join("e2e").join(NAME);
    let dir = paths.cache.join("tools").join(format!("{NAME}-{}", clients::cache_key(&sources)?));
    let built = clients::build_once(dir, |dir| clients::create_venv(paths, &sources, dir))?;
    run::link(&built.join("environment/bin").join(NAME), &paths.tools(), NAME)
}
