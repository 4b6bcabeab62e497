//! The names of rows. Clients choose them, so they are truncated to bound memory.

use std::sync::Arc;

use crate::Client;

pub(super) const MAX_BYTES: usize = 256;

pub(super) fn truncate(name: &[u8], max_bytes: usize) -> &[u8] {
    name.get(..max_bytes).unwrap_or(name)
}

pub(crate) fn truncate_client(client: &Client) -> Client {
    let truncate = |name: &Arc<str>| {
        if name.len() <= MAX_BYTES { name.clone() } else { name[..name.floor_char_boundary(MAX_BYTES)].into() }
    };
    Client {
        user: client.user.as_ref().map(truncate),
        certificate: client.certificate.as_ref().map(truncate),
        address: client.address,
    }
}

/// Returns the prefix of `key` that is at most `depth` levels below `parent`. A leading slash isn't a level.
pub(super) fn prefix<'a>(key: &'a [u8], parent: &[u8], depth: usize) -> &'a [u8] {
    let start = if key.starts_with(parent) { parent.len() } else { 0 };
    let start = start + usize::from(key.get(start) == Some(&b'/'));
    let last_slash = (start..key.len()).filter(|&at| key[at] == b'/').take(depth).last();
    &key[..last_slash.map_or(start, |at| at + 1)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefix_counts_levels_below_parent() {
        for (key, parent, expected) in [
            ("/registry/pods/default/web", "", "/registry/pods/"),
            ("/registry/pods/default/web", "/registry", "/registry/pods/default/"),
            ("/registry/pods/default/web", "/registry/", "/registry/pods/default/"),
            ("a/b/c/d", "", "a/b/"),
            ("/a/b", "", "/a/"),
            ("/a", "", "/"),
            ("a", "", ""),
            // A range may start before the parent.
            ("/", "/registry/", "/"),
        ] {
            assert_eq!(prefix(key.as_bytes(), parent.as_bytes(), 2), expected.as_bytes(), "{key} {parent}");
        }
    }
}
