//! Decides whether the takeover may be finalized. Afterwards, the members' checksums start from a new baseline, so an
//! earlier difference would go unnoticed.

use std::collections::BTreeMap;

use futures::future::join_all;
use quorate_consensus::{Engine, Error, Handle};
use quorate_format::error_chain;
use quorate_proto::takeover::{Server, StatusResponse};

use super::digest::{Digest, Part, marker};
use super::max_hash_time;
use crate::apply::V2_KEYS;
use crate::engine::MixedEngine;
use crate::rafthttp;

/// A compaction, an election or a membership change spoils an attempt.
const MAX_ATTEMPTS: usize = 16;
/// The refusal is a gRPC status, which must fit into HTTP headers.
const MAX_NAMED_USERS: usize = 20;

/// Compares all members at one log entry. Returns the reasons to refuse finalization, each with its fix.
pub async fn obstacles(engine: &MixedEngine, raft: &Handle) -> Result<Vec<String>, Error> {
    for _ in 0..MAX_ATTEMPTS {
        let (members, status) = (raft.status().members, engine.takeover_status(raft));
        let mut obstacles = known_obstacles(&status);
        if !obstacles.is_empty() {
            return Ok(obstacles);
        }
        let marker_id = raft.next_request_id();
        match raft.propose(marker(marker_id)).await {
            Err(Error::LeaderFailed) => continue,
            outcome => drop(outcome?),
        }
        if engine.summary.borrow().has_v2_keys {
            return Ok(vec![V2_KEYS.to_owned()]);
        }
        let fetches = members.iter().map(|member| fetch(engine, raft, member.id, marker_id));
        let mut digests = BTreeMap::new();
        for (member, outcome) in members.iter().zip(join_all(fetches).await) {
            match outcome {
                Ok(digest) => digests.extend(digest.map(|digest| (member.id, digest))),
                // An earlier request has taken effect.
                Err(rafthttp::Error::Finalized) => return Ok(Vec::new()),
                Err(error) => obstacles.push(describe_failure(&name(&status, member.id), &error)),
            }
        }
        obstacles.extend(describe_unreachable(&status, &digests));
        if !obstacles.is_empty() {
            return Ok(obstacles);
        }
        if digests.len() == members.len()
            && raft.status().members == members
            && let Some(differences) = differences(&status, &digests)
        {
            differences.iter().for_each(|difference| tracing::error!(difference, "the data of the members differs"));
            return Ok(differences);
        }
    }
    Ok(vec!["compactions or elections kept interrupting the comparison of the members, so try again".to_owned()])
}

async fn fetch(engine: &MixedEngine, raft: &Handle, id: u64, marker: u64) -> Result<Option<Digest>, rafthttp::Error> {
    if id == raft.identity().member_id {
        return Ok(engine.digests.complete(marker, raft).await?);
    }
    // The peer waits one request timeout for the marker, and then for its probes.
    let timeout = 2 * raft.request_timeout() + engine.timing.inactivity + max_hash_time(&engine.store);
    tokio::time::timeout(timeout, engine.transport.fetch_digest(id, marker)).await?
}

fn describe_failure(name: &str, error: &rafthttp::Error) -> String {
    match error {
        // It is connected on etcd's protocol, so it lacks only this route.
        rafthttp::Error::Native => {
            format!("member {name} runs a release of Quorate that can't compare its data, so upgrade it")
        }
        _ => format!("member {name} didn't hash its data ({}), so try again when it is healthy", error_chain(error)),
    }
}

/// Names each unreachable member once.
fn describe_unreachable(status: &StatusResponse, digests: &BTreeMap<u64, Digest>) -> Option<String> {
    let links = digests.iter().flat_map(|(from, digest)| {
        digest
            .unreachable
            .iter()
            .map(|(to, error)| (to, format!("{} from {} ({error})", name(status, *to), name(status, *from))))
    });
    let links = Vec::from_iter(BTreeMap::from_iter(links).into_values()).join(", ");
    (!links.is_empty())
        .then(|| format!("the native protocol doesn't reach {links}. It needs HTTP/2, so put any proxy into TCP mode"))
}

/// Describes how the digests differ. Returns `None` if that is unknown, because a compaction came between the hashes.
fn differences(status: &StatusResponse, digests: &BTreeMap<u64, Digest>) -> Option<Vec<String>> {
    let own = digests.get(&status.member_id)?;
    let has_comparable_keys = digests.values().all(|digest| digest.hashed_after == own.hashed_after);
    // Parts that divide the members in the same way share a message.
    let mut divisions = BTreeMap::<Vec<String>, Vec<Part>>::new();
    for part in own.parts.keys().filter(|part| has_comparable_keys || **part != Part::Keys) {
        let mut groups = BTreeMap::<_, Vec<String>>::new();
        digests
            .iter()
            .for_each(|(id, digest)| groups.entry(digest.parts.get(part)).or_default().push(name(status, *id)));
        if groups.len() > 1 {
            let mut groups: Vec<_> = groups.into_values().map(|names| format!("[{}]", names.join(", "))).collect();
            groups.sort();
            divisions.entry(groups).or_default().push(*part);
        }
    }
    let describe = |(groups, parts): (Vec<String>, Vec<Part>)| {
        let fix = match parts[..] {
            [Part::CompactRevision] => "compact the current revision".to_owned(),
            // etcd 3.4 salted a password on each member separately.
            [Part::Passwords] => {
                format!("run `etcdctl user passwd` for {}", users_with_differing_passwords(own, digests))
            }
            _ => "replace the members that are wrong".to_owned(),
        };
        let (groups, parts) = (groups.join(" and "), parts.into_iter().map(noun).collect::<Vec<_>>().join(", "));
        format!("the data of members {groups} differs at revision {} ({parts}), so {fix}", own.revision)
    };
    (has_comparable_keys || !divisions.is_empty()).then(|| divisions.into_iter().map(describe).collect())
}

fn users_with_differing_passwords(own: &Digest, digests: &BTreeMap<u64, Digest>) -> String {
    let differs = |name: &&String| digests.values().any(|other| other.passwords.get(*name) != own.passwords.get(*name));
    let mut names = own.passwords.keys().filter(differs).map(String::as_str);
    let named = names.by_ref().take(MAX_NAMED_USERS).collect::<Vec<_>>().join(", ");
    match names.count() {
        0 => named,
        more => format!("{named} and {more} more users"),
    }
}

fn noun(part: Part) -> &'static str {
    match part {
        Part::Revision => "revision",
        Part::CompactRevision => "compact revision",
        Part::Keys => "keys",
        Part::Leases => "leases",
        Part::AuthStatus => "auth status",
        Part::Users => "users",
        Part::Passwords => "password hashes",
        Part::Roles => "roles",
        Part::Alarms => "alarms",
        Part::Voters => "voters",
    }
}

fn name(status: &StatusResponse, id: u64) -> String {
    match status.members.iter().find(|member| member.id == id && !member.name.is_empty()) {
        Some(member) => format!("{} ({id:x})", member.name),
        None => format!("{id:x}"),
    }
}

/// Returns the obstacles that this member knows without asking its peers.
fn known_obstacles(status: &StatusResponse) -> Vec<String> {
    let name = |id| name(status, id);
    let members = status.members.iter().filter_map(|member| match member.server() {
        Server::Etcd => Some(format!("member {} runs etcd, so switch it to Quorate", name(member.id))),
        Server::Unknown => Some(format!("member {} is disconnected, so start or remove it", name(member.id))),
        Server::Quorate => None,
    });
    let difference = status.comparison.filter(|comparison| comparison.differing_revision != 0).map(|comparison| {
        format!(
            "the data of members {} and {} differs at revision {}, so replace the one that is wrong",
            name(status.member_id),
            name(comparison.differing_member_id),
            comparison.differing_revision
        )
    });
    members.chain(difference).collect()
}

#[cfg(test)]
mod tests {
    use quorate_proto::takeover::{Comparison, Member};

    use super::*;

    fn status(members: &[(&str, Server)], differing_revision: i64) -> StatusResponse {
        let members = (0xa..).zip(members).map(|(id, &(name, server))| Member {
            id,
            name: name.to_owned(),
            server: server.into(),
            ..Default::default()
        });
        let comparison = Some(Comparison { agreed_revision: 6, differing_revision, differing_member_id: 0xb });
        StatusResponse { member_id: 0xa, members: members.collect(), comparison, ..Default::default() }
    }

    #[test]
    fn refusal_names_etcd_members_and_disconnected_members() {
        assert_eq!(
            known_obstacles(&status(&[("m0", Server::Quorate), ("m1", Server::Etcd), ("", Server::Unknown)], 0)),
            ["member m1 (b) runs etcd, so switch it to Quorate", "member c is disconnected, so start or remove it"]
        );
    }

    #[test]
    fn quorate_members_may_finalize_unless_their_data_differs() {
        let members = [("m0", Server::Quorate), ("m1", Server::Quorate)];
        assert!(known_obstacles(&status(&members, 0)).is_empty());
        assert!(known_obstacles(&status(&members, 7)).concat().contains("m0 (a) and m1 (b) differs at revision 7"));
    }

    /// Compares three members. The last one differs in `changed`, and hashed its keys after `hashed_after`.
    fn compare(changed: &[Part], hashed_after: i64) -> Option<String> {
        let parts = [Part::CompactRevision, Part::Keys, Part::Passwords, Part::Roles];
        let digest = |changed: &[Part], hashed_after| {
            let hash = |part| changed.contains(&part).into();
            let passwords = [("app".to_owned(), hash(Part::Passwords)), ("root".to_owned(), 0)].into();
            Digest {
                revision: 9,
                hashed_after,
                parts: parts.map(|part| (part, hash(part))).into(),
                passwords,
                unreachable: BTreeMap::new(),
            }
        };
        let digests = [(0xa, digest(&[], 3)), (0xb, digest(&[], 3)), (0xc, digest(changed, hashed_after))].into();
        differences(&status(&[("m0", Server::Quorate)], 0), &digests).map(|found| found.concat())
    }

    #[test]
    fn difference_names_parts_and_members_that_agree() {
        assert_eq!(compare(&[], 3).unwrap(), "");
        let message = compare(&[Part::Keys, Part::Roles], 3).unwrap();
        assert!(message.contains("[c] and [m0 (a), b] differs at revision 9 (keys, roles), so replace"), "{message}");
        assert!(compare(&[Part::Passwords], 3).unwrap().ends_with("user passwd` for app"));
    }

    #[test]
    fn compaction_between_hashes_is_neither_agreement_nor_difference() {
        assert_eq!([compare(&[], 5), compare(&[Part::Keys], 5)], [None, None]);
        assert!(compare(&[Part::CompactRevision, Part::Keys], 5).unwrap().contains("(compact revision), so compact"));
    }
}
