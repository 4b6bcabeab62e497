//! Previews and executes the actions that need confirmation.

use std::hash::{DefaultHasher, Hash, Hasher};

use bytes::Bytes;
use quorate_client::globals::Globals;
use quorate_client::go::format_size;
use quorate_client::{Client, Endpoint, Error};
use quorate_proto::etcdserverpb::alarm_request::AlarmAction;
use quorate_proto::etcdserverpb::{
    AlarmRequest, AlarmType, CompactionRequest, DefragmentRequest, LeaseRevokeRequest, MoveLeaderRequest,
};

use super::key::{WriteOutcome, delete};
use super::prefix::{PrefixDeletion, remove};
use super::restore::Restore;
use crate::command::{for_key, for_lease};
use crate::link::{Fields, Link};
use crate::page::action::{Outcome, Plan};
use crate::read::Cluster;
use crate::read::leases::lease;
use crate::read::members::{ClusterState, Probe};
use crate::read::versions::COMPACTED;
use crate::text;

/// Number of keys that a plan shows.
pub(super) const KEYS_SHOWN: i64 = 20;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Compact,
    /// Defragments this member.
    Defragment(u64),
    /// Transfers leadership to this member.
    MoveLeader(u64),
    /// Disarms all alarms.
    Disarm,
    /// Deletes a key.
    Delete(Bytes),
    /// Deletes all keys under a prefix. The prefix is never empty, so that a click can't wipe the cluster.
    DeletePrefix(Bytes),
    Restore(Restore),
    Revoke {
        lease: i64,
        /// The [`fingerprint`] of the keys that were attached to the lease when the confirmation page was shown. The
        /// lease is revoked only if it still has the same keys.
        keys_hash: u64,
    },
}

/// The cluster on which actions work.
#[derive(Clone, Copy)]
pub(crate) struct Context<'a> {
    pub cluster: &'a Cluster,
    pub globals: &'a Globals,
    pub state: &'a ClusterState,
}

impl Action {
    /// Parses the action from query parameters.
    pub(crate) fn parse(fields: &Fields) -> Option<Self> {
        let bytes = |name| Bytes::copy_from_slice(fields.bytes(name));
        let number = |name| u64::from_str_radix(fields.text(name), 16).ok();
        let member = || number("member");
        Some(match fields.text("do") {
            "compact" => Self::Compact,
            "defragment" => Self::Defragment(member()?),
            "lead" => Self::MoveLeader(member()?),
            "disarm" => Self::Disarm,
            "delete" => Self::Delete(bytes("key")),
            "remove" => Self::DeletePrefix(Some(bytes("prefix")).filter(|prefix| !prefix.is_empty())?),
            "restore" => Self::Restore(Restore::parse(fields)),
            "revoke" => Self::Revoke {
                lease: i64::from_str_radix(fields.text("lease"), 16).ok()?,
                keys_hash: number("seen").unwrap_or_default(),
            },
            _ => return None,
        })
    }

    /// Returns the navigation entry that the action belongs to.
    pub(crate) fn section(&self) -> &'static str {
        match self {
            Self::Delete(_) | Self::DeletePrefix(_) | Self::Restore(_) => "keys",
            Self::Revoke { .. } => "leases",
            Self::Compact | Self::Defragment(_) | Self::MoveLeader(_) | Self::Disarm => "overview",
        }
    }
}

/// Builds the preview of an action.
pub(crate) async fn plan(context: Context<'_>, action: &Action) -> Result<Plan, Error> {
    Ok(match action {
        Action::Compact => plan_compaction(context.cluster.get(&Bytes::from_static(b"\0"), 0).await?.1),
        Action::Defragment(member) => plan_defragmentation(context.state, *member),
        Action::MoveLeader(member) => plan_move_leader(context.state, *member),
        Action::Disarm => plan_disarming(context.state),
        Action::Delete(key) => plan_deletion(context.cluster, key).await?,
        Action::DeletePrefix(prefix) => plan_prefix_deletion(context.cluster, prefix).await?,
        Action::Restore(restore) => restore.clone().plan(context.cluster).await?,
        Action::Revoke { lease, .. } => plan_revocation(context.cluster, *lease).await?,
    })
}

/// Returns the plan of a maintenance action, which deletes no keys and links back to the overview.
fn maintenance_plan(act: &str, title: String, effects: Vec<String>, command: String, button: &'static str) -> Plan {
    Plan {
        title,
        effects,
        options: None,
        keys: Vec::new(),
        key_count: 0,
        command: Some(command),
        button: Some(button),
        target: Link::to("act").with("do", act),
        back: Link::to("overview"),
    }
}

fn plan_compaction(revision: i64) -> Plan {
    let shown = text::grouped(revision);
    let effects = vec![
        format!(
            "Versions that were replaced or deleted before revision {shown} are removed. The current keys and values \
             stay."
        ),
        "Earlier revisions can no longer be read or watched.".to_owned(),
        "The database files keep their size until the members are defragmented.".to_owned(),
    ];
    let command = format!("etcdctl compaction {revision}");
    let plan = maintenance_plan("compact", format!("Compact up to revision {shown}"), effects, command, "Compact");
    Plan { target: plan.target.with("revision", revision.to_string()), ..plan }
}

fn find_probe(state: &ClusterState, id: u64) -> Option<&Probe> {
    state.reachable().find(|(member, _)| member.id == id).map(|(_, probe)| probe)
}

fn plan_defragmentation(state: &ClusterState, id: u64) -> Plan {
    let name = state.name(id);
    let mut effects = vec![format!(
        "{name} copies its database without the unused space, and serves no requests until that is done."
    )];
    let mut command = "etcdctl defrag".to_owned();
    if let Some(probe) = find_probe(state, id) {
        let [all, used] =
            [probe.status.db_size, probe.status.db_size_in_use].map(|size| format_size(size.unsigned_abs()));
        effects.push(format!("The database size is {all}, of which {used} are in use."));
        command = format!("etcdctl --endpoints={} defrag", probe.address);
    }
    if state.leader().0 == id {
        effects.push(
            "It is the leader, so all writes will block. Transfer leadership first, if there is another member."
                .to_owned(),
        );
    }
    let plan = maintenance_plan("defragment", format!("Defragment {name}"), effects, command, "Defragment");
    Plan { target: plan.target.with("member", format!("{id:x}")), ..plan }
}

fn plan_move_leader(state: &ClusterState, id: u64) -> Plan {
    let (name, leader) = (state.name(id), state.leader().0);
    let mut effects = vec![format!("{name} becomes the leader, and {} follows it.", state.name(leader))];
    effects.push("Writes wait for a moment. Clients needn't do anything.".to_owned());
    if let Some(lag) = find_probe(state, id).map(|probe| state.lag(&probe.status)).filter(|lag| *lag > 1000) {
        effects
            .push(format!("{name} lags by {} Raft entries: writes wait until it has caught up.", text::grouped(lag)));
    }
    let command = format!("etcdctl move-leader {id:x}");
    let plan = maintenance_plan("lead", format!("Make {name} the leader"), effects, command, "Make leader");
    let is_possible = leader != 0 && leader != id && find_probe(state, id).is_some();
    Plan { target: plan.target.with("member", format!("{id:x}")), button: plan.button.filter(|_| is_possible), ..plan }
}

fn plan_disarming(state: &ClusterState) -> Plan {
    let alarms = state.alarms();
    // The id 0 means that the alarm is about all members.
    let owner = |id| if id == 0 { "the cluster".to_owned() } else { state.name(id) };
    let mut effects: Vec<String> = alarms
        .iter()
        .map(|alarm| format!("The {} alarm of {} is disarmed.", alarm.alarm().as_str_name(), owner(alarm.member_id)))
        .collect();
    if alarms.iter().any(|alarm| alarm.alarm() == AlarmType::Nospace) {
        effects.push(
            "The cluster accepts writes again. If there still is no space, the next write raises the alarm again."
                .to_owned(),
        );
    }
    if alarms.iter().any(|alarm| alarm.alarm() == AlarmType::Corrupt) {
        effects.push("The cluster serves clients again, even if data differs between its members.".to_owned());
    }
    let is_possible = !effects.is_empty();
    if !is_possible {
        effects.push("Nothing: there are no alarms.".to_owned());
    }
    let plan = maintenance_plan(
        "disarm",
        "Disarm all alarms".to_owned(),
        effects,
        "etcdctl alarm disarm".to_owned(),
        "Disarm",
    );
    Plan { button: plan.button.filter(|_| is_possible), ..plan }
}

async fn plan_deletion(cluster: &Cluster, key: &Bytes) -> Result<Plan, Error> {
    let (found, _) = cluster.get(key, 0).await?;
    let target = Link::to("act").with("do", "delete").with("key", key);
    let (effects, revision) = match &found {
        Some(kv) => (
            vec![
                format!(
                    "The key and its value of {} are deleted, unless the key changes before that.",
                    format_size(kv.value.len() as u64)
                ),
                "Its history stays until the next compaction, and it can be restored from there.".to_owned(),
            ],
            kv.mod_revision,
        ),
        None => (vec!["Nothing: the key doesn't exist.".to_owned()], 0),
    };
    Ok(Plan {
        title: format!("Delete {}", text::key(key)),
        effects,
        options: None,
        keys: Vec::new(),
        key_count: 0,
        command: for_key("del", key),
        button: found.is_some().then_some("Delete"),
        target: target.with("revision", revision.to_string()),
        back: Link::to("key").with("key", key),
    })
}

async fn plan_prefix_deletion(cluster: &Cluster, prefix: &Bytes) -> Result<Plan, Error> {
    let found = cluster.first_keys(prefix, KEYS_SHOWN).await?;
    let revision = found.header.map(|header| header.revision).unwrap_or_default();
    let effects = vec![
        format!(
            "This deletes {}, in batches, so that other clients can write meanwhile.",
            text::counted(found.count, "key")
        ),
        format!("Keys that were written after revision {} stay.", text::grouped(revision)),
        "The console can restore them until the next compaction. After that, only a backup can.".to_owned(),
    ];
    Ok(Plan {
        title: format!("Delete all keys with the prefix {}", text::key(prefix)),
        effects,
        options: None,
        keys: found.kvs.into_iter().map(|kv| kv.key).collect(),
        key_count: found.count,
        command: for_key("del --prefix", prefix),
        button: (found.count > 0).then_some("Delete these keys"),
        target: Link::to("act").with("do", "remove").with("prefix", prefix).with("revision", revision.to_string()),
        back: Link::to("keys").with("prefix", prefix),
    })
}

async fn plan_revocation(cluster: &Cluster, id: i64) -> Result<Plan, Error> {
    let found = lease(cluster, id).await?;
    let key_count = i64::try_from(found.keys.len()).unwrap_or(i64::MAX);
    let shown = usize::try_from(KEYS_SHOWN).unwrap_or(usize::MAX);
    Ok(Plan {
        title: format!("Revoke the lease {}", text::lease_id(id)),
        effects: vec![
            "The lease is revoked and its keys are deleted. Its client may treat this as a lost connection.".to_owned(),
        ],
        target: revoke_link(id).with("seen", format!("{:x}", fingerprint(&found.keys))),
        options: None,
        keys: found.keys.into_iter().take(shown).collect(),
        key_count,
        command: Some(for_lease("revoke", id)),
        button: (found.ttl_s > 0).then_some("Revoke"),
        back: Link::to("leases"),
    })
}

/// Returns the link to the plan of a revocation.
fn revoke_link(id: i64) -> Link {
    Link::to("act").with("do", "revoke").with("lease", text::lease_id(id))
}

/// Returns an order-independent hash of `keys`, because members list a lease's keys in any order.
fn fingerprint(keys: &[Bytes]) -> u64 {
    let mut sorted: Vec<&Bytes> = keys.iter().collect();
    sorted.sort_unstable();
    let mut hasher = DefaultHasher::new();
    sorted.hash(&mut hasher);
    hasher.finish()
}

/// Executes an action that the user has confirmed. `revision` comes from the confirmation page: a compaction compacts
/// up to it, a deletion keeps keys that were modified after it, and a restore skips keys that were deleted after it.
pub(crate) async fn execute(context: Context<'_>, action: &Action, revision: i64) -> Result<Outcome, Error> {
    let Context { cluster, globals: _, state } = context;
    let overview = (Link::to("overview"), "Overview");
    let done = |title: String, explanation: &str| Outcome {
        is_success: true,
        title,
        explanation: explanation.to_owned(),
        next: overview.clone(),
    };
    Ok(match action {
        Action::Compact => {
            match cluster.call(CompactionRequest { revision, physical: false }).await {
                // Already compacted to this revision.
                Err(error) if error.message() == Some(COMPACTED) => {}
                Err(error) => return Err(error),
                Ok(_) => {}
            }
            done(
                format!("Compacted up to revision {}", text::grouped(revision)),
                "Members free the space when they are defragmented.",
            )
        }
        Action::Defragment(id) => {
            member_client(context, *id)?
                .call_until(DefragmentRequest {}, tokio::time::Instant::now() + quorate_client::globals::NO_TIMEOUT)
                .await?;
            done(format!("{} is defragmented", state.name(*id)), "It is serving requests again.")
        }
        Action::MoveLeader(id) => {
            member_client(context, state.leader().0)?.call(MoveLeaderRequest { target_id: *id }).await?;
            done(format!("{} is the leader", state.name(*id)), "The other members follow it.")
        }
        Action::Disarm => {
            for alarm in state.alarms() {
                let action = AlarmAction::Deactivate.into();
                cluster.call(AlarmRequest { action, member_id: alarm.member_id, alarm: alarm.alarm }).await?;
            }
            done("The alarms are disarmed".to_owned(), "The overview shows whether one is raised again.")
        }
        Action::Delete(key) => deletion_outcome(key, delete(cluster, key.clone(), revision).await?),
        Action::DeletePrefix(prefix) => prefix_deletion_outcome(prefix, remove(cluster, prefix, revision).await?),
        Action::Restore(restore) => restore.clone().execute(cluster, revision).await,
        Action::Revoke { lease, keys_hash } => revoke(cluster, *lease, *keys_hash).await?,
    })
}

/// Revokes a lease, unless its keys have changed since the preview.
async fn revoke(cluster: &Cluster, id: i64, keys_hash: u64) -> Result<Outcome, Error> {
    if fingerprint(&lease(cluster, id).await?.keys) != keys_hash {
        return Ok(Outcome {
            is_success: false,
            title: format!("The lease {} wasn't revoked", text::lease_id(id)),
            explanation: "Its attached keys have changed since the preview.".to_owned(),
            next: (revoke_link(id), "Review its keys"),
        });
    }
    cluster.call(LeaseRevokeRequest { id }).await?;
    Ok(Outcome {
        is_success: true,
        title: format!("The lease {} is revoked", text::lease_id(id)),
        explanation: "Its keys are deleted.".to_owned(),
        next: (Link::to("leases"), "Leases"),
    })
}

/// Returns a client pinned to one member, as Defragment and MoveLeader require.
fn member_client(context: Context<'_>, id: u64) -> Result<Client, Error> {
    let probe = find_probe(context.state, id).ok_or(Error::NoEndpoint)?;
    Ok(context.cluster.client().with_endpoint(Endpoint::parse(&probe.address, context.globals)?))
}

fn deletion_outcome(key: &Bytes, written: WriteOutcome) -> Outcome {
    let name = text::key(key);
    match written {
        WriteOutcome::Done => {
            let explanation = "Its page offers to restore it until the next compaction.".to_owned();
            let next = (Link::to("key").with("key", key), "Show the key");
            Outcome { is_success: true, title: format!("{name} is deleted"), explanation, next }
        }
        WriteOutcome::Conflict(_) => {
            let explanation =
                "Another client has modified it since the preview. Review the new value first.".to_owned();
            let next = (Link::to("key").with("key", key), "Show the key");
            Outcome { is_success: false, title: format!("{name} wasn't deleted"), explanation, next }
        }
    }
}

fn prefix_deletion_outcome(prefix: &Bytes, removal: PrefixDeletion) -> Outcome {
    let PrefixDeletion { removed, remaining, is_complete, error } = removal;
    let retry = (Link::to("act").with("do", "remove").with("prefix", prefix), "Review the remaining keys");
    let keys = (Link::to("keys").with("prefix", prefix), "Show the keys");
    let is_success = remaining == 0 && error.is_none();
    let (explanation, next) = match error {
        Some(error) => (format!("An error stopped the deletion: {error}."), retry),
        None if remaining == 0 => ("No keys are left.".to_owned(), keys),
        None if is_complete => {
            (format!("Remaining: {}, written after the preview.", text::counted(remaining, "key")), retry)
        }
        None => (format!("Remaining: {}. Each run stops after 20 seconds.", text::counted(remaining, "key")), retry),
    };
    Outcome { is_success, title: format!("Deleted {}", text::counted(removed, "key")), explanation, next }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn action_is_parsed_from_query() {
        let parse = |query: &str| Action::parse(&Fields::parse(query.as_bytes()));
        assert_eq!(parse("do=compact"), Some(Action::Compact));
        assert_eq!(parse("do=lead&member=8e9e05c52164694d"), Some(Action::MoveLeader(0x8e9e_05c5_2164_694d)));
        assert_eq!(parse("do=remove&prefix=/a%00/"), Some(Action::DeletePrefix("/a\0/".into())));
        assert_eq!(parse("do=revoke&lease=1f&seen=a"), Some(Action::Revoke { lease: 0x1f, keys_hash: 10 }));
        let link = revoke_link(-7).to_string();
        assert_eq!(parse(link.split_once('?').unwrap().1), Some(Action::Revoke { lease: -7, keys_hash: 0 }));
        for bad in ["", "do=x", "do=lead", "do=lead&member=m1", "do=revoke&lease=", "do=remove&prefix="] {
            assert_eq!(parse(bad), None, "{bad}");
        }
    }

    #[test]
    fn action_maps_to_navigation_section() {
        for (action, section) in [
            (Action::DeletePrefix("/a/".into()), "keys"),
            (Action::Revoke { lease: 1, keys_hash: 0 }, "leases"),
            (Action::MoveLeader(1), "overview"),
        ] {
            assert_eq!(action.section(), section);
        }
    }

    #[test]
    fn impossible_action_has_no_confirm_button() {
        let plan = plan_move_leader(&ClusterState::default(), 7);
        assert_eq!((plan.button, plan.command.as_deref()), (None, Some("etcdctl move-leader 7")));
        assert_eq!(plan_disarming(&ClusterState::default()).button, None);
        assert_eq!(plan_compaction(1234).target.to_string(), "act?do=compact&revision=1234");
    }

    #[test]
    fn partial_prefix_deletion_offers_retry() {
        let removal = PrefixDeletion { removed: 1, remaining: 3, is_complete: true, error: None };
        let outcome = prefix_deletion_outcome(&"/a/".into(), removal.clone());
        assert!(outcome.title == "Deleted 1 key" && outcome.explanation.contains("3 keys,"), "{outcome:?}");
        assert_eq!((outcome.is_success, outcome.next.0.to_string().as_str()), (false, "act?do=remove&prefix=/a/"));
        assert!(prefix_deletion_outcome(&"/a/".into(), PrefixDeletion { remaining: 0, ..removal.clone() }).is_success);
        let broken = prefix_deletion_outcome(
            &"/a/".into(),
            PrefixDeletion { remaining: 0, error: Some("no leader".to_owned()), ..removal },
        );
        assert!(!broken.is_success && broken.explanation.contains("no leader"), "{broken:?}");
    }

    #[test]
    fn fingerprint_depends_on_keys_but_not_order() {
        let [a, b] = ["/a", "/b"].map(Bytes::from);
        assert_eq!(fingerprint(&[a.clone(), b.clone()]), fingerprint(&[b.clone(), a.clone()]));
        assert_ne!(fingerprint(&[a.clone(), b]), fingerprint(&[a]));
    }
}
