//! The planner: pure functions from the observed state to a [`Decision`] with at most one [`Step`]. [`next`] defines
//! the order of precedence.
//!
//! - [`membership`]: adds, removes and replaces members.
//! - [`placement`]: keeps them on distinct nodes. [`incident`]: records what has happened to them.
//! - [`rollout`]: rolling updates.
//! - [`storage`]: PVCs, PVs, the backend quota and defragmentation.
//! - [`recovery`]: disaster recovery, restores and migration.
//! - [`backup`]: backups and their [`cron`] schedules.
//! - [`auth`]: users and roles. [`policy`]: quotas, user limits and leader priorities.
//! - [`warnings`]: likely misconfigurations.
//! - [`readiness`]: the conditions that all kinds share.

pub mod auth;
pub mod backup;
pub mod cron;
pub mod incident;
pub mod membership;
pub mod placement;
pub mod policy;
pub mod readiness;
pub mod recovery;
pub mod rollout;
pub mod step;
pub mod storage;
pub mod user;
pub mod warnings;

pub use membership::{keep_writable, next};
pub use step::{Decision, Step, Summary};

#[cfg(test)]
pub(crate) mod fixture;

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::fixture::{Fault, Sim};
    use super::step::Step;
    use crate::observe::MemberEntry;

    /// Returns a cluster with two members in this Kubernetes cluster and one in another.
    fn spanning() -> Sim {
        let mut sim = Sim::new(2);
        let spanning = json!({
            "peerUrl": "https://$(MEMBER).east.test:2380", "clientUrl": "https://$(MEMBER).east.test:2379",
            "members": ["e-1", "e-2"], "static": {"initialCluster": "e-1=x,e-2=y,w-1=z", "token": "t"},
        });
        sim.cluster.spec.bootstrap = Some(serde_json::from_value(json!({"spanning": spanning})).unwrap());
        sim
    }

    #[test]
    fn multi_site_cluster_creates_all_local_members_before_waiting() {
        let mut sim = spanning();
        for name in ["e-1", "e-2"] {
            let decision = sim.reconcile(Fault::None);
            let Some(Step::CreateMember(member)) = decision.step else { panic!("{decision:?}") };
            assert_eq!(member.metadata.name.as_deref(), Some(name));
        }
        assert_eq!(sim.reconcile(Fault::None).step, None);
    }

    #[test]
    fn scale_up_waits_for_remote_learner() {
        let mut sim = Sim::converged(2);
        sim.cluster.spec.bootstrap = spanning().cluster.spec.bootstrap;
        sim.entries.push(MemberEntry {
            id: 77,
            name: "w-1".to_owned(),
            peer_urls: vec!["https://w-1.west.test:2380".to_owned()],
            is_learner: true,
            ..MemberEntry::default()
        });
        sim.scale(3);
        let before = sim.steps.len();
        for _ in 0..5 {
            sim.reconcile(Fault::None);
            sim.tick();
        }
        assert!(matches!(sim.steps[before..], [Step::CreateMember(_)]), "{:?}", &sim.steps[before..]);
        sim.entries.retain(|entry| entry.id != 77);
        let decision = sim.reconcile(Fault::None);
        assert!(matches!(decision.step, Some(Step::AddLearner { .. })), "{decision:?}");
    }

    #[test]
    fn remote_members_are_neither_removed_nor_counted_as_replicas() {
        let mut sim = Sim::converged(2);
        sim.cluster.spec.bootstrap = spanning().cluster.spec.bootstrap;
        sim.entries.push(MemberEntry {
            id: 77,
            name: "w-1".to_owned(),
            peer_urls: vec!["https://w-1.west.test:2380".to_owned()],
            ..MemberEntry::default()
        });
        let before = sim.steps.len();
        // The simulation has no pod for the member in the other Kubernetes cluster, so that member doesn't respond. Two
        // of three voters serve.
        sim.tick();
        for _ in 0..5 {
            sim.reconcile(Fault::None);
            sim.tick();
        }
        assert!(
            !sim.steps[before..].iter().any(|step| matches!(
                step,
                Step::RemoveMember { .. } | Step::MarkForRemoval { .. } | Step::CreateMember(_)
            )),
            "{:?}",
            &sim.steps[before..]
        );
        sim.scale(1);
        let mut marked = Vec::new();
        for _ in 0..20 {
            let decision = sim.reconcile(Fault::None);
            if let Some(Step::MarkForRemoval { member, .. }) = decision.step {
                marked.push(member);
            }
            sim.tick();
        }
        assert!(marked.len() <= 1 && !marked.contains(&"w-1".to_owned()), "{marked:?}");
        assert!(sim.entries.iter().any(|entry| entry.id == 77));
    }
}
