//! Computes the status of an `EtcdCluster`. The functions are pure.

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::ResourceExt;

use crate::crd::condition::{self, Reason};
use crate::crd::label;
use crate::crd::maintenance::MaintenanceStatus;
use crate::crd::status::{MemberStatus, Phase, RecoveryStatus, Role, Step};
use crate::crd::tls::Mode;
use crate::crd::v1alpha1::{EtcdCluster, EtcdClusterStatus};
use crate::desired::name;
use crate::observe::{ClusterView, Member, World, pod};
use crate::plan::membership::{self, quorum_rules};
use crate::plan::readiness::{self, Readiness};
use crate::plan::recovery::{comparison, from_pvcs, join, migrate, quorum_loss, restore};
use crate::plan::rollout::{takeover, update, version};
use crate::plan::storage::volume;
use crate::plan::{self, Decision, incident, placement};
use crate::quorum_size::quorum_size;

/// Returns the status after a decision. Timestamps change only with their condition or step, so that a converged
/// cluster causes no status writes.
pub fn compute(world: &World, decision: &Decision) -> EtcdClusterStatus {
    let cluster = &world.cluster;
    let before = cluster.status.clone().unwrap_or_default();
    let view = world.etcd.view();
    let ready = view.map_or(0, |view| world.local_voters(view).filter(|entry| view.is_ready(entry.id)).count());
    let name = cluster.name_any();
    let tls = cluster.spec.tls.client.mode;
    EtcdClusterStatus {
        observed_generation: cluster.metadata.generation,
        phase: Some(decision.summary.phase),
        message: Some(decision.summary.message.clone()),
        ready: Some(format!("{ready}/{}", world.desired_replicas())),
        replicas: count(world.members.iter().filter(|member| member.pod.is_some()).count()),
        ready_replicas: count(ready),
        replicas_before_hibernation: (cluster.spec.replicas == 0).then(|| before_hibernation(&before)).flatten(),
        voters: view.map_or(before.voters, |view| count(view.voters().count())),
        selector: Some(format!("{}={name}", label::CLUSTER)),
        cluster_id: view
            .filter(|_| before.cluster_id.is_none() || restore::is_committed(world))
            .filter(|_| comparison::hold_pvcs(world).is_none())
            .map(|view| view.cluster_id)
            .or_else(|| from_pvcs::cluster_id(world))
            .map(|id| format!("{id:x}"))
            .or_else(|| before.cluster_id.clone()),
        restored: world
            .restore_report()
            .and_then(|report| serde_json::from_value(report).ok())
            .or_else(|| world.restore.as_ref()?.restored.clone())
            .or_else(|| before.restored.clone()),
        restore_warning: world
            .restore_warning()
            .or_else(|| before.restore_warning.clone().filter(|_| world.retired.is_empty())),
        migration: migrate::status(world),
        join: join::status(world),
        leader: view.and_then(|view| view.entry(view.leader())).map(|entry| entry.name.clone()),
        version: view.and_then(oldest_version).or_else(|| before.version.clone()),
        image: Some(version::choose(world).image),
        database_size: view
            .and_then(|view| view.statuses.values().map(|endpoint| endpoint.database_bytes).max())
            .map(rounded),
        volume_size: volume::min_size(world).map(|size| size.0),
        client_endpoint: Some(name::client_endpoint(cluster)),
        client_secret: (tls != Mode::Disabled).then(|| name::client_secret(&name)),
        members: world.members.iter().map(|member| member_status(member, view, decision, &before, world.now)).collect(),
        certificates: world.certificates.list.clone(),
        maintenance: maintenance(decision, &before, world.now),
        update: update::status(world, decision),
        recovery: recovery(world, before.recovery.clone().or_else(|| from_pvcs::last_recovery(world)).as_ref()),
        last_corruption: incident::last_corruption(world, &before),
        last_replacement: incident::last_replacement(world, decision, &before),
        last_oom_kill: incident::last_oom_kill(world, &before),
        placement: placement::status(world),
        auth: world.auth.as_ref().map(|auth| auth.status.clone()).or_else(|| before.auth.clone()),
        policy: before.policy.clone(),
        step: step(decision, &before, world.now),
        conditions: conditions(world, decision, view, &before),
    }
}

/// Returns the desired number of members from before `replicas` became 0.
fn before_hibernation(before: &EtcdClusterStatus) -> Option<i32> {
    before.replicas_before_hibernation.or_else(|| before.wanted().map(count))
}

fn count(number: usize) -> i32 {
    i32::try_from(number).unwrap_or(i32::MAX)
}

fn oldest_version(view: &ClusterView) -> Option<String> {
    let numbers =
        |version: &str| version.split('.').map(|part| part.parse::<u64>().unwrap_or_default()).collect::<Vec<_>>();
    view.statuses.values().map(|endpoint| endpoint.version.clone()).min_by_key(|version| numbers(version))
}

/// Rounds a database size down for the status, which would otherwise change with every write. The rounding step is 3 to
/// 6% of the size, and at least 16 MiB.
fn rounded(bytes: i64) -> String {
    const MIB: i64 = 1 << 20;
    let mib = (bytes / MIB).max(0);
    let grain = (((mib + 1).ilog2() as i64 - 4).max(4)) as u32;
    let rounded = (mib >> grain) << grain;
    if rounded == 0 { "<16Mi".to_owned() } else { format!("{rounded}Mi") }
}

fn member_status(
    member: &Member,
    view: Option<&ClusterView>,
    decision: &Decision,
    before: &EtcdClusterStatus,
    now: Timestamp,
) -> MemberStatus {
    let entry = view.and_then(|view| member.entry(&view.entries));
    let endpoint = entry.and_then(|entry| view?.statuses.get(&entry.id));
    let role = entry.and_then(|entry| {
        let view = view?;
        Some(match entry {
            entry if entry.is_learner => Role::Learner,
            entry if view.leader() == entry.id => Role::Leader,
            _ => Role::Follower,
        })
    });
    MemberStatus {
        name: member.name(),
        id: member.object.spec.id.clone(),
        role,
        ready: entry.is_some_and(|entry| view.is_some_and(|view| view.is_ready(entry.id))),
        version: endpoint.map(|endpoint| endpoint.version.clone()),
        database_size: endpoint.map(|endpoint| rounded(endpoint.database_bytes)),
        defragmented: defragmented(&member.name(), decision, before, now),
        lag: entry.and_then(|entry| lag(view?, entry.id)),
        node: member.pod.as_ref().and_then(pod::node).map(str::to_owned),
        message: member.blocked_reason(now),
    }
}

/// Returns when the member was last defragmented. The time is recorded up front, so that a failure isn't retried
/// immediately.
fn defragmented(name: &str, decision: &Decision, before: &EtcdClusterStatus, now: Timestamp) -> Option<Time> {
    match &decision.step {
        Some(plan::Step::Defragment { member, .. }) if member == name => Some(Time(now)),
        _ => before.members.iter().find(|member| member.name == name)?.defragmented.clone(),
    }
}

/// Records quota increases, PVC expansions and compactions.
fn maintenance(decision: &Decision, before: &EtcdClusterStatus, now: Timestamp) -> Option<MaintenanceStatus> {
    let mut status = before.maintenance.clone().unwrap_or_default();
    match &decision.step {
        Some(plan::Step::RaiseQuota { bytes }) => status.quota_backend_bytes = Some(*bytes),
        Some(plan::Step::ExpandPvc { .. }) => status.volumes_grown = Some(Time(now)),
        Some(plan::Step::Compact { revision }) => status.compacted_revision = Some(*revision),
        _ => {}
    }
    (status != MaintenanceStatus::default()).then_some(status)
}

/// Computes `status.recovery`, which numbers the disaster recoveries from quorum loss. The number increases when a
/// recovery starts, so that the user's approval in `spec.recovery.consent` is valid for one recovery only.
fn recovery(world: &World, before: Option<&RecoveryStatus>) -> Option<RecoveryStatus> {
    match (quorum_loss::survivor(world), before) {
        (Some(survivor), before) if before.is_none_or(|before| before.is_done) => Some(RecoveryStatus {
            number: before.map_or(0, |before| before.number) + 1,
            survivor: survivor.name(),
            started: Time(world.now),
            is_done: false,
        }),
        (Some(survivor), before) => before.map(|before| RecoveryStatus { survivor: survivor.name(), ..before.clone() }),
        (None, before) => before.map(|before| RecoveryStatus { is_done: true, ..before.clone() }),
    }
}

fn lag(view: &ClusterView, id: u64) -> Option<i64> {
    let applied = |id: u64| view.statuses.get(&id).map(|endpoint| endpoint.applied);
    let entries = applied(view.leader())?.saturating_sub(applied(id)?);
    let rounded = if entries < 1000 { 0 } else { 10u64.pow(entries.ilog10()) };
    i64::try_from(rounded).ok()
}

fn step(decision: &Decision, before: &EtcdClusterStatus, now: Timestamp) -> Option<Step> {
    let next = decision.step.as_ref()?;
    let kind = next.kind().to_owned();
    let reason = decision.summary.message.clone();
    let member = next.member().map(str::to_owned);
    let same = before.step.as_ref().filter(|step| step.kind == kind && step.member == member && step.reason == reason);
    Some(Step { since: same.map_or(Time(now), |step| step.since.clone()), kind, member, reason })
}

fn conditions(
    world: &World,
    decision: &Decision,
    view: Option<&ClusterView>,
    before: &EtcdClusterStatus,
) -> Vec<Condition> {
    let summary = &decision.summary;
    // The cluster is available only if the client Service has an endpoint, which takes a ready pod. During a restore,
    // the first new member doesn't count until it has joined.
    let serving = world.members.iter().filter(|member| !restore::is_provisional(member));
    let has_endpoint = serving.filter_map(|member| member.pod.as_ref()).any(pod::is_ready);
    let has_quorum = |view: &ClusterView| {
        quorum_rules::can_reconfigure(view) || !membership::unreachable_voters(world, view).is_empty()
    };
    let has_quorum = view.map_or_else(|| quorum_rules::is_operator_partitioned(world), has_quorum);
    let serves = has_quorum && has_endpoint && !migrate::is_in_progress(&world.cluster);
    let own = view.map_or(0, |view| world.local_voters(view).filter(|entry| view.is_ready(entry.id)).count());
    let lacks_members = world.desired_replicas() > 0 && own < world.desired_replicas();
    let alarm = matches!(summary.reason, Reason::NoSpace | Reason::Corrupt | Reason::VolumesLeaving);
    let changing = matches!(summary.phase, Phase::Forming | Phase::Changing);
    let serving_reason = match summary.reason {
        _ if serves => Reason::AsWanted,
        Reason::AsWanted => Reason::MembersMissing,
        reason => reason,
    };
    let message = summary.message.as_str();
    let (spare_reason, spare_message) = quorum_health(world, view, message);
    let (data_reason, data_message) = data_integrity(world);
    let (degraded_reason, degraded_message) = match spare_reason {
        _ if lacks_members => (Reason::MembersMissing, message),
        _ if alarm => (summary.reason, message),
        Reason::QuorumOnOneNode => (spare_reason, spare_message.as_str()),
        _ => (Reason::AsWanted, message),
    };
    let (tls, tls_reason, tls_message) = tls_condition(world);
    let auth = auth_condition(world, before);
    let auth =
        auth.as_ref().map(|(is_true, reason, message)| (condition::AUTH_READY, *is_true, *reason, message.as_str()));
    let mut conditions: Vec<Condition> = [
        (condition::AVAILABLE, serves, serving_reason, message),
        (condition::PROGRESSING, changing, summary.reason, message),
        (condition::DEGRADED, degraded_reason != Reason::AsWanted, degraded_reason, degraded_message),
        (condition::QUORUM_HEALTHY, spare_reason == Reason::AsWanted, spare_reason, &spare_message),
        (condition::DATA_INTACT, data_reason == Reason::AsWanted, data_reason, &data_message),
        (condition::TLS_READY, tls, tls_reason, &tls_message),
    ]
    .into_iter()
    .chain(auth)
    .map(|(type_, is_true, reason, message)| {
        let what = (if is_true { "True" } else { "False" }, reason.text(), message);
        readiness::condition(&before.conditions, type_, what, world.cluster.metadata.generation, world.now)
    })
    .collect();
    // Keep the previous `AuthReady` condition if this reconcile didn't check users and roles.
    let has_auth_condition = conditions.iter().any(|condition| condition.type_ == condition::AUTH_READY);
    let kept =
        before.conditions.iter().filter(|condition| !has_auth_condition && condition.type_ == condition::AUTH_READY);
    conditions.extend(kept.cloned());
    conditions.extend(world.policy_ready.clone());
    conditions.extend(takeover::condition(world, &before.conditions));
    let readiness = readiness_conditions(world, decision, &conditions, &before.conditions);
    conditions.extend(readiness);
    conditions
}

/// Returns the reason and message of `QuorumHealthy`.
fn quorum_health(world: &World, view: Option<&ClusterView>, summary: &str) -> (Reason, String) {
    let (ready, voters) = view.map_or((0, 0), |view| (view.ready_voters().len(), view.voters().count()));
    if ready <= quorum_size(voters) {
        return (if voters == 1 { Reason::SingleMember } else { Reason::NoSpareMember }, summary.to_owned());
    }
    placement::problem(world)
        .map_or_else(|| (Reason::AsWanted, summary.to_owned()), |why| (Reason::QuorumOnOneNode, why))
}

/// Returns the reason and message of `DataIntact`.
fn data_integrity(world: &World) -> (Reason, String) {
    match incident::corrupt_members(world).as_slice() {
        [] => (Reason::AsWanted, "no member reports corrupt or incomplete data".to_owned()),
        corrupt => (Reason::Corrupt, incident::describe(corrupt)),
    }
}

/// Returns the `Ready` and `Stalled` conditions. `others` are the cluster's other conditions.
fn readiness_conditions(
    world: &World,
    decision: &Decision,
    others: &[Condition],
    before: &[Condition],
) -> Vec<Condition> {
    let is_needed = |condition: &&Condition| {
        matches!(condition.type_.as_str(), condition::AVAILABLE | condition::TLS_READY | condition::AUTH_READY)
    };
    let lacking = others.iter().filter(is_needed).find(|condition| condition.status != "True");
    let summary = &decision.summary;
    let why = match lacking {
        Some(lacking) if summary.phase == Phase::Running => (lacking.reason.as_str(), lacking.message.as_str()),
        _ => (summary.reason.text(), summary.message.as_str()),
    };
    let readiness = readiness_of(world, decision, lacking.is_none());
    readiness::conditions(before, readiness, why, world.cluster.metadata.generation, world.now)
}

/// Returns the cluster's progress towards its spec. `is_usable` is true if clients can use it.
fn readiness_of(world: &World, decision: &Decision, is_usable: bool) -> Readiness {
    let has_stopped = |member: &Member| member.pod.as_ref().is_none_or(|pod| pod::is_on_dead_node(pod, world.now));
    let is_ready = match (decision.summary.phase, decision.summary.reason) {
        (Phase::Running, _) => is_usable,
        (Phase::Hibernated, Reason::Hibernated) => world.members.iter().all(has_stopped),
        (Phase::Paused, _) => would_be_ready(world, is_usable),
        // The API server has rejected one of the cluster's objects. It may accept a retry, so the cluster isn't
        // `Stalled`.
        (Phase::Invalid, Reason::ObjectRefused) => false,
        (Phase::Invalid, _) => return Readiness::Stalled,
        _ => false,
    };
    if is_ready { Readiness::Ready } else { Readiness::InProgress }
}

/// Returns whether a paused cluster would be ready if it weren't paused, because there is nothing to change.
fn would_be_ready(world: &World, is_usable: bool) -> bool {
    let mut world = world.clone();
    world.cluster.spec.paused = false;
    // Plan with the rolling updates that follow an operator upgrade disabled. A cluster that waits for such an update
    // still matches its spec.
    world.fleet.max_concurrent = 0;
    let decision = plan::next(&world);
    readiness_of(&world, &decision, is_usable) == Readiness::Ready
}

/// Returns the `AuthReady` condition, or `None` if it is unchanged.
fn auth_condition(world: &World, before: &EtcdClusterStatus) -> Option<(bool, Reason, String)> {
    if let Some(auth) = &world.auth {
        return Some((auth.is_ready, auth.reason, auth.message.clone()));
    }
    let is_new = before.observed_generation != world.cluster.metadata.generation
        || !before.conditions.iter().any(|condition| condition.type_ == condition::AUTH_READY);
    let waits = world.cluster.spec.auth.enabled && is_new;
    waits.then(|| (false, Reason::AuthPending, "users and roles are checked as soon as a quorum responds".to_owned()))
}

fn tls_condition(world: &World) -> (bool, Reason, String) {
    let certificates = &world.certificates;
    if let Some(problem) = &certificates.user_error {
        return (false, Reason::CertificatesPending, problem.clone());
    }
    if let Some((what, _)) = &certificates.rotation {
        return (true, Reason::CertificatesChanging, what.clone());
    }
    match certificates.list.iter().map(|one| &one.not_after).min() {
        None => (true, Reason::TlsOff, "TLS is disabled in spec.tls".to_owned()),
        Some(end) => (true, Reason::CertificatesValid, format!("the first certificate expires at {end}")),
    }
}

/// Returns the status of a cluster that can't be observed yet. `message` says what it waits for.
pub fn waiting(cluster: &EtcdCluster, reason: Reason, message: &str, now: Timestamp) -> EtcdClusterStatus {
    let (before, generation) = (cluster.status.clone().unwrap_or_default(), cluster.metadata.generation);
    EtcdClusterStatus {
        observed_generation: generation,
        phase: Some(Phase::Forming),
        message: Some(message.to_owned()),
        conditions: readiness::conditions(
            &before.conditions,
            Readiness::InProgress,
            (reason.text(), message),
            generation,
            now,
        ),
        ..before
    }
}

/// Returns the previous status with an error in it. If `unknown` is true, the error has lasted so long that the
/// conditions count as unknown.
pub fn with_error(cluster: &EtcdCluster, message: &str, unknown: bool, now: Timestamp) -> EtcdClusterStatus {
    let mut status = cluster.status.clone().unwrap_or_default();
    // `Ready` from an earlier generation doesn't carry over to the current spec.
    let is_current = status.observed_generation == cluster.metadata.generation
        && status.conditions.iter().any(|condition| condition.type_ == condition::READY);
    let is_ready = if unknown { Some("Unknown") } else { (!is_current).then_some("False") };
    if is_ready.is_some() {
        status.conditions.retain(|condition| condition.type_ != condition::STALLED);
    }
    status.observed_generation = cluster.metadata.generation;
    status.message = Some(message.to_owned());
    status.phase = status.phase.or(Some(Phase::Forming));
    let known: Vec<String> = status.conditions.iter().map(|condition| condition.type_.clone()).collect();
    // `Takeover` keeps its reason, because the planner needs the last known stage.
    let exempt = [condition::PROGRESSING, condition::READY, condition::TAKEOVER];
    let others = |type_: &String| unknown && !exempt.contains(&type_.as_str());
    let failed = known.into_iter().filter(others).map(|type_| (type_, "Unknown"));
    let ready = is_ready.map(|is_true| (condition::READY.to_owned(), is_true));
    for (type_, is_true) in failed.chain(ready).chain([(condition::PROGRESSING.to_owned(), "False")]) {
        let what = (is_true, Reason::Failing.text(), message);
        let condition = readiness::condition(&status.conditions, &type_, what, cluster.metadata.generation, now);
        match status.conditions.iter_mut().find(|found| found.type_ == condition.type_) {
            Some(found) => *found = condition,
            None => status.conditions.push(condition),
        }
    }
    status
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::crd::auth::AuthStatus;
    use crate::crd::maintenance::Auto;
    use crate::observe::Alarm;
    use crate::observe::EtcdState;
    use crate::observe::world::AuthOutcome;
    use crate::plan::fixture::Sim;

    fn is_true(status: &EtcdClusterStatus, type_: &str) -> bool {
        status.conditions.iter().find(|condition| condition.type_ == type_).unwrap().status == "True"
    }

    fn status(sim: &Sim) -> EtcdClusterStatus {
        let world = sim.world();
        compute(&world, &plan::next(&world))
    }

    #[test]
    fn status_of_converged_cluster_is_stable() {
        let mut sim = Sim::converged(3);
        let first = status(&sim);
        sim.cluster.status = Some(first.clone());
        sim.tick();
        sim.tick();
        assert_eq!(status(&sim), first);
        assert_eq!((first.ready.as_deref(), first.phase), (Some("3/3"), Some(Phase::Running)));
        assert!(is_true(&first, condition::AVAILABLE) && is_true(&first, condition::QUORUM_HEALTHY));
        assert!(!is_true(&first, condition::DEGRADED) && !is_true(&first, condition::PROGRESSING));
        assert_eq!(first.members.iter().filter(|member| member.role == Some(Role::Leader)).count(), 1);
    }

    #[test]
    fn conditions_become_unknown_after_persistent_errors() {
        let mut sim = Sim::converged(3);
        sim.cluster.status = Some(status(&sim));
        let transient = with_error(&sim.cluster, "no response", false, sim.now);
        assert!(is_true(&transient, condition::AVAILABLE) && !is_true(&transient, condition::PROGRESSING));
        let outage = with_error(&sim.cluster, "no response", true, sim.now);
        let find_condition = |type_: &str| outage.conditions.iter().find(|condition| condition.type_ == type_).unwrap();
        for type_ in [condition::AVAILABLE, condition::DEGRADED, condition::QUORUM_HEALTHY, condition::TLS_READY] {
            assert_eq!(
                (find_condition(type_).status.as_str(), find_condition(type_).reason.as_str()),
                ("Unknown", "Failing"),
                "{type_}"
            );
        }
        assert_eq!(find_condition(condition::PROGRESSING).status, "False");
        sim.cluster.status = Some(outage.clone());
        assert_eq!(with_error(&sim.cluster, "no response", true, sim.now + jiff::SignedDuration::from_secs(9)), outage);
    }

    #[test]
    fn member_failure_degrades_and_quorum_loss_clears_available() {
        let mut sim = Sim::converged(3);
        let down = sim.follower();
        sim.down.push(down);
        let one = status(&sim);
        assert!(
            is_true(&one, condition::AVAILABLE)
                && is_true(&one, condition::DEGRADED)
                && !is_true(&one, condition::QUORUM_HEALTHY)
        );
        assert!(one.message.unwrap().contains(&sim.name_of(down)));
        sim.down = sim.entries.iter().map(|entry| entry.id).collect();
        let all = status(&sim);
        assert!(!is_true(&all, condition::AVAILABLE));
        assert!(all.cluster_id.is_some(), "once it is known, it stays");
    }

    /// The operator is partitioned from the leader, but clients are not.
    #[test]
    fn paused_cluster_stays_available_when_operator_cannot_reach_leader() {
        let mut sim = Sim::converged(3);
        sim.now += jiff::SignedDuration::from_secs(60);
        sim.cluster.spec.paused = true;
        let mut world = sim.world();
        let EtcdState::Available(view) = &mut world.etcd else { panic!("no quorum responds") };
        view.statuses.remove(&sim.leader);
        let paused = compute(&world, &plan::next(&world));
        assert!(paused.phase == Some(Phase::Paused) && is_true(&paused, condition::AVAILABLE), "{paused:?}");
    }

    #[test]
    fn most_severe_alarm_is_reported_with_remedy() {
        let mut sim = Sim::converged(3);
        sim.cluster.spec.maintenance.auto = Auto::Disabled;
        let member = sim.follower();
        for (alarm, reason, remedy) in [
            (Alarm::DiskFull, "NoSpace", "spec.storage.size"),
            (Alarm::NoSpace, "NoSpace", "quotaBackendBytes"),
            (Alarm::Corrupt, "Corrupt", "PersistentVolume to Retain"),
        ] {
            sim.alarms.insert((member, alarm));
            let status = status(&sim);
            assert!(is_true(&status, condition::AVAILABLE) && is_true(&status, condition::DEGRADED));
            let degraded = status.conditions.iter().find(|condition| condition.type_ == condition::DEGRADED).unwrap();
            assert_eq!(degraded.reason, reason);
            let message = status.message.unwrap();
            assert!(message.contains(remedy) && message.contains(&sim.name_of(member)), "{message}");
        }
    }

    #[test]
    fn volume_size_reports_smallest_pvc_capacity() {
        let mut sim = Sim::converged(3);
        assert_eq!(status(&sim).volume_size.as_deref(), Some("8Gi"));
        for (pvc, size) in sim.pvcs.values_mut().zip(["100Gi", "6Gi", "8Gi"]) {
            pvc.status = Some(serde_json::from_value(serde_json::json!({"capacity": {"storage": size}})).unwrap());
        }
        assert_eq!(status(&sim).volume_size.as_deref(), Some("6Gi"));
    }

    #[test]
    fn database_size_is_rounded_to_avoid_status_churn() {
        let mib = 1 << 20;
        for (bytes, shown) in [
            (0, "<16Mi"),
            (15 * mib, "<16Mi"),
            (17 * mib, "16Mi"),
            (300 * mib, "288Mi"),
            (2047 * mib, "1920Mi"),
            (2048 * mib, "2048Mi"),
        ] {
            assert_eq!(rounded(bytes), shown);
        }
    }

    #[test]
    fn auth_ready_condition_is_kept_until_users_are_rechecked_or_spec_changes() {
        let auth = |status: &EtcdClusterStatus| {
            let found = status.conditions.iter().find(|condition| condition.type_ == condition::AUTH_READY);
            found.map(|condition| (condition.status.clone(), condition.reason.clone()))
        };
        let mut sim = Sim::converged(3);
        assert_eq!(auth(&status(&sim)), None, "authentication is disabled");
        sim.cluster.spec.auth.enabled = true;
        let waits = Some(("False".to_owned(), "AuthPending".to_owned()));
        assert_eq!(auth(&status(&sim)), waits);
        let mut world = sim.world();
        let known = AuthStatus { enabled: true, ..AuthStatus::default() };
        world.auth = Some(AuthOutcome::new(known.clone(), Reason::AuthAsDeclared, "as declared".to_owned()));
        let checked = compute(&world, &plan::next(&world));
        let ready = Some(("True".to_owned(), "AuthAsDeclared".to_owned()));
        assert_eq!((auth(&checked), checked.auth.as_ref()), (ready.clone(), Some(&known)));
        sim.cluster.status = Some(checked);
        let kept = status(&sim);
        assert_eq!((auth(&kept), kept.auth), (ready, Some(known)), "unchanged without a check");
        sim.cluster.metadata.generation = Some(7);
        assert_eq!(auth(&status(&sim)), waits, "the spec may have changed");
    }
}
