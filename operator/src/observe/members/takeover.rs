//! Finds out which server each member runs. Only clusters with a takeover are probed.

use futures::future::join_all;

use super::etcd::{EtcdState, Server};
use super::probe::Connections;
use crate::crd::v1alpha1::EtcdCluster;

/// Sets `server` in the status of each member that responds.
pub async fn probe(cluster: &EtcdCluster, etcd: &mut EtcdState, connections: &Connections) {
    if cluster.takeover().is_none() {
        return;
    }
    let statuses = match etcd {
        EtcdState::Available(view) => &mut view.statuses,
        EtcdState::Unavailable(failure) => &mut failure.statuses,
        EtcdState::NoMembers => return,
    };
    let responses = join_all(connections.clients.iter().map(|(_, client)| client.takeover_status())).await;
    for ((id, _), response) in connections.clients.iter().zip(responses) {
        if let (Some(status), Ok(response)) = (statuses.get_mut(id), response) {
            status.server = Some(response.map_or(Server::Etcd, Server::Quorate));
        }
    }
}
