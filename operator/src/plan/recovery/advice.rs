//! Advice in the status message after quorum loss. Following it must not destroy recoverable data, so starting members
//! get time first, and destructive advice comes last and states what is lost.

use super::recover;
use crate::observe::{Member, World, pod};
use crate::plan::membership::presence;
use crate::plan::storage::disk;
use crate::quorum_size::quorum_size;

/// Returns the first advice that applies.
pub fn without_quorum(world: &World) -> String {
    let starting: Vec<String> = presence::starting(world).map(Member::name).collect();
    if !starting.is_empty() {
        return format!("Waiting for {} to serve", starting.join(", "));
    }
    if !recover::has_been_away(world) {
        // The members may only be restarting.
        return "The members are given some time to come back".to_owned();
    }
    if world.is_spanning() {
        return "Bring back enough members for a quorum, here or elsewhere. Only if they are lost for good, start the member with the most recent Raft log \
                by hand with --force-new-cluster: everything that only the others had is lost then"
            .to_owned();
    }
    if !world.has_volumes() {
        return in_memory(world);
    }
    let is_endangered = |member: &&Member| member.would_lose_data() && !disk::is_counted_on(member);
    let endangered: Vec<String> = world.members.iter().filter(is_endangered).map(Member::name).collect();
    if !endangered.is_empty() {
        let names = endangered.join(", ");
        return format!(
            "The PVCs of {names} were deleted, but the data still exists: retain the PVs before the pods terminate, and then create new PVCs, \
             see docs/operator/failure-modes.md#a-claim-was-deleted"
        );
    }
    let lacks_something = |member: &&Member| member.pod.as_ref().is_some_and(pod::lacks_something);
    let held_up: Vec<String> = world.members.iter().filter(lacks_something).map(Member::name).collect();
    if !held_up.is_empty() {
        let names = held_up.join(", ");
        return format!("Correct what keeps {names} from running: the data still exists, so no recovery is needed");
    }
    let has_data = |member: &&Member| member.volume.is_some() || member.kept_disk().is_some();
    let with_data: Vec<String> = world.members.iter().filter(has_data).map(Member::name).collect();
    if with_data.is_empty() {
        return "No member has a PVC left. If a PersistentVolume was retained (`kubectl get persistentvolumes`), create a new PVC for it, see \
                docs/operator/failure-modes.md#a-claim-was-deleted; otherwise delete this EtcdCluster, and create it again from a backup"
            .to_owned();
    }
    let voters = world.cluster.status.as_ref().map_or(0, |status| usize::try_from(status.voters).unwrap_or_default());
    if voters == 1 {
        return format!(
            "No other member can take over, and the data is on the PVC of {}: bring this member back. Only if the volume can't be read any \
             more, create another cluster from a backup: everything written after the backup is lost then",
            with_data.join(", ")
        );
    }
    let cure = if with_data.len() < quorum_size(voters) {
        "Too few PVCs are left for a quorum. If PersistentVolumes of other members were retained (`kubectl get persistentvolumes`), bring \
         these members back with new PVCs, see docs/operator/failure-modes.md#a-claim-was-deleted"
    } else {
        "Bring back enough members for a quorum, and nothing is lost"
    };
    format!("{cure}. {}", recover::offer(world))
}

/// Returns the advice for `storage.medium` `Memory`, where a member's data lasts as long as its pod.
fn in_memory(world: &World) -> String {
    let lasting = world.members.iter().filter(|member| member.pod.as_ref().is_some_and(|pod| !pod::is_leaving(pod)));
    let lasting: Vec<String> = lasting.map(Member::name).collect();
    if lasting.is_empty() {
        return "storage.medium is Memory, so all data was lost with the pods: create the cluster again from a backup"
            .to_owned();
    }
    format!(
        "storage.medium is Memory, so the data exists only in the remaining pods ({}): leave them alone, and bring their nodes back. Only if \
         too few are left for a quorum, create the cluster again from a backup: everything written after the backup is lost then",
        lasting.join(", ")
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
    use crate::plan::membership::presence;

    const MINUTE: SignedDuration = SignedDuration::from_secs(60);

    /// Returns whether data of a member could be lost if the user follows this advice.
    fn costs(message: &str) -> bool {
        ["backup", "spec.recovery.consent to", "force-new-cluster", "delete this"]
            .iter()
            .any(|word| message.contains(word))
    }

    fn ids(sim: &Sim) -> Vec<u64> {
        sim.rows.iter().map(|row| row.id).collect()
    }

    fn names(sim: &Sim) -> Vec<String> {
        sim.records.keys().cloned().collect()
    }

    /// Reconciles once per simulated second, and returns the status messages.
    fn messages(sim: &mut Sim, seconds: usize) -> Vec<String> {
        let told = (0..seconds).map(|_| {
            let message = sim.reconcile(Fault::None).situation.message;
            sim.breathe();
            message
        });
        told.collect()
    }

    #[test]
    fn no_destructive_advice_while_members_start() {
        for (replicas, is_deleted) in [(1, false), (2, false), (1, true), (2, true)] {
            let mut sim = Sim::settled(replicas);
            sim.keeps_disks = true;
            sim.lacks_image(true);
            messages(&mut sim, 5);
            sim.now += 10 * MINUTE;
            if is_deleted {
                let members = names(&sim);
                sim.delete_claims(&members);
            }
            messages(&mut sim, 5);
            sim.down = ids(&sim);
            sim.lacks_image(false);
            let told = messages(&mut sim, 20);
            assert!(told.iter().all(|message| !costs(message)), "{told:?}");
            sim.down.clear();
            assert_eq!(sim.settle().situation.phase, Phase::Running);
        }
    }

    #[test]
    fn single_member_advice_prefers_repair_to_restore() {
        let mut sim = Sim::settled(1);
        sim.down = ids(&sim);
        let told = messages(&mut sim, 60);
        assert!(told[..25].iter().all(|message| !costs(message)), "{told:?}");
        let message = told.last().unwrap();
        let (back, backup) = (message.find("bring this member back").unwrap(), message.find("from a backup").unwrap());
        assert!(back < backup && message.contains("everything written after the backup is lost"), "{message}");
    }

    #[test]
    fn advice_never_deletes_cluster_whose_first_member_has_served() {
        let mut sim = Sim::new(1);
        while sim.rows.is_empty() {
            sim.reconcile(Fault::None);
            sim.breathe();
        }
        assert!(sim.records.values().all(|record| record.spec.begins == Begins::Forming));
        sim.down = ids(&sim);
        for message in messages(&mut sim, 90) {
            assert!(!message.contains("delete this"), "{message}");
        }
    }

    #[test]
    fn resume_from_hibernation_does_not_trigger_disaster_recovery() {
        let mut sim = Sim::settled(3);
        let survivor = sim.name_of(sim.follower());
        let recovery = json!({"consent": format!("{CLUSTER_ID:x}-1"), "survivor": survivor});
        sim.cluster.spec.recovery = Some(serde_json::from_value(recovery).unwrap());
        sim.scale(0);
        sim.settle();
        sim.now += 10 * MINUTE;
        sim.scale(3);
        let told = messages(&mut sim, 20);
        assert!(!sim.kinds().contains(&"Elect") && told.iter().all(|message| !costs(message)), "{told:?}");
    }

    /// The cluster was unavailable long before its members failed, because it was hibernated.
    #[test]
    fn quorum_loss_grace_period_excludes_hibernation() {
        let mut sim = Sim::settled(3);
        sim.scale(0);
        sim.settle();
        sim.now += 10 * MINUTE;
        sim.scale(3);
        sim.reconcile(Fault::None);
        sim.breathe();
        ids(&sim).into_iter().for_each(|id| sim.says_at_its_end(id, "flag provided but not defined: -nonsense"));
        let told = messages(&mut sim, 25);
        assert!(told.iter().all(|message| !costs(message)), "{told:?}");
        assert!(messages(&mut sim, 15).iter().any(|message| costs(message)));
    }

    #[test]
    fn advice_for_in_memory_cluster_keeps_running_pods() {
        let mut sim = Sim::new(3);
        sim.cluster.spec.storage.medium = Medium::Memory;
        sim.settle();
        sim.down = ids(&sim);
        let message = messages(&mut sim, 60).pop().unwrap();
        assert!(message.contains("leave them alone") && message.contains("is lost"), "{message}");
    }

    #[test]
    fn missing_image_remedy_is_reported_despite_deleted_pvcs() {
        for keeps_disks in [true, false] {
            let mut sim = Sim::settled(3);
            sim.keeps_disks = keeps_disks;
            let (stuck, members) = (sim.has_one_without_image(), names(&sim));
            sim.delete_claims(&members);
            for message in messages(&mut sim, 60) {
                let cure = format!("waiting for {stuck} to serve (ErrImagePull; correct the image (spec.image");
                assert!(message.contains(&cure), "{message}");
            }
        }
    }

    #[test]
    fn scale_up_and_replacement_never_report_phase_forming() {
        let mut sim = Sim::settled(1);
        let phases = |sim: &mut Sim| {
            let told = (0..60).map(|_| {
                sim.breathe();
                sim.reconcile(Fault::None).situation.phase
            });
            told.collect::<Vec<_>>()
        };
        sim.scale(3);
        let grows = phases(&mut sim);
        let members = names(&sim);
        sim.delete_claims(&members[..1]);
        let replaces = phases(&mut sim);
        for phases in [grows, replaces] {
            assert!(phases.contains(&Phase::Changing) && !phases.contains(&Phase::Forming), "{phases:?}");
            assert_eq!(phases.last(), Some(&Phase::Running));
        }
    }

    /// Returns whether any member that has joined has a PVC that wasn't deleted, or a retained PV.
    fn has_data(sim: &Sim) -> bool {
        let has = |member: &Member| {
            let is_claimed = member.volume.as_ref().is_some_and(|claim| claim.metadata.deletion_timestamp.is_none());
            !presence::may_begin(member) && (is_claimed || member.kept_disk().is_some())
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
            let mut sim = Sim::settled(replicas);
            sim.keeps_disks = true;
            let mut served = sim.now;
            for (event, member, turns) in events {
                let name = sim.pods.keys().nth(member).cloned();
                match event {
                    0 => sim.lacks_image(true),
                    1 => sim.lacks_image(false),
                    2 => sim.scale(0),
                    3 => sim.scale(replicas),
                    4 => sim.down = ids(&sim),
                    5 => sim.down.clear(),
                    6 => name.into_iter().for_each(|name| sim.delete_pod(&name)),
                    _ => sim.delete_claims(&name.into_iter().collect::<Vec<_>>()),
                }
                for _ in 0..turns {
                    let message = sim.reconcile(Fault::None).situation.message;
                    if costs(&message) && has_data(&sim) {
                        let since = youngest_pod(&sim).unwrap_or(served).max(served);
                        prop_assert!(sim.now.duration_since(since) >= SignedDuration::from_secs(25), "{}", message);
                        prop_assert!(message.contains("ring") && message.contains("is lost"), "{}", message);
                    }
                    sim.breathe();
                    if matches!(sim.etcd(), crate::observe::Etcd::Seen(_)) {
                        served = sim.now;
                    }
                }
            }
        }
    }
}
