//! Builds reproducible tar archives, which depend only on their content and the commit time.

use std::path::Path;
use std::process::Command;

use super::{Compression, ETCD_VERSION, Release};
use crate::arch::Arch;
use crate::files;
use crate::paths::Paths;
use crate::run::{self, Failure};

/// An archive of binaries.
struct Archive {
    /// The file name up to the platform.
    name: String,
    binaries: &'static [&'static str],
    /// Files and directories of the checkout.
    documents: &'static [&'static str],
}

fn archives(version: &str) -> [Archive; 3] {
    [
        Archive {
            name: format!("quorate-v{version}"),
            binaries: &["etcd", "etcdctl", "etcdutl", "quorate-backup"],
            documents: &["README.md", "CHANGELOG.md", "LICENSE", "docs"],
        },
        // Installers such as kubespray derive the directory's name from etcd's version.
        Archive {
            name: format!("etcd-v{ETCD_VERSION}"),
            binaries: &["etcd", "etcdctl", "etcdutl"],
            documents: &["README.md", "CHANGELOG.md", "LICENSE", "docs"],
        },
        Archive {
            name: format!("kubectl-quorate-v{version}"),
            binaries: &["kubectl-quorate"],
            documents: &["LICENSE"],
        },
    ]
}

/// Builds the archives of one architecture. Like etcd's, each contains one directory with the archive's name.
pub(super) fn pack_binaries(
    paths: &Paths,
    release: &Release,
    arch: Arch,
    binaries: &Path,
    licences: &str,
) -> Result<(), Failure> {
    let parent = binaries.join("parcel");
    for archive in archives(&release.version) {
        let stem = format!("{}-linux-{}", archive.name, arch.debian_name());
        let dir = parent.join(&stem);
        files::write(&dir.join("LICENSES-OF-COMPONENTS"), licences)?;
        let mut copy = run::command(paths, "cp", &["--recursive"]);
        copy.args(archive.binaries.iter().map(|name| binaries.join(name))).args(archive.documents).arg(&dir);
        run::run(copy)?;
        pack(paths, release, &parent, &stem, &release.dir.join(format!("{stem}.tar.gz")))?;
    }
    Ok(())
}

/// Packs the directory `name` in `parent` into a compressed archive.
pub(super) fn pack(paths: &Paths, release: &Release, parent: &Path, name: &str, file: &Path) -> Result<(), Failure> {
    let level = match release.compression {
        Compression::Small => "--best",
        Compression::Fast => "--fast",
    };
    let mut tar = tar(paths, release, parent, file);
    // The operator's chart links to the CRDs, and Helm doesn't follow links in an archive.
    tar.args(["--dereference", "--hard-dereference"]);
    tar.arg(format!("--use-compress-program=gzip --no-name {level}")).arg(name);
    run::run(tar)
}

/// Returns the command that writes an archive of files in `parent`. The caller appends their names.
pub(super) fn tar(paths: &Paths, release: &Release, parent: &Path, file: &Path) -> Command {
    let fixed = ["--sort=name", "--format=gnu", "--owner=0", "--group=0", "--numeric-owner", "--mode=u=rwX,go=rX"];
    let mut tar = run::command(paths, "tar", &fixed);
    tar.arg(format!("--mtime=@{}", release.time))
        .arg("--create")
        .arg("--file")
        .arg(file)
        .arg("--directory")
        .arg(parent);
    tar
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn archive_is_independent_of_mtime_and_permissions() {
        let paths = Paths::find().unwrap();
        let dir = tempfile::tempdir().unwrap();
        let release = Release::for_test(dir.path());
        let pack_again = |mode: &str, name: &str| {
            let binaries = dir.path().join("parcel");
            let _ = std::fs::remove_dir_all(&binaries);
            files::write(&binaries.join("a/etcd"), "program").unwrap();
            files::write(&binaries.join("a/README.md"), "text").unwrap();
            let mut chmod = run::command(&paths, "chmod", &["--recursive", mode]);
            chmod.arg(&binaries);
            run::run(chmod).unwrap();
            let file = dir.path().join(name);
            pack(&paths, &release, &binaries, "a", &file).unwrap();
            std::fs::read(file).unwrap()
        };
        assert_eq!(pack_again("u=rwX,go=", "one"), pack_again("u=rwX,go=rwX", "two"));
    }
}
