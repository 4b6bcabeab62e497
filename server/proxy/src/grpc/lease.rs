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
const IDLE: Duration = Duration::from_secs(60);
/// Timeout for a keepalive, including failovers. The client then gets an error and must retry.
const ANSWER: Duration = Duration::from_secs(5);
/// Initial time to wait for an unresponsive member before failing over: half of the minimum lease TTL. The timeout
/// grows while all members are slower.
const SILENCE: Duration = Duration::from_secs(1);
/// Backoff before failing over to another member.
const RETRY: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_millis(200));
/// Maximum number of queued keepalives per upstream stream, and per client.
const QUEUED: usize = 1024;
const QUEUED_OF_A_CLIENT: usize = 256;

/// The gRPC service. Cheap to clone.
#[derive(Clone)]
pub struct Service {
    upstream: Upstream,
    namespace: Namespace,
    /// Queues of the upstream streams, by auth token.
    lines: Arc<Mutex<HashMap<Option<String>, mpsc::Sender<Question>>>>,
    stop: CancellationToken,
}

struct Question {
    lease: i64,
    answer: oneshot::Sender<Result<pb::LeaseKeepAliveResponse, Status>>,
}

impl Service {
    pub fn new(upstream: Upstream, namespace: Namespace, stop: CancellationToken) -> Self {
        Self { upstream, namespace, lines: Arc::default(), stop }
    }

    async fn renew(&self, token: &Option<String>, lease: i64) -> Result<pb::LeaseKeepAliveResponse, Status> {
        let (answer, answered) = oneshot::channel();
        let mut question = Question { lease, answer };
        let asked = async {
            loop {
                let line = self.line(token);
                match line.send(question).await {
                    Ok(()) => break,
                    // The stream closed after `line` returned its queue. The next iteration opens a new one.
                    Err(mpsc::error::SendError(back)) => question = back,
                }
                tokio::task::yield_now().await;
            }
            answered.await.unwrap_or_else(|_| Err(Status::unavailable("the stream of keep-alives ended")))
        };
        tokio::time::timeout(ANSWER, asked)
            .await
            .unwrap_or_else(|_| Err(Status::unavailable("no member responded to a keep-alive in time")))
    }

    fn line(&self, token: &Option<String>) -> mpsc::Sender<Question> {
        let mut lines = self.lines.lock();
        if let Some(line) = lines.get(token).filter(|line| !line.is_closed()) {
            return line.clone();
        }
        lines.retain(|_, line| !line.is_closed());
        let (line, questions) = mpsc::channel(QUEUED);
        lines.insert(token.clone(), line.clone());
        tokio::spawn(serve(self.upstream.clone(), token.clone(), questions));
        line
    }
}

type Waiting = HashMap<i64, Vec<oneshot::Sender<Result<pb::LeaseKeepAliveResponse, Status>>>>;

/// Forwards queued keepalives to a member. If it fails, resends the pending ones to another member. Returns after
/// [`IDLE`] without keepalives.
async fn serve(upstream: Upstream, token: Option<String>, mut questions: mpsc::Receiver<Question>) {
    let mut patience = SILENCE;
    loop {
        let Ok(Some(first)) = tokio::time::timeout(IDLE, questions.recv()).await else { break };
        let mut waiting = Waiting::from([(first.lease, vec![first.answer])]);
        let mut backoff = RETRY;
        while let Err(failed) = exchange(&upstream, token.as_deref(), &mut questions, &mut waiting, &mut patience).await
        {
            if failed.code() != Code::Unavailable {
                for answer in waiting.drain().flat_map(|(_, asking)| asking) {
                    // The client may have disconnected.
                    let _ = answer.send(Err(failed.clone()));
                }
            }
            waiting.retain(|_, asking| {
                asking.retain(|answer| !answer.is_closed());
                !asking.is_empty()
            });
            if waiting.is_empty() {
                break;
            }
            backoff.wait().await;
        }
    }
}

/// Runs one upstream stream. Returns `Ok` when the queue is closed, or after [`IDLE`] with nothing pending. If the
/// member doesn't respond within `patience`, increases that timeout and fails.
async fn exchange(
    upstream: &Upstream,
    token: Option<&str>,
    questions: &mut mpsc::Receiver<Question>,
    waiting: &mut Waiting,
    patience: &mut Duration,
) -> Result<(), Status> {
    let (send, queue) = mpsc::channel(QUEUED + waiting.len());
    for lease in waiting.keys() {
        let _ = send.try_send(pb::LeaseKeepAliveRequest { id: *lease });
    }
    let mut request = Request::new(ReceiverStream::new(queue));
    if let Some(token) = token.and_then(|token| token.parse().ok()) {
        request.metadata_mut().insert("token", token);
    }
    let opened = upstream.stream::<pb::LeaseKeepAliveRequest, pb::LeaseKeepAliveResponse>(PATH, request);
    let mut answers = tokio::time::timeout(*patience, opened).await.map_err(|_| hangs(patience))??;
    // Time of the last response, or of the oldest pending keepalive if that is later.
    let mut progress = Instant::now();
    loop {
        let is_idle = waiting.is_empty();
        tokio::select! {
            // A hung member stops reading. Never block on its full queue, or the failover timeout couldn't fire.
            question = questions.recv(), if send.capacity() > 0 => {
                let Some(Question { lease, answer }) = question else { return Ok(()) };
                if is_idle {
                    progress = Instant::now();
                }
                let asking = waiting.entry(lease).or_default();
                asking.push(answer);
                if asking.len() == 1 && send.try_send(pb::LeaseKeepAliveRequest { id: lease }).is_err() {
                    return Err(Status::unavailable("the member ended the keep-alives"));
                }
            }
            answer = answers.message() => {
                let Some(answer) = answer? else { return Err(Status::unavailable("the member ended the keep-alives")) };
                if progress.elapsed() < SILENCE {
                    *patience = SILENCE;
                }
                progress = Instant::now();
                for asking in waiting.remove(&answer.id).into_iter().flatten() {
                    let _ = asking.send(Ok(answer));
                }
            }
            () = tokio::time::sleep(IDLE), if is_idle => return Ok(()),
            () = tokio::time::sleep_until(progress + *patience), if !is_idle => return Err(hangs(patience)),
        }
    }
}

/// Returns the error for an unresponsive member, and increases the timeout by half in case all members are slow.
fn hangs(patience: &mut Duration) -> Status {
    *patience = (*patience * 3 / 2).min(ANSWER);
    Status::unavailable("the member doesn't respond to keep-alives")
}

type Answers = Pin<Box<dyn Stream<Item = Result<pb::LeaseKeepAliveResponse, Status>> + Send>>;

#[tonic::async_trait]
impl Lease for Service {
    type LeaseKeepAliveStream = Answers;

    async fn lease_keep_alive(
        &self,
        request: Request<Streaming<pb::LeaseKeepAliveRequest>>,
    ) -> Result<Response<Answers>, Status> {
        let token = request.metadata().get("token").and_then(|token| token.to_str().ok()).map(str::to_owned);
        let service = self.clone();
        let keep = move |asked: Result<pb::LeaseKeepAliveRequest, Status>| {
            let (service, token) = (service.clone(), token.clone());
            async move { service.renew(&token, asked?.id).await }
        };
        let answers = request.into_inner().map(keep).buffered(QUEUED_OF_A_CLIENT);
        let answers = answers.take_until(self.stop.clone().cancelled_owned());
        Ok(Response::new(Box::pin(answers)))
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
        let mut answer: Response<pb::LeaseTimeToLiveResponse> =
            self.upstream.unary("/etcdserverpb.Lease/LeaseTimeToLive", request).await?;
        self.namespace.names(&mut answer.get_mut().keys);
        Ok(answer)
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
    struct Member {
        /// Delay before each response.
        takes: Duration,
    }

    fn refused<T>() -> Result<Response<T>, Status> {
        Err(Status::unimplemented("the test needs only renewals"))
    }

    #[tonic::async_trait]
    impl Lease for Member {
        type LeaseKeepAliveStream = Answers;

        async fn lease_keep_alive(
            &self,
            request: Request<Streaming<pb::LeaseKeepAliveRequest>>,
        ) -> Result<Response<Answers>, Status> {
            let takes = self.takes;
            let renew = move |asked: Result<pb::LeaseKeepAliveRequest, Status>| async move {
                tokio::time::sleep(takes).await;
                asked.map(|asked| pb::LeaseKeepAliveResponse { id: asked.id, ttl: TTL_S, ..Default::default() })
            };
            Ok(Response::new(Box::pin(request.into_inner().then(renew))))
        }

        async fn lease_grant(
            &self,
            _: Request<pb::LeaseGrantRequest>,
        ) -> Result<Response<pb::LeaseGrantResponse>, Status> {
            refused()
        }

        async fn lease_revoke(
            &self,
            _: Request<pb::LeaseRevokeRequest>,
        ) -> Result<Response<pb::LeaseRevokeResponse>, Status> {
            refused()
        }

        async fn lease_time_to_live(
            &self,
            _: Request<pb::LeaseTimeToLiveRequest>,
        ) -> Result<Response<pb::LeaseTimeToLiveResponse>, Status> {
            refused()
        }

        async fn lease_leases(
            &self,
            _: Request<pb::LeaseLeasesRequest>,
        ) -> Result<Response<pb::LeaseLeasesResponse>, Status> {
            refused()
        }
    }

    /// Starts a member that accepts one connection.
    fn start(socket: &Path, member: Member) {
        let listener = UnixListener::bind(socket).unwrap();
        tokio::spawn(async move {
            let (connection, _) = listener.accept().await.unwrap();
            let connections = stream::iter([Ok::<_, io::Error>(connection)]).chain(stream::pending());
            Server::builder().add_service(LeaseServer::new(member)).serve_with_incoming(connections).await.unwrap();
        });
    }

    fn proxy_to(sockets: &[PathBuf]) -> Service {
        let settings = Settings {
            connect: ANSWER,
            answer: ANSWER,
            keepalive: None,
            keepalive_timeout: ANSWER,
            keepalive_while_idle: false,
            answer_bytes: usize::MAX,
            request_bytes: usize::MAX,
        };
        let endpoints: Vec<String> = sockets.iter().map(|socket| format!("unix://{}", socket.display())).collect();
        let upstream = Upstream::new(&endpoints, false, Dialer::default(), settings).unwrap();
        Service::new(upstream, Namespace::default(), CancellationToken::new())
    }

    #[tokio::test]
    async fn keepalive_fails_over_when_member_hangs() {
        let folder = tempfile::tempdir().unwrap();
        let sockets = ["paused", "running"].map(|name| folder.path().join(name));
        // Simulates a paused member: the kernel accepts the connection, but nothing reads from it.
        let _paused = UnixListener::bind(&sockets[0]).unwrap();
        start(&sockets[1], Member { takes: Duration::ZERO });
        assert_eq!(proxy_to(&sockets).renew(&None, 7).await.unwrap().ttl, TTL_S);
    }

    #[tokio::test]
    async fn keepalive_succeeds_when_all_members_are_slow() {
        let folder = tempfile::tempdir().unwrap();
        let sockets = [folder.path().join("slow")];
        start(&sockets[0], Member { takes: SILENCE * 6 / 5 });
        assert_eq!(proxy_to(&sockets).renew(&None, 7).await.unwrap().ttl, TTL_S);
    }
}
