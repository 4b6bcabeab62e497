//! Builds the Debian package of the server and its tools from `dev/packaging/debian/`.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use super::Release;
use crate::files;
use crate::place::Place;
use crate::processor::Processor;
use crate::run::{self, Failure};

const PROGRAMS: [&str; 4] = ["etcd", "etcdctl", "etcdutl", "quorate-backup"];
/// Path of the conffile. Upgrades replace it only if the administrator hasn't changed it.
const SETTINGS: &str = "etc/default/quorate";
/// Files of `dev/packaging/debian/`, each with its path in the package.
const FILES: [(&str, &str); 5] = [
    ("quorate.service", "usr/lib/systemd/system/quorate.service"),
    ("quorate.default", SETTINGS),
    ("postinst", "DEBIAN/postinst"),
    ("prerm", "DEBIAN/prerm"),
    ("postrm", "DEBIAN/postrm"),
];

pub(super) fn package(
    place: &Place,
    release: &Release,
    processor: Processor,
    programs: &Path,
    licences: &str,
) -> Result<(), Failure> {
    // Debian Policy requires a package revision after the upstream version.
    let version = format!("{}-1", release.version);
    let root = release.folder.join("package");
    let _ = std::fs::remove_dir_all(&root);
    let sources = place.checkout.join("dev/packaging/debian");
    let mut bytes = 0;
    for program in PROGRAMS {
        bytes += files::copy(&programs.join(program), &root.join("usr/bin").join(program))?;
    }
    for (name, path) in FILES {
        files::copy(&sources.join(name), &root.join(path))?;
    }
    document(place, release, &version, &root.join("usr/share/doc/quorate"), licences)?;
    files::write(&root.join("DEBIAN/conffiles"), format!("/{SETTINGS}\n"))?;
    files::write(&root.join("DEBIAN/md5sums"), checksums(place, &root)?)?;
    let control = files::read(&sources.join("control"))?
        .replace("@VERSION@", &version)
        .replace("@ARCHITECTURE@", processor.architecture())
        .replace("@KIBIBYTES@", &bytes.div_ceil(1024).to_string());
    files::write(&root.join("DEBIAN/control"), control)?;

    let mut rights = run::command(place, "chmod", &["--recursive", "u=rwX,go=rX"]);
    rights.arg(&root);
    run::run(rights)?;
    // Settings may contain passwords.
    std::fs::set_permissions(root.join(SETTINGS), std::fs::Permissions::from_mode(0o600))
        .map_err(Failure::io("setting the mode of the settings"))?;
    let file = release.folder.join(format!("quorate_{version}_{}.deb", processor.architecture()));
    let mut build = run::command(place, "dpkg-deb", &["--root-owner-group", "-Zxz", "--build"]);
    // All files are newer than the commit, and dpkg-deb writes this time instead.
    build.arg(&root).arg(file).env("SOURCE_DATE_EPOCH", &release.time);
    run::run(build)?;
    files::remove_folder(&root)
}

/// Writes the copyright file and changelogs that Debian Policy requires.
fn document(place: &Place, release: &Release, version: &str, folder: &Path, licences: &str) -> Result<(), Failure> {
    let licence = files::read(&place.checkout.join("LICENSE"))?;
    let copyright = format!(
        "Quorate, from https://github.com/quorate/quorate\n\n{licence}\n\nThe binaries contain these components:\n\n{licences}"
    );
    files::write(&folder.join("copyright"), copyright)?;
    files::copy(&place.checkout.join("CHANGELOG.md"), &folder.join("changelog"))?;
    let date =
        run::output(run::command(place, "date", &["--utc", "--rfc-email", &format!("--date=@{}", release.time)]))?;
    let entry = format!(
        "quorate ({version}) stable; urgency=medium\n\n  * The changes are in changelog.gz.\n\n \
         -- Quorate maintainers <quorate@users.noreply.github.com>  {date}"
    );
    files::write(&folder.join("changelog.Debian"), entry)?;
    let mut gzip = run::command(place, "gzip", &["--no-name", "--best"]);
    gzip.arg(folder.join("changelog")).arg(folder.join("changelog.Debian"));
    run::run(gzip)
}

/// Returns the checksums by which `dpkg --verify` finds changed files.
fn checksums(place: &Place, root: &Path) -> Result<String, Failure> {
    let list = "find usr -type f -print0 | LC_ALL=C sort --zero-terminated | xargs --null md5sum";
    let mut sums = run::command(place, "sh", &["-c", list]);
    sums.current_dir(root);
    run::output(sums)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds a package of empty binaries.
    fn package_of_nothing(folder: &Path, version: &str) -> std::path::PathBuf {
        let place = Place::find().unwrap();
        for program in PROGRAMS {
            files::write(&folder.join("binaries").join(program), "").unwrap();
        }
        let release = Release { version: version.to_owned(), ..Release::for_test(folder) };
        package(&place, &release, Processor::Arm, &folder.join("binaries"), "none").unwrap();
        folder.join(format!("quorate_{version}-1_arm64.deb"))
    }

    fn told(arguments: &[&str], package: &Path) -> String {
        let output = std::process::Command::new("dpkg-deb").args(arguments).arg(package).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    #[test]
    fn package_is_reproducible() {
        let folders = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
        let [one, other] = folders.each_ref().map(|folder| package_of_nothing(folder.path(), "1.2.3"));
        assert_eq!(std::fs::read(one).unwrap(), std::fs::read(other).unwrap());
    }

    #[test]
    fn package_has_private_conffile_and_maintainer_scripts() {
        let folder = tempfile::tempdir().unwrap();
        let package = package_of_nothing(folder.path(), "1.2.3");
        assert_eq!(told(&["--info"], &package).matches("#!/bin/sh").count(), 3);
        assert_eq!(told(&["--field"], &package).lines().nth(1), Some("Version: 1.2.3-1"));
        assert!(told(&["--ctrl-tarfile"], &package).contains("./conffiles"));
        let content = told(&["--contents"], &package);
        for (mode, path) in [
            ("-rw------- ", " ./etc/default/quorate"),
            ("-rw-r--r-- ", " ./usr/bin/etcd"),
            ("-rw-r--r-- ", " ./usr/lib/systemd/system/quorate.service"),
        ] {
            assert!(content.lines().any(|line| line.starts_with(mode) && line.ends_with(path)), "{path}: {content}");
        }
        assert!(content.lines().all(|line| line.contains(" root/root ")), "{content}");
    }
}
