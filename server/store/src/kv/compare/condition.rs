//! etcd's rules for comparing one key.

use quorate_proto::served::etcdserverpb::{
    self as pb,
    compare::{CompareResult, CompareTarget, TargetUnion},
};

use crate::kv::{index::Version, row::KeyValueRef};

/// A compare without its range and operand. `None` stands for a number that the protocol doesn't define.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Condition {
    target: Option<CompareTarget>,
    result: Option<CompareResult>,
}

/// Either side of a compare.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Operand<'a> {
    Number(i64),
    Value(&'a [u8]),
}

impl Condition {
    /// An operand for a different target counts as 0, or as empty.
    pub fn parse(compare: &pb::Compare) -> (Self, Operand<'_>) {
        let target = CompareTarget::try_from(compare.target).ok();
        let operand = match (target, &compare.target_union) {
            (Some(CompareTarget::Version), Some(TargetUnion::Version(number)))
            | (Some(CompareTarget::Create), Some(TargetUnion::CreateRevision(number)))
            | (Some(CompareTarget::Mod), Some(TargetUnion::ModRevision(number)))
            | (Some(CompareTarget::Lease), Some(TargetUnion::Lease(number))) => Operand::Number(*number),
            (Some(CompareTarget::Value), Some(TargetUnion::Value(value))) => Operand::Value(value),
            (Some(CompareTarget::Value), _) => Operand::Value(&[]),
            _ => Operand::Number(0),
        };
        (Self { target, result: CompareResult::try_from(compare.result).ok() }, operand)
    }

    /// The index has neither values nor leases.
    pub fn needs_row(self) -> bool {
        matches!(self.target, Some(CompareTarget::Value | CompareTarget::Lease))
    }

    /// Returns the compared field of a key. An unknown target equals its operand.
    pub fn field<'a>(self, version: &Version, row: &KeyValueRef<'a>) -> Operand<'a> {
        match self.target {
            Some(CompareTarget::Version) => Operand::Number(version.version),
            Some(CompareTarget::Create) => Operand::Number(version.created),
            Some(CompareTarget::Mod) => Operand::Number(version.modified.main),
            Some(CompareTarget::Lease) => Operand::Number(row.lease),
            Some(CompareTarget::Value) => Operand::Value(row.value),
            None => Operand::Number(0),
        }
    }

    pub fn holds(self, field: Operand<'_>, operand: Operand<'_>) -> bool {
        match self.result {
            Some(CompareResult::Equal) => field == operand,
            Some(CompareResult::NotEqual) => field != operand,
            Some(CompareResult::Greater) => field > operand,
            Some(CompareResult::Less) => field < operand,
            None => true,
        }
    }

    /// In a range without keys, all numbers count as 0. A compare of the value fails, even with an empty value.
    pub fn holds_without_keys(self, operand: Operand<'_>) -> bool {
        self.target != Some(CompareTarget::Value) && self.holds(Operand::Number(0), operand)
    }
}
