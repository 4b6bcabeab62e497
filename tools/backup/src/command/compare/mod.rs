//! `quorate-backup compare`: tells whether a recovery should start from a surviving member or from the store.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use object_store::ObjectStore;
use object_store::memory::InMemory;
use quorate_backup_report::comparison::{Best, Comparison, StoredEnd};
use quorate_format::{secret, short_error_chain};
use quorate_proto::etcdserverpb::StatusRequest;
use quorate_rpc::metrics;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::flags::{MemberArguments, StoreAccess};
use crate::changes::RecoveryTarget;
use crate::codec::DecryptionKeys;
use crate::etcd::{self, ClusterAccess};
use crate::layout;
use crate::report::{Failure, Reason};
use crate::restore::{self, BackupSelector, StateSelector};
use crate::timeline::tree::{self, Timeline};
use crate::timeline::{Overview, TimelineId, record};

const MEMBER_TIMEOUT: Duration = Duration::from_secs(10);
const TIMELINE_ASSUMED: &str = "the member doesn't report its cluster, so it was taken for the newest one in the store";
const NO_RESPONSE: &str =
    "it doesn't respond; if it has restarted without a quorum, give one of its --listen-metrics-urls";

#[derive(clap::Args)]
pub struct Compare {
    #[command(flatten)]
    access: StoreAccess,
    #[command(flatten)]
    members: MemberArguments,
    /// Ask no member, and tell only whether a recovery has replaced this timeline, and how far the store has it
    #[arg(long, value_name = "TIMELINE", conflicts_with = "branch")]
    stopped: Option<TimelineId>,
    /// The --branch of the cluster's backups
    #[arg(long, value_name = "NAME", value_parser = layout::parse_branch)]
    branch: Option<String>,
    /// Take a missing directory of a file:// store for an empty store. Only for a volume that is known to be mounted
    #[arg(long)]
    allow_missing_store: bool,
}

/// What a member reports without a quorum.
struct Survivor {
    endpoint: String,
    /// etcd's metrics don't show this.
    timeline: Option<TimelineId>,
    revision: i64,
    applied: u64,
    /// The term and the index of its last log entry. etcd reports only its commit index.
    last_entry: (Option<u64>, u64),
}

impl Compare {
    pub async fn run(self) -> Result<Value, Failure> {
        let store = match self.access.open() {
            Err(Failure { error: Reason::StoreMissing, .. }) if self.allow_missing_store => Arc::new(InMemory::new()),
            opened => opened?,
        };
        let (survivor, mut warnings) = match self.stopped {
            Some(_) => (None, Vec::new()),
            None => newest_survivor(&self.members.members()?).await.map(|(one, silent)| (Some(one), silent))?,
        };
        let keys = self.access.keys()?;
        let Overview { mut timelines, origins, .. } = Overview::read(&store, &keys).await?;
        if timelines.is_empty() {
            restore::check_is_store(&*store).await?;
        }
        tree::add_pruned(&mut timelines, &origins);
        let reported = survivor.as_ref().and_then(|survivor| survivor.timeline.clone());
        let (own, live) = match self.stopped.or(reported.map(|id| TimelineId { branch: self.branch, ..id })) {
            Some(id) => {
                let own = copies(&id, &timelines);
                let live = tree::live_relatives(&own, &timelines, &origins);
                (own, live)
            }
            None => {
                warnings.push(TIMELINE_ASSUMED.to_owned());
                let live = tree::live_ends(&Vec::from_iter(&timelines));
                (Vec::from_iter(live.first().copied()), live)
            }
        };
        let restorable = match live[..] {
            [only] => restorable_revision(&store, &keys, &only.id).await?,
            _ => None,
        };
        let mut report = json!({"compared": decide(survivor.as_ref(), &own, &live, restorable)});
        if !warnings.is_empty() {
            report["warning"] = json!(warnings.join("; "));
        }
        Ok(report)
    }
}

/// Returns the timeline `id`. A branch that has stored nothing yet continues one of the other copies of its volumes.
fn copies<'a>(id: &TimelineId, all: &'a [Timeline]) -> Vec<&'a Timeline> {
    match all.iter().find(|timeline| timeline.id == *id) {
        Some(own) => vec![own],
        None => all.iter().filter(|timeline| timeline.id.is_copy_of(id)).collect(),
    }
}

/// Returns the revision that a restore of the timeline aims at, or `None` if it would refuse. After a rollback, that is
/// below the highest one in the store.
async fn restorable_revision(
    store: &Arc<dyn ObjectStore>,
    keys: &DecryptionKeys,
    id: &TimelineId,
) -> Result<Option<i64>, Failure> {
    let backup = BackupSelector { timeline: Some(id.clone()), ..BackupSelector::default() };
    match (StateSelector { backup, latest: true, ..StateSelector::default() }).choose(store, keys).await {
        Ok(state) => Ok(state.map(|state| match state.segments.last().map(|last| last.target) {
            Some(RecoveryTarget::Revision(revision)) => revision,
            _ => state.backup.manifest.revision,
        })),
        Err(failure @ Failure { error: Reason::StoreUnavailable | Reason::StoreDenied, .. }) => Err(failure),
        Err(_) => Ok(None),
    }
}

/// `own` are the survivor's timelines in the store, and `live` the live ends among their relatives.
fn decide(survivor: Option<&Survivor>, own: &[&Timeline], live: &[&Timeline], restorable: Option<i64>) -> Comparison {
    let endpoint = survivor.map(|survivor| survivor.endpoint.clone());
    let is_own = |timeline: &&&Timeline| own.contains(timeline);
    let Some(stored @ Timeline { id, last_time, end, .. }) = live.iter().find(|one| !is_own(one)).or(live.first())
    else {
        return Comparison {
            best: Best::Member,
            why: "the store has nothing of this timeline".to_owned(),
            endpoint,
            store: None,
        };
    };
    let stored_revision = restorable.unwrap_or(end.revision);
    let has = format!("the store has timeline {id} up to revision {stored_revision}, at {last_time:.0}");
    let (best, why) = match survivor {
        _ if !is_own(&stored) && live.iter().any(|one| is_own(&one)) => {
            (Best::Unclear, format!("two clusters have gone on: {has}"))
        }
        _ if !is_own(&stored) => (Best::Store, format!("a recovery has replaced this cluster: {has}")),
        None => (Best::Member, "no recovery has replaced this cluster".to_owned()),
        Some(Survivor { endpoint, revision, applied, last_entry, .. }) => {
            // A forced recovery commits the rest of the log, and an entry adds at most one revision.
            let unapplied = last_entry.1.saturating_sub(*applied);
            let why = format!("{has}, and {endpoint} has revision {revision} and {unapplied} unapplied log entries");
            match stored_revision > revision.saturating_add_unsigned(unapplied) {
                true => (Best::Store, why),
                false => (Best::Member, why),
            }
        }
    };
    let (best, why) = match (best, restorable) {
        (Best::Store, None) if live.len() == 1 => {
            (Best::Unclear, format!("{why}, but `verify --latest` shows that it can't be restored"))
        }
        _ => (best, why),
    };
    Comparison {
        best,
        why,
        endpoint,
        store: Some(StoredEnd { timeline: id.to_string(), revision: stored_revision, time: *last_time }),
    }
}

/// Returns the member with the newest Raft log, and why others couldn't be asked.
async fn newest_survivor(members: &ClusterAccess) -> Result<(Survivor, Vec<String>), Failure> {
    let (mut survivors, mut failures) = (Vec::new(), Vec::new());
    for result in join_all(members.endpoints.iter().map(|endpoint| ask(members, endpoint))).await {
        match result {
            Ok(survivor) => survivors.push(survivor),
            Err(failure) => failures.push(failure),
        }
    }
    let silent = Vec::from_iter(failures.iter().map(|failure| format!("not compared: {}", failure.message)));
    let known = Vec::from_iter(survivors.iter().filter_map(|one| Some((&one.endpoint, one.timeline.as_ref()?))));
    if let Some([(one, first), (other, second)]) = known.array_windows().find(|[one, other]| one.1 != other.1) {
        let message = format!("{one} has timeline {first}, but {other} has {second}: compare each by itself");
        return Err(Failure { error: Reason::WrongCluster, message });
    }
    let error = failures.first().map_or(Reason::ClusterUnavailable, |failure| failure.error);
    let are_terms_known = survivors.iter().all(|survivor| survivor.last_entry.0.is_some());
    let rank = |Survivor { last_entry: (term, index), revision, .. }: &Survivor| {
        (term.filter(|_| are_terms_known), *index, *revision)
    };
    match survivors.into_iter().max_by_key(rank) {
        Some(newest) => Ok((newest, silent)),
        None => Err(Failure { error, message: format!("no member responds; {}", silent.join("; ")) }),
    }
}

/// A member that has restarted without a quorum serves only metrics, on its `--listen-metrics-urls`. A login with a
/// password needs a quorum too.
async fn ask(members: &ClusterAccess, address: &str) -> Result<Survivor, Failure> {
    let endpoint = secret::address(address);
    let failure = |error, why: &str| Failure { error, message: format!("{endpoint}: {why}") };
    let status = async {
        let session = members.session(address).await;
        let session = session.map_err(|error| failure(error.reason(), &short_error_chain(&error)))?;
        let response = session.connection().call_with_headers(StatusRequest {}).await;
        response.map_err(|status| failure(etcd::reason(&status), &etcd::explain(&status)))
    };
    let (status, text) =
        tokio::join!(timeout(MEMBER_TIMEOUT, status), timeout(MEMBER_TIMEOUT, members.metrics(address)));
    let status = status.unwrap_or_else(|_| Err(failure(Reason::ClusterUnavailable, NO_RESPONSE)));
    let text = text.ok().flatten().unwrap_or_default();
    let value = |name| metrics::value(&text, name).map(|value| value as u64);
    let (timeline, revision, applied, committed) = match (status, value("etcd_debugging_mvcc_current_revision")) {
        _ if value("etcd_server_is_learner") == Some(1) => return Err(failure(Reason::Other, "it is a learner")),
        (Ok(response), _) => {
            let nonce = record::from_status(&response).map_or(0, |timeline| timeline.nonce);
            let (status, header) = (response.get_ref(), response.get_ref().header.unwrap_or_default());
            let timeline = TimelineId { cluster_id: header.cluster_id, nonce, branch: None };
            (Some(timeline), header.revision, status.raft_applied_index, status.raft_index)
        }
        (Err(_), Some(revision)) => {
            let [applied, committed] = ["etcd_server_proposals_applied_total", "etcd_server_proposals_committed_total"];
            let timeline = metrics::label(&text, "quorate_server_timeline", "timeline");
            (
                timeline.and_then(|name| name.parse().ok()),
                revision.cast_signed(),
                value(applied).unwrap_or(0),
                value(committed).unwrap_or(0),
            )
        }
        (Err(failure), None) => return Err(failure),
    };
    // After a restart, etcd reports a commit index of 0 until it has a leader.
    let last_entry =
        metrics::last_entry(&text).map_or((None, applied.max(committed)), |last| (Some(last.term), last.index));
    Ok(Survivor { endpoint, timeline, revision, applied, last_entry })
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;

    use super::*;

    #[test]
    fn store_wins_only_with_more_than_the_log_can_hold_or_with_a_successor() {
        let [own, other] = ["a", "b"].map(|id| Timeline::at(id.parse().unwrap(), Timestamp::UNIX_EPOCH, 12));
        for (live, unapplied, restorable, expected) in [
            (vec![], 0, None, Best::Member),
            (vec![&own], 2, Some(12), Best::Member),
            (vec![&own], 1, Some(12), Best::Store),
            (vec![&own], 1, Some(7), Best::Member),
            (vec![&own], 1, None, Best::Unclear),
            (vec![&other], 9, Some(12), Best::Store),
            (vec![&other, &other], 9, None, Best::Store),
            (vec![&own, &other], 9, None, Best::Unclear),
        ] {
            let (endpoint, timeline) = (String::new(), None);
            let survivor =
                Survivor { endpoint, timeline, revision: 10, applied: 20, last_entry: (None, 20 + unapplied) };
            assert_eq!(
                decide(Some(&survivor), &[&own], &live, restorable).best,
                expected,
                "{live:?} {unapplied} {restorable:?}"
            );
        }
    }
}
