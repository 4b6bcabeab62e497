//! Advice for users while there is no quorum. Following it must not destroy data that still exists. So members that are starting get time
//! first, and advice that costs data comes last and names the loss.

use super::{disk, presence, recover};
use crate::observe::{Member, World, pod};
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
        return "Bring back enough members for a quorum, here or elsewhere. Only if they are lost for good, start the member with the newest log \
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
            "The claims of {names} were deleted, but the data still exists: retain the disks before the pods end, and then create new claims, \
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
        return "No member has a claim left. If a PersistentVolume was retained (`kubectl get persistentvolumes`), create a new claim for it, see \
                docs/operator/failure-modes.md#a-claim-was-deleted; otherwise delete this EtcdCluster, and create it again from a backup"
            .to_owned();
    }
    let voters = world.cluster.status.as_ref().map_or(0, |status| usize::try_from(status.voters).unwrap_or_default());
    if voters == 1 {
        return format!(
            "No other member can take over, and the data is on the volume of {}: bring this member back. Only if the volume can't be read any \
             more, create another cluster from a backup: everything written after the backup is lost then",
            with_data.join(", ")
        );
    }
    let cure = if with_data.len() < quorum_size(voters) {
        "Too few volumes are left for a quorum. If PersistentVolumes of other members were retained (`kubectl get persistentvolumes`), bring \
         these members back with new claims, see docs/operator/failure-modes.md#a-claim-was-deleted"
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
