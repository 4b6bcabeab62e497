//! Asks the members how much data they have. None of this needs a quorum.

use std::time::Duration;

use futures::future::join_all;
use quorate_backup_report::comparison::Progress;
use quorate_format::{secret, short_error_chain};
use quorate_proto::etcdserverpb::{StatusRequest, StatusResponse};
use quorate_proto::timeline::Recovery;
use quorate_rpc::metrics;
use tokio::time::timeout;
use tonic::Response;

use crate::etcd::{self, ClusterAccess};
use crate::report::{Failure, Reason};
use crate::timeline::TimelineId;

const MEMBER_TIMEOUT: Duration = Duration::from_secs(10);
const NO_RESPONSE: &str =
    "it doesn't respond; if it has restarted without a quorum, give one of its --listen-metrics-urls";

#[derive(Default)]
pub(super) struct Survivor {
    pub endpoint: String,
    /// etcd's metrics don't show this.
    pub timeline: Option<TimelineId>,
    pub progress: Progress,
    /// The term and the index of its last log entry. etcd reports only its commit index.
    pub last_entry: (Option<u64>, u64),
    /// The restore or forced recovery that began its timeline. Metrics don't show this.
    pub recovery: Option<Recovery>,
    /// Whether it has writes of a later timeline than `timeline`.
    pub has_written_since: bool,
}

impl Survivor {
    /// Returns a restored or forced member as it was at the fork. Until its first backup or recorded change, the store
    /// knows only that earlier timeline.
    pub fn before_recovery(self) -> Self {
        let Some(Recovery { parent: Some(parent), first_revision, .. }) = &self.recovery else { return self };
        Self {
            timeline: Some(TimelineId { cluster_id: parent.cluster_id, nonce: parent.nonce, branch: None }),
            progress: Progress { revision: parent.revision, unapplied: 0, ..self.progress },
            has_written_since: self.progress.revision > *first_revision,
            ..self
        }
    }

    /// A member that has restarted without a quorum serves only metrics, on its `--listen-metrics-urls`. A login with a
    /// password needs a quorum too.
    async fn ask(members: &ClusterAccess, address: &str) -> Result<Self, Failure> {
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
        let text = text.ok().flatten().unwrap_or_default();
        if metrics::value(&text, "etcd_server_is_learner") == Some(1.0) {
            return Err(failure(Reason::Other, "it is a learner"));
        }
        let survivor = match status.unwrap_or_else(|_| Err(failure(Reason::ClusterUnavailable, NO_RESPONSE))) {
            Ok(response) => Self::from_status(&response, &text),
            Err(failure) => Self::from_metrics(&text).ok_or(failure)?,
        };
        // A new learner knows nothing yet, not even its role.
        if survivor.last_entry.1 == 0 {
            return Err(failure(Reason::Other, "its Raft log is empty"));
        }
        Ok(Self { endpoint, ..survivor })
    }

    fn from_status(response: &Response<StatusResponse>, metrics: &str) -> Self {
        let record = quorate_rpc::timeline::from_status(response).unwrap_or_default();
        let (status, header) = (response.get_ref(), response.get_ref().header.unwrap_or_default());
        Self {
            timeline: Some(TimelineId { cluster_id: header.cluster_id, nonce: record.nonce, branch: None }),
            recovery: record.recovery.filter(|recovery| recovery.cluster_id == header.cluster_id),
            ..Self::at(header.revision, status.raft_applied_index, status.raft_index, metrics)
        }
    }

    fn from_metrics(text: &str) -> Option<Self> {
        let total = |what| metrics::value(text, &format!("etcd_server_proposals_{what}_total")).unwrap_or(0.0) as u64;
        let revision = metrics::value(text, "etcd_debugging_mvcc_current_revision")? as i64;
        let timeline = metrics::timeline(text).and_then(|name| name.parse().ok());
        Some(Self { timeline, ..Self::at(revision, total("applied"), total("committed"), text) })
    }

    fn at(revision: i64, applied: u64, committed: u64, metrics: &str) -> Self {
        // After a restart, etcd reports a commit index of 0 until it has a leader.
        let last_entry =
            metrics::last_entry(metrics).map_or((None, applied.max(committed)), |last| (Some(last.term), last.index));
        let (auth_revision, unapplied) = (metrics::auth_revision(metrics), last_entry.1.saturating_sub(applied));
        Self { last_entry, progress: Progress { revision, auth_revision, unapplied }, ..Self::default() }
    }
}

/// Returns the member with the newest Raft log, and why others couldn't be asked.
pub(super) async fn newest(members: &ClusterAccess) -> Result<(Survivor, Vec<String>), Failure> {
    let (mut survivors, mut failures) = (Vec::new(), Vec::new());
    for result in join_all(members.endpoints.iter().map(|endpoint| Survivor::ask(members, endpoint))).await {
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
    let rank = |Survivor { last_entry: (term, index), progress, .. }: &Survivor| {
        (term.filter(|_| are_terms_known), *index, progress.revision)
    };
    match survivors.into_iter().max_by_key(rank) {
        Some(newest) => Ok((newest, silent)),
        None => Err(Failure { error, message: format!("no member responds; {}", silent.join("; ")) }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_of_a_restarted_etcd_reaches_its_applied_index() {
        let text = "etcd_debugging_mvcc_current_revision 31\netcd_server_proposals_applied_total 42\n\
                    etcd_server_proposals_committed_total 0\n";
        let survivor = Survivor::from_metrics(text).unwrap();
        assert_eq!((survivor.progress.revision, survivor.last_entry, survivor.progress.unapplied), (31, (None, 42), 0));
    }
}
