//! Builds reproducible tar archives, which depend only on their content and the commit time.

use std::path::Path;
use std::process::Command;

use super::Release;
use crate::arch::Arch;
use crate::files;
use crate::paths::Paths;
use crate::run::{self, Failure};

/// Builds the archive of the server and its tools. As in etcd's archives, they are in one directory with the archive's
/// name.
pub(super) fn server(
    paths: &Paths,
    release: &Release,
    arch: Arch,
    binaries: &Path,
    licences: &str,
) -> Result<(), Failure> {
    let stem = format!("quorate-v{}-linux-{}", release.version, arch.debian_name());
    let dir = binaries.join("parcel").join(&stem);
    for binary in ["etcd", "etcdctl", "etcdutl", "quorate-backup"] {
        files::copy(&binaries.join(binary), &dir.join(binary))?;
    }
    for page in ["README.md", "CHANGELOG.md", "LICENSE"] {
        files::copy(&paths.checkout.join(page), &dir.join(page))?;
    }
    files::write(&dir.join("LICENSES-OF-COMPONENTS"), licences)?;
    let mut docs = run::command(paths, "cp", &["--recursive", "docs"]);
    docs.arg(&dir);
    run::run(docs)?;
    pack(paths, release, &binaries.join("parcel"), &stem, &release.dir.join(format!("{stem}.tar.gz")))
}

/// Builds the archive of kubectl's plugin.
pub(super) fn plugin(
    paths: &Paths,
    release: &Release,
    arch: Arch,
    binaries: &Path,
    licences: &str,
) -> Result<(), Failure> {
    let stem = format!("kubectl-quorate-v{}-linux-{}", release.version, arch.debian_name());
    let dir = binaries.join("parcel").join(&stem);
    files::copy(&binaries.join("kubectl-quorate"), &dir.join("kubectl-quorate"))?;
    files::copy(&paths.checkout.join("LICENSE"), &dir.join("LICENSE"))?;
    files::write(&dir.join("LICENSES-OF-COMPONENTS"), licences)?;
    pack(paths, release, &binaries.join("parcel"), &stem, &release.dir.join(format!("{stem}.tar.gz")))
}

/// Packs the directory `name` in `parent` into a compressed archive.
pub(super) fn pack(paths: &Paths, release: &Release, parent: &Path, name: &str, file: &Path) -> Result<(), Failure> {
    let mut tar = tar(paths, release, parent, file);
    tar.arg("--use-compress-program=gzip --no-name --best").arg(name);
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
