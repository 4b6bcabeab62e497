//! The Lease service. Only the leader tracks lease expiry, so keepalive and TTL requests are forwarded to it.

mod pipeline;

use std::pin::Pin;
use std::time::Duration;

use futures::{Stream, StreamExt};
use quorate_backoff::Backoff;
use quorate_consensus::{self as consensus, LeaseOp};
use quorate_jobs::Lessor;
use quorate_policy::Maximum;
use quorate_proto::served::etcdserverpb as pb;
use quorate_proto::served::etcdserverpb::lease_server::Lease;
use quorate_store::apply::Rules;
use quorate_store::auth::{AuthStore, Caller};
use quorate_store::{RequestError, Store, apply};
use tonic::{Request, Response, Status, Streaming};

use self::pipeline::{Pipeline, Renewal};
use super::auth::Credentials;
use super::decode_error;
use super::hook::{Description, Effect, PendingCall, open};
use super::kv::quota;
use super::member::Member;
use crate::status;

/// Backoff between attempts while the leader is unknown or unreachable.
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(25), Duration::from_millis(50));

pub struct Service {
    member: Member,
    lessor: Lessor,
    renewals: Pipeline,
}

impl Service {
    pub fn new(member: Member, lessor: Lessor) -> Self {
        Self { member, lessor, renewals: Pipeline::default() }
    }
}

/// Serves the request locally. This member must be the leader.
async fn execute(op: LeaseOp, lessor: &Lessor) -> Result<i64, consensus::Error> {
    match op {
        LeaseOp::Renew(id) => Ok(lessor.renew(id).await?.unwrap_or(0)),
        LeaseOp::TimeToLive(id) => Ok(lessor.remaining_s(id).await?.unwrap_or(-1)),
    }
}

/// Runs the request on the current leader, retrying until the request timeout. Both kinds of request are safe to
/// repeat.
async fn run_on_leader(member: &Member, lessor: &Lessor, op: LeaseOp) -> Result<i64, Status> {
    let attempts = async {
        let mut backoff = RETRY_BACKOFF;
        loop {
            if lessor.is_leader() {
                match execute(op, lessor).await {
                    // This member has lost leadership. Retry with the next leader.
                    Err(consensus::Error::NotLeader) => {}
                    result => return result.map_err(status::raft),
                }
            }
            let leader = member.raft().leader();
            if leader != 0 && leader != member.raft().identity().member_id {
                let mut changes = member.raft().watch_status();
                tokio::select! {
                    result = member.raft().engine().forward_lease(leader, op) => match result {
                        Ok(result) => return Ok(result),
                        Err(error) => tracing::debug!(%error, "failed to forward lease request to the leader"),
                    },
                    // Don't keep waiting for a hung leader once a new one is elected.
                    Ok(_) = changes.wait_for(|status| status.leader != leader) => continue,
                }
            }
            backoff.wait().await;
        }
    };
    let result = tokio::time::timeout(member.raft().request_timeout(), attempts).await;
    result.unwrap_or_else(|_| Err(status::raft(consensus::Error::Timeout)))
}

async fn authorize_renewal(member: &Member, credentials: &Credentials, id: i64) -> Result<(), Status> {
    let tolerate =
        |refusal: Status| member.tolerate(credentials, "LeaseKeepAlive", Rules::authorizes_all_rpcs, refusal);
    let caller = match member.identify(credentials).await {
        Ok(caller) => caller,
        Err(refusal) => return tolerate(refusal),
    };
    open::admit_connection(member, &caller.name, &credentials.remote)?;
    let registry = member.store().auth();
    // Any user or role may have changed since `identify`. An error would end the stream, with all its leases.
    let caller = member.authenticator().at_revision(credentials, caller, registry.revision());
    let mut checked = caller.check_authenticated(&registry);
    if checked.is_ok() && registry.enabled() {
        checked = member.read_lease_keys(id, move |keys| caller.check_write_all(&registry, keys)).await?;
    }
    checked.map_err(status::auth).or_else(tolerate)
}

async fn prepare_renewal(
    member: Member,
    lessor: Lessor,
    credentials: Credentials,
    request: Result<pb::LeaseKeepAliveRequest, Status>,
) -> Result<Renewal<pb::LeaseKeepAliveResponse>, Status> {
    let request = request.map_err(decode_error::map_status)?;
    let (id, description) = (request.id, Description::new("/etcdserverpb.Lease/LeaseKeepAlive", &request));
    let mut call = PendingCall::start(&member, credentials.clone(), description);
    authorize_renewal(&member, &credentials, id).await.inspect_err(|status| call.fail(status))?;
    let concurrency = member.raft().capabilities().concurrent_renewals;
    let run = Box::pin(async move {
        // Read the header's revision before renewing. If the lease is revoked right after the renewal, a
        // revision read later would wrongly tell the client that the lease still existed at that revision.
        let header = Some(member.header(member.store().revision()));
        let result = run_on_leader(&member, &lessor, LeaseOp::Renew(id)).await;
        let result = result.map(|ttl| pb::LeaseKeepAliveResponse { header, id, ttl });
        call.observe(result.as_ref());
        result
    });
    Ok(Renewal { concurrency, run })
}

#[tonic::async_trait]
impl Lease for Service {
    type LeaseKeepAliveStream = Pin<Box<dyn Stream<Item = Result<pb::LeaseKeepAliveResponse, Status>> + Send>>;

    async fn lease_grant(
        &self,
        request: Request<pb::LeaseGrantRequest>,
    ) -> Result<Response<pb::LeaseGrantResponse>, Status> {
        let (credentials, mut request) = Credentials::split(request);
        if request.ttl > quorate_store::lease::MAX_TTL_SECONDS {
            return Err(status::refusal(RequestError::LeaseTtlTooLarge));
        }
        request.ttl = request.ttl.max(self.member.limits().min_lease_ttl_s);
        while request.id == 0 {
            // Choose a positive id, because clients print ids as signed numbers.
            request.id = rand::random::<i64>() & i64::MAX;
        }
        self.member.check_quota(quota::LEASE_BYTES).await?;
        // Without authentication, a limit applies to the CN. Auth revision 0 grants no permission.
        let name = credentials.remote.certificate.as_deref();
        let name = name.filter(|name| self.member.user_limits(name)[Maximum::Leases].is_some());
        let header = name.map(|name| pb::RequestHeader { username: name.to_owned(), ..Default::default() });
        let request = pb::InternalRaftRequest { header, lease_grant: Some(request), ..Default::default() };
        let response = self.member.propose(&credentials, request).await?;
        let apply::Response::LeaseGrant(mut response) = response else {
            return Err(status::wrong_response());
        };
        self.member.fill_header(&mut response.header);
        Ok(Response::new(response))
    }

    async fn lease_revoke(
        &self,
        request: Request<pb::LeaseRevokeRequest>,
    ) -> Result<Response<pb::LeaseRevokeResponse>, Status> {
        let (credentials, request) = Credentials::split(request);
        let request = pb::InternalRaftRequest { lease_revoke: Some(request), ..Default::default() };
        let response = self.member.propose(&credentials, request).await?;
        let apply::Response::LeaseRevoke(mut response, keys) = response else {
            return Err(status::wrong_response());
        };
        self.member.fill_header(&mut response.header);
        Ok(Effect::Revoked(keys).attach(response))
    }

    async fn lease_keep_alive(
        &self,
        request: Request<Streaming<pb::LeaseKeepAliveRequest>>,
    ) -> Result<Response<Self::LeaseKeepAliveStream>, Status> {
        let (member, lessor) = (self.member.clone(), self.lessor.clone());
        let (credentials, requests) = Credentials::split(request);
        let prepare = move |request| prepare_renewal(member.clone(), lessor.clone(), credentials.clone(), request);
        let responses = self.renewals.clone().run(requests.then(prepare).boxed());
        // A stream that opens while the member diverts stays, because its client may have no other endpoint.
        let state = (responses, self.member.diverts().subscribe());
        let responses = futures::stream::unfold(state, |(mut responses, mut diverts)| async move {
            let response = tokio::select! {
                biased;
                response = responses.next() => response?,
                true = async { diverts.changed().await.is_ok() && *diverts.borrow() } => Err(status::disk_full()),
            };
            Some((response, (responses, diverts)))
        });
        Ok(Response::new(Box::pin(responses)))
    }

    async fn lease_time_to_live(
        &self,
        request: Request<pb::LeaseTimeToLiveRequest>,
    ) -> Result<Response<pb::LeaseTimeToLiveResponse>, Status> {
        let (credentials, request) = Credentials::split(request);
        let id = request.id;
        // Wait for the read index. A lagging member could otherwise report an already granted lease as missing.
        self.member.raft().read_barrier().await.map_err(status::raft)?;
        // Read the revision first, so that the header is never newer than the lease state in the response.
        let header = Some(self.member.header(self.member.store().revision()));
        let find = move |store: &Store| if request.keys { store.lease(id) } else { store.lease_ttl(id) };
        let read = move |store: &Store, caller: &Caller, registry: &AuthStore| {
            let lease = find(store);
            caller.check_read_all(registry, lease.iter().flat_map(|lease| &lease.keys))?;
            Ok(lease)
        };
        let (lease, permit) = match self.member.read_authorized(&credentials, read).await {
            Ok((lease, permit)) => (lease, Some(permit)),
            Err(refusal) if request.keys && !self.member.skips_key_check(Rules::authorizes_lease_keys) => {
                return Err(refusal);
            }
            Err(refusal) => {
                let has_check = if request.keys { Rules::authorizes_lease_keys } else { Rules::authorizes_all_rpcs };
                self.member.tolerate(&credentials, "LeaseTimeToLive", has_check, refusal)?;
                (self.member.read_store(find).await?, None)
            }
        };
        let Some(lease) = lease else {
            return Ok(Response::new(pb::LeaseTimeToLiveResponse { header, id, ttl: -1, ..Default::default() }));
        };
        let ttl = run_on_leader(&self.member, &self.lessor, LeaseOp::TimeToLive(id)).await?;
        permit.map_or(Ok(()), |permit| permit.confirm(&self.member))?;
        if ttl < 0 {
            return Ok(Response::new(pb::LeaseTimeToLiveResponse { header, id, ttl: -1, ..Default::default() }));
        }
        Ok(Response::new(pb::LeaseTimeToLiveResponse { header, id, ttl, granted_ttl: lease.ttl, keys: lease.keys }))
    }

    async fn lease_leases(
        &self,
        request: Request<pb::LeaseLeasesRequest>,
    ) -> Result<Response<pb::LeaseLeasesResponse>, Status> {
        let (credentials, _) = Credentials::split(request);
        let read = |store: &Store, caller: &Caller, registry: &AuthStore| {
            let ids = store.leases();
            if registry.enabled() {
                ids.iter()
                    .try_for_each(|id| store.with_lease_keys(*id, |keys| caller.check_read_all(registry, keys)))?;
            }
            Ok(ids)
        };
        let ids = match self.member.read_authorized(&credentials, read).await {
            Ok((ids, permit)) => permit.confirm(&self.member).map(|()| ids)?,
            Err(refusal) => {
                self.member.tolerate(&credentials, "LeaseLeases", Rules::authorizes_all_rpcs, refusal)?;
                self.member.read_store(|store| store.leases()).await?
            }
        };
        let header = Some(self.member.header(self.member.store().revision()));
        let leases = ids.into_iter().map(|id| pb::LeaseStatus { id }).collect();
        Ok(Response::new(pb::LeaseLeasesResponse { header, leases }))
    }
}
