//! Lease keepalives (lease renewal) with endpoint failover.

use std::time::Duration;

use quorate_proto::etcdserverpb::{LeaseKeepAliveRequest, LeaseKeepAliveResponse, lease_client::LeaseClient};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep_until, timeout_at},
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use super::{Client, Error};

/// Delay before reconnecting, as in etcd's client.
const RECONNECT_INTERVAL: Duration = Duration::from_millis(500);
/// Minimum time that an endpoint gets to connect or respond, unless the lease expires sooner.
const ATTEMPT_TIMEOUT_MIN: Duration = Duration::from_secs(1);

/// Renews the lease every third of its TTL, until it is gone or `on_renewal` returns an error. Fails over to the next
/// endpoint on an error or timeout, for as long as the lease may still exist. `alive_until` is the assumed expiry
/// before the first response. `on_renewal` also gets the time of the request, from which the TTL certainly lasts.
pub async fn keep_alive<E>(
    client: &mut Client,
    id: i64,
    mut alive_until: Instant,
    mut on_renewal: impl FnMut(LeaseKeepAliveResponse, Instant) -> Result<(), E>,
) -> Result<(), E> {
    while Instant::now() < alive_until {
        let mut requested_at = Instant::now();
        if let Ok(mut renewals) = KeepAliveStream::open(client, id, attempt_deadline(alive_until)).await {
            while let Ok(response) = renewals.next(attempt_deadline(alive_until)).await {
                if response.ttl <= 0 {
                    return Ok(());
                }
                let now = Instant::now();
                let ttl = Duration::from_secs(response.ttl.unsigned_abs());
                on_renewal(response, requested_at)?;
                alive_until = now + ttl;
                sleep_until(now + ttl / 3).await;
                requested_at = Instant::now();
                if renewals.request().await.is_err() {
                    break;
                }
            }
        }
        client.next_endpoint();
        sleep_until((Instant::now() + RECONNECT_INTERVAL).min(alive_until)).await;
    }
    Ok(())
}

/// Returns the deadline for one endpoint, leaving time to try others before the lease expires.
fn attempt_deadline(alive_until: Instant) -> Instant {
    let now = Instant::now();
    let left = alive_until.saturating_duration_since(now);
    now + (left / 3).max(ATTEMPT_TIMEOUT_MIN).min(left)
}

/// A keepalive stream for one lease, with one request in flight.
pub struct KeepAliveStream {
    id: i64,
    requests: mpsc::Sender<LeaseKeepAliveRequest>,
    responses: Streaming<LeaseKeepAliveResponse>,
}

impl KeepAliveStream {
    pub async fn open(client: &mut Client, id: i64, deadline: Instant) -> Result<Self, Error> {
        let channel = client.channel_until(deadline).await?;
        let (requests, outgoing) = mpsc::channel(1);
        requests.send(LeaseKeepAliveRequest { id }).await.map_err(|_| closed())?;
        let mut lease = LeaseClient::new(channel);
        let opened = lease.lease_keep_alive(ReceiverStream::new(outgoing));
        let responses = timeout_at(deadline, opened).await.map_err(|_| Error::Deadline(None))??.into_inner();
        Ok(Self { id, requests, responses })
    }

    async fn request(&self) -> Result<(), Error> {
        self.requests.send(LeaseKeepAliveRequest { id: self.id }).await.map_err(|_| closed())
    }

    pub async fn next(&mut self, deadline: Instant) -> Result<LeaseKeepAliveResponse, Error> {
        let response = timeout_at(deadline, self.responses.message()).await.map_err(|_| Error::Deadline(None))??;
        response.ok_or_else(closed)
    }
}

fn closed() -> Error {
    Error::Status(Status::unavailable("the server closed the stream"))
}

#[cfg(test)]
mod tests {
    use futures::{
        StreamExt,
        stream::{self, BoxStream},
    };
    use quorate_proto::served::etcdserverpb::{
        self as pb,
        lease_server::{Lease, LeaseServer},
    };
    use tokio::net::TcpListener;
    use tokio_stream::wrappers::TcpListenerStream;
    use tonic::{Request, Response, transport::Server};

    use super::*;

    const TTL_S: i64 = 4;

    /// A mock member that hangs after it has served a given number of keepalives.
    struct MockMember {
        responses: usize,
    }

    fn unimplemented<T>() -> Result<Response<T>, Status> {
        Err(Status::unimplemented("the test needs only renewals"))
    }

    #[tonic::async_trait]
    impl Lease for MockMember {
        type LeaseKeepAliveStream = BoxStream<'static, Result<pb::LeaseKeepAliveResponse, Status>>;

        async fn lease_keep_alive(
            &self,
            request: Request<Streaming<pb::LeaseKeepAliveRequest>>,
        ) -> Result<Response<Self::LeaseKeepAliveStream>, Status> {
            let renew = |keepalive: pb::LeaseKeepAliveRequest| pb::LeaseKeepAliveResponse {
                id: keepalive.id,
                ttl: TTL_S,
                ..Default::default()
            };
            let responses = request.into_inner().map(move |keepalive| keepalive.map(renew)).take(self.responses);
            Ok(Response::new(responses.chain(stream::pending()).boxed()))
        }

        async fn lease_grant(
            &self,
            _: Request<pb::LeaseGrantRequest>,
        ) -> Result<Response<pb::LeaseGrantResponse>, Status> {
            unimplemented()
        }

        async fn lease_revoke(
            &self,
            _: Request<pb::LeaseRevokeRequest>,
        ) -> Result<Response<pb::LeaseRevokeResponse>, Status> {
            unimplemented()
        }

        async fn lease_time_to_live(
            &self,
            _: Request<pb::LeaseTimeToLiveRequest>,
        ) -> Result<Response<pb::LeaseTimeToLiveResponse>, Status> {
            unimplemented()
        }

        async fn lease_leases(
            &self,
            _: Request<pb::LeaseLeasesRequest>,
        ) -> Result<Response<pb::LeaseLeasesResponse>, Status> {
            unimplemented()
        }
    }

    async fn start(member: MockMember) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = listener.local_addr().unwrap().to_string();
        let connections = TcpListenerStream::new(listener);
        tokio::spawn(Server::builder().add_service(LeaseServer::new(member)).serve_with_incoming(connections));
        endpoint
    }

    #[tokio::test]
    async fn keepalive_fails_over_from_hung_member_before_lease_expires() {
        let endpoints = [start(MockMember { responses: 1 }).await, start(MockMember { responses: usize::MAX }).await];
        let mut client = Client::with_defaults(&endpoints).await;
        let alive_until = Instant::now() + Duration::from_secs(TTL_S.unsigned_abs());
        let mut renewals = 0;
        let result = keep_alive(&mut client, 7, alive_until, |_, _| {
            renewals += 1;
            if renewals < 2 { Ok(()) } else { Err("renewed by the other member") }
        });
        assert_eq!(result.await, Err("renewed by the other member"));
    }
}
