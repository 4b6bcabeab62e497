//! Member state and helpers shared by all client services.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt};
use quorate_activity::Client;
use quorate_config::{AutoCompaction, Config};
use quorate_consensus as consensus;
use quorate_jobs::{CompactionGate, SpaceNotFreed};
use quorate_policy::Maxima;
use quorate_proto::served::etcdserverpb as pb;
use quorate_store::RequestError::{QuotaExceeded, TooManyLeases};
use quorate_store::auth::{AuthError, AuthStore, Caller};
use quorate_store::{self as store, LeaseKeys, Store, apply};
use tokio::sync::watch;
use tonic::Status;

use super::auth::{Authenticator, Credentials};
use super::hook::Hook;
use super::kv::guard;
use super::kv::large::RecentSizes;
use super::kv::quota::{self, NoSpace};
use super::kv::read_limiter::ReadLimiter;
use super::policy::exemption;
use super::watch::Reads;
use crate::memory::{Budget, Memory};
use crate::status;

/// Handle to the member, shared by the client services. Cheap to clone.
#[derive(Clone)]
pub struct Member(Arc<Inner>);

quorate_machine::send_and_sync!(Member);

struct Inner {
    raft: consensus::Handle,
    store: Store,
    authenticator: Authenticator,
    limits: Limits,
    compaction_gate: Option<Arc<CompactionGate>>,
    long_reads: ReadLimiter,
    short_reads: ReadLimiter,
    state_reads: ReadLimiter,
    streamed_reads: ReadLimiter,
    page_reads: ReadLimiter,
    estimates: ReadLimiter,
    recent_sizes: RecentSizes,
    watched_reads: Arc<Reads>,
    memory: Arc<Memory>,
    hook: Hook,
    diverts: watch::Sender<bool>,
}

/// Limits for requests.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    pub max_txn_ops: usize,
    /// Largest size of an encoded request in bytes.
    pub max_request_bytes: usize,
    /// Size of the database in bytes at which the NOSPACE alarm is raised; `None` for no limit.
    pub quota_bytes: Option<u64>,
    /// Whether history may fill the quota, as in etcd.
    pub keeps_all_history: bool,
    /// The budget at the start.
    pub memory: Budget,
    /// Minimum lease TTL in seconds. Shorter TTLs are raised to it.
    pub min_lease_ttl_s: i64,
    /// Reads with a higher end-to-end latency are logged.
    pub slow_read: Duration,
    /// Unary calls are logged if they take longer.
    pub slow_call: Duration,
}

impl Limits {
    pub fn new(config: &Config, memory: Budget) -> Self {
        // A TTL below 1.5 election timeouts could expire before a new leader takes over.
        let min_lease_ttl_s = (config.election_timeout.as_secs_f64() * 1.5).ceil() as i64;
        Self {
            max_txn_ops: config.max_txn_ops,
            max_request_bytes: config.max_request_bytes,
            quota_bytes: config.quota_backend_bytes,
            keeps_all_history: config.auto_compaction == AutoCompaction::Off,
            memory,
            min_lease_ttl_s,
            slow_read: config.warning_apply_duration,
            slow_call: config.warning_unary_request_duration,
        }
    }
}

impl Member {
    pub fn new(
        raft: consensus::Handle,
        store: Store,
        authenticator: Authenticator,
        limits: Limits,
        hook: Hook,
    ) -> Self {
        let diverts = watch::Sender::new(false);
        Self(Arc::new(Inner {
            raft,
            store,
            authenticator,
            limits,
            compaction_gate: (!limits.keeps_all_history).then(|| Arc::new(CompactionGate::new(limits.quota_bytes))),
            long_reads: ReadLimiter::long(limits.memory),
            short_reads: ReadLimiter::short(limits.memory),
            state_reads: ReadLimiter::state(),
            streamed_reads: ReadLimiter::streamed(limits.memory),
            page_reads: ReadLimiter::streamed(limits.memory),
            estimates: ReadLimiter::state(),
            recent_sizes: RecentSizes::default(),
            watched_reads: Arc::default(),
            memory: Memory::new(limits.memory),
            hook,
            diverts,
        }))
    }

    pub fn raft(&self) -> &consensus::Handle {
        &self.0.raft
    }

    pub fn store(&self) -> &Store {
        &self.0.store
    }

    pub(super) fn recent_sizes(&self) -> &RecentSizes {
        &self.0.recent_sizes
    }

    pub(super) fn watched_reads(&self) -> &Arc<Reads> {
        &self.0.watched_reads
    }

    /// Reads the store's in-memory state on a blocking thread, because a slow write may hold its lock.
    pub async fn read_store<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Store) -> T + Send + 'static,
    ) -> Result<T, Status> {
        let store = self.0.store.clone();
        self.0.state_reads.run(move || read(&store)).await
    }

    /// Reads the keys of a lease, without a blocking thread if possible.
    pub async fn read_lease_keys<T: Send + 'static>(
        &self,
        id: i64,
        read: impl Fn(LeaseKeys<'_>) -> T + Send + 'static,
    ) -> Result<T, Status> {
        if let Some(result) = self.0.store.try_with_lease_keys(id, &read) {
            return Ok(result);
        }
        self.read_store(move |store| store.with_lease_keys(id, read)).await
    }

    pub fn short_reads(&self) -> &ReadLimiter {
        &self.0.short_reads
    }

    pub fn long_reads(&self) -> &ReadLimiter {
        &self.0.long_reads
    }

    /// For the first pass of streamed reads. Neither their pages nor buffered reads may queue behind it.
    pub fn streamed_reads(&self) -> &ReadLimiter {
        &self.0.streamed_reads
    }

    pub fn page_reads(&self) -> &ReadLimiter {
        &self.0.page_reads
    }

    /// For the size of a write's response. It must neither wait for the disk, nor delay lease renewals.
    pub fn estimates(&self) -> &ReadLimiter {
        &self.0.estimates
    }

    pub fn memory(&self) -> &Arc<Memory> {
        &self.0.memory
    }

    /// Whether clients are sent to other members, because the disk is full.
    pub fn diverts(&self) -> &watch::Sender<bool> {
        &self.0.diverts
    }

    pub fn hook(&self) -> &Hook {
        &self.0.hook
    }

    /// Names the sender of a request for logs and limits. Permissions need [`Member::identify`].
    pub fn client(&self, credentials: &Credentials) -> Client {
        let (address, certificate) = (credentials.remote.address, credentials.remote.certificate.clone());
        Client { user: self.0.authenticator.user_name(credentials, &self.0.store), certificate, address }
    }

    pub fn user_limits(&self, name: &str) -> Maxima {
        self.0.store.policy().limits(name, self.0.store.auth().is_root(name))
    }

    pub fn authenticator(&self) -> &Authenticator {
        &self.0.authenticator
    }

    pub fn limits(&self) -> &Limits {
        &self.0.limits
    }

    /// `None` if this member keeps all history.
    pub fn compaction_gate(&self) -> Option<&Arc<CompactionGate>> {
        self.0.compaction_gate.as_ref()
    }

    pub fn header(&self, revision: i64) -> pb::ResponseHeader {
        let identity = self.0.raft.identity();
        pb::ResponseHeader {
            cluster_id: identity.cluster_id,
            member_id: identity.member_id,
            revision,
            raft_term: self.0.raft.term(),
        }
    }

    /// Returns the storage version of this member's snapshots. As in etcd, it is the cluster's version; `None` before
    /// the cluster has agreed on one.
    pub fn storage_version(&self) -> Option<String> {
        self.0.store.cluster_version()
    }

    /// Adds the cluster ID, member ID and term to a header from the store, which only has the revision.
    pub fn fill_header(&self, header: &mut Option<pb::ResponseHeader>) {
        let revision = header.as_ref().map(|header| header.revision).unwrap_or_default();
        *header = Some(self.header(revision));
    }

    /// Identifies the caller of a request. The result is anonymous if authentication is disabled.
    pub async fn identify(&self, credentials: &Credentials) -> Result<Caller, Status> {
        self.0.authenticator.identify(credentials, &self.0.raft, &self.0.store).await
    }

    /// Authorizes a request that doesn't go through the Raft log. Call [`Permit::confirm`] after reading the data.
    pub async fn authorize(
        &self,
        credentials: &Credentials,
        authorize: impl FnOnce(&Caller, &AuthStore) -> Result<(), AuthError>,
    ) -> Result<Permit, Status> {
        let caller = self.identify(credentials).await?;
        let registry = self.0.store.auth();
        authorize(&caller, &registry).map_err(status::auth)?;
        Ok(Permit::new(&caller, &registry))
    }

    /// Like [`Permit::confirm`], but authorizes again if users or roles have changed. A read may have waited for minutes.
    pub async fn confirm_or_authorize(
        &self,
        permit: Permit,
        credentials: &Credentials,
        authorize: impl FnOnce(&Caller, &AuthStore) -> Result<(), AuthError>,
    ) -> Result<(), Status> {
        let Err(outdated) = permit.confirm(self) else { return Ok(()) };
        // etcd's error makes its clients log in again, and retry.
        Box::pin(self.authorize(credentials, authorize)).await.map(drop).map_err(|_| outdated)
    }

    /// Like [`Member::read_store`], for an authenticated caller whose permissions `read` checks.
    pub async fn read_authorized<T: Send + 'static>(
        &self,
        credentials: &Credentials,
        read: impl FnOnce(&Store, &Caller, &AuthStore) -> Result<T, AuthError> + Send + 'static,
    ) -> Result<(T, Permit), Status> {
        let caller = self.identify(credentials).await?;
        let registry = self.0.store.auth();
        caller.check_authenticated(&registry).map_err(status::auth)?;
        let permit = Permit::new(&caller, &registry);
        let value = self.read_store(move |store| read(store, &caller, &registry)).await?.map_err(status::auth)?;
        Ok((value, permit))
    }

    /// Proposes a client's request, and waits until it is applied. The caller's permission is checked at apply time.
    ///
    /// The future is boxed. Otherwise, rustc would prove that it is `Send` in each of the many RPCs that call it.
    pub fn propose<'a>(
        &'a self,
        credentials: &'a Credentials,
        request: impl Into<Box<pb::InternalRaftRequest>>,
    ) -> BoxFuture<'a, Result<apply::Response, Status>> {
        Box::pin(self.propose_with_retries(credentials, request.into()).map(|result| match result {
            Ok(apply::Response::NoMemory) => Err(status::no_memory_after_write()),
            result => result,
        }))
    }

    async fn propose_with_retries(
        &self,
        credentials: &Credentials,
        request: Box<pb::InternalRaftRequest>,
    ) -> Result<apply::Response, Status> {
        const MAX_ATTEMPTS: usize = 3;
        let mut attempt = 1;
        loop {
            let caller = self.identify(credentials).await?;
            if caller.revision == 0 {
                self.0.raft.engine().validate(&request)?;
                return self.submit(credentials, request).await.map_err(status::raft);
            }
            let (username, auth_revision) = (caller.name, caller.revision);
            let mut request = request.clone();
            request.header = Some(pb::RequestHeader { id: 0, username, auth_revision });
            self.0.raft.engine().validate(&request)?;
            match self.submit(credentials, request).await {
                // The auth revision changed before apply, so the request had no effect. Re-authenticate and retry.
                Err(consensus::Error::Refused(store::RequestError::Auth(AuthError::OldRevision)))
                    if attempt < MAX_ATTEMPTS =>
                {
                    attempt += 1;
                }
                outcome => return outcome.map_err(status::raft),
            }
        }
    }

    async fn submit(
        &self,
        credentials: &Credentials,
        request: Box<pb::InternalRaftRequest>,
    ) -> Result<apply::Response, consensus::Error> {
        let needs_check = !self.0.raft.capabilities().checks_at_apply
            || request
                .header
                .as_ref()
                .is_some_and(|header| self.0.store.auth().needs_check_before_proposal(&header.username));
        let exempt = exemption::applies(self, credentials, &request).then(|| request.clone());
        let outcome = if needs_check {
            Box::pin(guard::propose(self, credentials, request)).await
        } else {
            self.0.raft.propose(request).await
        };
        if let Err(consensus::Error::Refused(QuotaExceeded(refusal) | TooManyLeases(refusal))) = &outcome {
            if let Some(request) = exempt {
                return Box::pin(self.0.raft.propose_exempt(request)).await;
            }
            self.count_refusal(refusal);
        }
        outcome
    }

    /// Rejects a request that adds `cost_bytes` if a majority of members have a full disk, or if the database would
    /// reach its quota. The latter also raises the NOSPACE alarm. If history is in the way, waits for its compaction.
    pub async fn check_quota(&self, cost_bytes: usize) -> Result<(), Status> {
        let (full_for, is_filling) = (|| self.0.raft.refuses_growth_for(), || self.0.raft.delays_growth());
        let size = async {
            match self.compaction_gate() {
                Some(gate) => gate.admit(&self.0.store, cost_bytes as u64, self.0.raft.request_timeout()).await,
                None => Ok(self.0.store.size().total.unsigned_abs()),
            }
        };
        let disks = quota::disks_stay_full(full_for, is_filling);
        let checked = quota::check(cost_bytes, disks, size, self.0.limits.quota_bytes).await;
        let (size, quota_bytes) = match checked.map_err(|SpaceNotFreed| status::raft(consensus::Error::Timeout))? {
            None => return Ok(()),
            Some(NoSpace::DisksFull) => return Err(status::no_space()),
            Some(NoSpace::Quota { size_bytes, quota_bytes }) => (size_bytes, quota_bytes),
        };
        let alarm = pb::AlarmRequest {
            action: pb::alarm_request::AlarmAction::Activate as i32,
            member_id: self.0.raft.identity().member_id,
            alarm: pb::AlarmType::Nospace as i32,
        };
        let refusal = status::no_space();
        quota::log_exceeded(size, quota_bytes, &refusal);
        let request = Box::new(pb::InternalRaftRequest { alarm: Some(alarm), ..Default::default() });
        self.0.raft.propose(request).boxed().await.map_err(status::raft)?;
        Err(refusal)
    }
}

/// Permission to read data. It is valid until users or roles change.
#[derive(Debug, Clone, Copy)]
#[must_use = "call `confirm` before sending the data that was read"]
pub struct Permit {
    /// Auth revision at which the permission was checked; 0 if authentication is disabled.
    revision: u64,
}

impl Permit {
    fn new(caller: &Caller, registry: &AuthStore) -> Self {
        // A JWT may have an older revision. As in etcd, that matters only to the permission checks for keys.
        Self { revision: if caller.revision == 0 { 0 } else { registry.revision() } }
    }

    /// Fails if users or roles have changed since the check. The data must then not be sent.
    pub fn confirm(self, member: &Member) -> Result<(), Status> {
        if self.revision != 0 && self.revision != member.store().auth().revision() {
            return Err(status::auth(AuthError::OldRevision));
        }
        Ok(())
    }
}
