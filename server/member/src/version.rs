//! The cluster version: the major and minor API version that all members agree on.

pub use quorate_format::version::Release;

/// Version of the API that this server implements.
pub const CURRENT: Release = Release::V3_7;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn current_version_matches_api_version() {
        assert_eq!(Release::parse_strict(quorate_config::API_VERSION), Some(CURRENT));
    }
}
