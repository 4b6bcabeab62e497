//! Peer probes: RPCs without side effects that check identity, membership and liveness.

use std::sync::Arc;
use std::time::Duration;

use quorate_format::position::Position;
use quorate_member::identity::Identity;
use quorate_proto::peer::presence_client::PresenceClient;
use quorate_proto::peer::{ProbeRequest, ProbeResponse};
use quorate_store::policy::Format;
use quorate_tls::net::dial::Dialer;
use quorate_wal::Wal;
use tokio::time::timeout;
use tonic::transport::Channel;
use tonic::{Response, Status};

use super::{NO_MEMBER, Traffic, Transport};
use crate::headers::{REMOVED_HEADER, parse_header};
use crate::observer::NoopObserver;
use crate::timing::Timing;

/// The latest policy format that the responding member can apply. Members of 0.2.0 wait for it before they propose a
/// cluster's first rule.
const POLICY_HEADER: &str = "x-quorate-policy";

/// Lists the peers that the responding member is in contact with.
const ACTIVE_PEER_HEADER: &str = "x-quorate-active-peer";

/// The last entry that the responding member has fsynced, and knows to be committed.
const COMMIT_TERM_HEADER: &str = "x-quorate-commit-term";
const COMMIT_INDEX_HEADER: &str = "x-quorate-commit-index";

/// The responding member's term, if it has won that election.
const ELECTED_HEADER: &str = "x-quorate-elected";

/// In a request, asks for the oldest revision that the member's watchers need. The response has it, if there is one.
pub const WATCHED_HEADER: &str = "x-quorate-oldest-watched";

/// Returns this member's response to a probe.
pub fn probe_response(transport: &Transport) -> Response<ProbeResponse> {
    let mut response = Response::new(ProbeResponse {});
    response.metadata_mut().insert(POLICY_HEADER, (Format::V2 as u32).into());
    for peer in transport.activity_log().active_peers() {
        response.metadata_mut().append(ACTIVE_PEER_HEADER, peer.into());
    }
    if let Some(wal) = transport.integrity().wal()
        && let index = wal.commit_index().min(wal.durable_index())
        && let Some(term) = wal.term_of(index)
    {
        response.metadata_mut().insert(COMMIT_TERM_HEADER, term.into());
        response.metadata_mut().insert(COMMIT_INDEX_HEADER, index.into());
    }
    if let Some(state) = transport.integrity().wal().and_then(Wal::state)
        && state.vote_committed
        && state.vote == transport.own_id()
    {
        response.metadata_mut().insert(ELECTED_HEADER, state.term.into());
    }
    response
}

/// Polls another member until it has won an election after `term`.
pub async fn wait_until_elected(transport: &Transport, target: u64, term: u64) {
    loop {
        tokio::time::sleep(transport.timing().ping).await;
        if let Some(Ok(response)) = request_probe(transport, target, Traffic::Heartbeat).await
            && parse_header(response.metadata(), ELECTED_HEADER) > Some(term)
        {
            return;
        }
    }
}

/// Returns the last committed entry of the process that gets this member's appends.
pub async fn committed(transport: &Transport, target: u64) -> Option<Position> {
    let response = request_probe(transport, target, Traffic::Log).await?.ok()?;
    Some(Position::new(
        parse_header(response.metadata(), COMMIT_TERM_HEADER)?,
        parse_header(response.metadata(), COMMIT_INDEX_HEADER)?,
    ))
}

/// Returns the peers that another member is in contact with.
pub async fn active_peers(transport: &Transport, target: u64) -> Option<Vec<u64>> {
    let response = request_probe(transport, target, Traffic::Heartbeat).await?.ok()?;
    response.metadata().get_all(ACTIVE_PEER_HEADER).iter().map(|id| id.to_str().ok()?.parse().ok()).collect()
}

/// Returns the oldest revision that another member's watchers need.
pub async fn oldest_watched(transport: &Transport, target: u64, channel: Channel) -> Result<Option<i64>, Status> {
    let mut request = transport.request(target, ProbeRequest {});
    request.metadata_mut().insert(WATCHED_HEADER, 0.into());
    Ok(parse_header(PresenceClient::new(channel).probe(request).await?.metadata(), WATCHED_HEADER))
}

async fn request_probe(
    transport: &Transport,
    target: u64,
    traffic: Traffic,
) -> Option<Result<Response<ProbeResponse>, Status>> {
    let mut client = PresenceClient::new(transport.channel(target, &[], traffic).ok()?);
    timeout(transport.timing().fetch, client.probe(transport.request(target, ProbeRequest {}))).await.ok()
}

/// Returns whether another process serves this member's ID at its peer URLs. This process must reject probes
/// meanwhile, in case the URLs lead to it.
pub async fn is_already_running(identity: Identity, peer_urls: &[String], timing: Timing, dial: Dialer) -> bool {
    let member_id = identity.member_id;
    let transport = Transport::new(identity, timing, dial, Arc::new(NoopObserver));
    let Ok(channel) = transport.channel(member_id, peer_urls, Traffic::Forward) else { return false };
    matches!(probe_peer(&transport, member_id, channel).await, Some(Ok(())))
}

/// Checks that a new connection carries an RPC to `target`.
pub async fn check_reachable(transport: &Transport, target: u64, peer_urls: &[String]) -> Result<(), Status> {
    let channel = transport.open_channel(target, peer_urls, Traffic::Heartbeat, transport.observer.meter(target));
    let mut client = PresenceClient::new(channel.map_err(|error| Status::unavailable(error.to_string()))?);
    let response =
        timeout(transport.timing().inactivity, client.probe(transport.request(target, ProbeRequest {}))).await;
    response.map_err(|_| Status::deadline_exceeded("no response"))?.map(drop)
}

/// Probes all peers and handles their rejections, such as "member removed". Returns the peers that don't respond.
pub async fn probe_members(transport: &Transport) -> Vec<u64> {
    let mut unreachable = Vec::new();
    for target in transport.peer_ids() {
        let Ok(channel) = transport.channel(target, &[], Traffic::Heartbeat) else { continue };
        match probe_peer(transport, target, channel).await {
            Some(Ok(())) => transport.activity_log().on_contact(target),
            // A status sent by the peer has no error source, whereas a transport error has one.
            Some(Err(status)) if std::error::Error::source(&status).is_none() => {
                transport.handle_rejection(target, &status)
            }
            _ => unreachable.push(target),
        }
    }
    unreachable
}

/// Probes `peer_urls` to learn whether this member was removed. For a member with an empty Raft log, which knows no
/// peer IDs.
pub async fn probe_urls(transport: &Transport, peer_urls: &[String]) {
    let channels = peer_urls.iter().filter_map(|url| transport.channel_to_any(url).ok());
    let responses = futures::future::join_all(channels.map(|channel| probe_peer(transport, NO_MEMBER, channel))).await;
    if responses
        .into_iter()
        .filter_map(|response| response?.err())
        .any(|status| status.metadata().contains_key(REMOVED_HEADER))
    {
        transport.integrity().mark_removed();
    }
}

/// Returns whether a peer is up and still has every entry it acknowledged. A peer that lost entries rejects the append
/// stream.
pub async fn has_acknowledged_entries(transport: &Transport, target: u64) -> bool {
    let Ok(mut client) = transport.client(target, Traffic::Heartbeat) else { return false };
    let call = client.append(transport.append_stream_request(target, futures::stream::empty()));
    matches!(timeout(transport.timing().rpc, call).await, Ok(Ok(_)))
}

/// Checks that the process behind `channel` is member `target` and accepts this member's RPCs. Returns `None` on
/// timeout.
pub async fn probe_peer(transport: &Transport, target: u64, channel: Channel) -> Option<Result<(), Status>> {
    probe_within(transport, target, channel, transport.timing().rpc).await
}

pub(super) async fn probe_within(
    transport: &Transport,
    target: u64,
    channel: Channel,
    rpc_timeout: Duration,
) -> Option<Result<(), Status>> {
    let mut client = PresenceClient::new(channel);
    Some(timeout(rpc_timeout, client.probe(transport.probe_request(target))).await.ok()?.map(drop))
}
