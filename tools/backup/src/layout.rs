//! The object store layout. Names are relative to the path in the store's URL:
//!
//! ```text
//! backups/ID/manifest.json           written last, and never overwritten
//! backups/ID/ATTEMPT/00000           a part; each attempt at a backup has its own prefix
//! changes/TIMELINE/AFTER-LAST-SHA256 recorded changes of the revisions AFTER + 1 to LAST
//! changes/TIMELINE/origin            which timeline this one continues, if a recovery began it
//! changes/TIMELINE/access/NAME       users, roles and policy after a change
//! changes/TIMELINE/rollbacks/MS-REV  empty; when the cluster had gone back to an earlier revision
//! changes/TIMELINE/since/UNIX_MS     empty; when the cluster first wrote to the store
//! encrypted                          empty; the store has had encrypted data
//! ```
//!
//! Listings are in chronological order: IDs start with the time (`20261128T050000Z-4f3a9c1e`), and revisions have 19
//! digits.

use jiff::Timestamp;

pub const BACKUPS: &str = "backups";
pub const CHANGES: &str = "changes";
pub const ACCESS: &str = "access";
pub const ROLLBACKS: &str = "rollbacks";
pub const ORIGIN: &str = "origin";
pub const SINCE: &str = "since";
pub const ENCRYPTED: &str = "encrypted";
pub const MANIFEST: &str = "manifest.json";
const ID_BYTES_MAX: usize = 128;
const BRANCH_BYTES_MAX: usize = 32;

/// Generates a backup ID. `unique` is eight alphanumeric characters that distinguish backups started in the same
/// second.
pub fn id(started: Timestamp, unique: &str) -> String {
    format!("{}-{unique}", started.strftime("%Y%m%dT%H%M%SZ"))
}

/// Parses a backup ID from a flag. Rejects characters that would allow path traversal out of the backup's prefix.
pub fn parse_id(text: &str) -> Result<String, String> {
    let is_plain = |letter: u8| letter.is_ascii_alphanumeric() || matches!(letter, b'-' | b'_' | b'.');
    let is_id = (1..=ID_BYTES_MAX).contains(&text.len()) && text.bytes().all(is_plain) && !text.starts_with('.');
    if is_id { Ok(text.to_owned()) } else { Err("use 1 to 128 letters, digits, - _ or .".to_owned()) }
}

/// Parses `--branch`, which becomes part of the change log's prefix.
pub fn parse_branch(text: &str) -> Result<String, String> {
    let is_plain = |letter: u8| letter.is_ascii_alphanumeric() || matches!(letter, b'-' | b'_');
    let is_name = (1..=BRANCH_BYTES_MAX).contains(&text.len()) && text.bytes().all(is_plain);
    if is_name { Ok(text.to_owned()) } else { Err("use 1 to 32 letters, digits, - or _".to_owned()) }
}

pub fn manifest(id: &str) -> String {
    format!("{BACKUPS}/{id}/{MANIFEST}")
}

/// Returns a part's name in the manifest, which is relative to the backup's prefix.
pub fn part(attempt: &str, number: usize) -> String {
    format!("{attempt}/{number:05}")
}

/// Returns the name of an object with the changes of the revisions `after + 1` to `last`.
#[cfg(test)]
pub fn changes(timeline: &str, after: i64, last: i64, sha256: &str) -> String {
    let short_sha = sha256.get(..16).unwrap_or(sha256);
    format!("{CHANGES}/{timeline}/{after:019}-{last:019}-{short_sha}")
}

/// Returns the name of a part's object. `part` is the part's name in the manifest.
pub fn backup_object(id: &str, part: &str) -> String {
    format!("{BACKUPS}/{id}/{part}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backup_id_must_be_single_safe_path_segment() {
        assert!(parse_id(&id(Timestamp::UNIX_EPOCH, "4f3a9c1e")).is_ok());
        for bad in ["", ".", "..", "../x", "a/b", "a b", "ä", &"a".repeat(129)] {
            assert!(parse_id(bad).is_err(), "{bad}");
        }
    }
}
