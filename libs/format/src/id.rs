//! Member and cluster IDs. They are computed exactly as in etcd, because tools compare them. All members compute
//! the same IDs, without communicating.

use sha1::{Digest, Sha1};

/// The member ID of the `NOSPACE` alarm that a mixed cluster raises while no quorum has free disk space. It tells that
/// alarm, which ends by itself, from one for the quota.
pub const DISK_ALARM_MEMBER_ID: u64 = u64::MAX;

/// Computes a member ID: SHA-1 over its sorted peer URLs and the cluster token.
///
/// For a member added to a running cluster, the token is empty and the Unix time of the request is appended, so the
/// same URLs get a new ID each time.
pub fn member_id<'a>(peer_urls: impl IntoIterator<Item = &'a str>, token: &str, added_at_seconds: Option<i64>) -> u64 {
    let mut urls: Vec<&str> = peer_urls.into_iter().collect();
    urls.sort_unstable();
    let mut text = urls.concat();
    text.push_str(token);
    if let Some(seconds) = added_at_seconds {
        text.push_str(&seconds.to_string());
    }
    sha1_prefix(text.as_bytes())
}

/// Computes a cluster ID: SHA-1 over the sorted IDs of its initial members.
pub fn cluster_id(member_ids: impl IntoIterator<Item = u64>) -> u64 {
    let mut ids: Vec<u64> = member_ids.into_iter().collect();
    ids.sort_unstable();
    let bytes: Vec<u8> = ids.iter().flat_map(|id| id.to_be_bytes()).collect();
    sha1_prefix(&bytes)
}

fn sha1_prefix(bytes: &[u8]) -> u64 {
    let digest = Sha1::digest(bytes);
    digest.iter().take(8).fold(0, |id, byte| (id << 8) | u64::from(*byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn member_and_cluster_ids_match_etcd() {
        for (url, token, member, cluster) in [
            ("http://localhost:2380", "etcd-cluster", 0x8e9e_05c5_2164_694d, 0xcdf8_1819_4e3a_8c32),
            ("https://localhost:20001", "new", 0x00a8_f345_8387_986d, 0x34c2_1a2d_427d_b393),
        ] {
            let id = member_id([url], token, None);
            assert_eq!((id, cluster_id([id])), (member, cluster));
        }
    }

    #[test]
    fn ids_do_not_depend_on_url_or_member_order() {
        let (a, b) = ("http://a:1", "http://b:2");
        assert_eq!(member_id([a, b], "t", None), member_id([b, a], "t", None));
        assert_eq!(cluster_id([1, 2]), cluster_id([2, 1]));
    }

    #[test]
    fn member_id_depends_on_time_added() {
        let url = "http://localhost:2380";
        assert_ne!(member_id([url], "", Some(1)), member_id([url], "", Some(2)));
    }
}
