//! All rules of a cluster, their edits and their stored form.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::{DecodeError, Message};
use quorate_proto::policy::{self as pb, change::Change};

use crate::{Edit, Kind, Maxima, Maximum, deletion, v1};

/// The priority of a member without a rule.
pub const DEFAULT_LEADER_PRIORITY: u32 = 1;
/// The subject of the default limit.
pub const DEFAULT_USER: &[u8] = b"";

/// The format in which a policy is stored.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Format {
    #[default]
    Empty,
    /// Only rules that the messages of the Policy service can express.
    V1,
    V2,
}

#[derive(Debug, Clone, Default, PartialEq)]
pub struct Policy {
    /// Indexed by [`Kind`].
    rules: [BTreeMap<Bytes, Maxima>; 2],
    leader_priorities: BTreeMap<String, pb::LeaderPriority>,
}

/// A policy, as the update that creates it. Without `edits`, this is an `UpdateRequest`.
#[derive(Clone, PartialEq, Message)]
struct Row {
    #[prost(message, repeated, tag = "1")]
    changes: Vec<pb::Change>,
    #[prost(message, repeated, tag = "2")]
    edits: Vec<Edit>,
}

impl Policy {
    pub fn format(&self) -> Format {
        if self.all_rules().any(|(kind, subject, maxima)| !v1::is_complete(kind, subject, maxima)) {
            Format::V2
        } else if *self == Self::default() {
            Format::Empty
        } else {
            Format::V1
        }
    }

    pub fn rules(&self, kind: Kind) -> &BTreeMap<Bytes, Maxima> {
        &self.rules[kind as usize]
    }

    fn all_rules(&self) -> impl Iterator<Item = (Kind, &Bytes, Maxima)> {
        let of_kind = |kind| self.rules(kind).iter().map(move |(subject, maxima)| (kind, subject, *maxima));
        of_kind(Kind::Quota).chain(of_kind(Kind::Limit))
    }

    /// Returns the maxima that apply to a user: its own, and else the default ones. Root has only its own rates.
    pub fn limits(&self, user: &str, is_root: bool) -> Maxima {
        let rule = |subject: &[u8]| self.rules(Kind::Limit).get(subject).copied().unwrap_or_default().iter();
        match user.as_bytes() {
            [] => Maxima::default(),
            user if is_root => rule(user).filter(|(maximum, _)| maximum.is_v1()).collect(),
            user => rule(DEFAULT_USER).chain(rule(user)).collect(),
        }
    }

    pub fn has_leader_priorities(&self) -> bool {
        !self.leader_priorities.is_empty()
    }

    pub fn leader_priority(&self, member_name: &str) -> u32 {
        self.leader_priorities.get(member_name).map_or(DEFAULT_LEADER_PRIORITY, |rule| rule.priority)
    }

    pub fn leader_priorities(&self) -> impl Iterator<Item = &pb::LeaderPriority> {
        self.leader_priorities.values()
    }

    /// Returns this policy with the changes and then the edits applied in order.
    pub fn updated(&self, changes: &[pb::Change], edits: &[Edit]) -> Self {
        let mut policy = self.clone();
        for change in changes.iter().filter_map(|change| change.change.clone()) {
            match change {
                Change::SetQuota(rule) => policy.edit(&v1::quota_edit(rule)),
                Change::RemoveQuota(prefix) => policy.edit(&deletion(Kind::Quota, prefix)),
                Change::SetUserLimit(rule) => policy.edit(&v1::limit_edit(rule)),
                Change::RemoveUserLimit(user) => policy.edit(&deletion(Kind::Limit, user.into())),
                Change::SetLeaderPriority(rule) => {
                    drop(policy.leader_priorities.insert(rule.member_name.clone(), rule))
                }
                Change::RemoveLeaderPriority(name) => drop(policy.leader_priorities.remove(&name)),
            }
        }
        edits.iter().for_each(|edit| policy.edit(edit));
        policy
    }

    fn edit(&mut self, edit: &Edit) {
        let rules = &mut self.rules[edit.kind() as usize];
        if edit.delete {
            rules.remove(&edit.subject);
            return;
        }
        // A slice would keep the whole buffer of a WAL read alive.
        let maxima = rules.entry(Bytes::copy_from_slice(&edit.subject)).or_default();
        for maximum in Maximum::all(edit.kind()) {
            let kept = maxima[maximum].filter(|_| !edit.unset.iter().any(|name| name == maximum.name()));
            maxima[maximum] = edit.set.get(maximum.name()).copied().or(kept);
        }
    }

    pub fn encode(&self) -> Bytes {
        let mut row = Row::default();
        for (kind, subject, maxima) in self.all_rules() {
            if v1::is_complete(kind, subject, maxima) {
                row.changes.push(v1::change(kind, subject, maxima));
            } else {
                row.edits.push(Edit {
                    kind: kind.into(),
                    subject: subject.clone(),
                    set: maxima.by_name(),
                    ..Edit::default()
                });
            }
        }
        let priorities = self.leader_priorities().cloned().map(Change::SetLeaderPriority);
        row.changes.extend(priorities.map(|change| pb::Change { change: Some(change) }));
        row.encode_to_vec().into()
    }

    pub fn decode(row: &[u8]) -> Result<Self, DecodeError> {
        let Row { changes, edits } = Row::decode(row)?;
        Ok(Self::default().updated(&changes, &edits))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Maximum::{Keys, Leases, Reads, Watchers};
    use crate::validate;

    fn limit(user: &'static str, values: &[(Maximum, u64)]) -> Edit {
        let set = Maxima::from_iter(values.iter().copied()).by_name();
        Edit { kind: Kind::Limit.into(), subject: user.into(), set, ..Edit::default() }
    }

    #[test]
    fn own_maximum_replaces_default_and_root_has_only_its_rates() {
        let edits = [limit("", &[(Reads, 1), (Watchers, 2)]), limit("a", &[(Reads, 3), (Leases, 4)])];
        let policy = Policy::decode(&Policy::default().updated(&[], &edits).encode()).unwrap();
        let limits = |user, is_root| policy.limits(user, is_root).iter().collect::<Vec<_>>();
        assert_eq!(limits("a", false), [(Reads, 3), (Watchers, 2), (Leases, 4)]);
        assert_eq!(limits("b", false), [(Reads, 1), (Watchers, 2)]);
        assert_eq!(limits("a", true), [(Reads, 3)]);
        assert_eq!(limits("", false), []);
    }

    #[test]
    fn old_maxima_keep_old_format_and_old_clients_keep_new_maxima() {
        let changes = vec![v1::change(Kind::Limit, &"a".into(), [(Reads, 3)].into_iter().collect())];
        let old = Policy::default().updated(&changes, &[]);
        assert_eq!(old.format(), Format::V1);
        assert_eq!(old.encode(), pb::UpdateRequest { changes: changes.clone() }.encode_to_vec());
        for edits in [[limit("a", &[(Leases, 4)])], [limit("", &[(Reads, 1)])]] {
            let new = old.updated(&[], &edits);
            assert_eq!(new.format(), Format::V2);
            assert_eq!(new.updated(&changes, &[]), new);
        }
    }

    #[test]
    fn edit_that_would_not_be_stored_as_given_is_invalid() {
        let results =
            [(Reads, 1), (Reads, 0), (Reads, 1 << 32), (Keys, 1)].map(|value| validate(&limit("a", &[value])));
        assert_eq!(results.map(|result| result.is_ok()), [true, false, false, false]);
    }
}
