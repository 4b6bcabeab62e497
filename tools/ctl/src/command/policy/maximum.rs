//! The values of the flags that set or remove a maximum.

use std::num::NonZeroU32;

/// Removes a maximum in a flag, and stands for its absence in a table.
pub(super) const NONE: &str = "none";

#[derive(Clone, Copy, Debug)]
pub(super) struct Maximum(pub Option<u64>);

impl Maximum {
    pub fn parse_count(text: &str) -> Result<Self, &'static str> {
        (text != NONE).then(|| text.parse()).transpose().map(Self).map_err(|_| "expected a whole number, or none")
    }

    pub fn parse_size(text: &str) -> Result<Self, String> {
        (text != NONE).then(|| quorate_client::parse_size(text)).transpose().map(Self)
    }
}

/// Parses a user's limit. The API's 0 means no limit. The flag rejects it, because it reads like the opposite.
pub(super) fn parse_limit(text: &str) -> Result<u32, &'static str> {
    if text == NONE {
        return Ok(0);
    }
    text.parse().map(NonZeroU32::get).map_err(|_| "expected a number from 1 to 4294967295, or none")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limit_is_removed_by_none_but_not_by_zero() {
        assert_eq!(["none", "0", "5"].map(|text| parse_limit(text).ok()), [Some(0), None, Some(5)]);
    }
}
