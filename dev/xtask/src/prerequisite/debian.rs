//! Bootstraps a Debian root file system, in which tests install our package.

use crate::place::Place;
use crate::prerequisite::{clients, earlier};
use crate::release;
use crate::run::{self, Failure};

/// Downloads Debian unless the cache has it, and links the directory in `bin/tools/`.
pub fn build(place: &Place) -> Result<(), Failure> {
    let folder = clients::complete(place.cache.join("tools/debian-bookworm"), |folder| {
        // The tests install our package without a network, so everything that it depends on is here.
        let options = ["--variant=minbase", "--include=adduser,systemd,systemd-sysv", "bookworm"];
        let mut debootstrap = run::command(place, "debootstrap", &options);
        debootstrap.arg(folder.join("root")).args(mirror(place));
        run::run(debootstrap)
    })?;
    run::link(&folder.join("root"), &place.tools(), "debian")
}

/// Returns the mirror that this machine's apt uses for the same Debian release. Without one, debootstrap uses its
/// default.
fn mirror(place: &Place) -> Option<String> {
    let wanted = ["--format=$(REPO_URI)", "Created-By: Packages", "Origin: Debian", "Codename: bookworm"];
    let mut targets = run::command(place, "apt-get", &["indextargets"]);
    targets.args(wanted);
    // Only apt understands other URI schemes, such as mirror lists.
    run::output(targets).ok()?.lines().find(|address| address.starts_with("http")).map(str::to_owned)
}

/// Builds a package of an earlier release in `bin/tools/`.
pub fn earlier(place: &Place) -> Result<(), Failure> {
    release::package(place, &earlier::programs(place)?, "0.0.1", &place.tools())
}
