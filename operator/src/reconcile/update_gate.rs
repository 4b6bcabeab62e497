//! Limits how many clusters run a rolling update at once after an operator upgrade (staged rollout).

use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};

use jiff::Timestamp;
use kube::ResourceExt;
use parking_lot::Mutex;

use crate::crd::v1alpha1::EtcdCluster;
use crate::observe::World;
use crate::observe::fleet::Fleet;
use crate::plan::rollout::{canary, update};
use crate::plan::{self, Decision, Step};

/// Maximum time until a started update shows in the cluster's cached status, allowing for a slow status write.
const MAX_STATUS_LAG: Duration = Duration::from_secs(40);

#[derive(Default)]
pub struct UpdateGate {
    /// Uids of the clusters whose updates have just started.
    started: Mutex<HashMap<String, Instant>>,
    /// Clusters that must wait for other clusters before their rolling update, with the reason, by uid. Not persisted:
    /// a restarted operator reconciles every cluster, which refills the map.
    blocked: Mutex<HashMap<String, canary::BlockedReason>>,
}

impl UpdateGate {
    /// Plans a cluster's next step, while limiting how many clusters run a rolling update at once. `is_final` means
    /// that the caller will execute the step. Only then does an update that the step starts count towards the limit.
    pub fn plan(&self, world: &mut World, is_final: bool) -> Decision {
        let decision = self.plan_with(plan::next, world, is_final);
        let uid = world.cluster.uid().unwrap_or_default();
        match update::fleet_blocker(world) {
            Some(blocker) => self.blocked.lock().insert(uid, blocker),
            None => self.blocked.lock().remove(&uid),
        };
        decision
    }

    /// Returns the clusters to reconcile again, because their waiting rolling update may now start, or now waits for a
    /// different reason.
    pub fn to_wake<'a>(&self, fleet: &'a Fleet, now: Timestamp) -> Vec<&'a EtcdCluster> {
        canary::to_wake(fleet, &self.blocked.lock(), now)
    }

    /// Drops the entries of clusters that aren't in `uids`.
    pub fn retain(&self, uids: &HashSet<String>) {
        self.blocked.lock().retain(|uid, _| uids.contains(uid));
    }

    /// Plans a cluster's next step with the planner `next`, normally [`plan::next`]. Planning runs without a lock, so
    /// that clusters can be planned concurrently. If the step would start a rolling update and another cluster has
    /// started one meanwhile, the step is planned again under the lock.
    fn plan_with(&self, next: impl Fn(&World) -> Decision, world: &mut World, is_final: bool) -> Decision {
        world.fleet.just_started = recent(&mut self.started.lock());
        let decision = next(world);
        if !is_final || decision.step != Some(Step::AdoptDefaults) {
            return decision;
        }
        let mut started = self.started.lock();
        let known = recent(&mut started);
        let decision = if known == world.fleet.just_started {
            decision
        } else {
            // Another cluster has started its update meanwhile, so this one may have to wait.
            world.fleet.just_started = known;
            next(world)
        };
        if decision.step == Some(Step::AdoptDefaults) {
            started.insert(world.cluster.uid().unwrap_or_default(), Instant::now());
        }
        decision
    }
}

/// Returns the uids of clusters whose update started within [`MAX_STATUS_LAG`], and drops older entries.
fn recent(started: &mut HashMap<String, Instant>) -> HashSet<String> {
    started.retain(|_, since| since.elapsed() < MAX_STATUS_LAG);
    started.keys().cloned().collect()
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::sync::Arc;

    use super::*;
    use crate::plan::fixture::Sim;

    /// Returns two clusters that wait for the same update.
    fn waiting() -> (World, World) {
        let world = |uid: &str| {
            let mut sim = Sim::converged(1);
            sim.cluster.metadata.uid = Some(uid.to_owned());
            sim.upgrade("image:v3.7.4");
            sim.world()
        };
        let (mut first, mut second) = (world("first"), world("second"));
        let others: Vec<_> = [&first, &second].map(|world| Arc::new(world.cluster.clone())).into();
        (first.fleet.clusters, second.fleet.clusters) = (others.clone(), others);
        (first, second)
    }

    /// The cached statuses don't show yet that the first update has started.
    #[test]
    fn only_one_of_two_concurrent_reconciles_starts_update() {
        let gate = UpdateGate::default();
        let (mut first, mut second) = waiting();
        assert_eq!(gate.plan(&mut first, false).step, Some(Step::AdoptDefaults), "a tentative plan reserves no slot");
        assert_eq!(gate.plan(&mut second, true).step, Some(Step::AdoptDefaults));
        assert_eq!(gate.plan(&mut first, true).step, None);
        assert_eq!(*gate.blocked.lock(), [("first".to_owned(), canary::BlockedReason::Busy)].into());
        assert_eq!(gate.plan(&mut second, true).step, Some(Step::AdoptDefaults), "its status wasn't written");
    }

    #[test]
    fn cluster_is_replanned_if_another_starts_rolling_update_concurrently() {
        let gate = UpdateGate::default();
        let (mut first, second) = waiting();
        let is_first_call = Cell::new(true);
        let next = |world: &World| {
            let decision = plan::next(world);
            if is_first_call.replace(false) {
                assert_eq!(gate.plan(&mut second.clone(), true).step, Some(Step::AdoptDefaults));
            }
            decision
        };
        assert_eq!(gate.plan_with(next, &mut first, true).step, None);
    }
}
