//! The proxy's `Lease` service. Keepalives of all clients with the same auth token share one upstream stream.
//! Concurrent keepalives for the same lease are coalesced.

use std::collections::HashMap;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures::{Stream, StreamExt};
use parking_lot::Mutex;
use quorate_backoff::Backoff;
use quorate_proto::served::etcdserverpb as pb;
use quorate_proto::served::etcdserverpb::lease_server::Lease;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Code, Request, Response, Status, Streaming};

use super::namespace::Namespace;
use super::upstream::Upstream;

const PATH: &str = "/etcdserverpb.Lease/LeaseKeepAlive";
/// An upstream stream is closed after this long without keepalives.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for a keepalive, including failovers. The client then gets an error and must retry.
const RPC_TIMEOUT: Duration = Duration::from_secs(5);
/// How long to wait for a member's keepalive response before failing over to another member: half of the minimum lease
/// TTL. This is the initial value. It grows after each timeout, in case all members are slow.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(1);
/// Backoff before failing over to another member.
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_millis(200));
/// Maximum number of queued keepalives per upstream stream, and per client.
const MAX_QUEUED_PER_STREAM: usize = 1024;
const MAX_QUEUED_PER_CLIENT: usize = 256;

/// The gRPC service. Cheap to clone.
#[derive(Clone)]
pub struct Service {
    upstream: Upstream,
    namespace: Namespace,
    /// Queues of the upstream streams, by auth token.
    queues: Arc<Mutex<HashMap<Option<String>, mpsc::Sender<Renewal>>>>,
    stop: CancellationToken,
}

struct Renewal {
    lease: i64,
    reply: oneshot::Sender<Result<pb::LeaseKeepAliveResponse, Status>>,
}

impl Service {
    pub fn new(upstream: Upstream, namespace: Namespace, stop: CancellationToken) -> Self {
        Self { upstream, namespace, queues: Arc::default(), stop }
    }

    async fn renew(&self, token: &Option<String>, lease: i64) -> Result<pb::LeaseKeepAliveResponse, Status> {
        let (reply, reply_rx) = oneshot::channel();
        let mut renewal = Renewal { lease, reply };
        let round_trip = async {
            loop {
                let queue = self.queue_for(token);
                match queue.send(renewal).await {
                    Ok(()) => break,
                    // The stream closed after `queue_for` returned its queue. The next iteration opens a new one.
                    Err(mpsc::error::SendError(unsent)) => renewal = unsent,
                }
                tokio::task::yield_now().await;
            }
            reply_rx.await.unwrap_or_else(|_| Err(Status::unavailable("the stream of keep-alives ended")))
        };
        tokio::time::timeout(RPC_TIMEOUT, round_trip)
            .await
            .unwrap_or_else(|_| Err(Status::unavailable("no member responded to a keep-alive in time")))
    }

    fn queue_for(&self, token: &Option<String>) -> mpsc::Sender<Renewal> {
        let mut queues = self.queues.lock();
        if let Some(queue) = queues.get(token).filter(|queue| !queue.is_closed()) {
            return queue.clone();
        }
        queues.retain(|_, queue| !queue.is_closed());
        let (queue, renewals) = mpsc::channel(MAX_QUEUED_PER_STREAM);
        queues.insert(token.clone(), queue.clone());
        tokio::spawn(serve(self.upstream.clone(), token.clone(), renewals));
        queue
    }
}

type PendingRenewals = HashMap<i64, Vec<oneshot::Sender<Result<pb::LeaseKeepAliveResponse, Status>>>>;

/// Forwards queued keepalives to a member. If it fails, resends the pending ones to another member. Returns after
/// [`IDLE_TIMEOUT`] without keepalives.
async fn serve(upstream: Upstream, token: Option<String>, mut renewals: mpsc::Receiver<Renewal>) {
    let mut failover_timeout = FAILOVER_TIMEOUT;
    loop {
        let Ok(Some(first)) = tokio::time::timeout(IDLE_TIMEOUT, renewals.recv()).await else { break };
        let mut pending = PendingRenewals::from([(first.lease, vec![first.reply])]);
        let mut backoff = RETRY_BACKOFF;
        while let Err(failed) =
            run_stream(&upstream, token.as_deref(), &mut renewals, &mut pending, &mut failover_timeout).await
        {
            if failed.code() != Code::Unavailable {
                for reply in pending.drain().flat_map(|(_, waiters)| waiters) {
                    // The client may have disconnected.
                    let _ = reply.send(Err(failed.clone()));
                }
            }
            pending.retain(|_, waiters| {
                waiters.retain(|reply| !reply.is_closed());
                !waiters.is_empty()
            });
            if pending.is_empty() {
                break;
            }
            backoff.wait().await;
        }
    }
}

/// Runs one upstream stream. Returns `Ok` when the queue is closed, or after [`IDLE_TIMEOUT`] with nothing pending. If
/// the member doesn't respond within `failover_timeout`, increases that timeout and fails.
async fn run_stream(
    upstream: &Upstream,
    token: Option<&str>,
    renewals: &mut mpsc::Receiver<Renewal>,
    pending: &mut PendingRenewals,
    failover_timeout: &mut Duration,
) -> Result<(), Status> {
    let (send, queue) = mpsc::channel(MAX_QUEUED_PER_STREAM + pending.len());
    for lease in pending.keys() {
        let _ = send.try_send(pb::LeaseKeepAliveRequest { id: *lease });
    }
    let mut request = Request::new(ReceiverStream::new(queue));
    if let Some(token) = token.and_then(|token| token.parse().ok()) {
        request.metadata_mut().insert("token", token);
    }
    let opened = upstream.stream::<pb::LeaseKeepAliveRequest, pb::LeaseKeepAliveResponse>(PATH, request);
    let mut responses =
        tokio::time::timeout(*failover_timeout, opened).await.map_err(|_| on_timeout(failover_timeout))??;
    // The failover timeout counts from this instant. It is reset when the member responds, and when a keepalive is sent
    // on an idle stream.
    let mut last_progress = Instant::now();
    loop {
        let is_idle = pending.is_empty();
        tokio::select! {
            // A hung member stops reading. Never block on its full queue, or the failover timeout couldn't fire.
            renewal = renewals.recv(), if send.capacity() > 0 => {
                let Some(Renewal { lease, reply }) = renewal else { return Ok(()) };
                if is_idle {
                    last_progress = Instant::now();
                }
                let waiters = pending.entry(lease).or_default();
                waiters.push(reply);
                if waiters.len() == 1 && send.try_send(pb::LeaseKeepAliveRequest { id: lease }).is_err() {
                    return Err(Status::unavailable("the member ended the keep-alives"));
                }
            }
            reply = responses.message() => {
                let Some(reply) = reply? else { return Err(Status::unavailable("the member ended the keep-alives")) };
                if last_progress.elapsed() < FAILOVER_TIMEOUT {
                    *failover_timeout = FAILOVER_TIMEOUT;
                }
                last_progress = Instant::now();
                for waiters in pending.remove(&reply.id).into_iter().flatten() {
                    let _ = waiters.send(Ok(reply));
                }
            }
            () = tokio::time::sleep(IDLE_TIMEOUT), if is_idle => return Ok(()),
            () = tokio::time::sleep_until(last_progress + *failover_timeout), if !is_idle => return Err(on_timeout(failover_timeout)),
        }
    }
}

/// Returns the error for an unresponsive member, and increases the timeout by half in case all members are slow.
fn on_timeout(failover_timeout: &mut Duration) -> Status {
    *failover_timeout = (*failover_timeout * 3 / 2).min(RPC_TIMEOUT);
    Status::unavailable("the member doesn't respond to keep-alives")
}

type ResponseStream = Pin<Box<dyn Stream<Item = Result<pb::LeaseKeepAliveResponse, Status>> + Send>>;

#[tonic::async_trait]
impl Lease for Service {
    type LeaseKeepAliveStream = ResponseStream;

    async fn lease_keep_alive(
        &self,
        request: Request<Streaming<pb::LeaseKeepAliveRequest>>,
    ) -> Result<Response<ResponseStream>, Status> {
        let token = ["token", "authorization"].into_iter().find_map(|name| request.metadata().get(name));
        let token = token.and_then(|token| token.to_str().ok()).map(str::to_owned);
        let service = self.clone();
        let renew = move |keepalive: Result<pb::LeaseKeepAliveRequest, Status>| {
            let (service, token) = (service.clone(), token.clone());
            async move { service.renew(&token, keepalive?.id).await }
        };
        let responses = request.into_inner().map(renew).buffered(MAX_QUEUED_PER_CLIENT);
        let responses = responses.take_until(self.stop.clone().cancelled_owned());
        Ok(Response::new(Box::pin(responses)))
    }

    async fn lease_grant(
        &self,
        request: Request<pb::LeaseGrantRequest>,
    ) -> Result<Response<pb::LeaseGrantResponse>, Status> {
        self.upstream.unary("/etcdserverpb.Lease/LeaseGrant", request).await
    }

    async fn lease_revoke(
        &self,
        request: Request<pb::LeaseRevokeRequest>,
    ) -> Result<Response<pb::LeaseRevokeResponse>, Status> {
        self.upstream.unary("/etcdserverpb.Lease/LeaseRevoke", request).await
    }

    async fn lease_time_to_live(
        &self,
        request: Request<pb::LeaseTimeToLiveRequest>,
    ) -> Result<Response<pb::LeaseTimeToLiveResponse>, Status> {
        let mut response: Response<pb::LeaseTimeToLiveResponse> =
            self.upstream.unary("/etcdserverpb.Lease/LeaseTimeToLive", request).await?;
        self.namespace.filter_and_strip_keys(&mut response.get_mut().keys);
        Ok(response)
    }

    async fn lease_leases(
        &self,
        request: Request<pb::LeaseLeasesRequest>,
    ) -> Result<Response<pb::LeaseLeasesResponse>, Status> {
        self.upstream.unary("/etcdserverpb.Lease/LeaseLeases", request).await
    }
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::path::{Path, PathBuf};

    use futures::stream;
    use quorate_proto::served::etcdserverpb::lease_server::LeaseServer;
    use quorate_tls::net::dial::Dialer;
    use tokio::net::UnixListener;
    use tonic::transport::Server;

    use super::*;
    use crate::grpc::upstream::Settings;

    const TTL_S: i64 = 2;

    /// A fake member that renews every lease.
    struct FakeMember {
        /// Delay before each response.
        latency: Duration,
    }

    fn unsupported_rpc<T>() -> Result<Response<T>, Status> {
        Err(Status::unimplemented("the test needs only renewals"))
    }

    #[tonic::async_trait]
    impl Lease for FakeMember {
        type LeaseKeepAliveStream = ResponseStream;

        async fn lease_keep_alive(
            &self,
            request: Request<Streaming<pb::LeaseKeepAliveRequest>>,
        ) -> Result<Response<ResponseStream>, Status> {
            let latency = self.latency;
            let renew = move |keepalive: Result<pb::LeaseKeepAliveRequest, Status>| async move {
                tokio::time::sleep(latency).await;
                keepalive.map(|keepalive| pb::LeaseKeepAliveResponse {
                    id: keepalive.id,
                    ttl: TTL_S,
                    ..Default::default()
                })
            };
            Ok(Response::new(Box::pin(request.into_inner().then(renew))))
        }

        async fn lease_grant(
            &self,
            _: Request<pb::LeaseGrantRequest>,
        ) -> Result<Response<pb::LeaseGrantResponse>, Status> {
            unsupported_rpc()
        }

        async fn lease_revoke(
            &self,
            _: Request<pb::LeaseRevokeRequest>,
        ) -> Result<Response<pb::LeaseRevokeResponse>, Status> {
            unsupported_rpc()
        }

        async fn lease_time_to_live(
            &self,
            _: Request<pb::LeaseTimeToLiveRequest>,
        ) -> Result<Response<pb::LeaseTimeToLiveResponse>, Status> {
            unsupported_rpc()
        }

        async fn lease_leases(
            &self,
            _: Request<pb::LeaseLeasesRequest>,
        ) -> Result<Response<pb::LeaseLeasesResponse>, Status> {
            unsupported_rpc()
        }
    }

    /// Starts a member that accepts one connection.
    fn start(socket: &Path, member: FakeMember) {
        let listener = UnixListener::bind(socket).unwrap();
        tokio::spawn(async move {
            let (connection, _) = listener.accept().await.unwrap();
            let connections = stream::iter([Ok::<_, io::Error>(connection)]).chain(stream::pending());
            Server::builder().add_service(LeaseServer::new(member)).serve_with_incoming(connections).await.unwrap();
        });
    }

    fn proxy_to(sockets: &[PathBuf]) -> Service {
        let settings = Settings {
            connect_timeout: RPC_TIMEOUT,
            rpc_timeout: RPC_TIMEOUT,
            keepalive: None,
            keepalive_timeout: RPC_TIMEOUT,
            keepalive_while_idle: false,
            max_response_bytes: usize::MAX,
            max_request_bytes: usize::MAX,
        };
        let endpoints: Vec<String> = sockets.iter().map(|socket| format!("unix://{}", socket.display())).collect();
        let upstream = Upstream::new(&endpoints, false, Dialer::default(), settings).unwrap();
        Service::new(upstream, Namespace::default(), CancellationToken::new())
    }

    #[tokio::test]
    async fn keepalive_fails_over_when_member_hangs() {
        let dir = tempfile::tempdir().unwrap();
        let sockets = ["paused", "running"].map(|name| dir.path().join(name));
        start(&sockets[0], FakeMember { latency: Duration::MAX });
        start(&sockets[1], FakeMember { latency: Duration::ZERO });
        // Round robin sends one of these to the paused member first.
        let proxy = proxy_to(&sockets);
        for _ in 0..3 {
            assert_eq!(proxy.renew(&None, 7).await.unwrap().ttl, TTL_S);
        }
    }

    #[tokio::test]
    async fn keepalive_succeeds_when_all_members_are_slow() {
        let dir = tempfile::tempdir().unwrap();
        let sockets = [dir.path().join("slow")];
        start(&sockets[0], FakeMember { latency: FAILOVER_TIMEOUT * 6 / 5 });
        assert_eq!(proxy_to(&sockets).renew(&None, 7).await.unwrap().ttl, TTL_S);
    }
}
