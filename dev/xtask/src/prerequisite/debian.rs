//! Bootstraps a Debian root file system, in which tests install our package.

use crate::paths::Paths;
use crate::prerequisite::{clients, earlier};
use crate::release;
use crate::run::{self, Failure};

/// Debian packages to preinstall in the test containers, which can't download anything. Quorate's Debian package and
/// the commands in the manual need them.
const PACKAGES: [&str; 7] = ["adduser", "curl", "jq", "openssh-server", "openssl", "systemd", "systemd-sysv"];

/// Downloads Debian unless the cache has it, and links the directory in `bin/tools/`.
pub fn build(paths: &Paths) -> Result<(), Failure> {
    let cached = paths.cache.join(format!("tools/debian-bookworm+{}", PACKAGES.join("+")));
    let dir = clients::build_once(cached, |dir| {
        let options = ["--variant=minbase", &format!("--include={}", PACKAGES.join(",")), "bookworm"];
        let mut debootstrap = run::command(paths, "debootstrap", &options);
        debootstrap.arg(dir.join("root")).args(mirror(paths));
        run::run(debootstrap)
    })?;
    run::link(&dir.join("root"), &paths.tools(), "debian")
}

/// Returns the mirror that this machine's apt uses for the same Debian release. Without one, debootstrap uses its
/// default.
fn mirror(paths: &Paths) -> Option<String> {
    let wanted = ["--format=$(REPO_URI)", "Created-By: Packages", "Origin: Debian", "Codename: bookworm"];
    let mut targets = run::command(paths, "apt-get", &["indextargets"]);
    targets.args(wanted);
    // Accept only an HTTP or HTTPS mirror. debootstrap can't use apt's own URI schemes, such as the one for mirror
    // lists.
    run::output(targets).ok()?.lines().find(|address| address.starts_with("http")).map(str::to_owned)
}

/// Builds a package of an earlier release in `bin/tools/`.
pub fn earlier(paths: &Paths) -> Result<(), Failure> {
    release::package(paths, &earlier::binaries(paths)?, "0.0.1", &paths.tools())
}
