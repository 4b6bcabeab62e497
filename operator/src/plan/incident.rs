//! Records corruption, replacements and OOM kills in the status. A repair takes seconds, so a condition alone would be
//! gone before anybody looks.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::membership::replace;
use super::step::{Decision, Step};
use crate::crd::condition;
use crate::crd::member::Leaves;
use crate::crd::status::Incident;
use crate::crd::v1alpha1::EtcdClusterStatus;
use crate::observe::{Alarm, Member, World, pod};

/// Returns the members with corrupt or incomplete data, each with the evidence.
pub fn corrupt_members(world: &World) -> Vec<(&Member, String)> {
    world.members.iter().filter_map(|member| Some((member, evidence(world, member)?))).collect()
}

fn evidence(world: &World, member: &Member) -> Option<String> {
    let reported = || {
        let view = world.etcd.view()?;
        let id = member.entry(&view.entries)?.id;
        if has_rejoined(world, member) {
            Some("it has lost data, and has rejoined with a new ID on the same volume; its log has the cause")
        } else if view.alarms().contains(&(Alarm::Corrupt, id)) {
            Some("its data differs from the other members'")
        } else if view.statuses.get(&id)?.has_corrupt_store {
            Some("its store is corrupt; its log has the cause")
        } else {
            let evidence = "its WAL is corrupt, so it can't restart; its log has the cause and the repair";
            view.statuses.get(&id)?.has_corrupt_wal.then_some(evidence)
        }
    };
    member.pod.as_ref().and_then(replace::corruption).or_else(|| reported().map(str::to_owned))
}

/// Returns whether the server has replaced itself, as it does where the operator doesn't decide that.
fn has_rejoined(world: &World, member: &Member) -> bool {
    let entry = world.etcd.view().and_then(|view| member.entry(&view.entries));
    entry.zip(member.id()).is_some_and(|(entry, id)| entry.id != id)
}

/// Lists the corrupt members in the condition `DataIntact`.
pub fn describe(corrupt: &[(&Member, String)]) -> String {
    corrupt.iter().map(|(member, evidence)| format!("{}: {evidence}", member.name())).collect::<Vec<_>>().join("; ")
}

/// Computes `status.lastCorruption`. It changes when `DataIntact` first names a member, or a member has rebuilt its
/// store.
pub fn last_corruption(world: &World, before: &EtcdClusterStatus) -> Option<Incident> {
    let known = before.conditions.iter().find(|one| one.type_ == condition::DATA_INTACT);
    let is_new = |member: &Member| known.is_none_or(|known| !known.message.contains(&format!("{}: ", member.name())));
    let found = corrupt_members(world).into_iter().find(|(member, _)| is_new(member));
    let found = found.map(|(member, message)| noticed(world, member.name(), message));
    found.or_else(|| rebuilt_stores(world).chain(before.last_corruption.clone()).max_by_key(|incident| incident.time.0))
}

fn rebuilt_stores(world: &World) -> impl Iterator<Item = Incident> {
    let message = "it has rebuilt its corrupt store from its WAL, on the same volume; its log has the cause";
    world.etcd.view().into_iter().flat_map(|view| view.statuses.values()).filter_map(|status| {
        Some(Incident { member: status.member.clone(), time: Time(status.store_rebuilt_at?), message: message.into() })
    })
}

pub fn last_replacement(world: &World, decision: &Decision, before: &EtcdClusterStatus) -> Option<Incident> {
    match &decision.step {
        Some(Step::MarkForRemoval { member, reason: Leaves::Replaced }) => {
            Some(noticed(world, member.clone(), decision.summary.message.clone()))
        }
        Some(Step::RecordMemberId { member, .. })
            if world.members.iter().any(|one| one.name() == *member && has_rejoined(world, one)) =>
        {
            Some(noticed(world, member.clone(), format!("{member} has lost data, and has rejoined with a new ID")))
        }
        _ => before.last_replacement.clone(),
    }
}

pub fn last_oom_kill(world: &World, before: &EtcdClusterStatus) -> Option<Incident> {
    let kills = world.members.iter().filter_map(|member| {
        let (time, message) = pod::last_oom_kill(member.pod.as_ref()?)?;
        Some(Incident { member: member.name(), time: Time(time), message })
    });
    kills.chain(before.last_oom_kill.clone()).max_by_key(|incident| incident.time.0)
}

fn noticed(world: &World, member: String, message: String) -> Incident {
    Incident { member, time: Time(world.now), message }
}

#[cfg(test)]
mod tests {
    use quorate_format::exit;
    use serde_json::json;

    use super::*;
    use crate::crd::condition::Reason;
    use crate::crd::repair::Auto;
    use crate::plan::fixture::guards::*;
    use crate::plan::fixture::{Fault, Sim};
    use crate::{events, plan, status};

    const STOPPED: &str = "this member has lost a part of its data, and --on-data-loss is stop. Put the data back, or \
        start the member with --on-data-loss=replace, so that the others replace it (0.wal has a checksum mismatch)";

    /// Returns the new status, and the reasons of the events.
    fn report(world: &World) -> (EtcdClusterStatus, Vec<String>) {
        let decision = plan::next(world);
        let status = status::compute(world, &decision);
        let events = events::for_decision(&world.cluster, &decision, &status);
        (status, events.into_iter().map(|event| event.reason).collect())
    }

    fn is_intact(status: &EtcdClusterStatus) -> bool {
        status.conditions.iter().any(|one| one.type_ == condition::DATA_INTACT && one.status == "True")
    }

    #[test]
    fn corruption_is_reported_once_and_outlasts_the_replacement() {
        let mut sim = Sim::converged(3);
        sim.cluster.spec.repair.auto = Auto::Disabled;
        let (id, steps) = (sim.follower(), sim.steps.len());
        let name = sim.name_of(id);
        sim.crash_with_message(id, &exit::Reason::DataLost.before(STOPPED));
        assert!(report(&sim.world()).1.contains(&"DataCorrupt".to_owned()));
        let summary = sim.converge().summary;
        assert_eq!((summary.reason, sim.steps.len()), (Reason::Corrupt, steps));
        assert!(summary.message.contains("checksum mismatch") && !summary.message.contains("--on-"), "{summary:?}");
        let (status, events) = report(&sim.world());
        assert!(!is_intact(&status) && status.last_replacement.is_none() && events.is_empty(), "{events:?}");

        sim.cluster.spec.repair.auto = Auto::DataLoss;
        sim.converge();
        let after = sim.cluster.status.unwrap();
        assert!(is_intact(&after) && after.last_corruption == status.last_corruption);
        assert_eq!([after.last_corruption, after.last_replacement].map(|one| one.unwrap().member), [&*name, &*name]);
    }

    #[test]
    fn each_kind_of_corruption_reaches_the_status() {
        let alarm = With(|world| {
            let id = world.members[2].id().unwrap();
            status_mut(world, 0).alarms.insert((id, Alarm::Corrupt));
        });
        let store = With(|world| status_mut(world, 2).has_corrupt_store = true);
        let rejoined = With(|world| world.members[2].object.spec.id = Some("f0".to_owned()));
        // A large member doesn't verify its data at startup, so it serves again after a scrub has stopped it.
        let restarted = With(|world| {
            let last = json!({"terminated": {"exitCode": 1, "message": exit::Reason::Other.before(STOPPED)}});
            set_unready(world, 2, json!({"ready": true, "state": {"running": {}}, "lastState": last}));
        });
        let wal = With(|world| status_mut(world, 2).has_corrupt_wal = true);
        for fact in [alarm, store, wal, rejoined, restarted] {
            let world = world_with(&[fact]);
            let (status, events) = report(&world);
            assert!(!is_intact(&status) && events.contains(&"DataCorrupt".to_owned()), "{events:?}");
            assert_eq!(status.last_corruption.unwrap().member, world.members[2].name());
        }
        assert!(report(&world_with(&[rejoined])).0.last_replacement.is_some());
        assert_eq!(plan::next(&world_with(&[store])).summary.reason, Reason::Corrupt);
        assert_blocked_by(plans("Dismiss"), &[restarted], &[Repair(Auto::Disabled), Down(1)]);
    }

    #[test]
    fn rebuilt_store_is_reported_once_and_counts_as_intact() {
        let mut world = world_with(&[With(|world| status_mut(world, 1).store_rebuilt_at = Some(world.now))]);
        let (status, events) = report(&world);
        assert_eq!(events, ["DataCorrupt"]);
        assert!(is_intact(&status) && status.last_corruption.as_ref().unwrap().member == world.members[1].name());
        world.cluster.status = Some(status);
        assert!(report(&world).1.is_empty());
    }

    #[test]
    fn removed_member_is_not_corrupt() {
        let mut sim = Sim::converged(3);
        let message = exit::Reason::DataLost.before("the member has been permanently removed from the cluster");
        sim.crash_with_message(sim.follower(), &message);
        sim.reconcile(Fault::None);
        assert_eq!(sim.cluster.status.unwrap().last_corruption, None);
    }

    #[test]
    fn oom_kill_is_reported_once_even_if_the_member_serves_again() {
        let mut world = world_with(&[]);
        let last = json!({"terminated": {"exitCode": 137, "reason": "OOMKilled", "finishedAt": Time(world.now)}});
        set_unready(&mut world, 1, json!({"ready": true, "state": {"running": {}}, "lastState": last}));
        let (status, events) = report(&world);
        assert_eq!(events, ["OOMKilled"]);
        world.cluster.status = Some(status);
        assert!(report(&world).1.is_empty());
    }

    #[test]
    fn corrupt_members_that_serve_are_replaced_one_at_a_time() {
        for (replicas, corrupt) in [(3, 2), (3, 3), (1, 1)] {
            let mut sim = Sim::converged(replicas);
            for pod in sim.pods.values_mut().take(corrupt) {
                let last = json!({"terminated": {"exitCode": 1, "message": exit::Reason::Other.before(STOPPED)}});
                pod.status.as_mut().unwrap().container_statuses.as_mut().unwrap()[0].last_state = from_json(last);
            }
            sim.scale(3);
            for _ in 0..100 {
                sim.reconcile(Fault::None);
                sim.tick();
                assert!(sim.view().voters().count() >= 2.min(replicas as usize));
            }
            assert_eq!((sim.view().ready_voters().len(), sim.pvcs.len()), (3, 3 + corrupt));
            assert!(is_intact(sim.cluster.status.as_ref().unwrap()));
        }
    }
}
