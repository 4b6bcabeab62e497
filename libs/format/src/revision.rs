use std::fmt;

/// etcd's MVCC revision. Revisions are ordered by time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Revision {
    /// The number of the transaction. Each transaction that writes takes the next one; an empty store is at 1. Never
    /// negative.
    pub main: i64,
    /// The number of the write within its transaction, from 0.
    pub sub: i64,
}

/// The key of a row in etcd's `key` bucket: 8 bytes `main`, `_`, 8 bytes `sub`, and `t` if the row is a tombstone.
/// Numbers are big-endian.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct RevisionKey {
    pub revision: Revision,
    pub tombstone: bool,
}

/// Size of a key without the tombstone marker.
pub const REVISION_BYTES: usize = 17;

const SEPARATOR: u8 = b'_';
const TOMBSTONE: u8 = b't';

/// Error for bytes that aren't a revision.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("invalid revision length: {0} (17 or 18 bytes expected)")]
    Length(usize),
    #[error("invalid separator in a revision: {0:#04x} ('_' expected)")]
    Separator(u8),
    #[error("negative revision: main={main} sub={sub}")]
    Negative { main: i64, sub: i64 },
}

impl Revision {
    pub const fn new(main: i64, sub: i64) -> Self {
        Self { main, sub }
    }

    pub fn to_bytes(self) -> [u8; REVISION_BYTES] {
        let mut bytes = [SEPARATOR; REVISION_BYTES];
        bytes[..8].copy_from_slice(&self.main.to_be_bytes());
        bytes[9..].copy_from_slice(&self.sub.to_be_bytes());
        bytes
    }
}

impl fmt::Display for Revision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}_{}", self.main, self.sub)
    }
}

impl RevisionKey {
    pub const fn put(revision: Revision) -> Self {
        Self { revision, tombstone: false }
    }

    pub const fn tombstone(revision: Revision) -> Self {
        Self { revision, tombstone: true }
    }

    /// Returns a buffer and how many of its bytes are the key: 17, or 18 for a tombstone.
    pub fn to_bytes(self) -> ([u8; REVISION_BYTES + 1], usize) {
        let mut bytes = [TOMBSTONE; REVISION_BYTES + 1];
        bytes[..REVISION_BYTES].copy_from_slice(&self.revision.to_bytes());
        (bytes, REVISION_BYTES + usize::from(self.tombstone))
    }

    /// Parses a row's key. Ignores an 18th byte other than `t`, as etcd does.
    pub fn parse(bytes: &[u8]) -> Result<Self, Error> {
        let (Some((main, rest)), REVISION_BYTES..=18) = (bytes.split_first_chunk(), bytes.len()) else {
            return Err(Error::Length(bytes.len()));
        };
        let Some(sub) = rest.get(1..).and_then(|rest| rest.first_chunk()) else {
            return Err(Error::Length(bytes.len()));
        };
        let (main, sub) = (i64::from_be_bytes(*main), i64::from_be_bytes(*sub));
        if rest[0] != SEPARATOR {
            return Err(Error::Separator(rest[0]));
        }
        if main < 0 || sub < 0 {
            return Err(Error::Negative { main, sub });
        }
        Ok(Self { revision: Revision { main, sub }, tombstone: bytes.get(REVISION_BYTES) == Some(&TOMBSTONE) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn revision_key_matches_etcd_encoding_and_round_trips() {
        let (bytes, len) = RevisionKey::put(Revision::new(2, 1)).to_bytes();
        assert_eq!(&bytes[..len], b"\0\0\0\0\0\0\0\x02_\0\0\0\0\0\0\0\x01");
        let (bytes, len) = RevisionKey::tombstone(Revision::new(i64::MAX, 0)).to_bytes();
        assert_eq!(&bytes[..len], b"\x7f\xff\xff\xff\xff\xff\xff\xff_\0\0\0\0\0\0\0\0t");
        assert_eq!(RevisionKey::parse(&bytes[..len]), Ok(RevisionKey::tombstone(Revision::new(i64::MAX, 0))));
        assert_eq!(RevisionKey::parse(&bytes[..17]), Ok(RevisionKey::put(Revision::new(i64::MAX, 0))));
    }

    #[test]
    fn malformed_revision_keys_are_rejected() {
        assert_eq!(RevisionKey::parse(b""), Err(Error::Length(0)));
        assert_eq!(RevisionKey::parse(&[0; 19]), Err(Error::Length(19)));
        assert_eq!(RevisionKey::parse(&[0; 17]), Err(Error::Separator(0)));
        assert_eq!(RevisionKey::parse(&[b'_'; 17]).map(|_| ()), Ok(()));
        let negative = b"\xff\0\0\0\0\0\0\0_\0\0\0\0\0\0\0\0";
        assert!(matches!(RevisionKey::parse(negative), Err(Error::Negative { .. })));
    }
}
