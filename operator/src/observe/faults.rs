//! Tracks watch failures: objects that can't be decoded, and kinds whose watch keeps failing.

use std::collections::BTreeMap;
use std::time::Duration;

use kube::Resource;
use kube::api::ApiResource;
use kube::runtime::watcher::Event;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::cache::Watched;
use super::decode::{Decoded, Undecodable};

/// Number of consecutive errors after which a watch counts as failing. Single errors are normal, such as an expired
/// resource version.
const FAILURE_THRESHOLD: u32 = 3;
/// A Kubernetes watch counts as healthy again after this long without an error. A timeout is needed because a recovered
/// watch may send no event. The value exceeds kube's longest retry delay: 30 s, doubled by jitter.
const MAX_BACKOFF: Duration = Duration::from_secs(65);

/// Kind, namespace and name.
type ObjectKey = (String, String, String);

#[derive(Default)]
pub struct WatchFaults {
    undecodable: Mutex<BTreeMap<ObjectKey, (ApiResource, Undecodable)>>,
    /// Number of consecutive errors and time of the last one, by kind.
    errors: Mutex<BTreeMap<String, (u32, Instant)>>,
}

impl WatchFaults {
    /// Translates a watch event for the cache. An undecodable object is evicted from the cache and recorded here.
    /// `cached` returns an object's last decoded version.
    pub fn filter_event<K: Watched>(
        &self,
        event: Event<Decoded<K>>,
        cached: impl Fn(&Decoded<K>) -> Option<K>,
    ) -> Option<Event<K>> {
        let kind = K::kind(&()).into_owned();
        // An event shows that the watch works, so reset its error count. `Init` is the exception: kube sends it before
        // each list request, even if that request then fails.
        if !matches!(event, Event::Init) {
            self.errors.lock().remove(&kind);
        }
        match event {
            Event::Init => {
                self.undecodable.lock().retain(|(entry_kind, _, _), _| *entry_kind != kind);
                Some(Event::Init)
            }
            Event::InitDone => Some(Event::InitDone),
            Event::InitApply(object) => self.record_decode_result(object).map(Event::InitApply),
            Event::Apply(object) => {
                let last = object.0.is_err().then(|| cached(&object)).flatten();
                self.record_decode_result(object).map(Event::Apply).or(last.map(Event::Delete))
            }
            Event::Delete(object) => {
                self.undecodable.lock().remove(&key(&object));
                cached(&object).or(object.0.ok()).map(Event::Delete)
            }
        }
    }

    fn record_decode_result<K: Watched>(&self, object: Decoded<K>) -> Option<K> {
        let (key, mut undecodable) = (key(&object), self.undecodable.lock());
        match object.0 {
            Ok(object) => {
                undecodable.remove(&key);
                Some(object)
            }
            Err(object) => {
                undecodable.insert(key, (ApiResource::erase::<K>(&()), *object));
                None
            }
        }
    }

    pub fn record_error(&self, kind: &str) {
        let (now, mut errors) = (Instant::now(), self.errors.lock());
        let before = errors.get(kind).filter(|(_, last)| now.duration_since(*last) < MAX_BACKOFF);
        let count = before.map_or(1, |(count, _)| count.saturating_add(1));
        errors.insert(kind.to_owned(), (count, now));
    }

    /// Returns the kinds whose watches keep failing.
    pub fn failing_kinds(&self) -> Vec<String> {
        let errors = self.errors.lock();
        let failing =
            errors.iter().filter(|(_, (count, last))| *count >= FAILURE_THRESHOLD && last.elapsed() < MAX_BACKOFF);
        failing.map(|(kind, _)| kind.clone()).collect()
    }

    pub fn undecodable(&self) -> Vec<(ApiResource, Undecodable)> {
        self.undecodable.lock().values().cloned().collect()
    }

    pub fn is_undecodable<K: Watched>(&self, namespace: &str, name: &str) -> bool {
        self.undecodable.lock().contains_key(&(K::kind(&()).into_owned(), namespace.to_owned(), name.to_owned()))
    }
}

fn key<K: Watched>(object: &Decoded<K>) -> ObjectKey {
    let metadata = object.meta();
    (
        K::kind(&()).into_owned(),
        metadata.namespace.clone().unwrap_or_default(),
        metadata.name.clone().unwrap_or_default(),
    )
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::crd::v1alpha1::EtcdCluster;

    fn cluster(replicas: i64) -> Decoded<EtcdCluster> {
        serde_json::from_value(json!({"metadata": {"name": "a", "namespace": "ns"}, "spec": {"replicas": replicas}}))
            .unwrap()
    }

    #[test]
    fn object_is_evicted_from_cache_while_undecodable() {
        let faults = WatchFaults::default();
        let cached = |_: &Decoded<EtcdCluster>| cluster(3).0.ok();
        assert!(faults.filter_event(Event::InitApply(cluster(i64::MAX)), cached).is_none());
        assert!(matches!(faults.filter_event(Event::Apply(cluster(i64::MAX)), cached), Some(Event::Delete(_))));
        assert!(faults.is_undecodable::<EtcdCluster>("ns", "a"));
        for end in [Event::Apply(cluster(3)), Event::Delete(cluster(i64::MAX)), Event::Init] {
            faults.filter_event(Event::Apply(cluster(i64::MAX)), cached);
            faults.filter_event(end, cached);
            assert!(faults.undecodable().is_empty());
        }
    }

    #[test]
    fn watch_is_failing_after_repeated_errors_until_next_event() {
        let faults = WatchFaults::default();
        for _ in 0..FAILURE_THRESHOLD {
            assert!(faults.failing_kinds().is_empty());
            faults.filter_event::<EtcdCluster>(Event::Init, |_| None);
            faults.record_error("EtcdCluster");
        }
        assert_eq!(faults.failing_kinds(), ["EtcdCluster"]);
        faults.filter_event::<EtcdCluster>(Event::InitDone, |_| None);
        assert!(faults.failing_kinds().is_empty());
    }
}
