//! Copies a member to a new data directory, so that `etcdutl repair` can repair its store there.
//!
//! - [`Original`]: lists the files to copy. It only reads.
//! - [`MemberCopy`]: the new data directory. It is renamed into place once complete.

mod copy;
mod error;
mod original;

pub use copy::MemberCopy;
pub use error::Error;
pub use original::Original;

/// Directory of the store in `member`.
const STORE: &str = "store";
/// Directory of the WAL in `member`.
const WAL: &str = "wal";

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink};
    use std::path::{Path, PathBuf};

    use quorate_format::position::Position;
    use quorate_wal::{Metadata, Options, Wal};

    use super::*;

    const SEGMENT: &str = "0000000000000000-0000000000000000.wal";
    const SST_FILE: &str = "member/store/rows-1/1.sst";

    /// Writes files that contain their own names.
    fn write(root: &Path, names: &[&str]) {
        for name in names {
            fs::create_dir_all(root.join(name).parent().unwrap()).unwrap();
            fs::write(root.join(name), name).unwrap();
        }
    }

    /// Returns a temporary directory, a data directory in it, and a path for the copy.
    fn member() -> (tempfile::TempDir, PathBuf, PathBuf) {
        let root = tempfile::tempdir().unwrap();
        let [data, new] = ["data", "new"].map(|name| root.path().join(name));
        write(&data, &[SST_FILE, "member/begun", &format!("member/wal/{SEGMENT}")]);
        (root, data, new)
    }

    fn staged_copy<'a>(original: &'a Original, new: &Path) -> Result<MemberCopy<'a>, Error> {
        let copy = MemberCopy::create(original, new, |path, error| panic!("{}: {error}", path.display()))?;
        copy.copy_files(&mut |_| {})?;
        Ok(copy)
    }

    fn copy(data: &Path, wal: Option<&Path>, new: &Path) -> Result<(), Error> {
        staged_copy(&Original::list(data, wal)?, new)?.publish()
    }

    fn names(directory: &Path) -> Vec<String> {
        let entries = fs::read_dir(directory).unwrap();
        let mut names: Vec<_> = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        names
    }

    #[test]
    fn copy_skips_temporary_files_and_is_owner_writable() {
        let (_root, data, new) = member();
        write(&data, &["member/reserve", "member/outgoing-1/1.sst", "member/wal/0.tmp", "member/wal/synced.tmp"]);
        fs::set_permissions(data.join(SST_FILE), fs::Permissions::from_mode(0o444)).unwrap();
        copy(&data, None, &new).unwrap();
        assert_eq!(names(&new), ["member"]);
        assert_eq!(names(&new.join("member")), ["begun", "store", "wal"]);
        assert_eq!(names(&new.join("member/wal")), [SEGMENT, "synced.tmp"]);
        assert_eq!(new.join(SST_FILE).metadata().unwrap().mode() & 0o777, 0o600);
    }

    #[test]
    #[ignore = "needs root"]
    fn copy_preserves_ownership() {
        let (_root, data, new) = member();
        for path in [data.clone(), data.join(SST_FILE)] {
            chown(path, Some(1234), Some(1234)).unwrap();
        }
        copy(&data, None, &new).unwrap();
        for name in ["", SST_FILE] {
            assert_eq!(new.join(name).metadata().unwrap().uid(), data.join(name).metadata().unwrap().uid());
        }
    }

    #[test]
    fn copy_follows_symlinks_and_shares_no_files_with_original() {
        let (root, data, new) = member();
        let elsewhere = root.path().join("elsewhere");
        fs::rename(data.join("member/store"), &elsewhere).unwrap();
        symlink(&elsewhere, data.join("member/store")).unwrap();
        copy(&data, None, &new).unwrap();
        fs::write(new.join(SST_FILE), "corrected").unwrap();
        assert_eq!(fs::read_to_string(data.join(SST_FILE)).unwrap(), SST_FILE);
        assert!(matches!(copy(&data, None, &elsewhere.join("new")), Err(Error::Nested(_))));
        symlink(&elsewhere, elsewhere.join("loop")).unwrap();
        assert!(matches!(Original::list(&data, None), Err(Error::TraversalLimit(_))));
    }

    #[test]
    fn separate_wal_dir_is_copied_into_member_dir() {
        let (root, data, new) = member();
        let wal = root.path().join("wal");
        write(&wal, &["lost+found/1"]);
        assert!(matches!(copy(&data, Some(&wal), &new), Err(Error::NoWal(_))));
        write(&wal, &[SEGMENT]);
        assert!(matches!(copy(&data, Some(&wal), &wal.join("new")), Err(Error::Nested(_))));
        copy(&data, Some(&wal), &new).unwrap();
        assert_eq!(names(&new.join("member/wal")), [SEGMENT]);
        assert_eq!(fs::read_to_string(new.join("member/wal").join(SEGMENT)).unwrap(), SEGMENT);
        fs::remove_dir_all(data.join("member/wal")).unwrap();
        assert!(!Original::list(&data, None).unwrap().has_wal());
    }

    #[test]
    fn overlapping_or_non_empty_output_dir_is_rejected() {
        let (root, data, new) = member();
        symlink(&data, root.path().join("link")).unwrap();
        for nested in ["data", "data/new", "data/member/a/b", "link/new", "data/../data/new", "."] {
            assert!(matches!(copy(&data, None, &root.path().join(nested)), Err(Error::Nested(_))), "{nested}");
        }
        assert_eq!(names(&data), ["member"]);
        write(&new, &["mine"]);
        for occupied in [&new, &new.join("mine")] {
            assert!(matches!(copy(&data, None, occupied), Err(Error::NotEmpty(_))));
        }
        assert_eq!(names(&new), ["mine"]);
    }

    #[test]
    fn interrupted_copy_leaves_no_member_and_can_be_retried() {
        let (_root, data, new) = member();
        let original = Original::list(&data, None).unwrap();
        let unfinished = staged_copy(&original, &new).unwrap();
        assert_eq!(names(&new), ["member.restoring"]);
        assert!(matches!(copy(&data, None, &new), Err(Error::Output(crate::Error::Locked(_)))));
        drop(unfinished);
        assert!(!new.exists());
        write(&new, &["member.restoring/store/half", "lost+found/1"]);
        copy(&data, None, &new).unwrap();
        assert_eq!(names(&new), ["lost+found", "member"]);
        assert_eq!(names(&new.join("member/store")), ["rows-1"]);
    }

    #[test]
    fn gap_between_store_and_wal_is_detected() {
        let (root, data, new) = member();
        let (wal, owner) = (root.path().join("wal"), Metadata { node_id: 1, cluster_id: 2 });
        fs::create_dir(&wal).unwrap();
        Wal::write_after(&wal, owner, Position::new(1, 10), &Options::default()).unwrap();
        let original = Original::list(&data, Some(&wal)).unwrap();
        let copy = staged_copy(&original, &new).unwrap();
        copy.check_no_wal_gap(Position::new(1, 10)).unwrap();
        assert!(matches!(
            copy.check_no_wal_gap(Position::new(1, 9)),
            Err(Error::StoreTooOld { applied: 9, first: 11 })
        ));
    }
}
