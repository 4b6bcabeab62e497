//! Builds the Debian package of the server and its tools from `dev/packaging/debian/`.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use super::{Compression, Release};
use crate::arch::Arch;
use crate::files;
use crate::paths::Paths;
use crate::run::{self, Failure};

const BINARIES: [&str; 4] = ["etcd", "etcdctl", "etcdutl", "quorate-backup"];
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
    paths: &Paths,
    release: &Release,
    arch: Arch,
    binaries: &Path,
    licences: &str,
) -> Result<(), Failure> {
    // Debian Policy requires a package revision after the upstream version.
    let version = format!("{}-1", release.version);
    let root = release.dir.join("package");
    let _ = std::fs::remove_dir_all(&root);
    let sources = paths.checkout.join("dev/packaging/debian");
    let mut bytes = 0;
    for binary in BINARIES {
        bytes += files::copy(&binaries.join(binary), &root.join("usr/bin").join(binary))?;
    }
    for (name, path) in FILES {
        files::copy(&sources.join(name), &root.join(path))?;
    }
    document(paths, release, &version, &root.join("usr/share/doc/quorate"), licences)?;
    files::write(&root.join("DEBIAN/conffiles"), format!("/{SETTINGS}\n"))?;
    files::write(&root.join("DEBIAN/md5sums"), checksums(paths, &root)?)?;
    let control = files::read(&sources.join("control"))?
        .replace("@VERSION@", &version)
        .replace("@ARCHITECTURE@", arch.debian_name())
        .replace("@KIBIBYTES@", &bytes.div_ceil(1024).to_string());
    files::write(&root.join("DEBIAN/control"), control)?;

    let mut chmod = run::command(paths, "chmod", &["--recursive", "u=rwX,go=rX"]);
    chmod.arg(&root);
    run::run(chmod)?;
    // Settings may contain passwords.
    std::fs::set_permissions(root.join(SETTINGS), std::fs::Permissions::from_mode(0o600))
        .map_err(Failure::io("setting the mode of the settings"))?;
    let file = release.dir.join(format!("quorate_{version}_{}.deb", arch.debian_name()));
    let compressor = match release.compression {
        Compression::Small => "-Zxz",
        Compression::Fast => "-Znone",
    };
    let mut build = run::command(paths, "dpkg-deb", &["--root-owner-group", compressor, "--build"]);
    // dpkg-deb clamps mtimes to SOURCE_DATE_EPOCH, which makes the package reproducible.
    build.arg(&root).arg(file).env("SOURCE_DATE_EPOCH", &release.time);
    run::run(build)?;
    files::remove_dir(&root)
}

/// Writes the copyright file and changelogs that Debian Policy requires.
fn document(paths: &Paths, release: &Release, version: &str, dir: &Path, licences: &str) -> Result<(), Failure> {
    let licence = files::read(&paths.checkout.join("LICENSE"))?;
    let copyright = format!("Quorate\n\n{licence}\n\nThe binaries contain these components:\n\n{licences}");
    files::write(&dir.join("copyright"), copyright)?;
    files::copy(&paths.checkout.join("CHANGELOG.md"), &dir.join("changelog"))?;
    let date =
        run::output(run::command(paths, "date", &["--utc", "--rfc-email", &format!("--date=@{}", release.time)]))?;
    let entry = format!(
        "quorate ({version}) stable; urgency=medium\n\n  * The changes are in changelog.gz.\n\n \
         -- Quorate maintainers <maintainers@quorate.invalid>  {date}"
    );
    files::write(&dir.join("changelog.Debian"), entry)?;
    let mut gzip = run::command(paths, "gzip", &["--no-name", "--best"]);
    gzip.arg(dir.join("changelog")).arg(dir.join("changelog.Debian"));
    run::run(gzip)
}

/// Returns the checksums by which `dpkg --verify` finds changed files.
fn checksums(paths: &Paths, root: &Path) -> Result<String, Failure> {
    let list = "find usr -type f -print0 | LC_ALL=C sort --zero-terminated | xargs --null md5sum";
    let mut md5sum = run::command(paths, "sh", &["-c", list]);
    md5sum.current_dir(root);
    run::output(md5sum)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds a package of empty binaries.
    fn stub_package(dir: &Path, version: &str) -> std::path::PathBuf {
        let paths = Paths::find().unwrap();
        for binary in BINARIES {
            files::write(&dir.join("binaries").join(binary), "").unwrap();
        }
        let release = Release { version: version.to_owned(), ..Release::for_test(dir) };
        package(&paths, &release, Arch::Arm, &dir.join("binaries"), "none").unwrap();
        dir.join(format!("quorate_{version}-1_arm64.deb"))
    }

    fn dpkg_deb(arguments: &[&str], package: &Path) -> String {
        let output = std::process::Command::new("dpkg-deb").args(arguments).arg(package).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    #[test]
    fn package_is_reproducible() {
        let dirs = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
        let [one, other] = dirs.each_ref().map(|dir| stub_package(dir.path(), "1.2.3"));
        assert_eq!(std::fs::read(one).unwrap(), std::fs::read(other).unwrap());
    }

    #[test]
    fn package_has_private_conffile_and_maintainer_scripts() {
        let dir = tempfile::tempdir().unwrap();
        let package = stub_package(dir.path(), "1.2.3");
        assert_eq!(dpkg_deb(&["--info"], &package).matches("#!/bin/sh").count(), 3);
        assert_eq!(dpkg_deb(&["--field"], &package).lines().nth(1), Some("Version: 1.2.3-1"));
        assert!(dpkg_deb(&["--ctrl-tarfile"], &package).contains("./conffiles"));
        let content = dpkg_deb(&["--contents"], &package);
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
