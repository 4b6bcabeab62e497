//! Installs Azurite, Microsoft's emulator of Azure's storage, with npm. All of its packages are pinned with hashes. Don't upgrade it: the next release sends telemetry.

use crate::place::Place;
use crate::prerequisite::clients;
use crate::run::{self, Failure};

const NAME: &str = "azurite";

/// Installs Azurite unless the cache has it, and links its blob server in `bin/tools/`.
pub fn build(place: &Place) -> Result<(), Failure> {
    let sources = place.checkout.join("e2e").join(NAME);
    let folder = place.cache.join("tools").join(format!("{NAME}-{}", clients::key(&sources)?));
    let built = clients::complete(folder, |folder| clients::packages(place, &sources, folder))?;
    run::link(&built.join("node_modules/.bin/azurite-blob"), &place.tools(), "azurite-blob")
}
