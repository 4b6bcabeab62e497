//! Logs membership changes and their rejections, with etcd's messages and fields.

use quorate_member::identity::Identity;

use super::change::{Change, Refusal};
use super::{Member, strict};

/// Logs the members recovered from the store at startup.
pub fn log_recovered(own: Identity, members: &[Member]) {
    for member in members {
        tracing::info!(
            cluster_id = format!("{:x}", own.cluster_id),
            local_member_id = format!("{:x}", own.member_id),
            recovered_remote_peer_id = format!("{:x}", member.id),
            recovered_remote_peer_urls = ?member.peer_urls,
            recovered_remote_peer_is_learner = member.is_learner,
            "recovered/added member from store"
        );
    }
}

/// Logs how the members have changed.
pub fn log_changes(own: Identity, before: &[Member], now: &[Member]) {
    let (cluster_id, local_member_id) = (format!("{:x}", own.cluster_id), format!("{:x}", own.member_id));
    for member in now {
        let id = format!("{:x}", member.id);
        let Some(known) = before.iter().find(|known| known.id == member.id) else {
            tracing::info!(
                cluster_id,
                local_member_id,
                added_peer_id = id,
                added_peer_peer_urls = ?member.peer_urls,
                added_peer_is_learner = member.is_learner,
                "added member"
            );
            continue;
        };
        if known.is_learner && !member.is_learner {
            tracing::info!(cluster_id, local_member_id, promoted_member_id = id, "promote member");
        }
        if known.peer_urls != member.peer_urls {
            tracing::info!(
                cluster_id,
                local_member_id,
                updated_remote_peer_id = id,
                updated_remote_peer_urls = ?member.peer_urls,
                updated_remote_peer_is_learner = member.is_learner,
                "updated member"
            );
        }
    }
    for member in before.iter().filter(|member| now.iter().all(|left| left.id != member.id)) {
        tracing::info!(
            cluster_id,
            local_member_id,
            removed_remote_peer_id = format!("{:x}", member.id),
            removed_remote_peer_urls = ?member.peer_urls,
            removed_remote_peer_is_learner = member.is_learner,
            "removed member"
        );
    }
}

/// Logs a rejection by `--strict-reconfig-check` or for a lagging learner. Other rejections are only returned to the
/// client.
pub fn log_rejection(own: Identity, change: &Change, refusal: Refusal) {
    let (request, added, removed) = match change {
        Change::Add { id, peer_urls, .. } => ("add", Some(format!("{id:x} {peer_urls:?}")), None),
        Change::Remove(id) => ("remove", None, Some(format!("{id:x}"))),
        // etcd uses this field for promotions too.
        Change::Promote(id) => ("promote", None, Some(format!("{id:x}"))),
        Change::Update { .. } | Change::Replace(_) => return,
    };
    let reason = match (refusal, change) {
        (Refusal::Strict(strict::Refusal::NotEnoughStarted), _) => "not enough healthy members",
        (Refusal::Strict(strict::Refusal::Unhealthy), Change::Add { .. }) => {
            "local member has not been connected to majority peers, reconfigure breaks active quorum"
        }
        (Refusal::Strict(strict::Refusal::Unhealthy), _) => {
            "local member has not been connected to all peers, reconfigure breaks active quorum"
        }
        (Refusal::LearnerNotReady, _) => {
            tracing::error!("rejecting promote learner: learner is not ready");
            return;
        }
        _ => return,
    };
    tracing::warn!(
        local_member_id = format!("{:x}", own.member_id),
        requested_member_add = added,
        requested_member_remove_id = removed,
        error = format!("etcdserver: {refusal}"),
        "rejecting member {request} request; {reason}"
    );
}

#[cfg(test)]
mod tests {
    use quorate_telemetry::capture;
    use serde_json::{Value, json};

    use super::*;

    const OWN: Identity = Identity { cluster_id: 0xc, member_id: 1 };

    fn member(id: u64, url: &str, is_learner: bool) -> Member {
        Member { id, peer_urls: vec![url.to_owned()], is_learner }
    }

    #[test]
    fn membership_changes_are_logged_like_etcd() {
        let before = [member(1, "http://a", false), member(2, "http://b", true), member(3, "http://c", false)];
        let now = [member(1, "http://d", false), member(2, "http://b", false), member(4, "http://e", true)];
        let lines = capture::lines(|| log_changes(OWN, &before, &now));
        let expected = [
            json!({
                "msg": "updated member",
                "updated-remote-peer-id": "1",
                "updated-remote-peer-urls": ["http://d"],
                "updated-remote-peer-is-learner": false,
            }),
            json!({ "msg": "promote member", "promoted-member-id": "2" }),
            json!({
                "msg": "added member",
                "added-peer-id": "4",
                "added-peer-peer-urls": ["http://e"],
                "added-peer-is-learner": true,
            }),
            json!({
                "msg": "removed member",
                "removed-remote-peer-id": "3",
                "removed-remote-peer-urls": ["http://c"],
                "removed-remote-peer-is-learner": false,
            }),
        ];
        assert_eq!(lines.len(), expected.len());
        for (line, mut expected) in lines.iter().zip(expected) {
            expected["level"] = json!("info");
            expected["cluster-id"] = json!("c");
            expected["local-member-id"] = json!("1");
            assert_eq!(serde_json::from_str::<Value>(line).unwrap(), expected);
        }
    }

    #[test]
    fn rejected_membership_change_is_logged_like_etcd() {
        let removed = Change::Remove(0xab);
        let lines = capture::lines(|| {
            log_rejection(OWN, &removed, Refusal::Strict(strict::Refusal::NotEnoughStarted));
            log_rejection(OWN, &removed, Refusal::NotFound);
        });
        assert_eq!(
            lines,
            [concat!(
                r#"{"level":"warn","msg":"rejecting member remove request; not enough healthy members","#,
                r#""local-member-id":"1","requested-member-remove-id":"ab","#,
                r#""error":"etcdserver: re-configuration failed due to not enough started members"}"#
            )]
        );
    }
}
