//! Reads a cluster's state through the etcd API: [`probe`] sends the RPCs, [`etcd`] has the result types, and [`auth`]
//! reads users and roles. Without a client certificate, [`login`] gets an auth token; if that fails for lack of quorum,
//! [`scrape`] reads the members' metrics instead. [`takeover`] tells etcd from Quorate. [`endpoints`] finds the members
//! of a cluster that is being adopted. [`live`] tells live data from history.

pub mod auth;
mod endpoints;
pub mod etcd;
pub mod live;
pub mod login;
pub mod probe;
mod scrape;
pub mod takeover;

use std::sync::Arc;

use rustls::ClientConfig;

use self::etcd::EtcdState;
use self::login::RootPasswords;
use self::probe::Connections;
use super::{Member, kubernetes, world};
use crate::crd::v1alpha1::EtcdCluster;
use crate::etcd_client::MemberEndpoint;

pub struct Probed {
    pub etcd: EtcdState,
    pub connections: Connections,
    pub passwords: RootPasswords,
}

/// Probes all members, including those that this EtcdCluster doesn't manage.
pub async fn observe(
    client: &kube::Client,
    cluster: &EtcdCluster,
    members: &[Member],
    tls: Option<Arc<ClientConfig>>,
) -> kube::Result<Probed> {
    let join = cluster.spec.join().filter(|_| cluster.is_joining());
    let (old, errors) = endpoints::resolve(join.map_or(&[], |join| &join.endpoints)).await;
    let targets = [kubernetes::targets(members), old].concat();
    let passwords = RootPasswords::read(client, cluster, &targets).await?;
    let (mut etcd, mut connections) = probe::probe_cluster(&targets, tls.clone(), &passwords).await;
    takeover::probe(cluster, members, &mut etcd, &connections).await;
    errors.into_iter().for_each(|error| etcd.add_error(error));
    if let EtcdState::Available(view) = &mut etcd {
        view.terminating = world::terminating_ids(members, &view.entries);
        if join.is_some() && !members.is_empty() {
            // A removed member may have started a cluster of its own.
            view.statuses.retain(|_, status| status.cluster_id == view.cluster_id);
            connections.clients.retain(|(id, _)| view.statuses.contains_key(id));
        }
        if cluster.formed_id().is_none() && cluster.spec.auto_bootstrap().is_some() {
            // Retained PVCs are compared with the store, also by their users and roles.
            let responds =
                |target: &&MemberEndpoint| view.statuses.values().any(|status| status.member == target.member);
            let responding = Vec::from_iter(targets.iter().filter(responds));
            probe::add_metrics(&responding, &mut view.statuses).await;
        }
        view.live_data = live::measure(cluster, view, &connections).await;
        if cluster.has_remote_members() {
            let own: Vec<u64> = members.iter().filter_map(Member::id).collect();
            let remote = probe::probe_remote_members(view, &own, tls, connections.login.token()).await;
            // Another operator may be changing its members of a spanning cluster.
            connections.clients.extend(remote.into_iter().filter(|_| join.is_some()));
        }
    }
    Ok(Probed { etcd, connections, passwords })
}
