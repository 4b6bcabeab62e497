//! Decides what to do next. The functions are pure: from the observed state they compute a plan, which holds everything that is needed to
//! act and at most one step that changes the members.
//!
//! - [`membership`]: the order of precedence of all steps, and the one that comes next.
//! - [`grow`], [`shrink`], [`replace`]: the steps of each kind of change. Each can continue a change that was interrupted.
//! - [`recover`]: a new cluster after a permanent loss of the quorum, if the user consents. [`advice`]: what users are told until then.
//! - [`revive`]: a new cluster from the volumes of a deleted one. [`adopt`]: a cluster that was restored from a backup of Kubernetes.
//! - [`restore`]: replacement of a running cluster's data by a backup. [`restore_request`]: the `EtcdRestore` that asks for it.
//! - [`migrate`]: migration from another etcd. [`backup`], [`schedule`]: the resources of these names. [`rehearsal`]: test restores of
//!   backups.
//! - [`roll`]: restarts after a change of the resource. [`readdress`]: switching TLS among the members on or off. [`version`]: the image
//!   that members may run.
//! - [`update`]: changes of the operator itself that restart members. [`turn`]: how many clusters get one at a time. [`window`]: times for
//!   maintenance.
//! - [`volume`]: larger volumes. [`detach`]: volumes that grow only while their members are stopped. [`quota`]: a larger quota of the database. [`space`]: databases that are full, or have much free space.
//! - [`claim`]: claims that were deleted while their pods run. [`disk`]: disks that are retained without their claims.
//! - [`auth`]: users, roles and permissions. [`mistake`]: what is valid, but probably not wanted.
//! - [`presence`]: which members need a pod and a volume. [`quorum_rules`]: which steps are safe for the quorum.
//! - [`readiness`]: the conditions that all kinds have. [`step`]: the types of a plan. [`cron`]: cron lines and time zones.

pub mod auth;
pub mod backup;
pub mod cron;
pub mod membership;
pub mod mistake;
pub mod readiness;
pub mod recovery;
pub mod rollout;
pub mod step;
pub mod storage;

pub use membership::next;
pub use step::{Decision, Situation, Step};

#[cfg(test)]
pub(crate) mod fixture;

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::panic, reason = "a failed unwrap in a test is its report")]

    use serde_json::json;

    use super::fixture::{Fault, Sim};
    use super::step::Step;
    use crate::observe::Row;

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
    fn all_first_members_are_made_before_any_is_waited_for() {
        let mut sim = spanning();
        for name in ["e-1", "e-2"] {
            let decision = sim.reconcile(Fault::None);
            let Some(Step::Intend(member)) = decision.step else { panic!("{decision:?}") };
            assert_eq!(member.metadata.name.as_deref(), Some(name));
        }
        assert_eq!(sim.reconcile(Fault::None).step, None);
    }

    #[test]
    fn a_new_member_waits_for_a_learner_elsewhere() {
        let mut sim = Sim::settled(2);
        sim.cluster.spec.bootstrap = spanning().cluster.spec.bootstrap;
        sim.rows.push(Row {
            id: 77,
            name: "w-1".to_owned(),
            peer_urls: vec!["https://w-1.west.test:2380".to_owned()],
            is_learner: true,
            ..Row::default()
        });
        sim.scale(3);
        let before = sim.done.len();
        for _ in 0..5 {
            sim.reconcile(Fault::None);
            sim.breathe();
        }
        assert!(matches!(sim.done[before..], [Step::Intend(_)]), "{:?}", &sim.done[before..]);
        sim.rows.retain(|row| row.id != 77);
        let decision = sim.reconcile(Fault::None);
        assert!(matches!(decision.step, Some(Step::Announce { .. })), "{decision:?}");
    }

    #[test]
    fn members_elsewhere_are_neither_strangers_nor_counted() {
        let mut sim = Sim::settled(2);
        sim.cluster.spec.bootstrap = spanning().cluster.spec.bootstrap;
        sim.rows.push(Row {
            id: 77,
            name: "w-1".to_owned(),
            peer_urls: vec!["https://w-1.west.test:2380".to_owned()],
            ..Row::default()
        });
        let before = sim.done.len();
        // The simulation has no pod for the member in the other Kubernetes cluster, so that member doesn't answer. Two of three voters serve.
        sim.breathe();
        for _ in 0..5 {
            sim.reconcile(Fault::None);
            sim.breathe();
        }
        assert!(
            !sim.done[before..]
                .iter()
                .any(|step| matches!(step, Step::Remove { .. } | Step::Dismiss { .. } | Step::Intend(_))),
            "{:?}",
            &sim.done[before..]
        );
        sim.scale(1);
        let mut dismissed = Vec::new();
        for _ in 0..20 {
            let decision = sim.reconcile(Fault::None);
            if let Some(Step::Dismiss { member, .. }) = decision.step {
                dismissed.push(member);
            }
            sim.breathe();
        }
        assert!(dismissed.len() <= 1 && !dismissed.contains(&"w-1".to_owned()), "{dismissed:?}");
        assert!(sim.rows.iter().any(|row| row.id == 77));
    }
}
