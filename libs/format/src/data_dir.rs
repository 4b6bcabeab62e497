//! File names and format version of a data directory, shared by the server and the tools.

/// The member directory. It holds the store and, unless `--wal-dir` is set, the WAL.
pub const MEMBER: &str = "member";

/// Temporary name of the member directory during a snapshot restore. A server must not start while it exists, because
/// the restore is incomplete, even if the WAL is already in place.
pub const RESTORING: &str = "member.restoring";

/// File in [`MEMBER`] that holds the format version of the data directory, as a decimal number. A directory without it
/// has version 1.
pub const FORMAT: &str = "format";

/// The format version that this release writes by default.
pub const FORMAT_VERSION: u32 = 1;

/// The format version of a member that has joined a running etcd cluster, so that its WAL may have etcd's entries. It
/// is the newest that this release can open.
pub const MIXED_FORMAT_VERSION: u32 = 2;

/// Reason why this release must not open a data directory.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum FormatError {
    #[error(
        "it has format version {0}, and this release knows only versions up to {MIXED_FORMAT_VERSION}. Use the release \
         that wrote it, or a later one. The directory is unchanged"
    )]
    Newer(u64),
    #[error(
        "its file {MEMBER}/{FORMAT} has no format version, but {0:?}. Put the file back, or copy it from another \
         member that runs the same release. The directory is unchanged"
    )]
    Invalid(String),
}

/// Checks the content of the file [`FORMAT`]. A later release may add lines after the version.
pub fn check_format(content: &[u8]) -> Result<(), FormatError> {
    let text = String::from_utf8_lossy(content);
    let line = text.lines().next().unwrap_or_default().trim();
    match line.parse::<u64>() {
        Ok(version) if version > u64::from(MIXED_FORMAT_VERSION) => Err(FormatError::Newer(version)),
        Ok(1..) => Ok(()),
        Ok(0) | Err(_) => Err(FormatError::Invalid(line.chars().take(40).collect())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_known_format_versions_are_accepted() {
        for known in ["1\n", "1", "1\r\n", "2\n"] {
            assert_eq!(check_format(known.as_bytes()), Ok(()), "{known:?}");
        }
        assert_eq!(check_format(b"3\nanything\n"), Err(FormatError::Newer(3)));
        for invalid in ["", "0", "one"] {
            assert_eq!(check_format(invalid.as_bytes()), Err(FormatError::Invalid(invalid.to_owned())));
        }
    }
}
