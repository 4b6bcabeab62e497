//! Object names of change log chunks.

use std::fmt;

use super::Chunk;

/// Name of a chunk's object under `changes/CLUSTER/`: `AFTER-LAST-SHA256`.
///
/// If the chunk begins or ends within a revision, the first row's sub-revision follows, as in `AFTER-LAST-SHA256-SUB`.
/// A final `+` means that more rows of `LAST` follow in another chunk.
///
/// Names sort in replay order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ChunkName {
    pub after: i64,
    /// Sub-revision of the first row. It is nonzero if that revision started in an earlier chunk.
    pub first_sub: i64,
    pub last: i64,
    pub unfinished: bool,
    /// First 8 bytes of the SHA-256 of the object's contents.
    pub sha256: [u8; 8],
}

impl ChunkName {
    pub fn parse(text: &str) -> Option<Self> {
        let (text, unfinished) = text.strip_suffix('+').map_or((text, false), |text| (text, true));
        let mut parts = text.split('-');
        let mut number = || -> Option<i64> {
            let digits = parts.next()?;
            let valid = !digits.is_empty() && digits.bytes().all(|digit| digit.is_ascii_digit());
            if valid { digits.parse().ok() } else { None }
        };
        let (after, last) = (number()?, number()?);
        let sha256 = parts.next().filter(|digits| digits.len() == 16)?;
        let sha256 = u64::from_str_radix(sha256, 16).ok()?.to_be_bytes();
        let first_sub = parts.next().map_or(Some(0), |digits| digits.parse().ok())?;
        let name = Self { after, first_sub, last, unfinished, sha256 };
        (parts.next().is_none() && after <= last).then_some(name)
    }

    /// Builds the name of `chunk`. `sha256` is the checksum of the stored object.
    pub fn from_chunk(chunk: &Chunk, sha256: &[u8; 32]) -> Self {
        let Chunk { after, last, unfinished, .. } = *chunk;
        let sha256 = sha256.first_chunk().copied().unwrap_or_default();
        Self { after, first_sub: chunk.first_sub(), last, unfinished, sha256 }
    }

    /// Returns the last revision whose rows are all in this chunk or earlier ones.
    pub fn last_complete(&self) -> i64 {
        if self.unfinished { self.last - 1 } else { self.last }
    }

    /// Returns whether `sha256` matches the checksum prefix in this name.
    pub fn matches_checksum(&self, sha256: &[u8; 32]) -> bool {
        sha256.starts_with(&self.sha256)
    }
}

impl fmt::Display for ChunkName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { after, first_sub, last, unfinished, sha256 } = self;
        write!(f, "{after:019}-{last:019}-{:016x}", u64::from_be_bytes(*sha256))?;
        match (first_sub, unfinished) {
            (0, false) => Ok(()),
            (_, true) => write!(f, "-{first_sub:07}+"),
            (_, false) => write!(f, "-{first_sub:07}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chunk_name_round_trips_and_matches_store_layout() {
        let plain = ChunkName { after: 4, first_sub: 0, last: 9, unfinished: false, sha256: *b"\x01234567\xff" };
        let whole = crate::layout::changes("7", 4, 9, "01323334353637ff00");
        assert_eq!(whole, format!("changes/7/{plain}"));
        for name in [plain, ChunkName { first_sub: 12, ..plain }, ChunkName { unfinished: true, ..plain }] {
            assert_eq!(ChunkName::parse(&name.to_string()), Some(name));
        }
    }

    #[test]
    fn malformed_chunk_names_are_rejected() {
        let sha = "0132333435363738";
        for text in [
            "",
            "4-9",
            "manifest.json",
            &format!("9-4-{sha}"),
            &format!("-4-9-{sha}"),
            &format!("4-9-{sha}-0-0"),
            "4-9-12",
        ] {
            assert_eq!(ChunkName::parse(text), None, "{text}");
        }
    }
}
