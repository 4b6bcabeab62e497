//! Claims and disks of the simulated cluster.

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt;

use super::detach;
use super::disk::{self, Need};
use super::fixture::Sim;
use crate::crd::label;
use crate::crd::member::{Begins, Leaves};
use crate::crd::storage::Policy;
use crate::desired::{self, name};
use crate::observe::{Etcd, Member, Row, World, pod};

impl Sim {
    /// Handles the disks of all members, as `act::disk::tend` does. Returns whether any of them needed something.
    pub(super) fn tend_disks(&mut self, world: &World) -> bool {
        let mut is_needed = false;
        for member in &world.members {
            let notes = detach::notes(world, member);
            is_needed |= !notes.is_empty();
            let annotations = self.records.get_mut(&member.name()).unwrap().annotations_mut();
            for (key, value) in notes {
                match value {
                    Some(value) => drop(annotations.insert(key.to_owned(), value)),
                    None => drop(annotations.remove(key)),
                }
            }
        }
        for member in world.members.iter().chain(&world.retired) {
            let need = disk::need(world, member);
            is_needed |= need != Need::Nothing;
            match need {
                Need::Nothing => {}
                Need::Retain => self.keep_disk(&member.name(), self.keeps_disks),
                Need::Release => self.keep_disk(&member.name(), false),
                Need::Free => self.hold(&member.name(), false),
                Need::Claim => {
                    let claim = desired::volume::claim(&world.cluster, &member.object);
                    self.volumes.insert(name::volume(&member.name()), claim);
                }
            }
        }
        is_needed
    }

    /// Returns the claims of members that have no record, until the cluster has formed.
    pub(super) fn kept(&self) -> Vec<PersistentVolumeClaim> {
        let has_none = |claim: &&PersistentVolumeClaim| {
            self.cluster.formed_id().is_none()
                && claim.metadata.deletion_timestamp.is_none()
                && !self.records.keys().any(|member| name::volume(member) == claim.name_any())
        };
        self.volumes.values().filter(has_none).cloned().collect()
    }

    pub(super) fn secure(&mut self, world: &World, member: &Member) {
        if self.keeps_disks {
            self.keep_disk(&member.name(), true);
        } else if disk::needs_claim(world, member) {
            self.hold(&member.name(), true);
        }
    }

    pub(super) fn hold(&mut self, member: &str, is_held: bool) {
        if let Some(claim) = self.volumes.get_mut(&name::volume(member)) {
            claim.finalizers_mut().retain(|holder| holder != label::HELD);
            claim.finalizers_mut().extend(is_held.then(|| label::HELD.to_owned()));
        }
    }

    /// Removes deleted claims that neither a pod nor the operator's finalizer protects.
    pub(super) fn drop_claims(&mut self) {
        let pods = &self.pods;
        let has_pod = |volume: &String| pods.keys().any(|pod| name::volume(pod) == *volume);
        self.volumes.retain(|volume, claim| {
            claim.metadata.deletion_timestamp.is_none() || desired::volume::is_held(claim) || has_pod(volume)
        });
    }

    /// Simulates that a user retains the disk and gives it a new claim.
    pub fn save_disk(&mut self, member: &str) {
        self.pods.remove(member).unwrap();
        let claim = self.volumes.get_mut(&name::volume(member)).unwrap();
        claim.metadata.deletion_timestamp = None;
        claim.finalizers_mut().clear();
    }

    pub(super) fn keep_disk(&mut self, member: &str, is_kept: bool) {
        let annotations = self.records.get_mut(member).unwrap().annotations_mut();
        if is_kept {
            annotations.insert(label::DISK.to_owned(), format!("disk-of-{member}"));
        } else {
            annotations.remove(label::DISK);
        }
    }

    /// Deletes the claims of these members, as a user would. A claim that no pod uses disappears at once.
    pub fn delete_claims(&mut self, of: &[String]) {
        let now = Time(self.now);
        for member in of {
            if let Some(claim) = self.volumes.get_mut(&name::volume(member)) {
                claim.metadata.deletion_timestamp = Some(now.clone());
            }
        }
    }

    /// Deletes the pod of a member, as a user or a node drain would.
    pub fn delete_pod(&mut self, member: &str) {
        let now = Time(self.now);
        self.pods.get_mut(member).unwrap().metadata.deletion_timestamp = Some(now);
    }

    /// Returns whether the other voters are a quorum without this member.
    pub fn can_miss(&self, member: &str) -> bool {
        let Etcd::Seen(view) = self.etcd() else { return false };
        let ready = view.ready_voters().into_iter().filter(|id| self.name_of(*id) != member).count();
        ready > view.voters().count() / 2
    }

    /// Panics if the end of this pod would lose data, which is the case unless a quorum has volumes that aren't being deleted. The oldest
    /// of many members that have left the cluster may end.
    pub(super) fn must_keep_all_data(&self, pod: &str) {
        let world = self.world();
        if !world.has_volumes() {
            return;
        }
        if let Some(restore) = &world.restore
            && world.retired.iter().any(|old| old.name() == pod)
        {
            let is_kept = self.volumes[&name::volume(pod)].metadata.deletion_timestamp.is_none()
                || self.records[pod].annotations().contains_key(label::DISK);
            assert!(is_kept || restore.old_volumes == Policy::Delete, "the data of {pod} was to be kept");
            return;
        }
        // The member hasn't had any data yet.
        if self.records[pod].spec.begins == Begins::Joining {
            return;
        }
        // The retained disk gets another claim, and the stuck pod serves no clients.
        if self.records[pod].annotations().contains_key(label::DISK) && pod::is_stuck(&self.pods[pod]) {
            return;
        }
        assert!(
            self.is_safe_without(pod),
            "{pod} ends while too few others are on volumes that stay: {:?}",
            self.kinds()
        );
    }

    /// Panics if this volume could be the last copy of the data.
    pub(super) fn must_keep_last_copy(&self, volume: &str) {
        let member = self.records.keys().find(|member| name::volume(member) == volume).unwrap();
        let has_data = self.records[member].spec.begins != Begins::Joining;
        let is_retired = self.records[member].spec.leaves == Some(Leaves::Restored);
        let is_safe = !has_data || is_retired || self.restore.is_some() || self.is_safe_without(member);
        assert!(is_safe, "{volume} goes while too few others are on volumes that stay: {:?}", self.kinds());
    }

    fn is_safe_without(&self, member: &str) -> bool {
        let stays = |row: &&&Row| {
            let claim = self.volumes.get(&name::volume(&row.name));
            claim.is_some_and(|claim| claim.metadata.deletion_timestamp.is_none())
                || self.records.get(&row.name).is_some_and(|record| record.annotations().contains_key(label::DISK))
        };
        let runs = |row: &&&Row| self.pods.get(&row.name).is_some_and(|pod| !pod::is_leaving(pod));
        let voters: Vec<&Row> = self.rows.iter().filter(|row| !row.is_learner).collect();
        let staying = voters.iter().filter(stays).count();
        let ending = voters.iter().filter(|row| !stays(row)).filter(runs).count();
        let left = |name: &&String| self.rows.iter().all(|row| row.name != **name);
        let has_volume = |name: &&String| self.volumes.contains_key(&name::volume(name));
        let is_one_of_many = left(&&member.to_owned())
            && self.records.keys().filter(left).filter(has_volume).count() > (self.world().wanted() / 2).max(1);
        ending == 0 || 2 * staying > voters.len() || is_one_of_many
    }
}
