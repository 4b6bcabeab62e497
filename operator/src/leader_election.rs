//! Leader election among operator replicas, using a Kubernetes Lease. Only the leader reconciles.
//!
//! To tolerate clock skew, no replica compares its clock with the Lease's timestamps. A candidate takes over after it
//! has seen the Lease unchanged for the lease duration, and a leader that can't renew stops before that. The crate
//! `kube-lease-manager` isn't used because it does compare clocks (0.13). It also releases an expired Lease without a
//! resource version, which can undo a concurrent renewal.

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta};
use kube::api::{Api, Patch, PatchParams, PostParams};
use kube::{Client, ResourceExt};
use serde_json::{Value, json};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use crate::crd::label::FIELD_MANAGER;

/// Name of the Lease for operators that watch all namespaces.
const LEASE_NAME: &str = "quorate-operator";
/// Time after which another replica takes over from a holder that doesn't renew the Lease.
const LEASE_DURATION: Duration = Duration::from_secs(15);
/// The leading replica exits if it couldn't renew the Lease for this long. This is shorter than [`LEASE_DURATION`], so
/// that it has exited before another replica takes over.
const RENEW_DEADLINE: Duration = Duration::from_secs(10);
/// Timeout of one renewal, short enough to allow a retry before the deadline.
const RENEW_TIMEOUT: Duration = Duration::from_secs(4);
/// Interval between attempts to acquire or renew the Lease.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("failed to acquire or release the Lease")]
    Lease(#[from] kube::Error),
    #[error("another replica holds the Lease: this one exits, and waits for the Lease after its restart")]
    Lost,
    #[error("the Lease couldn't be renewed for {} s: this replica exits before another one takes over", RENEW_DEADLINE.as_secs())]
    RenewDeadline,
    #[error("the task that renews the Lease has stopped")]
    TaskStopped,
}

/// A Lease that this replica holds.
pub struct Leadership {
    /// The task stops renewing the Lease when this is dropped.
    stop: oneshot::Sender<()>,
    task: JoinHandle<Result<Elector, Error>>,
}

/// Returns the Lease name. It includes the watched namespace, because several namespace-scoped operators may keep their
/// Leases in one namespace.
pub fn lease_name(watched: Option<&str>) -> String {
    watched.map_or_else(|| LEASE_NAME.to_owned(), |watched| format!("{LEASE_NAME}-{watched}"))
}

/// Waits until this replica holds the Lease. Fails if Kubernetes refuses access to it. Calls `on_standby` whenever
/// another replica holds it.
pub async fn acquire(
    client: Client,
    namespace: &str,
    lease: &str,
    identity: &str,
    on_standby: impl Fn(),
) -> Result<Leadership, Error> {
    let mut replica = Elector::new(client, namespace, lease, identity);
    loop {
        let started = Instant::now();
        match timeout(RENEW_DEADLINE, replica.acquire_or_renew()).await {
            Ok(Ok(true)) => {
                let (stop, stopped) = oneshot::channel();
                return Ok(Leadership { stop, task: tokio::spawn(renew(replica, started, stopped)) });
            }
            Ok(Ok(false)) => on_standby(),
            Ok(Err(error)) if is_permanent(&error) => return Err(error.into()),
            attempt => log_failure(attempt),
        }
        sleep(RETRY_INTERVAL).await;
    }
}

/// Returns whether retrying is pointless, for example because an RBAC permission or the namespace is missing.
fn is_permanent(error: &kube::Error) -> bool {
    matches!(error, kube::Error::Api(status) if matches!(status.code, 400 | 403 | 404 | 422))
}

/// Logs why an attempt has failed. A conflict only means that another replica was faster.
fn log_failure(attempt: Result<kube::Result<bool>, tokio::time::error::Elapsed>) {
    match attempt {
        Ok(Ok(_)) => {}
        Ok(Err(kube::Error::Api(status))) if status.code == 409 => {}
        Ok(Err(error)) => {
            tracing::warn!(error = &error as &dyn std::error::Error, "failed to acquire or renew the Lease; retrying");
        }
        Err(_) => tracing::warn!("the Lease request timed out; retrying"),
    }
}

/// Renews the Lease until `stopped` resolves. Fails if another replica holds it or the renew deadline passes.
///
/// `renewed` is when the last successful renewal was sent. The deadline counts from then, because other replicas may
/// start their expiry timers before the response arrives.
async fn renew(
    mut replica: Elector,
    mut renewed: Instant,
    mut stopped: oneshot::Receiver<()>,
) -> Result<Elector, Error> {
    loop {
        let deadline = renewed + RENEW_DEADLINE;
        // Check the deadline before the retry timer: an attempt that starts at the deadline can't succeed.
        tokio::select! {
            biased;
            _ = &mut stopped => return Ok(replica),
            () = sleep_until(deadline) => return Err(Error::RenewDeadline),
            () = sleep(RETRY_INTERVAL) => {}
        }
        let started = Instant::now();
        match timeout_at(deadline.min(started + RENEW_TIMEOUT), replica.acquire_or_renew()).await {
            Ok(Ok(true)) => renewed = started,
            Ok(Ok(false)) => return Err(Error::Lost),
            attempt => log_failure(attempt),
        }
    }
}

impl Leadership {
    /// Waits until the Lease is lost, and returns the reason.
    pub async fn lost(&mut self) -> Error {
        match (&mut self.task).await {
            Ok(Err(error)) => error,
            Ok(Ok(_)) | Err(_) => Error::TaskStopped,
        }
    }

    /// Releases the Lease, so that another replica can take over at once.
    pub async fn release(self) -> Result<(), Error> {
        drop(self.stop);
        let replica = self.task.await.map_err(|_| Error::TaskStopped)??;
        Ok(replica.release().await?)
    }
}

/// This replica's state in the election.
struct Elector {
    leases: Api<Lease>,
    lease: String,
    identity: String,
    /// The Lease as this replica has last written it. `None` if it may have changed since then.
    written: Option<Lease>,
    observer: LeaseObserver,
}

impl Elector {
    fn new(client: Client, namespace: &str, lease: &str, identity: &str) -> Self {
        Self {
            leases: Api::namespaced(client, namespace),
            lease: lease.to_owned(),
            identity: identity.to_owned(),
            written: None,
            observer: LeaseObserver::default(),
        }
    }

    /// Acquires or renews the Lease. Returns false if another replica holds it.
    async fn acquire_or_renew(&mut self) -> kube::Result<bool> {
        // Renew from the copy of the Lease that this replica last wrote, to save a GET. If the Lease has changed since,
        // the write fails with a conflict and the Lease is reread below.
        if let Some(written) = self.written.take() {
            match self.try_update(written).await {
                Err(kube::Error::Api(status)) if status.code == 409 => {}
                renewed => return renewed,
            }
        }
        let found = self.get_or_create().await?;
        self.try_update(found).await
    }

    /// Acquires or renews the Lease, conditional on the resourceVersion of `found`.
    async fn try_update(&mut self, found: Lease) -> kube::Result<bool> {
        let before = found.spec.clone().unwrap_or_default();
        if !self.observer.may_acquire(&self.identity, &before, Instant::now()) {
            return Ok(false);
        }
        let now = MicroTime(Timestamp::now());
        let is_renewal = before.holder_identity.as_ref() == Some(&self.identity);
        let spec = LeaseSpec {
            holder_identity: Some(self.identity.clone()),
            lease_duration_seconds: i32::try_from(LEASE_DURATION.as_secs()).ok(),
            lease_transitions: Some(
                before.lease_transitions.unwrap_or_default().saturating_add(i32::from(!is_renewal)),
            ),
            acquire_time: if is_renewal { before.acquire_time.clone() } else { Some(now.clone()) },
            renew_time: Some(now),
            ..before
        };
        self.written = Some(self.write(&found, json!(spec)).await?);
        Ok(true)
    }

    /// Reads the Lease, or creates an empty one.
    async fn get_or_create(&self) -> kube::Result<Lease> {
        if let Some(found) = self.leases.get_opt(&self.lease).await? {
            return Ok(found);
        }
        let metadata = ObjectMeta { name: Some(self.lease.clone()), ..ObjectMeta::default() };
        self.leases.create(&PostParams::default(), &Lease { metadata, spec: None }).await
    }

    /// Patches the spec, conditional on the resourceVersion of `found`.
    async fn write(&self, found: &Lease, spec: Value) -> kube::Result<Lease> {
        let patch = json!({"metadata": {"resourceVersion": found.resource_version()}, "spec": spec});
        let parameters = PatchParams { field_manager: Some(FIELD_MANAGER.to_owned()), ..PatchParams::default() };
        self.leases.patch(&self.lease, &parameters, &Patch::Merge(patch)).await
    }

    /// Clears the holder. On a conflict, the Lease is left to expire.
    async fn release(self) -> kube::Result<()> {
        let Some(written) = &self.written else { return Ok(()) };
        let empty =
            json!({"holderIdentity": null, "acquireTime": null, "renewTime": null, "leaseDurationSeconds": null});
        match self.write(written, empty).await {
            Err(kube::Error::Api(status)) if status.code == 409 => Ok(()),
            done => done.map(drop),
        }
    }
}

/// The contents of the Lease, and the time at which this replica first saw them, by its own clock.
#[derive(Default)]
struct LeaseObserver {
    observed: Option<(LeaseSpec, Instant)>,
}

impl LeaseObserver {
    /// Records the Lease as observed at `now`, and returns whether `identity` may acquire or renew it.
    fn may_acquire(&mut self, identity: &str, found: &LeaseSpec, now: Instant) -> bool {
        let since = self.observed.as_ref().filter(|(observed, _)| observed == found).map_or(now, |(_, since)| *since);
        self.observed = Some((found.clone(), since));
        let holder = found.holder_identity.as_deref().unwrap_or_default();
        let seconds = found.lease_duration_seconds.and_then(|seconds| u64::try_from(seconds).ok());
        let duration = seconds.map_or(LEASE_DURATION, Duration::from_secs);
        holder.is_empty() || holder == identity || now.duration_since(since) >= duration
    }
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;

    use super::*;
    use crate::reconcile::fixture;

    fn held(holder: &str, renewed: &str) -> LeaseSpec {
        serde_json::from_value(json!({"holderIdentity": holder, "leaseDurationSeconds": 15, "renewTime": renewed}))
            .unwrap()
    }

    /// The times in the Lease come from the clock of its holder.
    #[test]
    fn lease_expires_by_local_clock_regardless_of_its_timestamps() {
        for (renewed, again) in [
            ("2001-01-01T00:00:00.000000Z", "2001-01-01T00:00:02.000000Z"),
            ("2101-01-01T00:00:00.000000Z", "2101-01-01T00:00:02.000000Z"),
        ] {
            let (mut observer, start) = (LeaseObserver::default(), Instant::now());
            let mut may_acquire = |found: &LeaseSpec, seconds| {
                observer.may_acquire("second", found, start + Duration::from_secs(seconds))
            };
            let (before, after) = (held("first", renewed), held("first", again));
            assert!(!may_acquire(&before, 0) && !may_acquire(&before, 14));
            assert!(!may_acquire(&after, 15) && !may_acquire(&after, 29));
            assert!(may_acquire(&after, 30));
        }
    }

    #[test]
    fn unheld_or_own_lease_is_acquired_immediately() {
        let may_acquire = |found: &LeaseSpec| LeaseObserver::default().may_acquire("first", found, Instant::now());
        assert!(may_acquire(&LeaseSpec::default()) && may_acquire(&held("first", "2001-01-01T00:00:00.000000Z")));
    }

    /// Returns a client of a mock API server that stores one Lease and enforces its resourceVersion.
    fn api() -> Client {
        let stored = Mutex::new(Value::Null);
        let (client, _) = fixture::api(move |request, sent| {
            let failure =
                |code: u16, reason: &str| (code, json!({"status": "Failure", "code": code, "reason": reason}));
            let mut lease = stored.lock();
            let version = lease["metadata"]["resourceVersion"].as_str().map(str::to_owned);
            match request.split(' ').next() {
                Some("GET") if lease.is_null() => return failure(404, "NotFound"),
                Some("GET") => return (200, lease.clone()),
                Some("PATCH") if sent["metadata"]["resourceVersion"].as_str() != version.as_deref() => {
                    return failure(409, "Conflict");
                }
                Some("PATCH") => {
                    for (field, value) in sent["spec"].as_object().unwrap() {
                        lease["spec"][field] = value.clone();
                    }
                }
                _ => *lease = sent,
            }
            let next = version.map_or(1, |version| version.parse::<u64>().unwrap() + 1);
            lease["metadata"]["resourceVersion"] = json!(next.to_string());
            (200, lease.clone())
        });
        client
    }

    #[tokio::test]
    async fn lease_is_exclusive_until_released() {
        let client = api();
        let replica = |identity: &str| Elector::new(client.clone(), "ns", "lease", identity);
        let (mut first, mut second) = (replica("first"), replica("second"));
        assert!(first.acquire_or_renew().await.unwrap() && !second.acquire_or_renew().await.unwrap());
        assert!(first.acquire_or_renew().await.unwrap() && !second.acquire_or_renew().await.unwrap());
        first.release().await.unwrap();
        assert!(second.acquire_or_renew().await.unwrap());
        let lease = second.written.unwrap().spec.unwrap();
        assert_eq!((lease.holder_identity.as_deref(), lease.lease_transitions), (Some("second"), Some(2)));
    }

    /// Simulates a leader that was suspended for longer than the lease duration.
    #[tokio::test]
    async fn renewal_fails_after_another_replica_takes_over() {
        let client = api();
        let replica = |identity: &str| Elector::new(client.clone(), "ns", "lease", identity);
        let (mut first, mut second) = (replica("first"), replica("second"));
        assert!(first.acquire_or_renew().await.unwrap() && !second.acquire_or_renew().await.unwrap());
        let (_, since) = second.observer.observed.as_mut().unwrap();
        *since -= LEASE_DURATION;
        assert!(second.acquire_or_renew().await.unwrap());
        assert!(!first.acquire_or_renew().await.unwrap());
    }

    #[tokio::test]
    async fn leader_stops_at_renew_deadline() {
        let (client, requests) = fixture::api(|_, _| (500, json!({"status": "Failure", "code": 500})));
        let (_leadership, stopped) = oneshot::channel();
        let renewed = Instant::now() - RENEW_DEADLINE + Duration::from_millis(100);
        let renewing = renew(Elector::new(client, "ns", "lease", "first"), renewed, stopped);
        let result = timeout(LEASE_DURATION - RENEW_DEADLINE, renewing).await.unwrap();
        assert!(matches!(result, Err(Error::RenewDeadline)));
        assert_eq!(requests.lock().len(), 0, "there was no time for an attempt");
    }

    #[tokio::test]
    async fn graceful_shutdown_releases_lease() {
        let client = api();
        let [mut first, mut second] = ["first", "second"].map(|name| Elector::new(client.clone(), "ns", "lease", name));
        assert!(first.acquire_or_renew().await.unwrap() && !second.acquire_or_renew().await.unwrap());
        let (stop, stopped) = oneshot::channel();
        let task = tokio::spawn(renew(first, Instant::now(), stopped));
        Leadership { stop, task }.release().await.unwrap();
        assert!(second.acquire_or_renew().await.unwrap());
    }
}
