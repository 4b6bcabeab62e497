//! Reads objects by untrusted names from a resource's spec.

use std::fmt::Debug;

use kube::api::Api;
use serde::de::DeserializeOwned;

/// Returns `None` if the object doesn't exist or the name is invalid. kube doesn't escape names in URLs, so `a/b` or
/// `a?b` would request something else.
pub async fn get<K: Clone + DeserializeOwned + Debug>(api: &Api<K>, name: &str) -> kube::Result<Option<K>> {
    if is_valid(name) { api.get_opt(name).await } else { Ok(None) }
}

fn is_valid(name: &str) -> bool {
    name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.'))
}

#[cfg(test)]
mod tests {
    use super::is_valid;

    #[test]
    fn names_with_path_or_query_are_invalid() {
        assert!(is_valid("backup-store.1"));
        for name in ["", " ", "..", "a/b", "../../other/secrets/a", "a?watch=1", "a%2fb", "ä"] {
            assert!(!is_valid(name), "{name}");
        }
    }
}
