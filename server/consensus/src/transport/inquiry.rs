//! Questions to other processes that change nothing.

use quorate_proto::peer::peer_client::PeerClient;
use quorate_proto::peer::presence_client::PresenceClient;
use quorate_proto::peer::{ProbeRequest, VoteRequest};
use tokio::time::timeout;
use tonic::transport::Channel;
use tonic::{Code, Status};

use super::{NO_MEMBER, REMOVED_HEADER, Traffic, Transport};

/// Asks the other members whether they still know this one, and processes their refusals. Returns the members that don't respond.
pub async fn ask_members(transport: &Transport) -> Vec<u64> {
    let mut silent = Vec::new();
    for target in transport.others() {
        let Ok(channel) = transport.channel(target, &[], Traffic::Heartbeat) else { continue };
        match probe(transport, target, channel).await {
            Some(Ok(())) => {}
            // A member's response has no source, but a failure of the connection has one.
            Some(Err(status)) if std::error::Error::source(&status).is_none() => {
                transport.handle_refusal(target, &status)
            }
            _ => silent.push(target),
        }
    }
    silent
}

/// Asks at these addresses whether this member was removed. A member without entries knows no ids of other members.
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

/// Returns whether a member runs at this moment, and still has the entries that it has acknowledged. If it has lost some, it refuses a
/// stream of appends.
pub async fn has_kept_entries(transport: &Transport, target: u64) -> bool {
    let Ok(mut client) = transport.client(target, Traffic::Heartbeat) else { return false };
    let call = client.append(transport.appends_request(target, futures::stream::empty()));
    matches!(timeout(transport.timing().call, call).await, Ok(Ok(_)))
}

/// Asks a process whether it is the member `target` and accepts calls from this one. Returns `None` if it doesn't respond in time.
pub async fn probe(transport: &Transport, target: u64, channel: Channel) -> Option<Result<(), Status>> {
    let (mut client, limit) = (PresenceClient::new(channel.clone()), transport.timing().call);
    match timeout(limit, client.probe(transport.request(target, ProbeRequest {}))).await.ok()? {
        // 90d04af5 answers an unknown service with a 404 page. tonic fails to decode that, and reports `Internal`.
        Err(status) if matches!(status.code(), Code::Unimplemented | Code::Internal) => {}
        answer => return Some(answer.map(drop)),
    }
    // That release checks the headers of a pre-vote first, and only then finds that it is empty.
    match timeout(limit, PeerClient::new(channel).pre_vote(transport.request(target, VoteRequest::default())))
        .await
        .ok()?
    {
        Err(status) if status.code() == Code::InvalidArgument => Some(Ok(())),
        answer => Some(answer.map(drop)),
    }
}
