//! Reads the objects of a cluster from the API server.

use std::net::IpAddr;

use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::api::{Api, ListParams};
use kube::{Client, ResourceExt};

use super::pod;
use super::world::Member;
use crate::crd::{EtcdCluster, EtcdMember, label};
use crate::desired::name;
use crate::etcd_client::Target;
use crate::kubernetes::is_owned_by;

/// All objects that have a cluster's name in their labels.
pub struct Objects {
    /// Members of the cluster, sorted by name.
    pub members: Vec<Member>,
    /// Names of EtcdMembers that belong to an earlier cluster of the same name.
    pub left: Vec<String>,
    /// PVCs without an EtcdMember. Only bootstrap needs them, so this is empty once the cluster has formed.
    pub kept: Vec<PersistentVolumeClaim>,
}

/// Reads the cluster and its objects from the API server. Returns `None` if the cluster was deleted.
pub async fn read(client: &Client, cluster: &EtcdCluster) -> kube::Result<Option<(EtcdCluster, Objects)>> {
    let namespace = cluster.namespace().unwrap_or_default();
    let of_cluster = ListParams::default().labels(&format!("{}={}", label::CLUSTER, cluster.name_any()));
    let clusters: Api<EtcdCluster> = Api::namespaced(client.clone(), &namespace);
    let records: Api<EtcdMember> = Api::namespaced(client.clone(), &namespace);
    let pods: Api<Pod> = Api::namespaced(client.clone(), &namespace);
    let volumes: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), &namespace);
    let name = cluster.name_any();
    let (fresh, records, pods, volumes) = futures::try_join!(
        clusters.get_opt(&name),
        records.list(&of_cluster),
        pods.list(&of_cluster),
        volumes.list(&of_cluster)
    )?;
    let is_same = |fresh: &EtcdCluster| fresh.uid() == cluster.uid() && fresh.metadata.deletion_timestamp.is_none();
    Ok(fresh.filter(is_same).map(|fresh| {
        let objects = gather(&fresh, records.items, &pods.items, &volumes.items);
        (fresh, objects)
    }))
}

/// Groups each EtcdMember with its pod and PVC. EtcdMembers of an earlier cluster of the same name are returned by name
/// only.
pub fn gather(
    cluster: &EtcdCluster,
    records: Vec<EtcdMember>,
    pods: &[Pod],
    volumes: &[PersistentVolumeClaim],
) -> Objects {
    let uid = cluster.uid().unwrap_or_default();
    let is_kept = |claim: &&PersistentVolumeClaim| {
        let is_of = |record: &EtcdMember| name::volume(&record.name_any()) == claim.name_any();
        claim.metadata.deletion_timestamp.is_none()
            && claim.labels().get(label::MEMBER).is_some_and(|member| name::volume(member) == claim.name_any())
            && !records.iter().any(is_of)
    };
    let kept = volumes.iter().filter(|_| cluster.formed_id().is_none()).filter(is_kept).cloned().collect();
    let is_ours = |record: &EtcdMember| is_owned_by(record, Some(&uid));
    let (records, left): (Vec<EtcdMember>, Vec<EtcdMember>) = records.into_iter().partition(is_ours);
    let members = records.into_iter().map(|object| {
        let member = object.name_any();
        let record = object.uid().unwrap_or_default();
        let owned = |pod: &&Pod| pod.name_any() == member && is_owned_by(*pod, Some(&record));
        let volume = name::volume(&member);
        Member {
            pod: pods.iter().find(owned).cloned(),
            volume: volumes.iter().find(|claim| claim.name_any() == volume).cloned(),
            object,
        }
    });
    let mut members: Vec<Member> = members.collect();
    members.sort_by_key(Member::name);
    Objects { members, left: left.iter().map(ResourceExt::name_any).collect(), kept }
}

/// Returns the addresses of the members that have a pod.
pub fn targets(members: &[Member]) -> Vec<Target> {
    members.iter().filter_map(target).collect()
}

fn target(member: &Member) -> Option<Target> {
    let pod = member.pod.as_ref()?;
    let address: IpAddr = pod.status.as_ref()?.pod_ip.as_ref()?.parse().ok()?;
    Some(Target {
        member: member.name(),
        address,
        port: u16::try_from(name::CLIENT_PORT).unwrap_or_default(),
        host: name::host(&member.object),
        is_secured: pod::has_server_certificate(pod),
        has_secured_peers: pod::has_secured_peers(pod),
    })
}
