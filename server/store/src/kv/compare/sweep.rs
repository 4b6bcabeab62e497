//! Evaluates any number of compares in one pass over their keys.
//!
//! Nested transactions can have 100,000 compares, each of all keys. One pass for each would stop every member for hours,
//! and again in a replay.

use std::collections::{BTreeMap, BTreeSet};

use quorate_proto::served::etcdserverpb as pb;

use super::condition::{Condition, Operand};
use crate::error::Error;
use crate::kv::index::{KeyRange, Version};
use crate::kv::{ReadSource, row::KeyValueRef, visit_page};

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Bound {
    Start,
    End,
}

struct Sweep<'a> {
    compares: &'a [&'a pb::Compare],
    results: Vec<bool>,
    /// The operands and positions of the compares that cover the current key, and have held so far.
    open: BTreeMap<Condition, BTreeSet<(Operand<'a>, usize)>>,
    /// The positions of the open compares that have met no key yet.
    without_keys: BTreeSet<usize>,
}

pub(super) fn evaluate(source: &impl ReadSource, compares: &[&pb::Compare]) -> Result<Vec<bool>, Error> {
    let parsed = compares.iter().map(|compare| Condition::parse(compare));
    let results = parsed.map(|(condition, operand)| condition.holds_without_keys(operand)).collect();
    let mut sweep = Sweep { compares, results, open: BTreeMap::new(), without_keys: BTreeSet::new() };
    let mut bounds = sorted_bounds(compares).into_iter().peekable();
    while let Some((key, bound, at)) = bounds.next() {
        match bound {
            Bound::Start => sweep.start(at),
            Bound::End => sweep.end(at),
        }
        let rest = KeyRange::new(&key, &[0]);
        sweep.visit(source, if let Some((next, ..)) = bounds.peek() { rest.before(next) } else { rest })?;
    }
    Ok(sweep.results)
}

/// Returns the inclusive starts and exclusive ends of the ranges, each with the position of its compare.
fn sorted_bounds(compares: &[&pb::Compare]) -> Vec<(Vec<u8>, Bound, usize)> {
    let mut bounds = Vec::with_capacity(2 * compares.len());
    for (at, pb::Compare { key, range_end, .. }) in compares.iter().enumerate() {
        bounds.push((key.to_vec(), Bound::Start, at));
        match &range_end[..] {
            [0] => {}
            [] => bounds.push(([key, &[0][..]].concat(), Bound::End, at)),
            end => bounds.push((end.max(key).to_vec(), Bound::End, at)),
        }
    }
    bounds.sort_unstable();
    bounds
}

impl Sweep<'_> {
    fn start(&mut self, at: usize) {
        let (condition, operand) = Condition::parse(self.compares[at]);
        self.open.entry(condition).or_default().insert((operand, at));
        self.without_keys.insert(at);
    }

    fn end(&mut self, at: usize) {
        let (condition, operand) = Condition::parse(self.compares[at]);
        let operands = self.open.entry(condition).or_default();
        operands.remove(&(operand, at));
        if operands.is_empty() {
            self.open.remove(&condition);
        }
        self.without_keys.remove(&at);
    }

    /// Checks the keys of a range in which no compare starts or ends.
    fn visit(&mut self, source: &impl ReadSource, range: KeyRange) -> Result<(), Error> {
        let mut rest = Some(range);
        while let Some(range) = rest.filter(|range| !range.is_empty() && !self.open.is_empty()) {
            let mut versions = Vec::new();
            rest = source.with_index(|index, at| visit_page(index, &range, at, |_, version| versions.push(version)))?;
            let rows = if self.open.keys().any(|condition| condition.needs_row()) {
                source.rows(&versions.iter().map(|version| version.modified).collect::<Vec<_>>())?
            } else {
                Vec::new()
            };
            for (at, version) in versions.iter().enumerate() {
                self.check(version, &super::parse(rows.get(at))?);
            }
        }
        Ok(())
    }

    fn check(&mut self, version: &Version, row: &KeyValueRef<'_>) {
        while let Some(at) = self.without_keys.pop_first() {
            self.results[at] = true;
        }
        while let Some(at) = self.find_failed(version, row) {
            self.results[at] = false;
            self.end(at);
        }
    }

    /// If a key fails any compare, it fails one with the lowest operand, the highest one, or an equal one.
    fn find_failed(&self, version: &Version, row: &KeyValueRef<'_>) -> Option<usize> {
        self.open.iter().find_map(|(condition, operands)| {
            let field = condition.field(version, row);
            let candidates = [operands.first(), operands.last(), operands.range((field, 0)..).next()];
            let (_, at) = candidates.into_iter().flatten().find(|(operand, _)| !condition.holds(field, *operand))?;
            Some(*at)
        })
    }
}
