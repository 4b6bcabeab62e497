//! The Maintenance service.

pub(crate) mod downgrade;
mod hasher;
pub(crate) mod snapshot;

use std::sync::Arc;
use std::time::Duration;

use quorate_config::API_VERSION;
use quorate_format::etcd_error;
use quorate_machine::background;
use quorate_proto::served::etcdserverpb as pb;
use quorate_proto::served::etcdserverpb::alarm_request::AlarmAction;
use quorate_proto::served::etcdserverpb::maintenance_server::Maintenance;
use quorate_proto::timeline::Timeline;
use quorate_store::apply::{self, Rules};
use quorate_store::auth::Caller;
use quorate_telemetry::metrics::Metrics;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout_at};
use tonic::metadata::MetadataValue;
use tonic::{Request, Response, Status};

use super::auth::Credentials;
use super::health::HealthState;
use super::member::Member;
use crate::admin::{Alarm, Probe};
use crate::status;

/// How long a defragmentation waits for a preceding compaction. `etcdctl` times out after five seconds.
const COMPACTION_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Clone)]
pub struct Service {
    member: Member,
    /// Health state to set to `NOT_SERVING` during defragmentation. `None` unless `StopGRPCServiceOnDefrag` is enabled.
    serving: Option<HealthState>,
    metrics: Arc<Metrics>,
    /// When the last successful defragmentation started. Locked while one runs.
    last_defragmentation: Arc<Mutex<Option<Instant>>>,
}

impl Service {
    pub fn new(member: Member, serving: Option<HealthState>, metrics: Arc<Metrics>) -> Self {
        Self { member, serving, metrics, last_defragmentation: Arc::default() }
    }

    /// Returns the message of a request if the caller is an administrator.
    async fn require_admin<T>(&self, request: Request<T>) -> Result<T, Status> {
        let (credentials, message) = Credentials::split(request);
        self.member.authorize(&credentials, Caller::check_admin).await?.confirm(&self.member)?;
        Ok(message)
    }

    /// Scripts defragment right after a compaction, and expect its space back. This member may not have applied that
    /// compaction yet, and removes its rows in the background.
    async fn wait_for_compaction(&self) {
        let (raft, store) = (self.member.raft(), self.member.store());
        let deadline = Instant::now() + COMPACTION_TIMEOUT;
        if raft.leader() != 0 {
            // Best effort, because a member without a quorum can be defragmented too.
            let _ = timeout_at(deadline, raft.read_barrier()).await;
        }
        // On a full disk, the compaction may never finish. If it does, the member defragments by itself.
        if raft.has_full_disk() {
            return;
        }
        if self.member.alarms().iter().any(|alarm| matches!(alarm, Alarm::NoSpace)) {
            // Without that space, the next put would raise the alarm again. The compactor logs its own failure.
            let _ = store.hurry_compaction().await;
        } else if timeout_at(deadline, store.hurry_compaction()).await.is_err() {
            tracing::info!("the compaction is unfinished, so this defragmentation frees only part of its space");
        }
    }

    async fn defragment_after_compaction(self) -> Result<(), Status> {
        self.wait_for_compaction().await;
        let queued = Instant::now();
        let mut last = self.last_defragmentation.lock().await;
        // All queued requests, such as the retries of a client that timed out, share one run.
        if last.is_some_and(|started| started > queued) {
            return Ok(());
        }
        let started = Instant::now();
        tracing::info!("starting defragment");
        let _not_serving = self.serving.as_ref().map(|serving| serving.set_not_serving("defrag is active"));
        let defragmented = self.on_store(quorate_store::Store::defragment).await;
        defragmented.inspect_err(|status| tracing::warn!(error = status.message(), "failed to defragment"))?;
        *last = Some(started);
        tracing::info!("finished defragment");
        Ok(())
    }

    /// Runs a slow store operation on a background thread.
    async fn on_store<T: Send + 'static>(
        &self,
        work: impl FnOnce(&quorate_store::Store) -> Result<T, quorate_store::Error> + Send + 'static,
    ) -> Result<T, Status> {
        let store = self.member.store().clone();
        background::run("maintenance", move || work(&store))
            .await
            .map_err(|error| Status::internal(error.to_string()))?
            .map_err(status::store)
    }
}

/// Returns the errors for `endpoint status`: no leader, pending promotion to voter, a full disk, corruption, and
/// alarms.
fn status_errors(member: &Member, metrics: &Metrics, leader: u64) -> Vec<String> {
    let mut errors = Vec::new();
    if leader == 0 {
        errors.push("etcdserver: no leader".to_owned());
    }
    let own_id = member.raft().identity().member_id;
    errors.extend(pending_promotion_error(own_id, &member.raft().engine().pending_voters()));
    if member.raft().has_full_disk() {
        errors.push(format!("memberID:{own_id} no space left on the disk"));
    }
    if member.store().corruption().reason().is_some() {
        errors.push(format!("memberID:{own_id} {}", etcd_error::CORRUPT_STORE));
    }
    if metrics.server.has_corrupt_wal.get() != 0 {
        errors.push(format!("memberID:{own_id} {}", etcd_error::CORRUPT_WAL));
    }
    for alarm in member.store().alarms() {
        let kind = pb::AlarmType::try_from(alarm.alarm).unwrap_or(pb::AlarmType::None);
        errors.push(format!("memberID:{} alarm:{} ", alarm.member_id, kind.as_str_name()));
    }
    errors
}

fn pending_promotion_error(own_id: u64, pending_voters: &[u64]) -> Option<String> {
    let is_pending = pending_voters.contains(&own_id);
    is_pending.then(|| format!("memberID:{own_id} waits for its vote, and doesn't count for the quorum until then"))
}

#[tonic::async_trait]
impl Maintenance for Service {
    type SnapshotStream = snapshot::ChunkStream;

    async fn alarm(&self, request: Request<pb::AlarmRequest>) -> Result<Response<pb::AlarmResponse>, Status> {
        let is_get = request.get_ref().action == AlarmAction::Get as i32;
        let (credentials, request) = Credentials::split(request);
        // Every etcd release rejects an invalid token when it proposes a request.
        self.member.identify(&credentials).await?;
        let check = if is_get { Caller::check_authenticated } else { Caller::check_admin };
        self.member.authorize_or_tolerate(&credentials, "Alarm", Rules::authorizes_all_rpcs, check).await?;
        let mut response = if is_get {
            let alarm_type = request.alarm;
            let alarms = self
                .member
                .store()
                .alarms()
                .into_iter()
                .filter(|alarm| alarm_type == pb::AlarmType::None as i32 || alarm.alarm == alarm_type)
                .collect();
            let revision = self.member.store().revision();
            pb::AlarmResponse { header: Some(self.member.header(revision)), alarms }
        } else {
            let internal = pb::InternalRaftRequest { alarm: Some(request), ..Default::default() };
            let response = self.member.propose(&Credentials::default(), internal).await?;
            let apply::Response::Alarm(response) = response else {
                return Err(status::wrong_response());
            };
            response
        };
        self.member.fill_header(&mut response.header);
        Ok(Response::new(response))
    }

    async fn status(&self, request: Request<pb::StatusRequest>) -> Result<Response<pb::StatusResponse>, Status> {
        let (credentials, _) = Credentials::split(request);
        self.member
            .authorize_or_tolerate(&credentials, "Status", Rules::authorizes_maintenance, Caller::check_authenticated)
            .await?;
        let raft = self.member.raft().status();
        let size = self.member.store().size();
        let downgrade = self.member.store().downgrade();
        let header = self.member.header(self.member.store().revision());
        let mut response = Response::new(pb::StatusResponse {
            header: Some(header),
            version: API_VERSION.to_owned(),
            db_size: size.total,
            db_size_in_use: size.in_use,
            leader: raft.leader,
            raft_index: self.member.raft().engine().committed(),
            raft_term: raft.term,
            raft_applied_index: self.member.raft().applied(),
            errors: status_errors(&self.member, &self.metrics, raft.leader),
            is_learner: raft.is_learner,
            storage_version: self.member.storage_version().unwrap_or_default(),
            db_size_quota: self.member.limits().quota_bytes.map_or(0, |quota| quota as i64),
            downgrade_info: Some(downgrade.map_or_else(pb::DowngradeInfo::default, |downgrade| pb::DowngradeInfo {
                enabled: true,
                target_version: downgrade.target_version,
            })),
        });
        if let rebuilt_at @ 1.. = self.metrics.server.store_rebuilt_at.get() {
            response.metadata_mut().insert(etcd_error::STORE_REBUILT_HEADER, rebuilt_at.into());
        }
        if let Some(timeline) = self.member.store().timeline() {
            let value = MetadataValue::from_bytes(&prost::Message::encode_to_vec(&timeline));
            response.metadata_mut().insert_bin(Timeline::HEADER, value);
        }
        Ok(response)
    }

    async fn defragment(
        &self,
        request: Request<pb::DefragmentRequest>,
    ) -> Result<Response<pb::DefragmentResponse>, Status> {
        self.require_admin(request).await?;
        // As in etcd, it continues if the client times out.
        let defragmenting = tokio::spawn(self.clone().defragment_after_compaction());
        defragmenting.await.map_err(|error| Status::internal(error.to_string()))??;
        Ok(Response::new(pb::DefragmentResponse { header: None }))
    }

    async fn hash(&self, request: Request<pb::HashRequest>) -> Result<Response<pb::HashResponse>, Status> {
        self.require_admin(request).await?;
        let hash = self.on_store(quorate_store::Store::hash).await?;
        let header = self.member.header(self.member.store().revision());
        Ok(Response::new(pb::HashResponse { header: Some(header), hash }))
    }

    async fn hash_kv(&self, request: Request<pb::HashKvRequest>) -> Result<Response<pb::HashKvResponse>, Status> {
        let revision = self.require_admin(request).await?.revision;
        let hashed = self.on_store(move |store| store.hash_kv(revision)).await?;
        let header = self.member.header(hashed.revision);
        Ok(Response::new(pb::HashKvResponse {
            header: Some(header),
            hash: hashed.hash,
            compact_revision: hashed.compact_revision,
            hash_revision: hashed.hash_revision,
        }))
    }

    async fn snapshot(&self, request: Request<pb::SnapshotRequest>) -> Result<Response<Self::SnapshotStream>, Status> {
        self.require_admin(request).await?;
        snapshot::start(&self.member, &self.metrics).await.map(Response::new)
    }

    async fn move_leader(
        &self,
        request: Request<pb::MoveLeaderRequest>,
    ) -> Result<Response<pb::MoveLeaderResponse>, Status> {
        let (credentials, request) = Credentials::split(request);
        self.member
            .authorize_or_tolerate(&credentials, "MoveLeader", Rules::authorizes_maintenance, Caller::check_admin)
            .await?;
        let raft = self.member.raft();
        raft.move_leader(request.target_id, raft.request_timeout()).await.map_err(status::raft)?;
        Ok(Response::new(pb::MoveLeaderResponse { header: None }))
    }

    async fn downgrade(
        &self,
        request: Request<pb::DowngradeRequest>,
    ) -> Result<Response<pb::DowngradeResponse>, Status> {
        let (credentials, request) = Credentials::split(request);
        if request.action != pb::downgrade_request::DowngradeAction::Validate as i32 {
            // These are proposals, as in `alarm`.
            self.member.identify(&credentials).await?;
        }
        self.member
            .authorize_or_tolerate(&credentials, "Downgrade", Rules::authorizes_maintenance, Caller::check_admin)
            .await?;
        let version = downgrade::downgrade(&self.member, &request).await?;
        let header = self.member.header(self.member.store().revision());
        Ok(Response::new(pb::DowngradeResponse { header: Some(header), version }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_reports_pending_promotion_only_for_local_member() {
        assert!(pending_promotion_error(7, &[7]).unwrap().starts_with("memberID:7 waits for its vote"));
        assert_eq!(pending_promotion_error(7, &[8]), None);
    }
}
