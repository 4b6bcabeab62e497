//! Lets several reconciles decide at the same time without beginning more updates than allowed.

use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};

use jiff::Timestamp;
use kube::ResourceExt;
use parking_lot::Mutex;

use crate::crd::EtcdCluster;
use crate::observe::World;
use crate::observe::fleet::Fleet;
use crate::plan::rollout::{turn, update};
use crate::plan::{self, Decision, Step};

/// Time after which the cached status of a cluster says that its update has begun. The API server may need all of it for the status.
const NOTED: Duration = Duration::from_secs(40);

#[derive(Default)]
pub struct Turns {
    /// Uids of the clusters whose updates have just begun.
    begun: Mutex<HashMap<String, Instant>>,
    /// Clusters that wait for others, by uid. A new operator learns them again, because it reconciles every cluster.
    blocked: Mutex<HashMap<String, turn::Obstacle>>,
}

impl Turns {
    /// Makes a plan for a cluster. It knows of all updates that earlier plans have begun. `is_final` is true if the plan is carried out.
    pub fn plan(&self, world: &mut World, is_final: bool) -> Decision {
        let decision = self.plan_by(plan::next, world, is_final);
        let uid = world.cluster.uid().unwrap_or_default();
        match update::awaited_turn(world) {
            Some(obstacle) => self.blocked.lock().insert(uid, obstacle),
            None => self.blocked.lock().remove(&uid),
        };
        decision
    }

    /// Returns the waiting clusters whose obstacle has changed.
    pub fn to_wake<'a>(&self, fleet: &'a Fleet, now: Timestamp) -> Vec<&'a EtcdCluster> {
        turn::to_wake(fleet, &self.blocked.lock(), now)
    }

    /// Forgets all clusters except these.
    pub fn retain(&self, uids: &HashSet<String>) {
        self.blocked.lock().retain(|uid, _| uids.contains(uid));
    }

    /// Does the same with another function in place of [`plan::next`]. Other clusters can be planned at the same time.
    fn plan_by(&self, next: impl Fn(&World) -> Decision, world: &mut World, is_final: bool) -> Decision {
        world.fleet.begun = recent(&mut self.begun.lock());
        let decision = next(world);
        if !is_final || decision.step != Some(Step::AdoptDefaults) {
            return decision;
        }
        let mut begun = self.begun.lock();
        let known = recent(&mut begun);
        let decision = if known == world.fleet.begun {
            decision
        } else {
            // Another cluster has begun its update meanwhile, so this one may have to wait.
            world.fleet.begun = known;
            next(world)
        };
        if decision.step == Some(Step::AdoptDefaults) {
            begun.insert(world.cluster.uid().unwrap_or_default(), Instant::now());
        }
        decision
    }
}

/// Forgets the updates that the statuses of their clusters must show, and returns the others.
fn recent(begun: &mut HashMap<String, Instant>) -> HashSet<String> {
    begun.retain(|_, since| since.elapsed() < NOTED);
    begun.keys().cloned().collect()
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
            let mut sim = Sim::settled(1);
            sim.cluster.metadata.uid = Some(uid.to_owned());
            sim.upgrade("image:v3.7.4");
            sim.world()
        };
        let (mut first, mut second) = (world("first"), world("second"));
        let others: Vec<_> = [&first, &second].map(|world| Arc::new(world.cluster.clone())).into();
        (first.fleet.clusters, second.fleet.clusters) = (others.clone(), others);
        (first, second)
    }

    /// The statuses of the clusters don't say yet that the first update has begun.
    #[test]
    fn of_two_reconciles_at_the_same_time_one_begins_an_update() {
        let turns = Turns::default();
        let (mut first, mut second) = waiting();
        assert_eq!(turns.plan(&mut first, false).step, Some(Step::AdoptDefaults), "it is only a look");
        assert_eq!(turns.plan(&mut second, true).step, Some(Step::AdoptDefaults));
        assert_eq!(turns.plan(&mut first, true).step, None);
        assert_eq!(*turns.blocked.lock(), [("first".to_owned(), turn::Obstacle::Busy)].into());
        assert_eq!(turns.plan(&mut second, true).step, Some(Step::AdoptDefaults), "its status wasn't written");
    }

    #[test]
    fn a_cluster_can_be_planned_while_another_one_is_and_the_update_of_one_of_them_waits() {
        let turns = Turns::default();
        let (mut first, second) = waiting();
        let is_first_call = Cell::new(true);
        let next = |world: &World| {
            let decision = plan::next(world);
            if is_first_call.replace(false) {
                assert_eq!(turns.plan(&mut second.clone(), true).step, Some(Step::AdoptDefaults));
            }
            decision
        };
        assert_eq!(turns.plan_by(next, &mut first, true).step, None);
    }
}
