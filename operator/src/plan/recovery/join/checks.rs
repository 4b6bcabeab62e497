//! Reasons why no member joins.

use kube::ResourceExt;

use super::{name_of, old_members};
use crate::crd::condition::Reason;
use crate::crd::status::{MemberStatus, Phase};
use crate::crd::tls::Mode;
use crate::crd::v1alpha1::EtcdCluster;
use crate::desired::{flags, name, quantity};
use crate::observe::{ClusterView, ProbeFailure, World};
use crate::plan::step::{Decision, Summary};

/// The share of the new members' quota and volume that the database may use when they join. At its quota, one member
/// stops the writes of the whole cluster. Receiving a snapshot takes space for two copies.
const MAX_QUOTA_SHARE: f64 = 0.9;
const MAX_VOLUME_SHARE: f64 = 0.45;
const LOOPBACK_HOSTS: [&str; 4] = ["localhost:", "127.", "0.0.0.0:", "[::"];

/// Reports that no old member responds, before there is a new one.
pub fn report_unreachable(world: &World, failure: &ProbeFailure) -> Option<Decision> {
    let join = world.cluster.spec.join().filter(|_| world.cluster.is_joining() && world.members.is_empty())?;
    let has_tls = join.endpoints.iter().any(|url| name::is_tls(url));
    let remedy = if has_tls && !is_provided(world.cluster.spec.tls.client.mode) {
        "give tls.client the mode Secret or CertManager, with certificates from the CA of the old members"
    } else {
        "check them, the certificates, and any NetworkPolicy. Only other endpoints need a new EtcdCluster"
    };
    let message = format!("no quorum responds at bootstrap.join.endpoints: {remedy} ({})", failure.errors);
    Some(Summary::new(Phase::Forming, Reason::MembersUnreachable, message).waiting())
}

fn is_provided(mode: Mode) -> bool {
    matches!(mode, Mode::Secret | Mode::CertManager)
}

/// Keeps members from joining, and from restarting with an edited spec, if they would fail or harm the cluster.
pub fn check(world: &World, view: &ClusterView) -> Option<Decision> {
    old_members(world, view).next().filter(|_| world.cluster.is_joining())?;
    let why = wrong_cluster(world, view)
        .or_else(|| unusable_peer(world, view))
        .or_else(|| view.is_password_wrong.then(|| "the members refuse the password in auth.rootSecret".to_owned()))
        .or_else(|| unknown_root_password(world))
        .or_else(|| other_tokens(world, view))
        .or_else(|| lack_of_space(world, view))?;
    Some(Summary::new(Phase::Invalid, Reason::InvalidSpec, format!("bootstrap.join: {why}")).waiting())
}

fn wrong_cluster(world: &World, view: &ClusterView) -> Option<String> {
    if let Some(other) = view.statuses.values().find(|status| status.cluster_id != view.cluster_id) {
        return Some(format!(
            "{} belongs to another cluster than the other endpoints; delete this EtcdCluster, and create it again \
             without that one",
            other.member
        ));
    }
    // Clusters of one manifest can share an ID, but not a member's name.
    let is_listed = |member: &MemberStatus| view.entries.iter().any(|entry| entry.name == member.name);
    let manages = |other: &EtcdCluster| {
        other.formed_id() == Some(view.cluster_id) && other.status.iter().flat_map(|one| &one.members).any(is_listed)
    };
    let mut others = world.fleet.clusters.iter().filter(|other| other.uid() != world.cluster.uid());
    others.any(|other| manages(other)).then(|| {
        "another EtcdCluster manages this cluster; to copy its data, create this one with bootstrap.migrate".to_owned()
    })
}

fn unusable_peer(world: &World, view: &ClusterView) -> Option<String> {
    let is_loopback = |url: &String| {
        url.split_once("://").is_some_and(|(_, host)| LOOPBACK_HOSTS.iter().any(|start| host.starts_with(start)))
    };
    old_members(world, view).find_map(|entry| {
        let (name, id, urls) = (name_of(entry), entry.id, entry.peer_urls.join(", "));
        if entry.peer_urls.iter().all(is_loopback) {
            return Some(format!(
                "no pod can reach {name} at {urls}; change that with `etcdctl member update {id:x} --peer-urls=URL`"
            ));
        }
        let needs_tls = entry.peer_urls.iter().all(|url| name::is_tls(url));
        (needs_tls && !is_provided(world.cluster.spec.tls.peer.mode))
            .then(|| format!("{name} uses TLS at {urls}; give tls.peer the mode Secret or CertManager, with its CA"))
    })
}

/// After the join, the operator would give root a random password, and lock out the clients that use the present one.
fn unknown_root_password(world: &World) -> Option<String> {
    let auth = &world.cluster.spec.auth;
    (auth.enabled && auth.root_secret.is_none())
        .then(|| "auth.enabled would replace root's password; name a Secret with it in auth.rootSecret".to_owned())
}

/// The operator and the applications use one member's token with the others.
fn other_tokens(world: &World, view: &ClusterView) -> Option<String> {
    let settings = &world.cluster.spec.etcd;
    let is_set = settings.extra_args.iter().any(|flag| flag.starts_with("--auth-token=jwt"))
        || settings.extra_env.iter().any(|one| one.name == "ETCD_AUTH_TOKEN" && one.value.as_deref() != Some("simple"));
    let remedy = match (view.has_jwt?, is_set) {
        (true, false) => "JWTs; mount their key, and add their --auth-token to etcd.extraArgs",
        (false, true) => "simple tokens; remove --auth-token until they are gone",
        _ => return None,
    };
    Some(format!("the old members issue {remedy}, see docs/operator/adoption.md#tls-and-authentication"))
}

fn lack_of_space(world: &World, view: &ClusterView) -> Option<String> {
    let size = view.statuses.values().map(|status| status.database_bytes).max()?;
    let quota = flags::quota_bytes(&world.cluster, None);
    let (shown, volume) = (quantity::format_bytes(size), quantity::bytes(&world.cluster.spec.storage.size)?);
    if size as f64 > MAX_VOLUME_SHARE * volume {
        return Some(format!("the database has {shown}; raise storage.size to four times that"));
    }
    (size as f64 > MAX_QUOTA_SHARE * quota as f64).then(|| {
        let quota = quantity::format_bytes(quota);
        format!(
            "the database has {shown}, and the quota is {quota}; set etcd.quotaBackendBytes to that of the old members"
        )
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

    use super::*;
    use crate::plan::Step;
    use crate::plan::fixture::{Fault, Sim};

    fn refusal(sim: &Sim) -> String {
        let decision = crate::plan::next(&sim.world());
        assert_eq!((decision.step, decision.summary.phase), (None, Phase::Invalid));
        decision.summary.message
    }

    #[test]
    fn old_and_new_members_must_issue_the_same_kind_of_token() {
        for (has_jwt, has_flag) in [(true, true), (true, false), (false, true), (false, false)] {
            let mut sim = Sim::joining(3, 3);
            sim.cluster.spec.etcd.extra_args.extend(has_flag.then(|| "--auth-token=jwt,priv-key=/key".to_owned()));
            let view = ClusterView { has_jwt: Some(has_jwt), ..sim.view() };
            assert_eq!(check(&sim.world(), &view).is_none(), has_jwt == has_flag);
        }
    }

    #[test]
    fn edit_that_would_harm_the_cluster_restarts_no_member() {
        let mut sim = Sim::joining(3, 3);
        sim.converge();
        sim.database_bytes = 1 << 30;
        sim.cluster.spec.etcd.quota_backend_bytes = Some(1 << 29);
        assert!(refusal(&sim).contains("quotaBackendBytes"));
        sim.cluster.spec.etcd.quota_backend_bytes = None;
        let view = ClusterView { is_password_wrong: true, ..sim.view() };
        assert!(check(&sim.world(), &view).unwrap().summary.message.contains("rootSecret"));
    }

    #[test]
    fn no_member_joins_that_would_fail_or_stop_writes() {
        let mut sim = Sim::joining(3, 3);
        sim.database_bytes = 3 << 30;
        sim.cluster.spec.storage.size = Quantity("4Gi".to_owned());
        assert!(refusal(&sim).contains("storage.size"));
        sim.cluster.spec.storage.size = Quantity("20Gi".to_owned());
        assert!(refusal(&sim).contains("quotaBackendBytes"));
        sim.cluster.spec.etcd.quota_backend_bytes = Some(8 << 30);
        sim.entries[0].peer_urls = vec!["http://localhost:2380".to_owned()];
        assert!(refusal(&sim).contains("member update"));
        sim.entries[0].peer_urls = vec!["https://old-0:2380".to_owned()];
        assert!(refusal(&sim).contains("tls.peer"));
        sim.cluster.spec.tls.peer.mode = Mode::Secret;
        assert!(matches!(crate::plan::next(&sim.world()).step, Some(Step::CreateMember(_))));
    }

    #[test]
    fn cluster_of_another_etcdcluster_and_endpoints_of_two_clusters_are_refused() {
        let mut other = Sim::joining(3, 3);
        other.converge();
        other.cluster.metadata.uid = Some("other".to_owned());
        let mut world = Sim::joining(3, 3).world();
        let mut view = other.view();
        assert_eq!(check(&world, &view), None);
        world.fleet.clusters = vec![Arc::new(other.cluster)];
        assert!(check(&world, &view).unwrap().summary.message.contains("another EtcdCluster"));
        view.statuses.values_mut().next().unwrap().cluster_id += 1;
        assert!(check(&world, &view).unwrap().summary.message.contains("another cluster"));
    }

    #[test]
    fn unreachable_cluster_is_never_replaced_by_an_empty_one() {
        let mut sim = Sim::joining(3, 3);
        sim.down = sim.entries.iter().map(|entry| entry.id).collect();
        let decision = sim.reconcile(Fault::None);
        assert_eq!((decision.step, decision.summary.reason), (None, Reason::MembersUnreachable));
    }

    #[test]
    fn join_never_replaces_the_password_of_root() {
        let mut sim = Sim::joining(3, 3);
        sim.cluster.spec.auth.enabled = true;
        assert!(check(&sim.world(), &sim.view()).unwrap().summary.message.contains("auth.rootSecret"));
        sim.cluster.spec.auth.root_secret = Some("root".to_owned());
        assert_eq!(check(&sim.world(), &sim.view()), None);
    }
}
