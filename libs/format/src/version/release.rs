//! etcd's minor releases.

use std::fmt;

/// `X.Y`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Release {
    pub major: u64,
    pub minor: u64,
}

impl Release {
    /// The cluster version of every release until all members have started.
    pub const V3_0: Self = Self { major: 3, minor: 0 };
    pub const V3_5: Self = Self { major: 3, minor: 5 };
    pub const V3_6: Self = Self { major: 3, minor: 6 };
    pub const V3_7: Self = Self { major: 3, minor: 7 };

    /// Parses a version or an image tag, such as `3.5`, `v3.5.16` or `3.5.16-0`.
    pub fn parse(text: &str) -> Option<Self> {
        let mut parts = text.trim().trim_start_matches('v').split('.');
        Some(Self { major: parts.next()?.parse().ok()?, minor: parts.next()?.parse().ok()? })
    }

    /// Parses `X.Y.Z` or `X.Y` by etcd's rules. Ignores the patch number, and a suffix that begins with `-` or `+`.
    pub fn parse_strict(text: &str) -> Option<Self> {
        Self::parse_semver(text).or_else(|| Self::parse_semver(&format!("{text}.0")))
    }

    fn parse_semver(text: &str) -> Option<Self> {
        let (text, metadata) = text.split_once('+').unwrap_or((text, ""));
        let (text, stage) = text.split_once('-').unwrap_or((text, ""));
        let is_label = |label: &str| label.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'.'));
        let mut numbers = text.splitn(3, '.').map(number);
        let (major, minor, _patch) = (numbers.next()??, numbers.next()??, numbers.next()??);
        (is_label(metadata) && is_label(stage)).then_some(Self { major, minor })
    }

    /// Returns the version to which a cluster of this version can be downgraded.
    pub fn previous(self) -> Option<Self> {
        Some(Self { minor: self.minor.checked_sub(1)?, ..self })
    }

    /// Returns whether Quorate can share a cluster with this release.
    pub fn is_supported(self) -> bool {
        (Self::V3_5..=Self::V3_7).contains(&self)
    }

    /// Returns the cluster version or storage version as etcd stores it.
    pub fn version(self) -> String {
        format!("{self}.0")
    }
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.major, self.minor)
    }
}

/// Parses a number that has only digits, and fits into Go's `int64`.
fn number(text: &str) -> Option<u64> {
    let number = text.parse::<i64>().ok().filter(|_| text.bytes().all(|b| b.is_ascii_digit()))?;
    u64::try_from(number).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parse_ignores_optional_patch_and_suffix() {
        for text in ["3.6", "3.6.0", "3.6.9", "3.6.1-rc.2", "3.6.0+build.7", "03.06.0"] {
            assert_eq!(Release::parse_strict(text), Some(Release { major: 3, minor: 6 }), "{text}");
        }
    }

    #[test]
    fn parse_rejects_invalid_versions() {
        for text in
            ["", "3", "x", "3.", ".6", "3.x", "3.6.x", "3.6.0.1", "v3.6", "3.+6.0", "-3.6.0", "3.6.0-?", "3.6-rc"]
        {
            assert_eq!(Release::parse_strict(text), None, "{text}");
        }
    }

    #[test]
    fn versions_compare_numerically_and_print_with_patch_0() {
        let [older, newer] = ["3.9.4", "3.10"].map(|text| Release::parse_strict(text).unwrap());
        assert!(older < newer);
        assert_eq!(newer.previous(), Some(older));
        assert_eq!(Release::parse_strict("3.0").unwrap().previous(), None);
        assert_eq!((older.version(), older.to_string()), ("3.9.0".to_owned(), "3.9".to_owned()));
    }
}
