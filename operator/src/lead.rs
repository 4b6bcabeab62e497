//! Elects one of several replicas of the operator by a Lease. Only the holder of the Lease acts.
//!
//! The clocks of the replicas may differ, so no replica compares its own clock with the times in the Lease. A replica takes the Lease over
//! if it hasn't seen a change of it for as long as the Lease lasts. The holder stops acting earlier than that if it can't renew the Lease.
//! The crate `kube-lease-manager` does compare these clocks, so it isn't used.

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
const LEASE: &str = "quorate-operator";
/// Time after which another replica takes over from a holder that doesn't renew the Lease.
const DURATION: Duration = Duration::from_secs(15);
/// Time after its last renewal at which a holder stops acting. The difference to [`DURATION`] is the time that stopping may take.
const DEADLINE: Duration = Duration::from_secs(10);
/// Time limit for a renewal. If the API server doesn't answer one, there is time for another one.
const RENEWAL: Duration = Duration::from_secs(4);
/// Time between two attempts to take or renew the Lease.
const PAUSE: Duration = Duration::from_secs(2);

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("failed to acquire or release the Lease")]
    Lease(#[from] kube::Error),
    #[error("another replica holds the Lease: this one ends, and waits for the Lease after its restart")]
    Lost,
    #[error("the Lease couldn't be renewed for {} s: this replica ends before another one takes over", DEADLINE.as_secs())]
    Late,
    #[error("the task that renews the Lease has ended")]
    Ended,
}

/// A Lease that this replica holds.
pub struct Leadership {
    /// The task stops renewing the Lease when this is dropped.
    stop: oneshot::Sender<()>,
    task: JoinHandle<Result<Replica, Error>>,
}

/// Returns the name of the Lease. Operators that watch different namespaces need different Leases, because these may be in the same
/// namespace.
pub fn lease(watched: Option<&str>) -> String {
    watched.map_or_else(|| LEASE.to_owned(), |watched| format!("{LEASE}-{watched}"))
}

/// Waits until this replica holds the Lease. Fails if Kubernetes refuses access to it. Calls `waits` whenever another replica holds it.
pub async fn acquire(
    client: Client,
    namespace: &str,
    lease: &str,
    identity: &str,
    waits: impl Fn(),
) -> Result<Leadership, Error> {
    let mut replica = Replica::new(client, namespace, lease, identity);
    loop {
        let began = Instant::now();
        match timeout(DEADLINE, replica.take()).await {
            Ok(Ok(true)) => {
                let (stop, stopped) = oneshot::channel();
                return Ok(Leadership { stop, task: tokio::spawn(renew(replica, began, stopped)) });
            }
            Ok(Ok(false)) => waits(),
            Ok(Err(error)) if is_final(&error) => return Err(error.into()),
            attempt => complain(attempt),
        }
        sleep(PAUSE).await;
    }
}

/// Returns whether another attempt would fail too, because a right or the namespace is missing.
fn is_final(error: &kube::Error) -> bool {
    matches!(error, kube::Error::Api(status) if matches!(status.code, 400 | 403 | 404 | 422))
}

/// Logs why an attempt has failed. A conflict only means that another replica was faster.
fn complain(attempt: Result<kube::Result<bool>, tokio::time::error::Elapsed>) {
    match attempt {
        Ok(Ok(_)) => {}
        Ok(Err(kube::Error::Api(status))) if status.code == 409 => {}
        Ok(Err(error)) => {
            tracing::warn!(error = &error as &dyn std::error::Error, "failed to take or renew the Lease; trying again");
        }
        Err(_) => tracing::warn!("the API server doesn't answer requests for the Lease; trying again"),
    }
}

/// Renews the Lease until `stopped` ends. Fails if another replica holds it, or if renewals fail for too long. `renewed` is the time of the
/// last renewal: the moment before it was sent, because other replicas may have seen it at once.
async fn renew(
    mut replica: Replica,
    mut renewed: Instant,
    mut stopped: oneshot::Receiver<()>,
) -> Result<Replica, Error> {
    loop {
        let deadline = renewed + DEADLINE;
        // An attempt that begins at the deadline has no time to succeed.
        tokio::select! {
            biased;
            _ = &mut stopped => return Ok(replica),
            () = sleep_until(deadline) => return Err(Error::Late),
            () = sleep(PAUSE) => {}
        }
        let began = Instant::now();
        match timeout_at(deadline.min(began + RENEWAL), replica.take()).await {
            Ok(Ok(true)) => renewed = began,
            Ok(Ok(false)) => return Err(Error::Lost),
            attempt => complain(attempt),
        }
    }
}

impl Leadership {
    /// Waits until the Lease is lost, and returns the reason.
    pub async fn lost(&mut self) -> Error {
        match (&mut self.task).await {
            Ok(Err(error)) => error,
            Ok(Ok(_)) | Err(_) => Error::Ended,
        }
    }

    /// Releases the Lease, so that another replica can take over at once.
    pub async fn release(self) -> Result<(), Error> {
        drop(self.stop);
        let replica = self.task.await.map_err(|_| Error::Ended)??;
        Ok(replica.release().await?)
    }
}

/// A replica that wants the Lease or holds it.
struct Replica {
    leases: Api<Lease>,
    lease: String,
    identity: String,
    /// The Lease as this replica has last written it. `None` if it may have changed since then.
    written: Option<Lease>,
    last_change: LastChange,
}

impl Replica {
    fn new(client: Client, namespace: &str, lease: &str, identity: &str) -> Self {
        Self {
            leases: Api::namespaced(client, namespace),
            lease: lease.to_owned(),
            identity: identity.to_owned(),
            written: None,
            last_change: LastChange::default(),
        }
    }

    /// Takes or renews the Lease. Returns false if another replica holds it.
    async fn take(&mut self) -> kube::Result<bool> {
        // The holder needn't read the Lease first: if anything has changed it, Kubernetes refuses the renewal.
        if let Some(written) = self.written.take() {
            match self.take_as(written).await {
                Err(kube::Error::Api(status)) if status.code == 409 => {}
                renewed => return renewed,
            }
        }
        let found = self.find().await?;
        self.take_as(found).await
    }

    /// Does the same as [`Replica::take`] if the Lease is still as it was `found`.
    async fn take_as(&mut self, found: Lease) -> kube::Result<bool> {
        let before = found.spec.clone().unwrap_or_default();
        if !self.last_change.allows(&self.identity, &before, Instant::now()) {
            return Ok(false);
        }
        let now = MicroTime(Timestamp::now());
        let is_renewal = before.holder_identity.as_ref() == Some(&self.identity);
        let spec = LeaseSpec {
            holder_identity: Some(self.identity.clone()),
            lease_duration_seconds: i32::try_from(DURATION.as_secs()).ok(),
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
    async fn find(&self) -> kube::Result<Lease> {
        if let Some(found) = self.leases.get_opt(&self.lease).await? {
            return Ok(found);
        }
        let metadata = ObjectMeta { name: Some(self.lease.clone()), ..ObjectMeta::default() };
        self.leases.create(&PostParams::default(), &Lease { metadata, spec: None }).await
    }

    /// Writes these fields, unless the Lease has changed since it was `found`.
    async fn write(&self, found: &Lease, spec: Value) -> kube::Result<Lease> {
        let patch = json!({"metadata": {"resourceVersion": found.resource_version()}, "spec": spec});
        let parameters = PatchParams { field_manager: Some(FIELD_MANAGER.to_owned()), ..PatchParams::default() };
        self.leases.patch(&self.lease, &parameters, &Patch::Merge(patch)).await
    }

    /// Empties the Lease. Does nothing if it has changed: it ends by itself then.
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
struct LastChange {
    seen: Option<(LeaseSpec, Instant)>,
}

impl LastChange {
    /// Returns whether the replica `identity` may write itself into the Lease, which has the contents `found` at the time `now`.
    fn allows(&mut self, identity: &str, found: &LeaseSpec, now: Instant) -> bool {
        let since = self.seen.as_ref().filter(|(seen, _)| seen == found).map_or(now, |(_, since)| *since);
        self.seen = Some((found.clone(), since));
        let holder = found.holder_identity.as_deref().unwrap_or_default();
        let seconds = found.lease_duration_seconds.and_then(|seconds| u64::try_from(seconds).ok());
        let duration = seconds.map_or(DURATION, Duration::from_secs);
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
    fn a_lease_is_taken_over_when_it_has_not_changed_for_its_duration_whatever_its_times_say() {
        for (renewed, again) in [
            ("2001-01-01T00:00:00.000000Z", "2001-01-01T00:00:02.000000Z"),
            ("2101-01-01T00:00:00.000000Z", "2101-01-01T00:00:02.000000Z"),
        ] {
            let (mut last_change, start) = (LastChange::default(), Instant::now());
            let mut allows =
                |found: &LeaseSpec, seconds| last_change.allows("second", found, start + Duration::from_secs(seconds));
            let (before, after) = (held("first", renewed), held("first", again));
            assert!(!allows(&before, 0) && !allows(&before, 14));
            assert!(!allows(&after, 15) && !allows(&after, 29));
            assert!(allows(&after, 30));
        }
    }

    #[test]
    fn a_lease_without_a_holder_is_taken_at_once_and_so_is_the_replicas_own() {
        let allows = |found: &LeaseSpec| LastChange::default().allows("first", found, Instant::now());
        assert!(allows(&LeaseSpec::default()) && allows(&held("first", "2001-01-01T00:00:00.000000Z")));
    }

    /// Returns a client of an API server that has no object but a Lease, and refuses to change another version of it than the last.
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
    async fn of_two_replicas_one_holds_the_lease_until_it_releases_it() {
        let client = api();
        let replica = |identity: &str| Replica::new(client.clone(), "ns", "lease", identity);
        let (mut first, mut second) = (replica("first"), replica("second"));
        assert!(first.take().await.unwrap() && !second.take().await.unwrap());
        assert!(first.take().await.unwrap() && !second.take().await.unwrap());
        first.release().await.unwrap();
        assert!(second.take().await.unwrap());
        let lease = second.written.unwrap().spec.unwrap();
        assert_eq!((lease.holder_identity.as_deref(), lease.lease_transitions), (Some("second"), Some(2)));
    }

    /// This happens if the first replica was suspended for longer than the Lease lasts.
    #[tokio::test]
    async fn a_holder_notices_that_another_replica_has_taken_over() {
        let client = api();
        let replica = |identity: &str| Replica::new(client.clone(), "ns", "lease", identity);
        let (mut first, mut second) = (replica("first"), replica("second"));
        assert!(first.take().await.unwrap() && !second.take().await.unwrap());
        let (_, since) = second.last_change.seen.as_mut().unwrap();
        *since -= DURATION;
        assert!(second.take().await.unwrap());
        assert!(!first.take().await.unwrap());
    }

    #[tokio::test]
    async fn a_holder_ends_before_another_replica_takes_over_if_it_can_not_renew_the_lease() {
        let (client, requests) = fixture::api(|_, _| (500, json!({"status": "Failure", "code": 500})));
        let (_leadership, stopped) = oneshot::channel();
        let renewed = Instant::now() - DEADLINE + Duration::from_millis(100);
        let renewing = renew(Replica::new(client, "ns", "lease", "first"), renewed, stopped);
        let ended = timeout(DURATION - DEADLINE, renewing).await.unwrap();
        assert!(matches!(ended, Err(Error::Late)));
        assert_eq!(requests.lock().len(), 0, "there was no time for an attempt");
    }

    #[tokio::test]
    async fn a_holder_that_stops_makes_way_for_another_replica_at_once() {
        let client = api();
        let [mut first, mut second] = ["first", "second"].map(|name| Replica::new(client.clone(), "ns", "lease", name));
        assert!(first.take().await.unwrap() && !second.take().await.unwrap());
        let (stop, stopped) = oneshot::channel();
        let task = tokio::spawn(renew(first, Instant::now(), stopped));
        Leadership { stop, task }.release().await.unwrap();
        assert!(second.take().await.unwrap());
    }
}
