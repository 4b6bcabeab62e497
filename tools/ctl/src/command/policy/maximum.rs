//! The values of the flags that set or remove a maximum.

use std::num::NonZeroU32;

use quorate_client::failure::Failure;
use quorate_policy::{Edit, Kind, Maximum};

/// Removes a maximum in a flag, and stands for its absence in a table.
pub(super) const NONE: &str = "none";

#[derive(Clone, Copy, Debug)]
pub(super) struct Value(pub Option<u64>);

impl Value {
    pub fn parse_count(text: &str) -> Result<Self, &'static str> {
        (text != NONE).then(|| text.parse()).transpose().map(Self).map_err(|_| "expected a whole number, or none")
    }

    pub fn parse_size(text: &str) -> Result<Self, String> {
        (text != NONE).then(|| quorate_client::parse_size(text)).transpose().map(Self)
    }

    /// Parses a user's limit. It rejects 0, which the Policy service takes for no limit.
    pub fn parse_limit(text: &str) -> Result<Self, &'static str> {
        let value = (text != NONE).then(|| text.parse().map(|value: NonZeroU32| value.get().into())).transpose();
        value.map(Self).map_err(|_| "expected a number from 1 to 4294967295, or none")
    }
}

/// Returns the edit for the flags that were given.
pub(super) fn edit(kind: Kind, subject: &[u8], flags: &[(Maximum, Option<Value>)]) -> Result<Edit, Failure> {
    if flags.iter().all(|(_, value)| value.is_none()) {
        let (command, names) =
            (kind.as_str_name().to_lowercase(), Vec::from_iter(Maximum::all(kind).map(Maximum::name)));
        return Err(Failure::bad_args(format!("{command} set needs one of --{}", names.join(", --"))));
    }
    let values = flags.iter().filter_map(|&(maximum, value)| Some((maximum, value?.0)));
    Ok(quorate_policy::edit(kind, subject.to_vec().into(), values))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limit_is_removed_by_none_but_not_by_zero() {
        assert_eq!(
            ["none", "0", "5"].map(|text| Some(Value::parse_limit(text).ok()?.0)),
            [Some(None), None, Some(Some(5))]
        );
    }
}
