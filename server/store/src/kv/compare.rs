//! Evaluates the compares of a transaction.

use std::cmp::Ordering;

use quorate_proto::served::etcdserverpb::{
    self as pb,
    compare::{CompareResult, CompareTarget, TargetUnion},
};

use super::{
    ReadSource,
    index::{KeyRange, Version},
    row::KeyValueRef,
    visit_page,
};
use crate::error::Error;

/// Returns true if the compare holds for every key in its range. If the range has no keys, version, revisions and lease
/// count as 0. A compare of the value is then false, even with an empty value.
pub(crate) fn evaluate_compare(source: &impl ReadSource, compare: &pb::Compare) -> Result<bool, Error> {
    // As in etcd, an unknown target counts as equal.
    let target = CompareTarget::try_from(compare.target).ok();
    let (mut rest, mut has_keys) = (Some(KeyRange::new(&compare.key, &compare.range_end)), false);
    while let Some(range) = rest {
        let mut versions = Vec::new();
        rest = source.with_index(|index, at| visit_page(index, &range, at, |_, version| versions.push(version)))?;
        has_keys |= !versions.is_empty();
        if !evaluate_on_versions(source, compare, &versions)? {
            return Ok(false);
        }
    }
    Ok(has_keys || target != Some(CompareTarget::Value) && matches(compare, compare_number(compare, target, 0)))
}

fn evaluate_on_versions(source: &impl ReadSource, compare: &pb::Compare, versions: &[Version]) -> Result<bool, Error> {
    let target = CompareTarget::try_from(compare.target).ok();
    let field = match target {
        Some(CompareTarget::Version) => |version: &Version| version.version,
        Some(CompareTarget::Create) => |version: &Version| version.created,
        Some(CompareTarget::Mod) => |version: &Version| version.modified.main,
        Some(CompareTarget::Value | CompareTarget::Lease) => return evaluate_on_rows(source, compare, versions),
        None => |_: &Version| 0,
    };
    Ok(versions.iter().all(|version| matches(compare, compare_number(compare, target, field(version)))))
}

/// Evaluates a value or lease compare. It reads the backend, because the index stores neither field.
fn evaluate_on_rows(source: &impl ReadSource, compare: &pb::Compare, versions: &[Version]) -> Result<bool, Error> {
    let target = CompareTarget::try_from(compare.target).ok();
    let revisions: Vec<_> = versions.iter().map(|version| version.modified).collect();
    for row in source.rows(&revisions)? {
        let pair = KeyValueRef::parse(&row).ok_or_else(|| Error::Corrupt("a key's row cannot be read".to_owned()))?;
        let ordering = match (target, &compare.target_union) {
            (Some(CompareTarget::Value), Some(TargetUnion::Value(value))) => pair.value.cmp(value),
            (Some(CompareTarget::Value), _) => pair.value.cmp(&[]),
            _ => compare_number(compare, target, pair.lease),
        };
        if !matches(compare, ordering) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Compares `field` with the request's operand. An operand for a different target counts as 0.
fn compare_number(compare: &pb::Compare, target: Option<CompareTarget>, field: i64) -> Ordering {
    let operand = match (target, &compare.target_union) {
        (Some(CompareTarget::Version), Some(TargetUnion::Version(operand)))
        | (Some(CompareTarget::Create), Some(TargetUnion::CreateRevision(operand)))
        | (Some(CompareTarget::Mod), Some(TargetUnion::ModRevision(operand)))
        | (Some(CompareTarget::Lease), Some(TargetUnion::Lease(operand))) => *operand,
        (None, _) => return Ordering::Equal,
        _ => 0,
    };
    field.cmp(&operand)
}

fn matches(compare: &pb::Compare, ordering: Ordering) -> bool {
    match CompareResult::try_from(compare.result) {
        Ok(CompareResult::Equal) => ordering.is_eq(),
        Ok(CompareResult::NotEqual) => ordering.is_ne(),
        Ok(CompareResult::Greater) => ordering.is_gt(),
        Ok(CompareResult::Less) => ordering.is_lt(),
        // As in etcd, an unknown kind of compare always holds.
        Err(_) => true,
    }
}
