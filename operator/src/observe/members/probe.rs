//! Probes the members with the Status and MemberList RPCs.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::join_all;
use jiff::Timestamp;
use quorate_format::etcd_error;
use quorate_proto::etcdserverpb::{MemberListResponse, StatusResponse};
use rustls::ClientConfig;
use tonic::Response;

use super::etcd::{Alarm, ClusterView, EndpointStatus, EtcdState, MemberEntry, ProbeFailure};
use super::login::{Login, RootPasswords};
use super::scrape;
use crate::etcd_client::{Client, Error, MemberEndpoint, Token};
use crate::kubernetes::api_error::format_error;

/// Open connections to the members that responded, with their member ids.
#[derive(Debug, Default)]
pub struct Connections {
    pub clients: Vec<(u64, Client)>,
    pub login: Login,
}

/// Probes all members concurrently. Logs in as `root` if necessary.
pub async fn probe_cluster(
    targets: &[MemberEndpoint],
    tls: Option<Arc<ClientConfig>>,
    passwords: &RootPasswords,
) -> (EtcdState, Connections) {
    if targets.is_empty() {
        return (EtcdState::NoMembers, Connections::default());
    }
    let mut responses = probe_all(targets, tls.as_ref(), None).await;
    let is_up = |response: &Result<_, Error>| response.as_ref().err().is_none_or(Error::is_denied);
    let up: Vec<_> =
        targets.iter().zip(&responses).filter_map(|(target, response)| is_up(response).then_some(target)).collect();
    let mut connections = Connections::default();
    if passwords.is_required || any_denied(&responses) {
        connections.login = passwords.log_in(&up, tls.as_ref()).await;
    }
    if let Some(token) = connections.login.token() {
        responses = probe_all(targets, tls.as_ref(), Some(token)).await;
    }
    // These denials are caused by quorum loss, not by a wrong password.
    if matches!(connections.login, Login::Unavailable) && any_denied(&responses) {
        let mut statuses = BTreeMap::new();
        add_metrics(&Vec::from_iter(targets), &mut statuses).await;
        let errors = "no member can serve the operator's login".to_owned();
        return (EtcdState::Unavailable(ProbeFailure { errors, statuses, ..ProbeFailure::default() }), connections);
    }
    let listens = |(target, response): (_, &Result<_, Error>)| {
        (!response.as_ref().is_err_and(Error::is_refused)).then_some(target)
    };
    let listening = Vec::from_iter(targets.iter().zip(&responses).filter_map(listens));
    let mut view = ClusterView::default();
    let mut list = None;
    let mut errors = Vec::new();
    let (mut is_partitioned, is_denied) = (true, any_denied(&responses));
    for response in responses {
        is_partitioned &= response.as_ref().is_err_and(Error::may_be_partitioned);
        match response {
            Ok((client, status, members)) => {
                let header = status.get_ref().header.unwrap_or_default();
                // Several targets can lead to one member.
                view.statuses.entry(header.member_id).or_insert_with(|| convert_status(client.member(), status));
                connections.clients.push((header.member_id, client));
                match members {
                    Ok(members) => list = list.or(Some(members)),
                    Err(error) => errors.push(error.to_string()),
                }
            }
            Err(error) => view.errors.push(format_error(&error)),
        }
    }
    let Some(list) = list else {
        add_metrics(&listening, &mut view.statuses).await;
        return (
            EtcdState::Unavailable(ProbeFailure {
                errors: [view.errors, errors].concat().join("; "),
                statuses: view.statuses,
                is_partitioned: is_partitioned || is_denied,
                is_denied,
            }),
            connections,
        );
    };
    view.cluster_id = list.header.map(|header| header.cluster_id).unwrap_or_default();
    // A JWT has three parts, and a simple token has two.
    view.has_jwt = connections.login.token().map(|token| token.as_bytes().split(|byte| *byte == b'.').count() == 3);
    view.is_password_wrong = matches!(connections.login, Login::Rejected);
    let entries = list.members.into_iter().map(|member| MemberEntry {
        id: member.id,
        name: member.name,
        peer_urls: member.peer_ur_ls,
        client_urls: member.client_ur_ls,
        is_learner: member.is_learner,
    });
    view.entries = entries.collect();
    (EtcdState::Available(view), connections)
}

/// Adds what only the metrics show, for disaster recovery. A member that has restarted without a quorum serves nothing
/// else, but it may have the newest Raft log.
pub(super) async fn add_metrics(targets: &[&MemberEndpoint], statuses: &mut BTreeMap<u64, EndpointStatus>) {
    for (id, scraped) in join_all(targets.iter().copied().map(scrape::status)).await.into_iter().flatten() {
        let EndpointStatus { last_entry, auth_revision, revision_before_expiry, .. } = scraped;
        let status = statuses.entry(id).or_insert(scraped);
        (status.last_entry, status.auth_revision) = (last_entry, auth_revision);
        status.revision_before_expiry = revision_before_expiry;
    }
}

/// Probes the members that aren't `own` and have no status yet, at their advertised client URLs. Returns the connections
/// to those that responded.
pub async fn probe_remote_members(
    view: &mut ClusterView,
    own: &[u64],
    tls: Option<Arc<ClientConfig>>,
    token: Option<&Token>,
) -> Vec<(u64, Client)> {
    let entries =
        view.entries.iter().filter(|entry| !own.contains(&entry.id) && !view.statuses.contains_key(&entry.id));
    let responses = join_all(entries.map(|entry| probe_entry(entry, tls.clone(), token))).await;
    let mut clients = Vec::new();
    for (id, client, status) in responses.into_iter().flatten() {
        view.statuses.insert(id, status);
        clients.push((id, client));
    }
    clients
}

async fn probe_entry(
    entry: &MemberEntry,
    tls: Option<Arc<ClientConfig>>,
    token: Option<&Token>,
) -> Option<(u64, Client, EndpointStatus)> {
    for url in &entry.client_urls {
        let Ok(client) = Client::connect_to_url(&entry.name, url, tls.clone()).await else { continue };
        let client = client.with_token(token.cloned());
        if let Ok(status) = client.status().await
            && status.get_ref().header.as_ref().is_some_and(|header| header.member_id == entry.id)
        {
            return Some((entry.id, client, convert_status(&entry.name, status)));
        }
    }
    None
}

type ProbeResponse = (Client, Response<StatusResponse>, Result<MemberListResponse, Error>);

async fn probe_all(
    targets: &[MemberEndpoint],
    tls: Option<&Arc<ClientConfig>>,
    token: Option<&Token>,
) -> Vec<Result<ProbeResponse, Error>> {
    join_all(targets.iter().map(|target| probe_member(target, tls.cloned(), token))).await
}

fn any_denied(responses: &[Result<ProbeResponse, Error>]) -> bool {
    responses.iter().any(|response| response.as_ref().is_err_and(Error::is_denied))
}

async fn probe_member(
    target: &MemberEndpoint,
    tls: Option<Arc<ClientConfig>>,
    token: Option<&Token>,
) -> Result<ProbeResponse, Error> {
    let client = Client::connect(target, tls.filter(|_| target.is_tls)).await?.with_token(token.cloned());
    // A failed MemberList doesn't fail the probe, because learners and members without quorum can't serve it. Call it
    // before Status: during an election MemberList waits for a leader, so Status then reports the new leader.
    let members = match client.members().await {
        Err(error) if error.is_denied() => return Err(error),
        members => members,
    };
    let status = client.status().await?;
    Ok((client, status, members))
}

fn convert_status(member: &str, response: Response<StatusResponse>) -> EndpointStatus {
    let rebuilt_at = response.metadata().get(etcd_error::STORE_REBUILT_HEADER);
    let store_rebuilt_at = rebuilt_at.and_then(|text| Timestamp::from_second(text.to_str().ok()?.parse().ok()?).ok());
    let nonce = quorate_rpc::timeline::from_status(&response).map_or(0, |timeline| timeline.nonce);
    let status = response.into_inner();
    let reports = |what| status.errors.iter().any(|error| error.ends_with(what));
    let header = status.header.unwrap_or_default();
    EndpointStatus {
        member: member.to_owned(),
        cluster_id: header.cluster_id,
        nonce,
        version: status.version,
        database_bytes: status.db_size,
        in_use_bytes: status.db_size_in_use,
        revision: header.revision,
        applied: status.raft_applied_index,
        leader: status.leader,
        committed: status.raft_index,
        term: status.raft_term,
        last_entry: None,
        auth_revision: None,
        revision_before_expiry: None,
        has_corrupt_store: reports(etcd_error::CORRUPT_STORE),
        has_corrupt_wal: reports(etcd_error::CORRUPT_WAL),
        store_rebuilt_at,
        is_learner: status.is_learner,
        alarms: status.errors.iter().filter_map(|error| Alarm::parse(error)).collect(),
        server: None,
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpSocket;

    use super::*;

    /// A refused connection proves that the host is reachable.
    #[tokio::test]
    async fn connection_refused_is_not_treated_as_partition() {
        // Bind without listening, so that the port is reserved and refuses connections.
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let local = socket.local_addr().unwrap();
        let target = MemberEndpoint {
            member: "a-1".to_owned(),
            address: local.ip(),
            port: local.port(),
            host: "localhost".to_owned(),
            is_tls: false,
            has_peer_tls: false,
        };
        let (etcd, _) = probe_cluster(&[target], None, &RootPasswords::default()).await;
        assert!(matches!(&etcd, EtcdState::Unavailable(failure) if !failure.is_partitioned), "{etcd:?}");
    }
}
