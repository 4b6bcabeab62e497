//! The file that Quorate keeps at `member/snap/db`, where etcd has its database.
//!
//! Start scripts take that file as the sign that a member has data. It is no valid bbolt file, so etcd exits before it
//! changes anything, and every tool refuses to restore it.

use std::path::Path;

/// Part of the storage format: the marker is recognised by these exact bytes.
pub const CONTENT: &str = "\
This file is a marker, not a database or a backup. Quorate keeps this member's data in ../store.
To back it up, run `etcdctl snapshot save`. To start etcd here, run `etcdutl takeover revert` first.
";

pub fn is_marker(path: &Path) -> bool {
    path.metadata().is_ok_and(|file| file.len() == CONTENT.len() as u64)
        && std::fs::read(path).is_ok_and(|content| content == CONTENT.as_bytes())
}

/// Returns whether a file exists that isn't the marker.
pub fn is_database(path: &Path) -> bool {
    path.exists() && !is_marker(path)
}
