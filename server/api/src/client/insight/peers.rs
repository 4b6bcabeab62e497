//! Sends a request to all other members, on their peer ports.

use std::error::Error as _;
use std::time::Duration;

use futures::future::join_all;
use quorate_consensus::MAX_MESSAGE_BYTES;
use quorate_proto::insight::MissingMember;
use quorate_proto::insight::insight_client::InsightClient;
use quorate_proto::served::etcdserverpb;
use quorate_proto::takeover::Server;
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status};

use crate::client::{Member, members};

/// Calls all other members concurrently. Returns their responses, and the members that sent none. `duration` is the
/// time that a member may need for the request itself.
pub(super) async fn call_all<Q, R, F>(
    member: &Member,
    request: Q,
    duration: Duration,
    rpc: impl Fn(InsightClient<Channel>, Request<Q>) -> F,
) -> (Vec<R>, Vec<MissingMember>)
where
    Q: Clone,
    F: Future<Output = Result<Response<R>, Status>>,
{
    let rpc = |channel, request| rpc(InsightClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES), request);
    call_channels(member, request, duration, rpc).await
}

/// Like [`call_all`], for any service.
pub async fn call_channels<Q: Clone, R, F: Future<Output = Result<Response<R>, Status>>>(
    member: &Member,
    request: Q,
    duration: Duration,
    rpc: impl Fn(Channel, Request<Q>) -> F,
) -> (Vec<R>, Vec<MissingMember>) {
    let raft = member.raft();
    let timeout = duration + raft.timing().fetch;
    let servers = raft.engine().takeover_status(raft).members;
    let (mut calls, mut responses, mut missing) = (Vec::new(), Vec::new(), Vec::new());
    for peer in members(member) {
        if servers.iter().any(|other| other.id == peer.id && other.server() == Server::Etcd) {
            missing.push(MissingMember { name: name(&peer), reason: "it runs etcd".to_owned() });
        } else if peer.id != raft.identity().member_id {
            let channel = raft.insight_channel(peer.id, &peer.peer_ur_ls);
            let call = channel.map(|channel| rpc(channel, raft.peer_request(peer.id, request.clone())));
            calls.push(async move { (name(&peer), tokio::time::timeout(timeout, async { call?.await }).await) });
        }
    }
    for (name, result) in join_all(calls).await {
        match result {
            Ok(Ok(response)) => responses.push(response.into_inner()),
            Ok(Err(status)) => missing.push(MissingMember { name, reason: reason(&status) }),
            Err(_) => missing.push(MissingMember { name, reason: format!("no response within {timeout:?}") }),
        }
    }
    (responses, missing)
}

/// Returns the member's name, or its ID if it has never started.
fn name(member: &etcdserverpb::Member) -> String {
    if member.name.is_empty() { format!("{:x}", member.id) } else { member.name.clone() }
}

fn reason(status: &Status) -> String {
    // A member responds to an unknown service with a 404 page, which tonic reports as `Internal`.
    if status.code() == Code::Unimplemented || status.message().ends_with("404 Not Found") {
        return "it runs an older version; upgrade it".to_owned();
    }
    // Only transport errors have a source.
    match std::iter::successors(status.source(), |&error| error.source()).last() {
        Some(cause) => format!("it is unreachable: {cause}"),
        None => status.message().to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use quorate_proto::insight::TopRequest;

    use super::*;

    #[tokio::test]
    async fn member_without_the_service_is_reported_as_old() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        tokio::spawn(axum::serve(listener, axum::Router::new().fallback(crate::admin::not_found)).into_future());
        let status = InsightClient::connect(url).await.unwrap().top(TopRequest::default()).await.unwrap_err();
        assert_eq!(reason(&status), "it runs an older version; upgrade it");
    }
}
