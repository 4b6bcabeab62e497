//! Questions to other processes that change nothing. Each one is an empty request, and the answer is whether and how it is refused.

use quorate_proto::peer::peer_client::PeerClient;
use quorate_proto::peer::{self};
use tonic::Status;
use tonic::transport::Channel;

use super::{NO_MEMBER, REMOVED_HEADER, Traffic, Transport};

/// Asks the other members whether they still know this one, and processes their refusals. Returns the members that don't answer.
pub async fn ask_members(transport: &Transport) -> Vec<u64> {
    let mut silent = Vec::new();
    for target in transport.others() {
        let Ok(client) = transport.client(target, Traffic::Heartbeat) else { continue };
        match ask_nothing(transport, target, client).await {
            // A member's answer has no source, but a failure of the connection has one.
            Some(status) if std::error::Error::source(&status).is_none() => transport.handle_refusal(target, &status),
            _ => silent.push(target),
        }
    }
    silent
}

/// Asks at these addresses whether this member was removed. A member without entries knows no ids of other members.
pub async fn ask_at(transport: &Transport, peer_urls: &[String]) {
    let clients = peer_urls.iter().filter_map(|url| transport.client_of_any(url).ok());
    let refusals = futures::future::join_all(clients.map(|client| ask_nothing(transport, NO_MEMBER, client))).await;
    if refusals.iter().flatten().any(|status| status.metadata().contains_key(REMOVED_HEADER)) {
        transport.note_removal();
    }
}

/// Returns whether a member runs at this moment, and still has the entries that it has acknowledged. If it has lost some, it refuses a
/// stream of appends.
pub async fn has_kept_entries(transport: &Transport, target: u64) -> bool {
    let Ok(mut client) = transport.client(target, Traffic::Heartbeat) else { return false };
    let call = client.append(transport.appends_request(target, futures::stream::empty()));
    matches!(tokio::time::timeout(transport.timing().call, call).await, Ok(Ok(_)))
}

/// Sends an empty request for a pre-vote, and returns the error with which the other process refuses it. If that process is another
/// member, or doesn't know this member, it refuses the request before reading it.
pub async fn ask_nothing(transport: &Transport, target: u64, mut client: PeerClient<Channel>) -> Option<Status> {
    let call = client.pre_vote(transport.request(target, peer::VoteRequest::default()));
    tokio::time::timeout(transport.timing().call, call).await.ok()?.err()
}
