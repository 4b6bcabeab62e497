//! Evaluates the compares of a transaction. A compare must hold for every key in its range.

mod condition;
mod sweep;

use bytes::Bytes;
use quorate_proto::served::etcdserverpb as pb;

use self::condition::Condition;
use super::ReadSource;
use super::row::{KeyValueRef, parse_row};
use crate::error::Error;

/// Up to this many compares of single keys are looked up one by one, which is faster than sorting them.
const MAX_LOOKUPS: usize = 16;

/// Returns for each compare whether it holds.
pub(super) fn evaluate(source: &impl ReadSource, compares: &[&pb::Compare]) -> Result<Vec<bool>, Error> {
    if compares.len() <= MAX_LOOKUPS && compares.iter().all(|compare| compare.range_end.is_empty()) {
        compares.iter().map(|compare| look_up(source, compare)).collect()
    } else {
        sweep::evaluate(source, compares)
    }
}

fn look_up(source: &impl ReadSource, compare: &pb::Compare) -> Result<bool, Error> {
    let (condition, operand) = Condition::parse(compare);
    let Some(version) = source.with_index(|index, at| index.get(&compare.key, at.unwrap_or(i64::MAX)))? else {
        return Ok(condition.holds_without_keys(operand));
    };
    let rows = if condition.needs_row() { source.rows(&[version.modified])? } else { Vec::new() };
    Ok(condition.holds(condition.field(&version, &parse(rows.first())?), operand))
}

/// Parses a row, if one was needed.
fn parse(row: Option<&Bytes>) -> Result<KeyValueRef<'_>, Error> {
    row.map_or(Ok(KeyValueRef::default()), |row| parse_row(row))
}
