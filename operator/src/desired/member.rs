//! Builds EtcdMembers.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::{Resource, ResourceExt};

use super::{name, owned_by};
use crate::crd::bootstrap::Spanning;
use crate::crd::label;
use crate::crd::member::Begins;
use crate::crd::tls::Mode;
use crate::crd::v1alpha1::{EtcdCluster, EtcdMember, EtcdMemberSpec};
use crate::kubernetes::is_owned_by;

/// Returns the member that bootstraps a cluster. Its initial cluster contains only itself.
pub fn first(cluster: &EtcdCluster, name: &str) -> EtcdMember {
    let peer_url = name::peer_url(cluster, name, cluster.spec.tls.peer.mode);
    let initial_cluster = format!("{name}={peer_url}");
    new_member(cluster, name, peer_url, Begins::Forming, Some(initial_cluster))
}

/// Returns the bootstrap member of an EtcdRestore.
pub fn first_for_restore(cluster: &EtcdCluster, restore_uid: &str) -> EtcdMember {
    let mut member = first(cluster, &name::bootstrap_member(&cluster.name_any(), restore_uid));
    member.spec.incarnation = Some(restore_uid.to_owned());
    member
}

/// Returns an initial member of a cluster that spans several Kubernetes clusters. All of them share the cluster token.
pub fn initial_spanning(cluster: &EtcdCluster, spanning: &Spanning, name: &str) -> EtcdMember {
    let peer_url = name::peer_url(cluster, name, cluster.spec.tls.peer.mode);
    let list = spanning.static_list.as_ref().map(|list| list.initial_cluster.clone()).unwrap_or_default();
    let mut member = new_member(cluster, name, peer_url, Begins::Forming, Some(list));
    let dns = spanning.dns.as_ref().map(|dns| &dns.token);
    if let Some(token) = spanning.static_list.as_ref().map(|list| &list.token).or(dns) {
        member.spec.token.clone_from(token);
    }
    member
}

/// Returns a member that joins an existing cluster.
pub fn joining(cluster: &EtcdCluster, name: &str, peers: Mode) -> EtcdMember {
    new_member(cluster, name, name::peer_url(cluster, name, peers), Begins::Joining, None)
}

/// Returns a member for the retained PVC of an earlier EtcdCluster of the same name. Its ID is read from the member
/// list later.
pub fn from_retained_pvc(cluster: &EtcdCluster, name: &str) -> EtcdMember {
    let mut member = first(cluster, name);
    member.spec.begins = Begins::Joined;
    member
}

fn new_member(
    cluster: &EtcdCluster,
    name: &str,
    peer_url: String,
    begins: Begins,
    initial_cluster: Option<String>,
) -> EtcdMember {
    EtcdMember {
        metadata: owned_by(cluster, name.to_owned(), labels(&cluster.name_any(), name)),
        spec: EtcdMemberSpec {
            cluster: cluster.name_any(),
            token: format!("{}-{}", cluster.name_any(), cluster.uid().unwrap_or_default()),
            peer_url,
            begins,
            initial_cluster,
            id: None,
            incarnation: None,
            leaves: None,
        },
    }
}

pub fn owner(cluster: &EtcdCluster) -> Option<OwnerReference> {
    cluster.controller_owner_ref(&())
}

/// Returns whether the EtcdMember belongs to this cluster, and not to an earlier one of the same name.
pub fn belongs_to(cluster: &EtcdCluster, member: &EtcdMember) -> bool {
    is_owned_by(member, cluster.metadata.uid.as_deref())
}

/// Returns the labels of all objects that belong to a member.
pub fn labels(cluster: &str, member: &str) -> BTreeMap<String, String> {
    let mut labels = cluster_labels(cluster);
    labels.insert(label::MEMBER.to_owned(), member.to_owned());
    labels
}

/// Returns the labels of all objects that belong to a cluster.
pub fn cluster_labels(cluster: &str) -> BTreeMap<String, String> {
    let pairs = [label::NAME, label::MANAGED_BY, ("app.kubernetes.io/instance", cluster), (label::CLUSTER, cluster)];
    pairs.into_iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
}
