//! Peer probes: RPCs without side effects that check identity, membership and liveness.

use quorate_proto::peer::peer_client::PeerClient;
use quorate_proto::peer::presence_client::PresenceClient;
use quorate_proto::peer::{ProbeRequest, VoteRequest};
use tokio::time::timeout;
use tonic::transport::Channel;
use tonic::{Code, Status};

use super::{NO_MEMBER, REMOVED_HEADER, Traffic, Transport};

/// Probes all peers and handles their rejections, such as "member removed". Returns the peers that don't respond.
pub async fn ask_members(transport: &Transport) -> Vec<u64> {
    let mut silent = Vec::new();
    for target in transport.others() {
        let Ok(channel) = transport.channel(target, &[], Traffic::Heartbeat) else { continue };
        match probe(transport, target, channel).await {
            Some(Ok(())) => {}
            // A status sent by the peer has no error source, whereas a transport error has one.
            Some(Err(status)) if std::error::Error::source(&status).is_none() => {
                transport.handle_refusal(target, &status)
            }
            _ => silent.push(target),
        }
    }
    silent
}

/// Probes `peer_urls` to learn whether this member was removed. For a member with an empty Raft log, which knows no
/// peer IDs.
pub async fn ask_at(transport: &Transport, peer_urls: &[String]) {
    let channels = peer_urls.iter().filter_map(|url| transport.channel_to_any(url).ok());
    let answers = futures::future::join_all(channels.map(|channel| probe(transport, NO_MEMBER, channel))).await;
    if answers
        .into_iter()
        .filter_map(|answer| answer?.err())
        .any(|status| status.metadata().contains_key(REMOVED_HEADER))
    {
        transport.integrity().note_removal();
    }
}

/// Returns whether a peer is up and still has every entry it acknowledged. A peer that lost entries rejects the append
/// stream.
pub async fn has_kept_entries(transport: &Transport, target: u64) -> bool {
    let Ok(mut client) = transport.client(target, Traffic::Heartbeat) else { return false };
    let call = client.append(transport.appends_request(target, futures::stream::empty()));
    matches!(timeout(transport.timing().call, call).await, Ok(Ok(_)))
}

/// Checks that the process behind `channel` is member `target` and accepts this member's RPCs. Returns `None` on
/// timeout.
pub async fn probe(transport: &Transport, target: u64, channel: Channel) -> Option<Result<(), Status>> {
    let (mut client, limit) = (PresenceClient::new(channel.clone()), transport.timing().call);
    match timeout(limit, client.probe(transport.request(target, ProbeRequest {}))).await.ok()? {
        // Release 90d04af5 lacks this service and returns a 404 page, which tonic reports as `Internal`.
        Err(status) if matches!(status.code(), Code::Unimplemented | Code::Internal) => {}
        answer => return Some(answer.map(drop)),
    }
    // Fall back to an empty pre-vote. Release 90d04af5 checks the headers first, so `InvalidArgument` means that they
    // passed.
    match timeout(limit, PeerClient::new(channel).pre_vote(transport.request(target, VoteRequest::default())))
        .await
        .ok()?
    {
        Err(status) if status.code() == Code::InvalidArgument => Some(Ok(())),
        answer => Some(answer.map(drop)),
    }
}
