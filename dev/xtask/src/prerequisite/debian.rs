//! Bootstraps a Debian root file system, in which tests install our package, and extracts Debian's binaries.

use std::path::PathBuf;

use crate::paths::Paths;
use crate::prerequisite::{clients, previous};
use crate::run::{self, Failure};
use crate::{files, release};

/// Debian packages to preinstall in the test containers, which can't download anything. Quorate's Debian package and
/// the commands in the manual need them.
const PACKAGES: [&str; 7] = ["adduser", "curl", "jq", "openssh-server", "openssl", "systemd", "systemd-sysv"];

const DEFAULT_MIRROR: &str = "http://deb.debian.org/debian";
const KEYRING: &str = "/usr/share/keyrings/debian-archive-keyring.gpg";

/// Downloads Debian unless the cache has it, and links the directory in `bin/tools/`.
pub fn build(paths: &Paths) -> Result<(), Failure> {
    let cached = paths.cache.join(format!("tools/debian-bookworm+{}", PACKAGES.join("+")));
    let dir = clients::build_once(cached, |dir| {
        let options = ["--variant=minbase", &format!("--include={}", PACKAGES.join(",")), "bookworm"];
        let mut debootstrap = run::command(paths, "debootstrap", &options);
        debootstrap.arg(dir.join("root")).arg(mirror(paths));
        run::run(debootstrap)
    })?;
    run::link(&dir.join("root"), &paths.tools(), "debian")
}

/// Extracts packages of Debian 12 into the cache unless it has them, and returns the directory of their binaries.
///
/// apt gets its own sources and package lists, so this needs no root, and works on other releases and on Ubuntu.
pub fn unpack(paths: &Paths, packages: &[&str]) -> Result<PathBuf, Failure> {
    let cached = paths.cache.join(format!("tools/bookworm-{}", packages.join("+")));
    let dir = clients::build_once(cached, |dir| {
        if !std::fs::exists(KEYRING).unwrap_or(false) {
            return Err(Failure(format!("{KEYRING} is missing: install debian-archive-keyring")));
        }
        let apt = dir.join("apt");
        files::create_dir(&apt.join("lists/partial"))?;
        files::write(&apt.join("debian.list"), format!("deb [signed-by={KEYRING}] {} bookworm main\n", mirror(paths)))?;
        for (action, arguments) in [("update", &[][..]), ("download", packages)] {
            let mut command = run::command(paths, "apt-get", &["--quiet", "-oDir::Etc::SourceList=/dev/null"]);
            command.args(["Etc::SourceParts", "State", "Cache"].map(|name| format!("-oDir::{name}={}", apt.display())));
            command.args(["-oDir::State::status=/dev/null", action]).args(arguments).current_dir(&apt);
            run::run(command)?;
        }
        for package in files::names(&apt)?.iter().filter(|name| name.ends_with(".deb")) {
            let mut extract = run::command(paths, "dpkg-deb", &["--extract"]);
            extract.arg(apt.join(package)).arg(dir);
            run::run(extract)?;
        }
        files::remove_dir(&apt)
    })?;
    Ok(dir.join("usr/bin"))
}

/// Returns the mirror that this machine's apt uses for the same Debian release, or else Debian's own.
fn mirror(paths: &Paths) -> String {
    let wanted = ["--format=$(REPO_URI)", "Created-By: Packages", "Origin: Debian", "Codename: bookworm"];
    let mut targets = run::command(paths, "apt-get", &["indextargets"]);
    targets.args(wanted);
    // Accept only an HTTP or HTTPS mirror. debootstrap can't use apt's own URI schemes, such as the one for mirror
    // lists.
    let addresses = run::output(targets).unwrap_or_default();
    addresses.lines().find(|address| address.starts_with("http")).unwrap_or(DEFAULT_MIRROR).to_owned()
}

/// Builds a package of the previous release in `bin/tools/`.
pub fn previous(paths: &Paths) -> Result<(), Failure> {
    release::package(paths, &previous::binaries(paths)?, "0.0.1", &paths.tools())
}
