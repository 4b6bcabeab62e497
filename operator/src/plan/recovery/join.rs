//! Adopts a running cluster (`bootstrap.join`). New members join it as in a scale-up, and the old ones are removed once
//! the user sets `spec.cutOver`. Until then, the old members keep a quorum of their own
//! ([`World::desired_replicas`]).
//!
//! Deleting the EtcdCluster aborts the adoption: a finalizer keeps its members running until they [`leave`].

use kube::ResourceExt;

use crate::crd::condition::Reason;
use crate::crd::status::{MemberStatus, Phase};
use crate::crd::tls::Mode;
use crate::crd::v1alpha1::{EtcdCluster, JoinPhase, JoinStatus};
use crate::desired::{flags, name, quantity};
use crate::observe::{ClusterView, EtcdState, MemberEntry, ProbeFailure, World, pod};
use crate::plan::membership::{quorum_rules, scale_down};
use crate::plan::rollout::takeover;
use crate::plan::step::{Decision, Step, Summary};

pub const FINALIZER: &str = "quorate.io/leave-cluster";
/// The share of the new members' quota and volume that the database may use when they join. At its quota, one member
/// stops the writes of the whole cluster. Receiving a snapshot takes space for two copies.
const MAX_QUOTA_SHARE: f64 = 0.9;
const MAX_VOLUME_SHARE: f64 = 0.45;
const LOOPBACK_HOSTS: [&str; 4] = ["localhost:", "127.", "0.0.0.0:", "[::"];

fn old_members<'a>(world: &'a World, view: &'a ClusterView) -> impl Iterator<Item = &'a MemberEntry> {
    view.entries.iter().filter(|entry| !world.is_local(entry))
}

/// A member that has never started has no name.
fn name_of(entry: &MemberEntry) -> String {
    if entry.name.is_empty() { format!("{:x}", entry.id) } else { entry.name.clone() }
}

fn changing(message: String) -> Summary {
    Summary::new(Phase::Changing, Reason::Migrating, message)
}

/// Returns whether an old member has no certificates, so that it can't reach a peer with TLS.
pub fn needs_plaintext_peers(world: &World) -> bool {
    let EtcdState::Available(view) = &world.etcd else { return false };
    let is_plaintext = |entry: &MemberEntry| !entry.peer_urls.iter().any(|url| name::is_tls(url));
    world.cluster.is_joining() && old_members(world, view).any(is_plaintext)
}

/// Reports that no old member responds, before there is a new one.
pub fn report_unreachable(world: &World, failure: &ProbeFailure) -> Option<Decision> {
    let join = world.cluster.spec.join().filter(|_| world.cluster.is_joining() && world.members.is_empty())?;
    let has_tls = join.endpoints.iter().any(|url| name::is_tls(url));
    let remedy = if has_tls && !is_provided(world.cluster.spec.tls.client.mode) {
        "give tls.client the mode Secret or CertManager, with certificates from the CA of the old members"
    } else {
        "check them, and any NetworkPolicy. To correct them, delete this EtcdCluster and create it again"
    };
    let message = format!("no quorum responds at bootstrap.join.endpoints: {remedy} ({})", failure.errors);
    Some(Summary::new(Phase::Forming, Reason::MembersUnreachable, message).waiting())
}

fn is_provided(mode: Mode) -> bool {
    matches!(mode, Mode::Secret | Mode::CertManager)
}

/// Keeps the first member from joining if it would fail, or harm the cluster.
pub fn check(world: &World, view: &ClusterView) -> Option<Decision> {
    if !world.cluster.is_joining() || !world.members.is_empty() {
        return None;
    }
    let why = wrong_cluster(world, view)
        .or_else(|| unusable_peer(world, view))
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
    view.entries.iter().find_map(|entry| {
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

/// Removes an old member that would keep new ones from joining. etcd adds a member only while all voters are connected,
/// and allows one learner.
pub fn remove_obstacle(world: &World, view: &ClusterView) -> Option<Decision> {
    let has_new_voter = world.local_voters(view).any(|entry| view.has_caught_up(entry.id));
    if !world.cluster.spec.cut_over || !has_new_voter || takeover::difference(world).is_some() {
        return None;
    }
    let is_obstacle = |entry: &&MemberEntry| entry.is_learner || !view.is_ready(entry.id);
    old_members(world, view).filter(is_obstacle).find(|entry| quorum_rules::can_remove(view, entry.id)).map(remove)
}

fn remove(old: &MemberEntry) -> Decision {
    let message = format!("the old member {} is removed", name_of(old));
    changing(message).with_step(Step::RemoveMember { member: None, id: old.id })
}

/// Adds to a message why members have no status. A refused certificate or token shows nowhere else.
pub fn report_errors(world: &World, mut decision: Decision) -> Decision {
    let is_waiting = world.cluster.is_joining() && decision.step.is_none() && decision.summary.phase != Phase::Running;
    if let Some(view) = world.etcd.view().filter(|view| is_waiting && !view.errors.is_empty()) {
        decision.summary.message += &format!(" ({})", view.errors.join("; "));
    }
    decision
}

/// Removes the next old member, or reports what that waits for. Call it only while all new members serve.
pub fn next(world: &World, view: &ClusterView) -> Option<Decision> {
    if !world.cluster.is_joining() {
        return None;
    }
    if let Some(difference) = takeover::difference(world) {
        return Some(Summary::new(Phase::Degraded, Reason::Corrupt, difference).waiting());
    }
    if !world.cluster.spec.cut_over {
        return None;
    }
    let old = old_members(world, view).min_by_key(|entry| &entry.name)?;
    let has_caught_up = world.local_voters(view).all(|entry| view.has_caught_up(entry.id));
    let are_ready = world.members.iter().all(|member| member.pod.as_ref().is_some_and(pod::is_ready));
    if !has_caught_up || !are_ready || !quorum_rules::can_remove(view, old.id) {
        return Some(
            changing(format!("the old member {} is removed once the others are ready", name_of(old))).waiting(),
        );
    }
    // A leader of the chart `etcd` would add the removed pods again.
    if old_members(world, view).any(|entry| entry.id == view.leader()) {
        let to = scale_down::best_transferee(world, view, world.local_voters(view).map(|entry| entry.id))?;
        let step = Step::TransferLeadership { from: view.leader(), to };
        return Some(changing("a new member takes over the leadership".to_owned()).with_step(step));
    }
    Some(remove(old))
}

/// Returns the user's next step, for the message of a cluster that matches its spec.
pub fn advice(world: &World) -> Option<&'static str> {
    if world.cluster.is_joining() {
        return Some(
            "point all clients at status.clientEndpoint, and then set spec.cutOver to remove the old members. To \
             abort, delete this EtcdCluster",
        );
    }
    (takeover::is_mixed(world) && world.cluster.takeover().is_none())
        .then_some("they use etcd's peer protocol until you finalize the takeover with spec.takeover")
}

/// Computes `status.join`.
pub fn status(world: &World) -> Option<JoinStatus> {
    world.cluster.spec.join()?;
    let before = world.cluster.status.as_ref().and_then(|status| status.join.clone()).unwrap_or_default();
    let view = match &world.etcd {
        EtcdState::Available(view) if world.cluster.is_joining() => view,
        _ => return Some(before),
    };
    let old_members: Vec<String> = old_members(world, view).map(name_of).collect();
    let has_joined = world.local_voters(view).count() >= world.desired_replicas();
    let phase = match world.cluster.spec.cut_over {
        true if old_members.is_empty() => JoinPhase::Done,
        true => JoinPhase::CuttingOver,
        false if has_joined => JoinPhase::Joined,
        false => JoinPhase::Joining,
    };
    Some(JoinStatus { phase, old_members })
}

fn leaving(what: &str) -> Summary {
    Summary::new(
        Phase::Deleting,
        Reason::Deleting,
        format!("the members leave the cluster that they have joined: {what}"),
    )
}

/// Returns the next step in removing the members of a deleted EtcdCluster from the cluster that they have joined.
/// Returns `None` if there are none, or no old voter.
///
/// The members are those in the status, because a foreground deletion doesn't keep the EtcdMembers.
pub fn leave(cluster: &EtcdCluster, etcd: &EtcdState) -> Option<Decision> {
    let members = &cluster.status.as_ref().filter(|status| !status.members.is_empty())?.members;
    let Some(view) = etcd.view().filter(|view| Some(view.cluster_id) == cluster.formed_id()) else {
        let why = if let EtcdState::Unavailable(failure) = etcd { &failure.errors } else { "another cluster responds" };
        let ids = Vec::from_iter(members.iter().filter_map(|member| member.id.as_deref())).join(", ");
        let what = format!(
            "the operator can't use it ({why}). If that lasts, run `etcdctl member remove` for the IDs [{ids}] unless \
             the cluster is gone, and remove the finalizer {FINALIZER}"
        );
        return Some(leaving(&what).waiting());
    };
    let is_own = |entry: &&MemberEntry| {
        let urls = members
            .iter()
            .map(|member| &member.name)
            .flat_map(|member| [Mode::Disabled, Mode::Auto].map(|mode| name::peer_url(cluster, member, mode)));
        urls.into_iter().any(|url| entry.has_peer_url(&url))
    };
    let old_voters: Vec<u64> = view.voters().filter(|entry| !is_own(entry)).map(|entry| entry.id).collect();
    let own = view.entries.iter().filter(is_own).filter(|_| !old_voters.is_empty());
    let entry = own.min_by_key(|entry| (view.is_ready(entry.id), entry.id == view.leader()))?;
    let to = old_voters.into_iter().find(|id| view.has_caught_up(*id));
    let Some(to) = to.filter(|_| quorum_rules::can_remove(view, entry.id)) else {
        return Some(leaving("waiting for the old members to serve").waiting());
    };
    Some(if entry.id == view.leader() {
        leaving("an old member takes over the leadership").with_step(Step::TransferLeadership { from: entry.id, to })
    } else {
        leaving(&format!("{} is removed", name_of(entry))).with_step(Step::RemoveMember { member: None, id: entry.id })
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
    use proptest::prelude::*;
    use quorate_proto::takeover::Comparison;

    use super::*;
    use crate::plan::fixture::{Fault, Sim};
    use crate::plan::recovery::quorum_loss;

    fn phase(sim: &Sim) -> JoinPhase {
        sim.cluster.status.as_ref().unwrap().join.as_ref().unwrap().phase
    }

    /// Returns the numbers of old and new voters.
    fn voters(sim: &Sim) -> (usize, usize) {
        let voters = || sim.entries.iter().filter(|entry| !entry.is_learner);
        let old = voters().filter(|entry| sim.is_old(entry)).count();
        (old, voters().count() - old)
    }

    fn refusal(sim: &Sim) -> String {
        let decision = crate::plan::next(&sim.world());
        assert_eq!((decision.step, decision.summary.phase), (None, Phase::Invalid));
        decision.summary.message
    }

    #[test]
    fn old_members_keep_a_quorum_until_the_cut_over() {
        for (old, joined) in [(1, 3), (2, 1), (3, 2), (5, 3)] {
            let mut sim = Sim::joining(3, old);
            let summary = sim.converge().summary;
            assert!(summary.phase == Phase::Running && summary.message.contains("spec.cutOver"), "{summary:?}");
            assert_eq!((voters(&sim), phase(&sim)), ((old, joined), JoinPhase::Joined));
            assert!(sim.etcd_members.values().all(|member| !name::is_tls(&member.spec.peer_url)));

            sim.cluster.spec.cut_over = true;
            let summary = sim.converge().summary;
            assert!(summary.phase == Phase::Running && summary.message.contains("spec.takeover"), "{summary:?}");
            assert_eq!((voters(&sim), phase(&sim)), ((0, 3), JoinPhase::Done));
            assert!(sim.entries.iter().all(|entry| name::is_tls(&entry.peer_urls[0])));
        }
    }

    #[test]
    fn new_member_leads_before_the_first_old_one_is_removed() {
        let mut sim = Sim::joining(3, 3);
        sim.cluster.spec.cut_over = true;
        sim.converge();
        let kinds = sim.step_kinds().into_iter().filter(|kind| ["Promote", "HandOver", "Remove"].contains(kind));
        let expected = ["Promote", "Promote", "Promote", "HandOver", "Remove", "Remove", "Remove"];
        assert_eq!(Vec::from_iter(kinds.take(expected.len())), expected);
    }

    #[test]
    fn no_old_member_is_removed_while_data_differs_or_a_new_member_is_down() {
        let mut sim = Sim::joining(1, 3);
        sim.converge();
        sim.cluster.spec.cut_over = true;
        sim.takeover.comparison = Some(Comparison { differing_revision: 5, ..Comparison::default() });
        assert_eq!(sim.converge().summary.reason, Reason::Corrupt);
        sim.takeover.comparison = None;
        sim.fail_node(sim.entries[3].id);
        assert_eq!(sim.converge().summary.reason, Reason::MembersMissing);
        assert_eq!(voters(&sim), (3, 1));
    }

    #[test]
    fn cut_over_ends_although_old_members_are_down_or_learners() {
        for (down, has_shadow) in [(1, false), (2, false), (0, true)] {
            let mut sim = Sim::joining(3, 3);
            sim.converge();
            sim.down = sim.entries[..down].iter().map(|entry| entry.id).collect();
            let shadow = MemberEntry { id: u64::MAX, is_learner: true, ..sim.entries[0].clone() };
            sim.entries.extend(has_shadow.then_some(shadow));
            sim.converge();
            assert_eq!(voters(&sim), (3, 2));
            sim.cluster.spec.cut_over = true;
            sim.converge();
            assert_eq!((voters(&sim), phase(&sim)), ((0, 3), JoinPhase::Done));
        }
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
    fn recovery_from_quorum_loss_needs_the_cut_over() {
        let mut sim = Sim::joining(3, 3);
        sim.converge();
        sim.down = sim.entries.iter().filter(|entry| sim.is_old(entry)).map(|entry| entry.id).collect();
        let consent = format!("{:x}-1", sim.cluster_id);
        sim.cluster.spec.recovery = serde_json::from_value(serde_json::json!({"consent": consent})).unwrap();
        for _ in 0..40 {
            sim.tick();
            assert_eq!(sim.reconcile(Fault::None).step, None);
        }
        assert!(quorum_loss::is_outage_sustained(&sim.world()));
        sim.cluster.spec.cut_over = true;
        sim.converge();
        assert_eq!((voters(&sim), phase(&sim)), ((0, 3), JoinPhase::Done));
    }

    #[test]
    fn deletion_waits_for_a_quorum_and_keeps_a_cluster_without_old_members() {
        let mut sim = Sim::joining(3, 3);
        sim.converge();
        assert_eq!(leave(&sim.cluster, &EtcdState::NoMembers).unwrap().step, None);
        sim.entries.drain(..3);
        sim.tick();
        assert_eq!(leave(&sim.cluster, &sim.etcd()), None);
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(24))]

        #[test]
        fn deletion_after_any_step_leaves_only_the_old_members(
            old in prop::sample::select(vec![1, 3]),
            faults in prop::collection::vec(prop::sample::select(vec![Fault::None, Fault::CrashBefore]), 0..30),
            has_new_leader: bool,
            is_foreground: bool,
        ) {
            let mut sim = Sim::joining(3, old);
            for fault in faults {
                sim.tick();
                sim.reconcile(fault);
                prop_assert!(old == 1 || voters(&sim).1 < old);
            }
            sim.tick();
            if is_foreground && old > 1 {
                (sim.etcd_members, sim.pods) = Default::default();
            } else if has_new_leader {
                sim.leader = sim.entries.iter().rfind(|entry| !entry.is_learner).unwrap().id;
            }
            while let Some(decision) = leave(&sim.cluster, &sim.etcd()) {
                sim.execute(decision.step.unwrap());
            }
            prop_assert!(sim.entries.len() == old && sim.entries.iter().all(|entry| sim.is_old(entry)));
        }
    }
}
