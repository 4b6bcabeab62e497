//! Test fixtures: a mock Kubernetes API and static caches.

#![allow(clippy::unwrap_used, reason = "a failed unwrap in a test is its report")]

use std::sync::Arc;

use http_body_util::Full;
use hyper::body::Bytes;
use hyper::{Request, Response, StatusCode};
use kube::client::Body;
use kube::runtime::reflector::{self, Store};
use kube::runtime::watcher::Event;
use kube::{Client, Resource};
use parking_lot::Mutex;
use serde_json::Value;
use tokio::sync::SetOnce;

use super::{AuthChecks, Context, UpdateGate};
use crate::backoff::Backoffs;
use crate::crd::v1alpha1::EtcdCluster;
use crate::desired::platform::Platform;
use crate::events::EventPublisher;
use crate::kubernetes::unwatched::Unwatched;
use crate::observe::cache::Caches;
use crate::observe::secrets::SecretCache;

/// Method and path of each request, in order.
pub(crate) type Requests = Arc<Mutex<Vec<String>>>;

/// Returns a mock client and its request log. `handler` maps a request's method, path and body to the response's status
/// code and body.
pub(crate) fn api(handler: impl Fn(&str, Value) -> (u16, Value) + Send + Sync + 'static) -> (Client, Requests) {
    let requests = Requests::default();
    let (handler, list) = (Arc::new(handler), requests.clone());
    let service = tower::service_fn(move |request: Request<Body>| {
        let (handler, list) = (handler.clone(), list.clone());
        async move {
            let line = format!("{} {}", request.method(), request.uri().path());
            let sent = request.into_body().collect_bytes().await?;
            list.lock().push(line.clone());
            let (code, body) = handler(&line, serde_json::from_slice(&sent).unwrap_or_default());
            let mut response = Response::new(Full::new(Bytes::from(body.to_string())));
            *response.status_mut() = StatusCode::from_u16(code).unwrap();
            Ok::<_, kube::Error>(response)
        }
    });
    (Client::new(service, "default"), requests)
}

/// Returns a synced cache with these objects.
pub(super) fn cache<K: Resource<DynamicType = ()> + Clone + 'static>(objects: Vec<K>) -> Store<K> {
    let (store, mut writer) = reflector::store();
    writer.apply_watcher_event(&Event::Init);
    for object in objects {
        writer.apply_watcher_event(&Event::InitApply(object));
    }
    writer.apply_watcher_event(&Event::InitDone);
    store
}

/// Returns a context whose caches have synced.
pub(super) fn context(client: Client, clusters: Store<EtcdCluster>) -> Arc<Context> {
    let context = starting_context(client, clusters);
    context.is_synced.set(true).unwrap();
    context
}

/// Returns a context whose caches haven't synced yet.
pub(super) fn starting_context(client: Client, clusters: Store<EtcdCluster>) -> Arc<Context> {
    let caches = Caches {
        members: cache(Vec::new()),
        pods: cache(Vec::new()),
        pvcs: cache(Vec::new()),
        services: cache(Vec::new()),
        pdbs: cache(Vec::new()),
        backups: cache(Vec::new()),
        restores: cache(Vec::new()),
        users: cache(Vec::new()),
        faults: Arc::default(),
    };
    Arc::new(Context {
        events: EventPublisher::new(client.clone(), "test"),
        client,
        image: "image".to_owned(),
        worker_image: "worker".to_owned(),
        platform: Platform::default(),
        defaults_id: String::new(),
        max_concurrent_updates: 1,
        update_gate: UpdateGate::default(),
        caches,
        clusters,
        schedules: cache(Vec::new()),
        is_synced: SetOnce::new(),
        kubernetes_id: Some("here".to_owned()).into(),
        secrets: SecretCache::default(),
        backoff: Backoffs::default(),
        metrics: Arc::default(),
        unwatched: Unwatched::default(),
        auth: AuthChecks::default(),
        drill_hashes: super::schedule::DrillHashes::default(),
        user_secrets: Default::default(),
    })
}
