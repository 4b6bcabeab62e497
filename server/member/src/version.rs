//! The cluster version: the major and minor API version that all members agree on.

use std::fmt;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version {
    major: u64,
    minor: u64,
}

impl Version {
    /// Version of the API that this server implements.
    pub const CURRENT: Self = Self { major: 3, minor: 7 };

    /// Parses `X.Y.Z` or `X.Y` by etcd's rules. Ignores the patch number, and a suffix that begins with `-` or `+`.
    pub fn parse(text: &str) -> Option<Self> {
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

    /// Returns `X.Y`, as used in responses about downgrades.
    pub fn short(self) -> String {
        format!("{}.{}", self.major, self.minor)
    }
}

/// Formats the version as `X.Y.0`, which is how the cluster stores it.
impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.0", self.major, self.minor)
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
            assert_eq!(Version::parse(text), Some(Version { major: 3, minor: 6 }), "{text}");
        }
    }

    #[test]
    fn parse_rejects_invalid_versions() {
        for text in
            ["", "3", "x", "3.", ".6", "3.x", "3.6.x", "3.6.0.1", "v3.6", "3.+6.0", "-3.6.0", "3.6.0-?", "3.6-rc"]
        {
            assert_eq!(Version::parse(text), None, "{text}");
        }
    }

    #[test]
    fn versions_compare_numerically_and_print_with_patch_0() {
        let [older, newer] = ["3.9.4", "3.10"].map(|text| Version::parse(text).unwrap());
        assert!(older < newer);
        assert_eq!(newer.previous(), Some(older));
        assert_eq!(Version::parse("3.0").unwrap().previous(), None);
        assert_eq!((older.to_string(), older.short()), ("3.9.0".to_owned(), "3.9".to_owned()));
    }

    #[test]
    fn current_version_matches_api_version() {
        assert_eq!(Version::parse(quorate_config::API_VERSION), Some(Version::CURRENT));
    }
}
