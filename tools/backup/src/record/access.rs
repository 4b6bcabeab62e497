//! Records users, roles and the policy.
//!
//! [`AccessRecorder`] polls the auth revision and the policy before each chunk is cut. The Auth API returns no password
//! hash, so after a change a [`Writer`] reads the users from a snapshot, in a task that doesn't delay the chunks.

use std::path::PathBuf;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use jiff::Timestamp;
use quorate_backoff::Backoff;
use quorate_format::short_error_chain;
use quorate_policy::{Policy, replacement, validate};
use quorate_proto::etcdserverpb::{AuthStatusRequest, StatusRequest};
use quorate_proto::policy::change::Change;
use quorate_proto::{policy, tenants};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tonic::{Code, Status};

use super::status::{AccessStep, RecorderMonitor};
use super::watch::Member;
use super::{BACKOFF, Error, Settings};
use crate::changes::{ACCESS_FORMAT, AccessCheck, AccessState, AuthRow, ChunkStore, fingerprint};
use crate::etcd::{self, ClusterAccess, Session};
use crate::report::Reason;
use crate::restore::{self, AuthState, snapshot};

/// Timeout for a poll. The chunk waits for it.
const POLL_TIMEOUT: Duration = Duration::from_secs(2);
/// The pause after a snapshot, as a multiple of its duration. It limits the load if users change all the time.
const SNAPSHOT_PAUSE_FACTOR: u32 = 10;
/// Limit of that pause, unless the snapshot itself took longer.
const SNAPSHOT_PAUSE_MAX: Duration = Duration::from_mins(5);
/// A change that isn't stored after this long is reported as trouble.
const DELAY_MAX: Duration = Duration::from_mins(5);
/// How long a stopping recorder waits for the last state to be stored.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(15);

pub(super) struct AccessRecorder {
    /// The last successful poll.
    pub(super) last: Option<AccessCheck>,
    changes: watch::Sender<Option<Observed>>,
    writer: JoinHandle<()>,
    monitor: RecorderMonitor,
    backoff: Backoff,
    next_poll: Instant,
    members: ClusterAccess,
    /// The endpoint of the current watch, until its version has been checked.
    unchecked: Option<String>,
    /// After each, the cluster reuses auth revisions for other users.
    rollbacks: usize,
}

/// The first sight of an access state.
#[derive(Clone)]
struct Observed {
    check: AccessCheck,
    auth: AuthState,
    policy: Option<Bytes>,
    previous: Option<AccessCheck>,
    rollbacks: usize,
}

impl AccessRecorder {
    pub(super) fn start(settings: Settings, spool: PathBuf, chunk_store: ChunkStore, monitor: RecorderMonitor) -> Self {
        let (changes, receiver) = watch::channel(None);
        let (now, members) = (Instant::now(), settings.members.clone());
        let writer =
            Writer { settings, spool, chunk_store, auth: None, rollbacks: 0, endpoint_index: 0, next_snapshot: now };
        let writer = tokio::spawn(writer.run(receiver, monitor.clone()));
        Self {
            last: None,
            changes,
            writer,
            monitor,
            backoff: BACKOFF,
            next_poll: now,
            members,
            unchecked: None,
            rollbacks: 0,
        }
    }

    /// Must be called before the first poll of each connection.
    pub(super) fn on_connected(&mut self, endpoint: &str) {
        self.unchecked = Some(endpoint.to_owned());
    }

    pub(super) fn on_rollback(&mut self) {
        (self.last, self.rollbacks) = (None, self.rollbacks + 1);
    }

    /// Checks the access state, and has it stored if it is new. A failure doesn't interrupt the recording of keys.
    pub(super) async fn poll(&mut self, session: &Session) {
        if Instant::now() < self.next_poll {
            return;
        }
        let polled = tokio::time::timeout(POLL_TIMEOUT, self.observe_logged_in(session)).await;
        match polled.unwrap_or(Err(Error::Timeout)) {
            Ok(observed) => {
                self.backoff.reset();
                self.monitor.set_access_error(AccessStep::Poll, None);
                let (check, previous) = (observed.check, self.last.replace(observed.check));
                let is_same =
                    |sent: &Observed| (sent.rollbacks, sent.check.fingerprint) == (self.rollbacks, check.fingerprint);
                if !self.changes.borrow().as_ref().is_some_and(is_same) {
                    self.changes.send_replace(Some(Observed { previous, rollbacks: self.rollbacks, ..observed }));
                }
            }
            Err(error) => {
                self.next_poll = Instant::now() + self.backoff.next_delay();
                self.monitor.set_access_error(AccessStep::Poll, Some(short_error_chain(&error)));
            }
        }
    }

    pub(super) async fn finish(self) {
        let Self { changes, mut writer, .. } = self;
        drop(changes);
        if tokio::time::timeout(SHUTDOWN_TIMEOUT, &mut writer).await.is_err() {
            tracing::warn!("stopping before the last change of users, roles or the policy is stored");
            writer.abort();
        }
    }

    /// A change of users can invalidate the token, and enabling authentication requires one.
    async fn observe_logged_in(&mut self, session: &Session) -> Result<Observed, Error> {
        let is_denied = |status: &Status| etcd::is_token_stale(status) || etcd::reason(status) == Reason::ClusterDenied;
        match self.check_version_and_observe(session).await {
            Err(Error::Rpc(status)) if is_denied(&status) => {
                session.log_in().await?;
                self.check_version_and_observe(session).await
            }
            observed => observed,
        }
    }

    /// etcd 3.5 proposes `AuthStatus` even during an upgrade from 3.4, whose members panic at that entry.
    async fn check_version_and_observe(&mut self, session: &Session) -> Result<Observed, Error> {
        if let Some(endpoint) = &self.unchecked {
            let mut version = session.call(StatusRequest {}).await.map_err(Error::Rpc)?.version;
            if version.starts_with("3.5.") {
                version = self.members.cluster_version(endpoint).await.unwrap_or_default();
            }
            if !has_auth_status(&version) {
                return Err(Error::OldCluster);
            }
            self.unchecked = None;
        }
        observe(session).await
    }
}

fn has_auth_status(version: &str) -> bool {
    let mut numbers = version.split('.').map(|number| number.parse::<u32>().ok());
    (numbers.next().flatten(), numbers.next().flatten()) >= (Some(3), Some(5))
}

async fn observe(session: &Session) -> Result<Observed, Error> {
    let unix_ms = Timestamp::now().as_millisecond();
    // This goes through Raft, so the member is up to date for the policy too.
    let status = session.call(AuthStatusRequest {}).await.map_err(Error::Rpc)?;
    let auth = AuthState { is_enabled: status.enabled, revision: status.auth_revision };
    let policy = read_policy(session).await?;
    let revision = status.header.unwrap_or_default().revision;
    let check = AccessCheck { fingerprint: fingerprint(auth, policy.as_deref()), revision, unix_ms };
    Ok(Observed { check, auth, policy, previous: None, rollbacks: 0 })
}

/// Returns `None` for etcd.
async fn read_policy(session: &Session) -> Result<Option<Bytes>, Error> {
    let Some(policy) = if_implemented(session.call(policy::GetRequest {}).await)? else { return Ok(None) };
    let priorities = policy.leader_priorities.into_iter().map(Change::SetLeaderPriority);
    let changes: Vec<_> = priorities.map(|change| policy::Change { change: Some(change) }).collect();
    let rules = session.call(tenants::GetRequest {}).await.map_err(Error::Rpc)?.rules;
    for rule in &rules {
        // A restore must not drop what only a newer release knows.
        let edit = tenants::Edit { kind: rule.kind, set: rule.maxima.clone(), ..tenants::Edit::default() };
        validate(&edit).map_err(|_| Error::UnknownPolicy)?;
    }
    let edits: Vec<_> = rules.into_iter().map(replacement).collect();
    Ok(Some(Policy::default().updated(&changes, &edits).encode()))
}

fn if_implemented<T>(response: Result<T, Status>) -> Result<Option<T>, Error> {
    match response {
        Err(status) if status.code() == Code::Unimplemented => Ok(None),
        response => response.map(Some).map_err(Error::Rpc),
    }
}

/// Stores the newest observed state. It skips states that are replaced before it gets to them.
struct Writer {
    settings: Settings,
    spool: PathBuf,
    chunk_store: ChunkStore,
    /// From the last snapshot, so that a change of the policy needs no other.
    auth: Option<(AuthState, Vec<AuthRow>)>,
    /// The number of rollbacks before that snapshot.
    rollbacks: usize,
    endpoint_index: usize,
    next_snapshot: Instant,
}

impl Writer {
    async fn run(mut self, mut changes: watch::Receiver<Option<Observed>>, monitor: RecorderMonitor) {
        let (mut backoff, mut pending_since) = (BACKOFF, None);
        while changes.changed().await.is_ok() {
            let since = *pending_since.get_or_insert_with(Instant::now);
            let is_stored = loop {
                let error = match report_delay(self.store(&mut changes), since, &monitor).await {
                    Ok(is_stored) => break is_stored,
                    Err(error) => error,
                };
                monitor.set_access_error(AccessStep::Store, Some(short_error_chain(&error)));
                // The channel closes when the recorder stops.
                if let Ok(Err(_)) = tokio::time::timeout(backoff.next_delay(), changes.changed()).await {
                    return;
                }
            };
            backoff.reset();
            monitor.set_access_error(AccessStep::Store, None);
            if is_stored {
                pending_since = None;
                monitor.set_access_error(AccessStep::Wait, None);
            }
        }
    }

    /// Returns false if the snapshot already has a later state.
    async fn store(&mut self, changes: &mut watch::Receiver<Option<Observed>>) -> Result<bool, Error> {
        let observed = changes.borrow_and_update().clone();
        let Some(Observed { check, auth, policy, previous, rollbacks }) = observed else { return Ok(true) };
        if std::mem::replace(&mut self.rollbacks, rollbacks) != rollbacks {
            self.auth = None;
        }
        if self.chunk_store.access_names().await?.last().is_some_and(|last| last.fingerprint == check.fingerprint) {
            return Ok(true);
        }
        let mut rows = Vec::new();
        if auth != AuthState::INITIAL {
            if self.auth.as_ref().is_none_or(|(state, _)| *state != auth) {
                tokio::time::sleep_until(self.next_snapshot).await;
                let started = Instant::now();
                let read = self.read_auth().await;
                self.next_snapshot = Instant::now() + pause_after(started.elapsed());
                self.auth = Some(read.inspect_err(|_| self.endpoint_index += 1)?);
            }
            // If the snapshot has a later state, the next poll sees that too.
            let Some((_, found)) = self.auth.as_ref().filter(|(state, _)| *state == auth) else { return Ok(false) };
            rows.clone_from(found);
        }
        let state = AccessState { format: ACCESS_FORMAT, auth: rows, policy, previous };
        self.chunk_store.write_access(check, auth.revision, &state).await?;
        tracing::info!(revision = check.revision, auth_revision = auth.revision, "stored users, roles and the policy");
        Ok(true)
    }

    /// Uses its own connection, because a snapshot would hold up the watch.
    async fn read_auth(&self) -> Result<(AuthState, Vec<AuthRow>), Error> {
        let Settings { members, cluster_id, .. } = &self.settings;
        let endpoint = members.endpoints.get(self.endpoint_index % members.endpoints.len().max(1));
        let member = Member::connect(members, endpoint.ok_or(Error::StreamClosed)?).await?;
        if member.cluster_id != *cluster_id {
            return Err(Error::WrongCluster { wanted: *cluster_id, found: member.cluster_id });
        }
        let snapshot = snapshot::open(&member.session, &self.spool).await.map_err(|error| match error {
            restore::Error::Dir { path, source } => Error::Spool { path, source },
            error => error.into(),
        })?;
        Ok((AuthState::read(&snapshot)?, restore::access::auth_rows(&snapshot)?))
    }
}

fn pause_after(snapshot: Duration) -> Duration {
    (snapshot * SNAPSHOT_PAUSE_FACTOR).min(SNAPSHOT_PAUSE_MAX.max(snapshot))
}

/// Runs `store`, and reports trouble once the change that was seen at `since` is overdue.
async fn report_delay<T>(store: impl Future<Output = T>, since: Instant, monitor: &RecorderMonitor) -> T {
    let mut store = pin!(store);
    if let Ok(result) = tokio::time::timeout_at(since + DELAY_MAX, &mut store).await {
        return result;
    }
    let trouble = format!("a change has waited over {} s for a snapshot of the database", DELAY_MAX.as_secs());
    monitor.set_access_error(AccessStep::Wait, Some(trouble));
    store.await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::monitor::Monitor;

    #[test]
    fn cluster_is_polled_only_if_known_to_be_at_least_3_5() {
        assert_eq!(["", "not_decided", "3.0.0", "3.4.0"].map(has_auth_status), [false; 4]);
        assert_eq!(["3.5.0", "3.10.1", "4.0.0"].map(has_auth_status), [true; 3]);
    }

    #[test]
    fn pause_after_slow_snapshot_is_limited() {
        assert_eq!([2, 200, 2000].map(|seconds| pause_after(Duration::from_secs(seconds)).as_secs()), [20, 300, 2000]);
    }

    #[tokio::test(start_paused = true)]
    async fn change_that_waits_long_is_reported_as_trouble() {
        let (monitor, since) = (RecorderMonitor::default(), Instant::now());
        // The second snapshot is needed because the first has missed the change.
        for is_reported in [false, true] {
            let store = async {
                tokio::time::sleep(Duration::from_secs(200)).await;
                monitor.status().access_trouble.is_some()
            };
            assert_eq!(report_delay(store, since, &monitor).await, is_reported);
        }
    }

    #[tokio::test]
    async fn users_are_read_again_after_a_rollback() {
        let (spool, auth) = (tempfile::tempdir().unwrap(), AuthState { is_enabled: true, revision: 5 });
        let settings =
            Settings { members: ClusterAccess::default(), cluster_id: 7, interval: Duration::ZERO, spool: None };
        let mut writer = Writer {
            settings,
            spool: spool.path().to_owned(),
            chunk_store: ChunkStore::new(std::sync::Arc::new(object_store::memory::InMemory::new()), 7),
            auth: Some((auth, Vec::new())),
            rollbacks: 0,
            endpoint_index: 0,
            next_snapshot: Instant::now(),
        };
        let mut store = async |fingerprint, rollbacks| {
            let check = AccessCheck { fingerprint, revision: 1, unix_ms: 1 };
            let observed = Observed { check, auth, policy: None, previous: None, rollbacks };
            writer.store(&mut watch::channel(Some(observed)).1).await
        };
        assert!(store(1, 0).await.unwrap());
        assert!(matches!(store(2, 1).await, Err(Error::StreamClosed)), "there is no endpoint for a snapshot");
    }
}
