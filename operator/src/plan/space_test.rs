#![allow(clippy::unwrap_used, reason = "a failed unwrap in a test is its report")]

use jiff::SignedDuration;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use serde_json::json;

use super::fixture::{Fault, Sim};
use super::step::Step;
use crate::crd::condition::Reason;
use crate::crd::maintenance::Auto;
use crate::crd::status::Phase;
use crate::desired::flags;
use crate::observe::Alarm;

/// Gives each member a database of this size with so much data, in MiB. The quota is 2 GiB by default.
fn fill(sim: &mut Sim, size: i64, data: i64) {
    sim.databases = sim.rows.iter().map(|row| (row.id, (size << 20, data << 20))).collect();
}

/// Returns a cluster of three whose databases are full, and the number of steps so far.
fn full(size: i64, data: i64) -> (Sim, usize) {
    let mut sim = Sim::settled(3);
    fill(&mut sim, size, data);
    let member = sim.follower();
    sim.alarms.insert((member, Alarm::NoSpace));
    let before = sim.done.len();
    (sim, before)
}

/// Returns the sizes for which the claims ask.
fn volumes(sim: &Sim) -> Vec<String> {
    let claims = sim.volumes.values().map(|claim| claim.spec.as_ref().unwrap().resources.as_ref().unwrap());
    claims.map(|resources| resources.requests.as_ref().unwrap()["storage"].0.clone()).collect()
}

#[test]
fn members_with_much_free_space_are_defragmented_one_after_the_other_and_the_leader_last() {
    let mut sim = Sim::settled(3);
    let (before, leader) = (sim.done.len(), sim.name_of(sim.leader));
    fill(&mut sim, 1500, 400);
    assert_eq!(sim.reconcile(Fault::None).situation.phase, Phase::Running);
    sim.settle();
    assert_eq!(sim.kinds().split_off(before), ["Defragment", "Defragment", "HandOver", "Defragment"]);
    assert!(matches!(sim.done.last(), Some(Step::Defragment { member, .. }) if *member == leader));
    // It may not have helped.
    fill(&mut sim, 1500, 400);
    sim.settle();
    assert_eq!(sim.done.len(), before + 4);
    sim.now += SignedDuration::from_hours(25);
    sim.settle();
    assert_eq!(sim.done.len(), before + 8);
}

#[test]
fn a_defragmentation_that_frees_little_or_is_not_wanted_does_not_begin() {
    for (size, data, auto) in [(1500, 1000, Auto::All), (500, 10, Auto::All), (1500, 400, Auto::Disabled)] {
        let mut sim = Sim::settled(3);
        let before = sim.done.len();
        sim.cluster.spec.maintenance.auto = auto;
        fill(&mut sim, size, data);
        assert_eq!((sim.settle().situation.phase, sim.done.len()), (Phase::Running, before));
    }
}

/// Clients can use the other members while one is defragmented. A small cluster has no others.
#[test]
fn a_cluster_of_one_or_two_is_defragmented_only_in_a_window() {
    for replicas in [1, 2] {
        let mut sim = Sim::settled(replicas);
        let before = sim.done.len();
        fill(&mut sim, 1500, 400);
        sim.settle();
        assert_eq!(sim.done.len(), before);
        let always = json!({"windows": [{"schedule": "* * * * *", "minutes": 10}]});
        sim.cluster.spec.maintenance = serde_json::from_value(always).unwrap();
        sim.settle();
        assert!(sim.kinds().split_off(before).contains(&"Defragment"), "{replicas}");
    }
}

/// etcd closes its database at the end of a defragmentation, and waits with that until a snapshot has been read.
#[test]
fn no_defragmentation_begins_during_a_backup() {
    let (mut sim, before) = full(2040, 1500);
    sim.is_backed_up = true;
    let message = sim.settle().situation.message;
    assert!(message.contains("no backup is being taken") && sim.done.len() == before, "{message}");
    sim.is_backed_up = false;
    assert_eq!(sim.settle().situation.phase, Phase::Running);
}

/// A member ends when its disk is full.
#[test]
fn no_defragmentation_begins_without_room_for_the_copy() {
    let mut sim = Sim::new(3);
    sim.cluster.spec.storage.size = Quantity("2Gi".to_owned());
    sim.settle();
    let before = sim.done.len();
    fill(&mut sim, 1000, 800);
    let member = sim.follower();
    sim.alarms.insert((member, Alarm::NoSpace));
    let message = sim.settle().situation.message;
    assert!(message.contains("raise spec.storage.size") && sim.done.len() == before, "{message}");
}

#[test]
fn a_database_that_is_full_of_old_revisions_takes_writes_again_if_the_operator_may_remove_them() {
    let (mut sim, before) = full(2040, 2000);
    sim.cluster.spec.maintenance.auto = Auto::All;
    sim.history_bytes = 1500 << 20;
    let told = sim.reconcile(Fault::None).situation;
    assert_eq!((told.phase, told.reason), (Phase::Degraded, Reason::NoSpace));
    assert_eq!(sim.settle().situation.phase, Phase::Running);
    let steps = ["Compact", "Defragment", "Defragment", "HandOver", "Defragment", "ClearAlarm"];
    assert_eq!(sim.kinds().split_off(before), steps);
}

#[test]
fn old_revisions_stay_if_there_is_enough_free_space_or_the_resource_does_not_give_them_up() {
    let (mut sim, before) = full(2040, 1500);
    sim.cluster.spec.maintenance.auto = Auto::All;
    assert_eq!(sim.settle().situation.phase, Phase::Running);
    assert!(!sim.kinds().split_off(before).contains(&"Compact"));
    let (mut sim, before) = full(2040, 2000);
    sim.history_bytes = 1500 << 20;
    let message = sim.settle().situation.message;
    assert!(message.contains("setting spec.maintenance.auto to All") && sim.done.len() == before, "{message}");
}

#[test]
fn a_database_that_is_full_of_data_is_left_to_the_user() {
    let (mut sim, before) = full(2040, 2000);
    sim.cluster.spec.maintenance.auto = Auto::All;
    let told = sim.settle().situation;
    assert_eq!((told.phase, told.reason), (Phase::Degraded, Reason::NoSpace));
    assert!(told.message.contains("its data takes 2.0Gi; delete keys, or raise"), "{}", told.message);
    assert_eq!(sim.kinds().split_off(before), ["Compact"]);
    // The remedy works.
    sim.cluster.spec.etcd.quota_backend_bytes = Some(4 << 30);
    assert_eq!(sim.settle().situation.phase, Phase::Running);
    assert_eq!(sim.kinds().last(), Some(&"ClearAlarm"));
}

#[test]
fn a_full_database_asks_for_nothing_while_its_disk_grows() {
    let (mut sim, _) = full(2040, 2000);
    let resizing = serde_json::json!({"phase": "Bound", "conditions": [{"type": "Resizing", "status": "True"}]});
    sim.volumes.values_mut().for_each(|claim| claim.status = serde_json::from_value(resizing.clone()).unwrap());
    let message = crate::plan::next(&sim.world()).situation.message;
    assert!(message.contains("Kubernetes enlarges") && !message.contains("delete keys"), "{message}");
}

#[test]
fn the_quota_and_the_volumes_grow_with_the_data_up_to_the_limit() {
    let (mut sim, before) = full(2040, 2000);
    sim.cluster.spec.storage.max_size = Some(Quantity("12Gi".to_owned()));
    assert_eq!(sim.settle().situation.phase, Phase::Running);
    let roll = ["RaiseQuota", "DeletePod", "DeletePod", "HandOver", "DeletePod"];
    assert_eq!(sim.kinds().split_off(before), [&roll[..], &["ClearAlarm"]].concat());
    assert_eq!((flags::quota_bytes(&sim.cluster, None), volumes(&sim)), (4 << 30, vec!["8Gi".to_owned(); 3]));

    let before = sim.done.len();
    fill(&mut sim, 3500, 3500);
    sim.settle();
    assert_eq!(sim.kinds().split_off(before), [&["GrowVolume"; 3][..], &roll].concat());
    assert_eq!((flags::quota_bytes(&sim.cluster, None), volumes(&sim)), (6 << 30, vec!["12Gi".to_owned(); 3]));

    // New members get the same, and nothing grows beyond the limit.
    fill(&mut sim, 6000, 6000);
    sim.scale(4);
    sim.settle();
    assert_eq!((flags::quota_bytes(&sim.cluster, None), volumes(&sim)), (6 << 30, vec!["12Gi".to_owned(); 4]));
}

#[test]
fn full_disks_grow_even_if_they_have_cost_the_quorum() {
    let mut sim = Sim::settled(3);
    let ids: Vec<u64> = sim.rows.iter().map(|row| row.id).collect();
    ids.iter()
        .for_each(|id| sim.says_at_its_end(*id, "write /var/lib/etcd/data/member/wal/0.tmp: no space left on device"));
    assert_eq!((sim.settle().situation.phase, volumes(&sim)), (Phase::Unavailable, vec!["8Gi".to_owned(); 3]));
    sim.cluster.spec.storage.max_size = Some(Quantity("15Gi".to_owned()));
    // The servers need some minutes until they start again.
    for size in ["12Gi", "15Gi", "15Gi"] {
        assert_eq!((sim.settle().situation.phase, volumes(&sim)), (Phase::Unavailable, vec![size.to_owned(); 3]));
        sim.now += SignedDuration::from_mins(11);
    }
}
