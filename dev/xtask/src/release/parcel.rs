//! Builds reproducible tar archives, which depend only on their content and the commit time.

use std::path::Path;
use std::process::Command;

use super::Release;
use crate::files;
use crate::place::Place;
use crate::processor::Processor;
use crate::run::{self, Failure};

/// Builds the archive of the server and its tools. As in etcd's archives, they are in one directory with the archive's name.
pub(super) fn server(
    place: &Place,
    release: &Release,
    processor: Processor,
    programs: &Path,
    licences: &str,
) -> Result<(), Failure> {
    let stem = format!("quorate-v{}-linux-{}", release.version, processor.architecture());
    let folder = programs.join("parcel").join(&stem);
    for program in ["etcd", "etcdctl", "etcdutl", "quorate-backup"] {
        files::copy(&programs.join(program), &folder.join(program))?;
    }
    for page in ["README.md", "CHANGELOG.md", "LICENSE"] {
        files::copy(&place.checkout.join(page), &folder.join(page))?;
    }
    files::write(&folder.join("LICENSES-OF-COMPONENTS"), licences)?;
    let mut docs = run::command(place, "cp", &["--recursive", "docs"]);
    docs.arg(&folder);
    run::run(docs)?;
    pack(place, release, &programs.join("parcel"), &stem, &release.folder.join(format!("{stem}.tar.gz")))
}

/// Builds the archive of kubectl's plugin.
pub(super) fn plugin(
    place: &Place,
    release: &Release,
    processor: Processor,
    programs: &Path,
    licences: &str,
) -> Result<(), Failure> {
    let stem = format!("kubectl-quorate-v{}-linux-{}", release.version, processor.architecture());
    let folder = programs.join("parcel").join(&stem);
    files::copy(&programs.join("kubectl-quorate"), &folder.join("kubectl-quorate"))?;
    files::copy(&place.checkout.join("LICENSE"), &folder.join("LICENSE"))?;
    files::write(&folder.join("LICENSES-OF-COMPONENTS"), licences)?;
    pack(place, release, &programs.join("parcel"), &stem, &release.folder.join(format!("{stem}.tar.gz")))
}

/// Packs the directory `name` in `parent` into a compressed archive.
pub(super) fn pack(place: &Place, release: &Release, parent: &Path, name: &str, file: &Path) -> Result<(), Failure> {
    let mut tar = tar(place, release, parent, file);
    tar.arg("--use-compress-program=gzip --no-name --best").arg(name);
    run::run(tar)
}

/// Returns the command that writes an archive of files in `parent`. The caller appends their names.
pub(super) fn tar(place: &Place, release: &Release, parent: &Path, file: &Path) -> Command {
    let fixed = ["--sort=name", "--format=gnu", "--owner=0", "--group=0", "--numeric-owner", "--mode=u=rwX,go=rX"];
    let mut tar = run::command(place, "tar", &fixed);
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
        let place = Place::find().unwrap();
        let folder = tempfile::tempdir().unwrap();
        let release = Release::for_test(folder.path());
        let pack_again = |mode: &str, name: &str| {
            let programs = folder.path().join("parcel");
            let _ = std::fs::remove_dir_all(&programs);
            files::write(&programs.join("a/etcd"), "program").unwrap();
            files::write(&programs.join("a/README.md"), "text").unwrap();
            let mut chmod = run::command(&place, "chmod", &["--recursive", mode]);
            chmod.arg(&programs);
            run::run(chmod).unwrap();
            let file = folder.path().join(name);
            pack(&place, &release, &programs, "a", &file).unwrap();
            std::fs::read(file).unwrap()
        };
        assert_eq!(pack_again("u=rwX,go=", "one"), pack_again("u=rwX,go=rwX", "two"));
    }
}
