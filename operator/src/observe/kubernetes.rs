//! Reads the objects of a cluster from the API server.

use std::net::IpAddr;

use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::api::{Api, ListParams};
use kube::{Client, ResourceExt};

use super::pod;
use super::world::Member;
use crate::crd::label;
use crate::crd::v1alpha1::{EtcdCluster, EtcdMember};
use crate::desired::name;
use crate::etcd_client::MemberEndpoint;
use crate::kubernetes::is_owned_by;

/// All objects that have a cluster's name in their labels.
pub struct ClusterObjects {
    /// Members of the cluster, sorted by name.
    pub members: Vec<Member>,
    /// Names of EtcdMembers that belong to an earlier cluster of the same name.
    pub stale_members: Vec<String>,
    /// PVCs without an EtcdMember. Only bootstrap needs them, so this is empty once the cluster has formed.
    pub retained_pvcs: Vec<PersistentVolumeClaim>,
}

/// Reads the cluster and its objects from the API server. Returns `None` if the cluster was deleted.
pub async fn read(client: &Client, cluster: &EtcdCluster) -> kube::Result<Option<(EtcdCluster, ClusterObjects)>> {
    let namespace = cluster.namespace().unwrap_or_default();
    let selector = ListParams::default().labels(&format!("{}={}", label::CLUSTER, cluster.name_any()));
    let clusters: Api<EtcdCluster> = Api::namespaced(client.clone(), &namespace);
    let etcd_members: Api<EtcdMember> = Api::namespaced(client.clone(), &namespace);
    let pods: Api<Pod> = Api::namespaced(client.clone(), &namespace);
    let pvcs: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), &namespace);
    let name = cluster.name_any();
    let (fresh, etcd_members, pods, pvcs) = futures::try_join!(
        clusters.get_opt(&name),
        etcd_members.list(&selector),
        pods.list(&selector),
        pvcs.list(&selector)
    )?;
    let is_same = |fresh: &EtcdCluster| fresh.uid() == cluster.uid() && fresh.metadata.deletion_timestamp.is_none();
    Ok(fresh.filter(is_same).map(|fresh| {
        let objects = group_by_member(&fresh, etcd_members.items, &pods.items, &pvcs.items);
        (fresh, objects)
    }))
}

/// Groups each EtcdMember with its pod and PVC. EtcdMembers of an earlier cluster of the same name are returned by name
/// only.
pub fn group_by_member(
    cluster: &EtcdCluster,
    etcd_members: Vec<EtcdMember>,
    pods: &[Pod],
    pvcs: &[PersistentVolumeClaim],
) -> ClusterObjects {
    let uid = cluster.uid().unwrap_or_default();
    let is_retained = |pvc: &&PersistentVolumeClaim| {
        let uses_pvc = |etcd_member: &EtcdMember| name::pvc(&etcd_member.name_any()) == pvc.name_any();
        pvc.metadata.deletion_timestamp.is_none()
            && pvc.labels().get(label::MEMBER).is_some_and(|member| name::pvc(member) == pvc.name_any())
            && !etcd_members.iter().any(uses_pvc)
    };
    let retained_pvcs = pvcs.iter().filter(|_| cluster.formed_id().is_none()).filter(is_retained).cloned().collect();
    let is_ours = |etcd_member: &EtcdMember| is_owned_by(etcd_member, Some(&uid));
    let (etcd_members, stale_members): (Vec<EtcdMember>, Vec<EtcdMember>) = etcd_members.into_iter().partition(is_ours);
    let members = etcd_members.into_iter().map(|object| {
        let member = object.name_any();
        let uid = object.uid().unwrap_or_default();
        let owned = |pod: &&Pod| pod.name_any() == member && is_owned_by(*pod, Some(&uid));
        let volume = name::pvc(&member);
        Member {
            pod: pods.iter().find(owned).cloned(),
            pvc: pvcs.iter().find(|pvc| pvc.name_any() == volume).cloned(),
            object,
        }
    });
    let mut members: Vec<Member> = members.collect();
    members.sort_by_key(Member::name);
    ClusterObjects { members, stale_members: stale_members.iter().map(ResourceExt::name_any).collect(), retained_pvcs }
}

/// Returns the addresses of the members that have a pod.
pub fn targets(members: &[Member]) -> Vec<MemberEndpoint> {
    members.iter().filter_map(target).collect()
}

fn target(member: &Member) -> Option<MemberEndpoint> {
    let pod = member.pod.as_ref()?;
    let address: IpAddr = pod.status.as_ref()?.pod_ip.as_ref()?.parse().ok()?;
    Some(MemberEndpoint {
        member: member.name(),
        address,
        port: u16::try_from(name::CLIENT_PORT).unwrap_or_default(),
        host: name::host(&member.object),
        is_tls: pod::has_server_certificate(pod),
        has_peer_tls: pod::has_peer_tls(pod),
    })
}
