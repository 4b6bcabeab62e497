//! Packs the Helm charts. `helm package` would write the time of the build into them.

use super::{Release, archive};
use crate::paths::Paths;
use crate::run::Failure;

/// Charts in the directory `charts`. Their images have the version of the release as tag, like those in the image
/// layout.
pub(super) const CHARTS: [&str; 2] = ["quorate-operator", "etcd-cluster"];

pub(super) fn pack(paths: &Paths, release: &Release) -> Result<(), Failure> {
    for chart in CHARTS {
        let file = release.dir.join(format!("{chart}-{}.tgz", release.version));
        archive::pack(paths, release, &paths.checkout.join("charts"), chart, &file)?;
    }
    Ok(())
}
