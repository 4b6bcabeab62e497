//! Plans the changes that make quotas, user limits and leader priorities match `spec.policy`.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use quorate_proto::policy::change::Change;
use quorate_proto::policy::{self as pb, GetResponse};

use crate::crd::policy::{ManagedRules, Quota, Rules, UserLimit};
use crate::desired::quantity;
use crate::observe::zone::Zone;

#[derive(Debug)]
pub struct PolicyDecision {
    pub changes: Vec<Change>,
    /// The managed rules after the changes.
    pub managed: ManagedRules,
}

/// Compares the declared rules with those `found` in the cluster. Only rules that were managed `before` are removed.
/// `zones` has each member's zone by its name.
pub fn next(
    rules: &Rules,
    zones: &BTreeMap<String, Zone>,
    before: &ManagedRules,
    found: &GetResponse,
) -> PolicyDecision {
    let priority = |(member, zone): (&String, &Zone)| {
        let priority = match zone {
            Zone::Known(zone) => rules.leader_priorities.iter().find(|rule| rule.zone == *zone)?.priority,
            // A restart must not change the priority.
            Zone::Unscheduled | Zone::Unknown(_) => *before.leader_priorities.get(member)?,
        };
        Some((member.clone(), priority))
    };
    let managed = ManagedRules {
        quotas: rules.quotas.iter().map(|rule| rule.prefix.clone()).collect(),
        user_limits: rules.user_limits.iter().map(|rule| rule.user.clone()).collect(),
        leader_priorities: zones.iter().filter_map(priority).collect(),
    };
    let mut changes = removals(before, &managed, found);
    let has_quota = |rule: &pb::Quota| found.quotas.iter().any(|status| status.quota.as_ref() == Some(rule));
    changes.extend(rules.quotas.iter().map(quota).filter(|rule| !has_quota(rule)).map(Change::SetQuota));
    let limits = rules.user_limits.iter().map(user_limit);
    changes.extend(limits.filter(|rule| !found.user_limits.contains(rule)).map(Change::SetUserLimit));
    let priorities = managed.leader_priorities.iter().map(|(member, priority)| pb::LeaderPriority {
        member_name: member.clone(),
        priority: priority.unsigned_abs(),
    });
    changes.extend(priorities.filter(|rule| !found.leader_priorities.contains(rule)).map(Change::SetLeaderPriority));
    PolicyDecision { changes, managed }
}

fn removals(before: &ManagedRules, after: &ManagedRules, found: &GetResponse) -> Vec<Change> {
    let quotas = found.quotas.iter().filter_map(|status| status.quota.as_ref());
    let quotas = quotas
        .filter(|rule| before.quotas.difference(&after.quotas).any(|prefix| rule.prefix == prefix.as_bytes()))
        .map(|rule| Change::RemoveQuota(rule.prefix.clone()));
    let users = found.user_limits.iter().map(|rule| &rule.user);
    let users = users.filter(|user| before.user_limits.contains(*user) && !after.user_limits.contains(*user));
    let members = found.leader_priorities.iter().map(|rule| &rule.member_name);
    let members = members
        .filter(|name| before.leader_priorities.contains_key(*name) && !after.leader_priorities.contains_key(*name));
    let others = users.cloned().map(Change::RemoveUserLimit).chain(members.cloned().map(Change::RemoveLeaderPriority));
    quotas.chain(others).collect()
}

fn quota(rule: &Quota) -> pb::Quota {
    let bytes = |size: &Quantity| quantity::bytes(size).map(|bytes| bytes.round() as u64);
    pb::Quota {
        prefix: rule.prefix.clone().into(),
        max_keys: rule.max_keys.map(i64::unsigned_abs),
        max_bytes: rule.max_bytes.as_ref().and_then(bytes),
        max_history_bytes: rule.max_history_bytes.as_ref().and_then(bytes),
    }
}

fn user_limit(rule: &UserLimit) -> pb::UserLimit {
    pb::UserLimit {
        user: rule.user.clone(),
        reads_per_second: rule.reads_per_second.map_or(0, i32::unsigned_abs),
        writes_per_second: rule.writes_per_second.map_or(0, i32::unsigned_abs),
        max_expensive_ranges: rule.max_expensive_ranges.map_or(0, i32::unsigned_abs),
    }
}

/// Returns the rules to record before a change, so that a crash leaves none behind as if it had been set with etcdctl.
pub fn write_ahead(before: &ManagedRules, after: &ManagedRules) -> ManagedRules {
    ManagedRules {
        quotas: &before.quotas | &after.quotas,
        user_limits: &before.user_limits | &after.user_limits,
        leader_priorities: before
            .leader_priorities
            .clone()
            .into_iter()
            .chain(after.leader_priorities.clone())
            .collect(),
    }
}

/// Describes a change for an event.
pub fn describe(change: &Change) -> String {
    match change {
        Change::SetQuota(rule) => format!("set the quota of {:?}", String::from_utf8_lossy(&rule.prefix)),
        Change::RemoveQuota(prefix) => format!("removed the quota of {:?}", String::from_utf8_lossy(prefix)),
        Change::SetUserLimit(rule) => format!("set the limits of {:?}", rule.user),
        Change::RemoveUserLimit(user) => format!("removed the limits of {user:?}"),
        Change::SetLeaderPriority(rule) => format!("gave {} leader priority {}", rule.member_name, rule.priority),
        Change::RemoveLeaderPriority(member) => format!("removed the leader priority of {member}"),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;
    use crate::observe::EtcdState;
    use crate::plan::fixture::Sim;
    use crate::plan::membership::scale_down::transferee;

    fn descriptions(decision: &PolicyDecision) -> Vec<String> {
        decision.changes.iter().map(describe).collect()
    }

    #[test]
    fn only_declared_and_formerly_declared_rules_change() {
        let stored_quota = |prefix: &'static str| pb::QuotaStatus {
            quota: Some(pb::Quota { prefix: prefix.into(), max_bytes: Some(1536), ..Default::default() }),
            ..Default::default()
        };
        let stored_limit = |user: &str| pb::UserLimit { user: user.into(), writes_per_second: 5, ..Default::default() };
        let names = ["same", "drifted", "dropped", "manual"];
        let found = GetResponse {
            quotas: names.map(stored_quota).into(),
            user_limits: names.map(stored_limit).into(),
            ..Default::default()
        };
        let rules = json!({
            "quotas": [{"prefix": "same", "maxBytes": "1.5Ki"}, {"prefix": "drifted", "maxHistoryBytes": "1.5Ki"}],
            "userLimits": [{"user": "same", "writesPerSecond": 5}, {"user": "drifted", "readsPerSecond": 5}],
        });
        let before = from_value(json!({"quotas": ["same", "dropped"], "userLimits": ["dropped", "absent"]})).unwrap();
        let decision = next(&from_value(rules).unwrap(), &BTreeMap::new(), &before, &found);
        let expected = [
            r#"removed the quota of "dropped""#,
            r#"removed the limits of "dropped""#,
            r#"set the quota of "drifted""#,
            r#"set the limits of "drifted""#,
        ];
        assert_eq!(descriptions(&decision), expected);
        assert_eq!(json!(decision.managed), json!({"quotas": ["drifted", "same"], "userLimits": ["drifted", "same"]}));
        assert_eq!(json!(write_ahead(&before, &decision.managed).quotas), json!(["drifted", "dropped", "same"]));
    }

    #[test]
    fn leadership_goes_to_priority_0_only_if_others_lag() {
        let mut world = Sim::converged(3).world();
        let EtcdState::Available(view) = world.etcd.clone() else { panic!("no quorum") };
        for arbiter in view.voters().filter(|entry| entry.id != view.leader()) {
            let managed = json!({"leaderPriorities": {arbiter.name.as_str(): 0}});
            world.cluster.status.as_mut().unwrap().policy = from_value(managed).unwrap();
            let other = transferee(&world, &view, view.leader()).unwrap();
            assert_ne!(other, arbiter.id);
            let mut lagging = view.clone();
            lagging.statuses.get_mut(&other).unwrap().applied = 1;
            assert_eq!(transferee(&world, &lagging, view.leader()), Some(arbiter.id));
        }
    }

    #[test]
    fn priorities_follow_zones_and_survive_restarts() {
        let known = |zone: &str| Zone::Known(zone.to_owned());
        let zones = [
            ("new", known("arbiter")),
            ("moved", known("other")),
            ("manual", known("other")),
            ("restarts", Zone::Unscheduled),
            ("unknown", Zone::Unknown(String::new())),
        ];
        let zones = BTreeMap::from(zones.map(|(member, zone)| (member.to_owned(), zone)));
        let stored = |member: &str| pb::LeaderPriority { member_name: member.to_owned(), priority: 2 };
        let leader_priorities = ["gone", "moved", "manual", "restarts", "unknown"].map(stored).into();
        let found = GetResponse { leader_priorities, ..Default::default() };
        let rules = from_value(json!({"leaderPriorities": [{"zone": "arbiter", "priority": 0}]})).unwrap();
        let before = json!({"leaderPriorities": {"gone": 2, "moved": 2, "restarts": 2, "unknown": 2}});
        let expected = [
            "removed the leader priority of gone",
            "removed the leader priority of moved",
            "gave new leader priority 0",
        ];
        assert_eq!(descriptions(&next(&rules, &zones, &from_value(before).unwrap(), &found)), expected);
    }
}
