//! Installs tools that are written in Python. Each has its own environment in the cache, and all of its packages are
//! pinned with hashes in `e2e/NAME/`.

use crate::paths::Paths;
use crate::prerequisite::clients;
use crate::run::{self, Failure};

/// Patroni manages PostgreSQL through etcd. schemathesis tests an HTTP API from its OpenAPI description.
pub const TOOLS: [&str; 2] = ["patroni", "schemathesis"];

pub fn build(paths: &Paths) -> Result<(), Failure> {
    TOOLS.iter().try_for_each(|name| install(paths, name))
}

/// Installs a tool unless the cache has it, and links it in `bin/tools/`.
pub fn install(paths: &Paths, name: &str) -> Result<(), Failure> {
    let sources = paths.checkout.join("e2e").join(name);
    let dir = paths.cache.join("tools").join(format!("{name}-{}", clients::cache_key(&sources)?));
    let built = clients::build_once(dir, |dir| clients::create_venv(paths, &sources, dir))?;
    run::link(&built.join("environment/bin").join(name), &paths.tools(), name)
}
