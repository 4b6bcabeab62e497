//! `quorate-backup compare`: tells whether a recovery should start from a surviving member or from the store.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use object_store::memory::InMemory;
use quorate_backup_report::comparison::{Best, Comparison, StoredEnd};
use quorate_format::{secret, short_error_chain};
use quorate_proto::etcdserverpb::StatusRequest;
use quorate_rpc::metrics;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::flags::{MemberArguments, StoreAccess};
use crate::etcd::{self, ClusterAccess};
use crate::layout;
use crate::report::{Failure, Reason};
use crate::timeline::tree::{self, Timeline};
use crate::timeline::{Overview, TimelineId, record};

const MEMBER_TIMEOUT: Duration = Duration::from_secs(10);
const NO_RESPONSE: &str =
    "it doesn't respond; if it has restarted without a quorum, give one of its --listen-metrics-urls";

#[derive(clap::Args)]
pub struct Compare {
    #[command(flatten)]
    access: StoreAccess,
    #[command(flatten)]
    members: MemberArguments,
    /// Ask no member, and tell only whether a recovery has replaced the cluster with this ID (in hexadecimal)
    #[arg(long, value_name = "HEX", value_parser = etcd::parse_id)]
    stopped_cluster: Option<u64>,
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
    /// Its metrics don't show this.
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
        let (survivor, silent) = match self.stopped_cluster {
            Some(_) => (None, Vec::new()),
            None => newest_survivor(&self.members.members()?).await.map(|(one, silent)| (Some(one), silent))?,
        };
        let Overview { timelines, origins, .. } = Overview::read(&store, &self.access.keys()?).await?;
        let mut live = tree::live_ends(&Vec::from_iter(&timelines));
        let is_copy = |id: &TimelineId| match survivor.as_ref().map(|survivor| &survivor.timeline) {
            Some(Some(timeline)) => id.is_copy_of(timeline),
            // If a recovery has replaced the member's timeline, its bump shows that.
            Some(None) => live.first().is_some_and(|newest| newest.id == *id),
            None => Some(id.cluster_id) == self.stopped_cluster,
        };
        let mut own = Vec::from_iter(timelines.iter().filter(|timeline| is_copy(&timeline.id)));
        // A branch that has stored nothing yet continues one of the others.
        if own.iter().any(|timeline| timeline.id.branch == self.branch) {
            own.retain(|timeline| timeline.id.branch == self.branch);
        }
        if survivor.as_ref().is_none_or(|survivor| survivor.timeline.is_some()) {
            live = tree::live_relatives(&own, &timelines, &origins);
        }
        let mut report = json!({"compared": decide(survivor.as_ref(), &own, &live)});
        if !silent.is_empty() {
            report["warning"] = json!(format!("these members weren't compared: {}", silent.join("; ")));
        }
        Ok(report)
    }
}

/// `own` are the survivor's timelines in the store, and `live` the live ends among their relatives.
fn decide(survivor: Option<&Survivor>, own: &[&Timeline], live: &[&Timeline]) -> Comparison {
    let is_own = |timeline: &Timeline| own.contains(&timeline);
    let stored = live.iter().find(|timeline| !is_own(timeline)).or(live.first());
    let (best, why) = match (stored, survivor) {
        (None, _) => (Best::Member, "the store has nothing of this cluster".to_owned()),
        (Some(stored @ Timeline { id, last_time, end, .. }), _) if !is_own(stored) => {
            let has = format!("timeline {id}, with data up to revision {} at {last_time:.0}", end.revision);
            match live.iter().any(|timeline| is_own(timeline)) {
                true => (Best::Unclear, format!("another cluster has written to the store too: it has {has}")),
                false => (Best::Store, format!("a recovery has replaced this cluster: the store has {has}")),
            }
        }
        (Some(_), None) => (Best::Member, "no recovery has replaced this cluster".to_owned()),
        (Some(Timeline { end, .. }), Some(Survivor { endpoint, revision, applied, last_entry, .. })) => {
            // A forced recovery commits the rest of the log, and an entry adds at most one revision.
            let unapplied = last_entry.1.saturating_sub(*applied);
            let best =
                if end.revision > revision.saturating_add_unsigned(unapplied) { Best::Store } else { Best::Member };
            let member = format!("{endpoint} has revision {revision} and {unapplied} unapplied log entries");
            (best, format!("the store has revision {}, and {member}", end.revision))
        }
    };
    let store =
        stored.map(|one| StoredEnd { timeline: one.id.to_string(), revision: one.end.revision, time: one.last_time });
    Comparison { best, why, endpoint: survivor.map(|survivor| survivor.endpoint.clone()), store }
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
    let silent = Vec::from_iter(failures.iter().map(|failure| failure.message.clone()));
    let known = Vec::from_iter(survivors.iter().filter_map(|one| Some((&one.endpoint, one.timeline.as_ref()?))));
    if let Some([(one, first), (other, second)]) = known.array_windows().find(|[one, other]| one.1 != other.1) {
        let message = format!("{one} has timeline {first}, but {other} has {second}: compare each by itself");
        return Err(Failure { error: Reason::WrongCluster, message });
    }
    let error = failures.first().map_or(Reason::ClusterUnavailable, |failure| failure.error);
    match survivors.into_iter().max_by_key(|survivor| (survivor.last_entry, survivor.revision)) {
        Some(newest) => Ok((newest, silent)),
        None => Err(Failure { error, message: format!("no member can be compared: {}", silent.join("; ")) }),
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
            (None, revision.cast_signed(), value(applied).unwrap_or(0), value(committed).unwrap_or(0))
        }
        (Err(failure), None) => return Err(failure),
    };
    let last_entry = metrics::last_entry(&text).map_or((None, committed), |last| (Some(last.term), last.index));
    Ok(Survivor { endpoint, timeline, revision, applied, last_entry })
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;

    use super::*;

    #[test]
    fn store_wins_only_with_more_than_the_log_can_hold_or_with_a_successor() {
        let [own, other] = ["a", "b"].map(|id| Timeline::at(id.parse().unwrap(), Timestamp::UNIX_EPOCH, 12));
        for (live, unapplied, expected) in [
            (vec![], 0, Best::Member),
            (vec![&own], 2, Best::Member),
            (vec![&own], 1, Best::Store),
            (vec![&other], 9, Best::Store),
            (vec![&own, &other], 9, Best::Unclear),
        ] {
            let (endpoint, timeline) = (String::new(), None);
            let survivor =
                Survivor { endpoint, timeline, revision: 10, applied: 20, last_entry: (None, 20 + unapplied) };
            assert_eq!(decide(Some(&survivor), &[&own], &live).best, expected, "{live:?} {unapplied}");
        }
    }
}
