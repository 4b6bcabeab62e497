//! Installs schemathesis, which tests an HTTP API from its OpenAPI description. It runs in a Python environment in the
//! cache, and all of its packages are pinned with hashes.

use crate::place::Place;
use crate::prerequisite::clients;
use crate::run::{self, Failure};

const NAME: &str = "schemathesis";

/// Installs schemathesis unless the cache has it, and links it in `bin/tools/`.
pub fn build(place: &Place) -> Result<(), Failure> {
    let sources = place.checkout.join("e2e").join(NAME);
    let folder = place.cache.join("tools").join(format!("{NAME}-{}", clients::key(&sources)?));
    let built = clients::complete(folder, |folder| clients::environment(place, &sources, folder))?;
    run::link(&built.join("environment/bin").join(NAME), &place.tools(), NAME)
}
