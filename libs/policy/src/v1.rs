//! The rules in the messages of the Policy service, and in stored format 1. A change replaces all maxima that it has.

use bytes::Bytes;
use quorate_proto::policy::{self as pb, change::Change};

use crate::{DEFAULT_USER, Edit, Format, Kind, Maxima, Maximum, Policy, Rule};

const QUOTA: [Maximum; 3] = [Maximum::Keys, Maximum::Bytes, Maximum::HistoryBytes];
const LIMIT: [Maximum; 3] = [Maximum::Reads, Maximum::Writes, Maximum::ExpensiveRanges];

/// Returns whether a change can express the whole rule.
pub(crate) fn is_complete(kind: Kind, subject: &[u8], maxima: Maxima) -> bool {
    (kind, subject) != (Kind::Limit, DEFAULT_USER) && maxima.iter().all(|(maximum, _)| maximum.is_v1())
}

pub fn supported_part(mut rule: Rule) -> Option<Rule> {
    for maximum in Maximum::all(rule.kind()).filter(|maximum| !maximum.is_v1()) {
        rule.maxima.remove(maximum.name());
    }
    is_complete(rule.kind(), &rule.subject, Maxima::default()).then_some(rule)
}

/// Returns changes with the same effect on `policy` as `edits`, if there are any.
pub fn changes(policy: &Policy, edits: &[Edit]) -> Option<Vec<pb::Change>> {
    let edited = policy.updated(&[], edits);
    let convert =
        |edit: &Edit| change(edit.kind(), &edit.subject, edited.rules(edit.kind()).get(&edit.subject).copied());
    (policy.format().max(edited.format()) < Format::V2).then(|| edits.iter().map(convert).collect())
}

pub(crate) fn change(kind: Kind, subject: &Bytes, maxima: Option<Maxima>) -> pb::Change {
    let change = match (kind, maxima) {
        (Kind::Quota, Some(maxima)) => Change::SetQuota(quota(subject, maxima)),
        (Kind::Quota, None) => Change::RemoveQuota(subject.clone()),
        (Kind::Limit, Some(maxima)) => Change::SetUserLimit(limit(subject, maxima)),
        (Kind::Limit, None) => Change::RemoveUserLimit(String::from_utf8_lossy(subject).into_owned()),
    };
    pb::Change { change: Some(change) }
}

pub fn quota(prefix: &Bytes, maxima: Maxima) -> pb::Quota {
    let [max_keys, max_bytes, max_history_bytes] = QUOTA.map(|maximum| maxima[maximum]);
    pb::Quota { prefix: prefix.clone(), max_keys, max_bytes, max_history_bytes }
}

pub fn limit(user: &[u8], maxima: Maxima) -> pb::UserLimit {
    let user = String::from_utf8_lossy(user).into_owned();
    let [reads_per_second, writes_per_second, max_expensive_ranges] =
        LIMIT.map(|maximum| maxima[maximum].unwrap_or(0) as u32);
    pb::UserLimit { user, reads_per_second, writes_per_second, max_expensive_ranges }
}

pub fn quota_edit(rule: pb::Quota) -> Edit {
    edit(Kind::Quota, rule.prefix, QUOTA, [rule.max_keys, rule.max_bytes, rule.max_history_bytes])
}

pub fn limit_edit(rule: pb::UserLimit) -> Edit {
    let values = [rule.reads_per_second, rule.writes_per_second, rule.max_expensive_ranges];
    edit(Kind::Limit, rule.user.into(), LIMIT, values.map(|value| (value > 0).then_some(value.into())))
}

fn edit(kind: Kind, subject: Bytes, maxima: [Maximum; 3], values: [Option<u64>; 3]) -> Edit {
    crate::edit(kind, subject, maxima.into_iter().zip(values))
}

/// Converts the response of a server without the Tenants service.
pub fn rules(response: pb::GetResponse) -> Vec<Rule> {
    let rule =
        |Edit { kind, subject, set, .. }, usage: Maxima| Rule { kind, subject, maxima: set, usage: usage.by_name() };
    let quotas = response.quotas.into_iter().map(|pb::QuotaStatus { quota, keys, bytes, history_bytes }| {
        rule(quota_edit(quota.unwrap_or_default()), QUOTA.into_iter().zip([keys, bytes, history_bytes]).collect())
    });
    quotas.chain(response.user_limits.into_iter().map(|limit| rule(limit_edit(limit), Maxima::default()))).collect()
}

/// Returns the request for a server without the Tenants service, unless it lacks a maximum.
pub fn update_request(current: pb::GetResponse, edits: &[Edit]) -> Option<pb::UpdateRequest> {
    let current: Vec<_> = rules(current).into_iter().map(crate::replacement).collect();
    Some(pb::UpdateRequest { changes: changes(&Policy::default().updated(&[], &current), edits)? })
}
