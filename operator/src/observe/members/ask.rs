//! Probes the members with the Status and MemberList RPCs.

use std::sync::Arc;

use futures::future::join_all;
use quorate_proto::etcdserverpb::{MemberListResponse, StatusResponse};
use rustls::ClientConfig;

use super::auth::Text;
use super::etcd::{Alarm, Answer, Etcd, Row, Silence, View};
use crate::crd::auth::ROOT;
use crate::etcd_client::{Client, Error, Target, Token};

/// Open connections to the members that responded, with their member ids.
#[derive(Debug, Default)]
pub struct Asked {
    pub clients: Vec<(u64, Client)>,
}

/// Probes all members concurrently. Authenticates as `root` with `password` if a member requires it.
pub async fn ask(targets: &[Target], tls: Option<Arc<ClientConfig>>, password: Option<&Text>) -> (Etcd, Asked) {
    if targets.is_empty() {
        return (Etcd::NoMembers, Asked::default());
    }
    let mut answers = ask_all(targets, tls.as_ref(), None).await;
    if let Some(password) = password.filter(|_| has_denial(&answers)) {
        // A learner rejects Authenticate, but accepts a token that a voter has issued.
        for target in targets {
            let Some(token) = log_in(target, tls.clone(), password).await else { continue };
            answers = ask_all(targets, tls.as_ref(), Some(&token)).await;
            break;
        }
    }
    let mut asked = Asked::default();
    let mut view = View::default();
    let mut list = None;
    let mut silent = Vec::new();
    let (mut is_cut_off, is_denied) = (true, has_denial(&answers));
    for answer in answers {
        is_cut_off &= answer.as_ref().is_err_and(Error::leaves_doubt);
        match answer {
            Ok((client, status, members)) => {
                let header = status.header.unwrap_or_default();
                view.answers.insert(header.member_id, of_status(client.member(), status));
                asked.clients.push((header.member_id, client));
                match members {
                    Ok(members) => list = list.or(Some(members)),
                    Err(error) => silent.push(error.to_string()),
                }
            }
            Err(error) => silent.push(error.to_string()),
        }
    }
    let Some(list) = list else {
        return (
            Etcd::Silent(Silence {
                why: silent.join("; "),
                answers: view.answers,
                is_cut_off: is_cut_off || is_denied,
                is_denied,
            }),
            asked,
        );
    };
    view.cluster_id = list.header.map(|header| header.cluster_id).unwrap_or_default();
    let rows = list.members.into_iter().map(|member| Row {
        id: member.id,
        name: member.name,
        peer_urls: member.peer_ur_ls,
        client_urls: member.client_ur_ls,
        is_learner: member.is_learner,
    });
    view.rows = rows.collect();
    (Etcd::Seen(view), asked)
}

/// Probes the members that other EtcdClusters manage, at their advertised client URLs.
pub async fn ask_elsewhere(view: &mut View, own: &[u64], tls: Option<Arc<ClientConfig>>) {
    let rows: Vec<&Row> = view.rows.iter().filter(|row| !own.contains(&row.id)).collect();
    let answers = join_all(rows.iter().map(|row| ask_row(row, tls.clone()))).await;
    let answers: Vec<_> = rows.iter().zip(answers).filter_map(|(row, answer)| Some((row.id, answer?))).collect();
    view.answers.extend(answers);
}

async fn ask_row(row: &Row, tls: Option<Arc<ClientConfig>>) -> Option<Answer> {
    for url in &row.client_urls {
        let Ok(client) = Client::connect_to_url(&row.name, url, tls.clone()).await else { continue };
        if let Ok(status) = client.status().await
            && status.header.as_ref().is_some_and(|header| header.member_id == row.id)
        {
            return Some(of_status(&row.name, status));
        }
    }
    None
}

type Answered = (Client, StatusResponse, Result<MemberListResponse, Error>);

async fn ask_all(
    targets: &[Target],
    tls: Option<&Arc<ClientConfig>>,
    token: Option<&Token>,
) -> Vec<Result<Answered, Error>> {
    join_all(targets.iter().map(|target| ask_one(target, tls.cloned(), token))).await
}

fn has_denial(answers: &[Result<Answered, Error>]) -> bool {
    answers.iter().any(|answer| answer.as_ref().is_err_and(Error::is_denied))
}

async fn log_in(target: &Target, tls: Option<Arc<ClientConfig>>, password: &Text) -> Option<Token> {
    let client = Client::connect(target, tls.filter(|_| target.is_secured)).await.ok()?;
    client.authenticate(ROOT, &password.0).await.ok()?
}

async fn ask_one(target: &Target, tls: Option<Arc<ClientConfig>>, token: Option<&Token>) -> Result<Answered, Error> {
    let client = Client::connect(target, tls.filter(|_| target.is_secured)).await?.with_token(token.cloned());
    // A learner rejects the linearizable MemberList, and a member without quorum can't serve it. During an election it
    // blocks until there is a leader. Status comes second, so that it reports the new leader.
    let members = match client.members().await {
        Err(error) if error.is_denied() => return Err(error),
        members => members,
    };
    let status = client.status().await?;
    Ok((client, status, members))
}

fn of_status(member: &str, status: StatusResponse) -> Answer {
    let header = status.header.unwrap_or_default();
    Answer {
        member: member.to_owned(),
        cluster_id: header.cluster_id,
        version: status.version,
        database_bytes: status.db_size,
        in_use_bytes: status.db_size_in_use,
        revision: header.revision,
        applied: status.raft_applied_index,
        leader: status.leader,
        committed: status.raft_index,
        term: status.raft_term,
        is_learner: status.is_learner,
        alarms: status.errors.iter().filter_map(|entry| Alarm::parse(entry)).collect(),
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpSocket;

    use super::*;

    /// A refused connection proves that the host is reachable.
    #[tokio::test]
    async fn connection_refused_is_not_treated_as_partition() {
        // The port belongs to this socket, which doesn't listen.
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let local = socket.local_addr().unwrap();
        let target = Target {
            member: "a-1".to_owned(),
            address: local.ip(),
            port: local.port(),
            host: "localhost".to_owned(),
            is_secured: false,
            has_secured_peers: false,
        };
        let (etcd, _) = ask(&[target], None, None).await;
        assert!(matches!(&etcd, Etcd::Silent(silence) if !silence.is_cut_off), "{etcd:?}");
    }
}
