//! Serves clients, probes and peers while the member can't start yet, because it has lost data, is joining its
//! cluster, or still has to import an etcd data directory.

use std::sync::Arc;

use axum::Router;
use axum::http::StatusCode;
use axum::routing::any;
use futures::future::join_all;
use http::Request;
use hyper::body::Incoming;
use quorate_member::process_id::ProcessId;
use quorate_telemetry::traffic::Totals;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::admin::{self, Admin};
use super::headers::is_grpc;
use super::listener::{Listener, ResponseFuture, Service, drain};
use super::{gateway, peer};

/// Maximum number of concurrent connections of each listener, so that clients can't starve probes on the metrics port.
const MAX_CONNECTIONS: usize = 1000;

/// Why the member can't start yet. `/livez` succeeds, because a restart wouldn't help. `/readyz` reports the reason.
pub enum Waiting {
    /// The member has lost data, as `reason` describes, and is waiting to rejoin under a new ID.
    Replacement { reason: String },
    /// The member fills an empty store, from its whole Raft log or from another member.
    Rebuild,
    /// The member is converting its etcd data directory, or waits to complete that once a quorum runs Quorate.
    Import,
    /// The pod of a StatefulSet isn't a voter yet, waits for a quorum, or still has to enable authentication.
    Join,
    /// Another pod of the StatefulSet runs another cluster.
    OtherCluster,
}

impl Waiting {
    /// Returns the error message for clients. It omits the detailed reason, which contains file names. `etcdctl`
    /// matches on "etcdserver: this member", and repeats even a write at another endpoint.
    fn refusal(&self) -> &'static str {
        match self {
            Self::Replacement { .. } => {
                "etcdserver: this member waits until the others have replaced it, because it has lost data"
            }
            Self::Rebuild => "etcdserver: this member rebuilds its store",
            Self::Import => {
                "etcdserver: this member imports the data of etcd, or waits until a quorum of the members runs Quorate"
            }
            Self::Join => "etcdserver: this member is joining its cluster",
            Self::OtherCluster => "etcdserver: this member serves no clients, because its StatefulSet has two clusters",
        }
    }
}

impl admin::Probe for Waiting {
    fn alarms(&self) -> Vec<admin::Alarm> {
        Vec::new()
    }

    fn waits_because(&self) -> Option<String> {
        Some(match self {
            Self::Replacement { reason } => {
                format!("the member waits until the others have replaced it, because it has lost data: {reason}")
            }
            Self::Rebuild => "the member rebuilds its store".to_owned(),
            Self::Import => {
                "the member imports the data of etcd, or waits until a quorum of the members runs Quorate".to_owned()
            }
            Self::Join => "the member is joining its cluster".to_owned(),
            Self::OtherCluster => "the StatefulSet has two clusters; the member's log names the pods".to_owned(),
        })
    }

    fn leader(&self) -> Option<u64> {
        None
    }

    fn is_learner(&self) -> bool {
        false
    }

    fn versions(&self) -> admin::Versions {
        admin::Versions::default()
    }

    fn vars(&self) -> Vec<(&'static str, serde_json::Value)> {
        Vec::new()
    }

    async fn serializable_read(&self) -> Result<(), String> {
        Ok(())
    }

    async fn linearizable_read(&self) -> Result<(), String> {
        Err("etcdserver: no leader".to_owned())
    }
}

/// Serves probes until `work` completes, then returns its output. Sends gRPC clients to other members, and rejects the
/// requests that arrive anyway. The listeners stay usable.
pub async fn serve_probes_during<'a, T>(
    work: impl Future<Output = T>,
    listeners: impl Iterator<Item = &'a Listener>,
    admin: &Admin<Waiting>,
    access: admin::AccessRules,
) -> T {
    serve_listeners(work, listeners, handler(probe_router(admin, access), admin.probe.refusal()), true).await
}

fn probe_router(admin: &Admin<Waiting>, access: admin::AccessRules) -> Router {
    let access = axum::middleware::from_fn_with_state(access, admin::check_access);
    let refusal = admin.probe.refusal();
    // Clients move to another member only if they can read the code.
    let unavailable = any(move |request: axum::extract::Request| {
        let status = Status::unavailable(refusal);
        let diverted = gateway::divert_patroni(&request.into_parts().0, &status);
        std::future::ready(diverted.unwrap_or_else(|| gateway::error_response(&status, gateway::ErrorFormat::Current)))
    });
    let gateway = Router::new()
        .route("/v2/keys/{*key}", unavailable.clone())
        .route("/v3/{*path}", unavailable.clone())
        .route("/v3beta/{*path}", unavailable);
    let refuse = move || std::future::ready(admin::plain_error(StatusCode::SERVICE_UNAVAILABLE, refusal));
    admin.metrics_router().merge(admin.version_router()).merge(gateway).fallback(refuse).layer(access)
}

/// Returns a peer port handler that serves `process_id` and `routes`, and rejects everything else.
pub fn peer_handler(process_id: ProcessId, routes: Router) -> impl Service<Totals> {
    const REFUSAL: &str = "this member takes no part in its cluster yet";
    let refuse = || std::future::ready(admin::plain_error(StatusCode::SERVICE_UNAVAILABLE, REFUSAL));
    handler(peer::process_route(process_id).merge(routes).fallback(refuse), REFUSAL)
}

/// Passes the requests on the listeners to `serve` until `work` is done, and returns its output.
pub async fn serve_during<'a, T>(
    work: impl Future<Output = T>,
    listeners: impl Iterator<Item = &'a Listener>,
    serve: impl Service<Totals>,
) -> T {
    serve_listeners(work, listeners, serve, false).await
}

async fn serve_listeners<'a, T>(
    work: impl Future<Output = T>,
    listeners: impl Iterator<Item = &'a Listener>,
    serve: impl Service<Totals>,
    diverts: bool,
) -> T {
    let stop = CancellationToken::new();
    let served = listeners.map(|listener| {
        let connections = Arc::new(Semaphore::new(MAX_CONNECTIONS));
        listener.serve_temporarily(serve.clone(), connections, Arc::default, diverts, stop.clone())
    });
    let working = async {
        let output = work.await;
        stop.cancel();
        output
    };
    let (output, _) = futures::join!(working, join_all(served));
    output
}

fn handler(router: Router, refusal: &'static str) -> impl Service<Totals> {
    move |request, _: &Totals| handle(request, &router, refusal)
}

fn handle(request: Request<Incoming>, router: &Router, refusal: &str) -> ResponseFuture {
    if is_grpc(&request) {
        // Drain the request body. Otherwise, HTTP/2 could reset the stream before the client has the response.
        drop(drain::DrainOnDrop::new(request.into_body()));
        return Box::pin(std::future::ready(Ok(Status::unavailable(refusal).into_http())));
    }
    admin::serve(router.clone(), request)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use hyper::client::conn::http2;
    use hyper_util::rt::{TokioExecutor, TokioIo};
    use quorate_telemetry::metrics::Metrics;
    use tonic::body::Body;

    use super::*;
    use crate::testing::{http_get, listen_in};

    #[tokio::test]
    async fn http2_responses_have_date_unless_they_are_grpc() {
        let dir = tempfile::tempdir().unwrap();
        let (socket, listeners) = listen_in(dir.path()).await;
        let client = async {
            let stream = TokioIo::new(tokio::net::UnixStream::connect(&socket).await.unwrap());
            let (mut sender, connection) = http2::handshake(TokioExecutor::new(), stream).await.unwrap();
            tokio::spawn(connection);
            for (kind, has_date) in [("text/plain", true), ("application/grpc", false)] {
                let request = Request::post("http://member/").header("content-type", kind).body(Body::empty()).unwrap();
                let response = sender.send_request(request).await.unwrap();
                assert_eq!(response.headers().contains_key("date"), has_date, "{kind}");
            }
        };
        serve_during(client, listeners.iter(), handler(Router::new(), "refused")).await;
    }

    #[tokio::test]
    async fn waiting_member_serves_probes_and_rejects_clients() {
        let dir = tempfile::tempdir().unwrap();
        let (socket, listeners) = listen_in(dir.path()).await;
        let admin = Admin {
            probe: Arc::new(Waiting::Replacement { reason: "the disk has lost the last writes".to_owned() }),
            metrics: Arc::new(Metrics::new(false)),
            request_timeout: Duration::from_secs(1),
            debug_log: None,
        };
        for _ in 0..2 {
            for (path, kind, status, expected) in [
                ("/livez", "text/plain", " 200 ", "ok"),
                ("/readyz", "text/plain", " 503 ", "the disk has lost the last writes\n[+]data_corruption ok"),
                ("/readyz?exclude=linearizable_read", "text/plain", " 503 ", "[-]started failed: the member waits"),
                ("/health", "text/plain", " 503 ", "RAFT NO LEADER"),
                ("/metrics", "text/plain", " 200 ", "etcd_"),
                ("/v3/kv/range", "application/json", " 503 ", r#"{"code":14,"message":"etcdserver: this member waits"#),
                ("/etcdserverpb.KV/Range", "application/grpc", " 200 ", "this%20member%20waits"),
            ] {
                let access = admin::AccessRules { origins: Vec::new(), hosts: Vec::new() };
                let request = serve_probes_during(http_get(&socket, path, kind), listeners.iter(), &admin, access);
                let response = tokio::time::timeout(Duration::from_secs(30), request).await.unwrap();
                assert!(response.contains(status) && response.contains(expected), "{path}: {response}");
            }
        }
    }
}
