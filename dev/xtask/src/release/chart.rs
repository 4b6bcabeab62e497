//! Packs the Helm charts. `helm package` would write the time of the build into them.

use super::{Release, parcel};
use crate::place::Place;
use crate::run::Failure;

/// Charts in the directory `charts`. Their images have the version of the release as tag, like those in the image layout.
pub(super) const CHARTS: [&str; 2] = ["quorate-operator", "etcd-cluster"];

pub(super) fn pack(place: &Place, release: &Release) -> Result<(), Failure> {
    for chart in CHARTS {
        let file = release.folder.join(format!("{chart}-{}.tgz", release.version));
        parcel::pack(place, release, &place.checkout.join("charts"), chart, &file)?;
    }
    Ok(())
}
