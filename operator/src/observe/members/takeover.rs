//! Finds out which server each member runs.

use futures::future::join_all;

use super::etcd::{EtcdState, Server};
use super::probe::Connections;
use crate::crd::v1alpha1::EtcdCluster;
use crate::observe::Member;

/// Only clusters with a takeover or a join are probed.
pub fn may_run_etcd(cluster: &EtcdCluster) -> bool {
    cluster.takeover().is_some() || cluster.status.as_ref().is_some_and(|status| status.join.is_some())
}

/// Sets `server` in the status of each of `members` that responds.
pub async fn probe(cluster: &EtcdCluster, members: &[Member], etcd: &mut EtcdState, connections: &Connections) {
    if !may_run_etcd(cluster) {
        return;
    }
    let statuses = match etcd {
        EtcdState::Available(view) => &mut view.statuses,
        EtcdState::Unavailable(failure) => &mut failure.statuses,
        EtcdState::NoMembers => return,
    };
    let is_own = |name: &str| members.iter().any(|member| member.name() == name);
    let own = || connections.clients.iter().filter(|(_, client)| is_own(client.member()));
    let responses = join_all(own().map(|(_, client)| client.takeover_status())).await;
    for ((id, _), response) in own().zip(responses) {
        if let (Some(status), Ok(response)) = (statuses.get_mut(id), response) {
            status.server = Some(response.map_or(Server::Etcd, Server::Quorate));
        }
    }
}
