//! Packs the Helm charts. `helm package` would write the time of the build into them.

use super::{Release, archive};
use crate::paths::Paths;
use crate::run::Failure;

/// The Helm charts to release, by their directory names in `charts/`. They refer to the images that are tagged with the
/// release's version.
pub(super) const CHARTS: [&str; 2] = ["quorate-operator", "etcd-cluster"];

pub(super) fn pack(paths: &Paths, release: &Release) -> Result<(), Failure> {
    for chart in CHARTS {
        let file = release.dir.join(format!("{chart}-{}.tgz", release.version));
        archive::pack(paths, release, &paths.checkout.join("charts"), chart, &file)?;
    }
    Ok(())
}
