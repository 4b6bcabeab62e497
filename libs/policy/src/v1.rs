//! The rules in the messages of the Policy service, and in stored format 1. A change replaces all maxima that it has.

use bytes::Bytes;
use quorate_proto::policy::{self as pb, change::Change};

use crate::{DEFAULT_USER, Edit, Kind, Maxima, Maximum};

const QUOTA: [Maximum; 3] = [Maximum::Keys, Maximum::Bytes, Maximum::HistoryBytes];
const LIMIT: [Maximum; 3] = [Maximum::Reads, Maximum::Writes, Maximum::ExpensiveRanges];

/// Returns whether a change can express the whole rule.
pub(crate) fn is_complete(kind: Kind, subject: &[u8], maxima: Maxima) -> bool {
    (kind, subject) != (Kind::Limit, DEFAULT_USER) && maxima.iter().all(|(maximum, _)| maximum.is_v1())
}

pub(crate) fn change(kind: Kind, subject: &Bytes, maxima: Maxima) -> pb::Change {
    let change = match kind {
        Kind::Quota => Change::SetQuota(quota(subject, maxima)),
        Kind::Limit => Change::SetUserLimit(limit(subject, maxima)),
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
