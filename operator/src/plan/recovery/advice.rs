//! Advice in the status message after quorum loss. Following it must not destroy recoverable data, so starting members
//! get time first, and destructive advice comes last and states what is lost.

use super::quorum_loss;
use crate::observe::{Member, World, pod};
use crate::plan::membership::pods;
use crate::plan::storage::pv;
use crate::quorum_size::quorum_size;

/// Returns the least destructive advice that applies to a cluster without quorum.
pub fn without_quorum(world: &World) -> String {
    let starting: Vec<String> = pods::starting(world).map(Member::name).collect();
    if !starting.is_empty() {
        return format!("Waiting for {} to serve", starting.join(", "));
    }
    if !quorum_loss::is_outage_sustained(world) {
        // The members may only be restarting.
        return "The members are given some time to come back".to_owned();
    }
    if world.is_spanning() {
        return "Bring back enough members for a quorum, here or elsewhere. Only if they are lost for good, start the member with the most recent Raft log \
                by hand with --force-new-cluster: everything that only the others had is lost then"
            .to_owned();
    }
    if world.cluster.is_joining() && !world.cluster.spec.cut_over {
        return "Bring back enough old members for a quorum. Only if they are lost for good, make sure that they never \
                start again, and set spec.cutOver"
            .to_owned();
    }
    if !world.has_volumes() {
        return in_memory(world);
    }
    let is_at_risk = |member: &&Member| member.would_lose_data() && !pv::depends_on_retention(member);
    let at_risk: Vec<String> = world.members.iter().filter(is_at_risk).map(Member::name).collect();
    if !at_risk.is_empty() {
        let names = at_risk.join(", ");
        return format!(
            "The PVCs of {names} were deleted, but the data still exists: retain the PVs before the pods terminate, \
             and then create new PVCs, see docs/operator/failure-modes.md#a-claim-was-deleted"
        );
    }
    let lacks_dependency = |member: &&Member| member.pod.as_ref().is_some_and(pod::lacks_dependency);
    let blocked: Vec<String> = world.members.iter().filter(lacks_dependency).map(Member::name).collect();
    if !blocked.is_empty() {
        let names = blocked.join(", ");
        return format!("Correct what keeps {names} from running: the data still exists, so no recovery is needed");
    }
    let has_data = |member: &&Member| member.pvc.is_some() || member.retained_pv().is_some();
    let with_data: Vec<String> = world.members.iter().filter(has_data).map(Member::name).collect();
    if with_data.is_empty() {
        return "No member has a PVC left. If a PersistentVolume was retained (`kubectl get persistentvolumes`), create a new PVC for it, see \
                docs/operator/failure-modes.md#a-claim-was-deleted; otherwise delete this EtcdCluster, and create it again from a backup"
            .to_owned();
    }
    let voters = world.cluster.status.as_ref().map_or(0, |status| usize::try_from(status.voters).unwrap_or_default());
    if voters == 1 {
        return format!(
            "No other member can take over, and the data is on the PVC of {}: bring this member back. Only if the \
             volume can't be read any more, create another cluster from a backup: everything written after the backup \
             is lost then",
            with_data.join(", ")
        );
    }
    let remedy = if with_data.len() < quorum_size(voters) {
        "Too few PVCs are left for a quorum. If PersistentVolumes of other members were retained (`kubectl get \
         persistentvolumes`), bring these members back with new PVCs, see \
         docs/operator/failure-modes.md#a-claim-was-deleted"
    } else {
        "Bring back enough members for a quorum, and nothing is lost"
    };
    format!("{remedy}. {}", quorum_loss::consent_instructions(world))
}

/// Returns the advice for `storage.medium` `Memory`, where a member's data lasts as long as its pod.
fn in_memory(world: &World) -> String {
    let remaining =
        world.members.iter().filter(|member| member.pod.as_ref().is_some_and(|pod| !pod::is_terminating(pod)));
    let remaining: Vec<String> = remaining.map(Member::name).collect();
    if remaining.is_empty() {
        return "storage.medium is Memory, so all data was lost with the pods: create the cluster again from a backup"
            .to_owned();
    }
    format!(
        "storage.medium is Memory, so the data exists only in the remaining pods ({}): leave them alone, and bring \
         their nodes back. Only if too few are left for a quorum, create the cluster again from a backup: everything \
         written after the backup is lost then",
        remaining.join(", ")
    )
}

#[cfg(test)]
mod tests {
    use jiff::{SignedDuration, Timestamp};
    use proptest::prelude::*;
    use serde_json::json;

    use crate::crd::member::Begins;
    use crate::crd::status::Phase;
    use crate::crd::storage::Medium;
    use crate::observe::Member;
    use crate::plan::fixture::{CLUSTER_ID, Fault, Sim};
    use crate::plan::membership::pods;

    const MINUTE: SignedDuration = SignedDuration::from_secs(60);

    /// Returns whether data of a member could be lost if the user follows this advice.
    fn is_destructive(message: &str) -> bool {
        ["backup", "spec.recovery.consent to", "force-new-cluster", "delete this"]
            .iter()
            .any(|word| message.contains(word))
    }

    fn ids(sim: &Sim) -> Vec<u64> {
        sim.entries.iter().map(|entry| entry.id).collect()
    }

    fn names(sim: &Sim) -> Vec<String> {
        sim.etcd_members.keys().cloned().collect()
    }

    /// Reconciles once per simulated second, and returns the status messages.
    fn messages(sim: &mut Sim, seconds: usize) -> Vec<String> {
        let reported = (0..seconds).map(|_| {
            let message = sim.reconcile(Fault::None).summary.message;
            sim.tick();
            message
        });
        reported.collect()
    }

    #[test]
    fn no_destructive_advice_while_members_start() {
        for (replicas, is_deleted) in [(1, false), (2, false), (1, true), (2, true)] {
            let mut sim = Sim::converged(replicas);
            sim.can_retain_pvs = true;
            sim.set_image_missing(true);
            messages(&mut sim, 5);
            sim.now += 10 * MINUTE;
            if is_deleted {
                let members = names(&sim);
                sim.delete_pvcs(&members);
            }
            messages(&mut sim, 5);
            sim.down = ids(&sim);
            sim.set_image_missing(false);
            let reported = messages(&mut sim, 20);
            assert!(reported.iter().all(|message| !is_destructive(message)), "{reported:?}");
            sim.down.clear();
            assert_eq!(sim.converge().summary.phase, Phase::Running);
        }
    }

    #[test]
    fn single_member_advice_prefers_repair_to_restore() {
        let mut sim = Sim::converged(1);
        sim.down = ids(&sim);
        let reported = messages(&mut sim, 60);
        assert!(reported[..25].iter().all(|message| !is_destructive(message)), "{reported:?}");
        let message = reported.last().unwrap();
        let (back, backup) = (message.find("bring this member back").unwrap(), message.find("from a backup").unwrap());
        assert!(back < backup && message.contains("everything written after the backup is lost"), "{message}");
    }

    #[test]
    fn advice_never_deletes_cluster_whose_first_member_has_served() {
        let mut sim = Sim::new(1);
        while sim.entries.is_empty() {
            sim.reconcile(Fault::None);
            sim.tick();
        }
        assert!(sim.etcd_members.values().all(|etcd_member| etcd_member.spec.begins == Begins::Forming));
        sim.down = ids(&sim);
        for message in messages(&mut sim, 90) {
            assert!(!message.contains("delete this"), "{message}");
        }
    }

    #[test]
    fn resume_from_hibernation_does_not_trigger_disaster_recovery() {
        let mut sim = Sim::converged(3);
        let survivor = sim.name_of(sim.follower());
        let recovery = json!({"consent": format!("{CLUSTER_ID:x}-1"), "survivor": survivor});
        sim.cluster.spec.recovery = Some(serde_json::from_value(recovery).unwrap());
        sim.scale(0);
        sim.converge();
        sim.now += 10 * MINUTE;
        sim.scale(3);
        let reported = messages(&mut sim, 20);
        assert!(
            !sim.step_kinds().contains(&"Elect") && reported.iter().all(|message| !is_destructive(message)),
            "{reported:?}"
        );
    }

    /// Disaster recovery is suggested only after 30 s of outage. Time spent hibernated (scaled to zero) must not count
    /// towards that.
    #[test]
    fn quorum_loss_grace_period_excludes_hibernation() {
        let mut sim = Sim::converged(3);
        sim.scale(0);
        sim.converge();
        sim.now += 10 * MINUTE;
        sim.scale(3);
        sim.reconcile(Fault::None);
        sim.tick();
        ids(&sim).into_iter().for_each(|id| sim.crash_with_message(id, "flag provided but not defined: -nonsense"));
        let reported = messages(&mut sim, 25);
        assert!(reported.iter().all(|message| !is_destructive(message)), "{reported:?}");
        assert!(messages(&mut sim, 15).iter().any(|message| is_destructive(message)));
    }

    #[test]
    fn advice_for_in_memory_cluster_keeps_running_pods() {
        let mut sim = Sim::new(3);
        sim.cluster.spec.storage.medium = Medium::Memory;
        sim.converge();
        sim.down = ids(&sim);
        let message = messages(&mut sim, 60).pop().unwrap();
        assert!(message.contains("leave them alone") && message.contains("is lost"), "{message}");
    }

    #[test]
    fn missing_image_remedy_is_reported_despite_deleted_pvcs() {
        for can_retain_pvs in [true, false] {
            let mut sim = Sim::converged(3);
            sim.can_retain_pvs = can_retain_pvs;
            let (stuck, members) = (sim.roll_out_missing_image(), names(&sim));
            sim.delete_pvcs(&members);
            for message in messages(&mut sim, 60) {
                let remedy = format!("waiting for {stuck} to serve (ErrImagePull; correct the image (spec.image");
                assert!(message.contains(&remedy), "{message}");
            }
        }
    }

    #[test]
    fn scale_up_and_replacement_never_report_phase_forming() {
        let mut sim = Sim::converged(1);
        let phases = |sim: &mut Sim| {
            let reported = (0..60).map(|_| {
                sim.tick();
                sim.reconcile(Fault::None).summary.phase
            });
            reported.collect::<Vec<_>>()
        };
        sim.scale(3);
        let grows = phases(&mut sim);
        let members = names(&sim);
        sim.delete_pvcs(&members[..1]);
        let replaces = phases(&mut sim);
        for phases in [grows, replaces] {
            assert!(phases.contains(&Phase::Changing) && !phases.contains(&Phase::Forming), "{phases:?}");
            assert_eq!(phases.last(), Some(&Phase::Running));
        }
    }

    /// Returns whether any member that has joined has a PVC that wasn't deleted, or a retained PV.
    fn has_data(sim: &Sim) -> bool {
        let has = |member: &Member| {
            let has_pvc = member.pvc.as_ref().is_some_and(|pvc| pvc.metadata.deletion_timestamp.is_none());
            !pods::may_start_empty(member) && (has_pvc || member.retained_pv().is_some())
        };
        sim.world().members.iter().any(has)
    }

    fn youngest_pod(sim: &Sim) -> Option<Timestamp> {
        sim.pods.values().filter_map(|pod| pod.metadata.creation_timestamp.as_ref().map(|time| time.0)).max()
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        /// For any sequence of user actions and node failures, destructive advice appears only after a sustained
        /// outage.
        #[test]
        fn destructive_advice_is_delayed_and_states_data_loss(
            replicas in 1..4_i32,
            events in proptest::collection::vec((0..8_u8, 0..3_usize, 0..50_usize), 1..10),
        ) {
            let mut sim = Sim::converged(replicas);
            sim.can_retain_pvs = true;
            let mut served = sim.now;
            for (event, member, rounds) in events {
                let name = sim.pods.keys().nth(member).cloned();
                match event {
                    0 => sim.set_image_missing(true),
                    1 => sim.set_image_missing(false),
                    2 => sim.scale(0),
                    3 => sim.scale(replicas),
                    4 => sim.down = ids(&sim),
                    5 => sim.down.clear(),
                    6 => name.into_iter().for_each(|name| sim.delete_pod(&name)),
                    _ => sim.delete_pvcs(&name.into_iter().collect::<Vec<_>>()),
                }
                for _ in 0..rounds {
                    let message = sim.reconcile(Fault::None).summary.message;
                    if is_destructive(&message) && has_data(&sim) {
                        let since = youngest_pod(&sim).unwrap_or(served).max(served);
                        prop_assert!(sim.now.duration_since(since) >= SignedDuration::from_secs(25), "{}", message);
                        prop_assert!(message.contains("ring") && message.contains("is lost"), "{}", message);
                    }
                    sim.tick();
                    if matches!(sim.etcd(), crate::observe::EtcdState::Available(_)) {
                        served = sim.now;
                    }
                }
            }
        }
    }
}
