//! Packs the Helm charts. `helm package` would write the time of the build into them.

use super::{Release, archive};
use crate::files;
use crate::paths::Paths;
use crate::run::Failure;

/// Packs every chart in `charts/`. They refer to the images that are tagged with the release's version, and have no
/// registry until `dev/scripts/publish` sets one.
pub(super) fn pack(paths: &Paths, release: &Release) -> Result<(), Failure> {
    let charts = paths.checkout.join("charts");
    for chart in files::names(&charts)? {
        let file = release.dir.join(format!("{chart}-{}.tgz", release.version));
        archive::pack(paths, release, &charts, &chart, &file)?;
    }
    Ok(())
}
