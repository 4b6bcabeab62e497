//! Fuzz target for etcdctl's `txn` syntax and quoted strings.

use quorate_client::failure::Failure;
use quorate_client::go;
use quorate_ctl::command::kv::txn::{parse_compare, parse_operation};

use crate::{Verdict, rejected};

/// Fuzzes a line of `etcdctl txn` input. Also checks that any bytes round-trip through quoting.
pub fn line(input: &[u8]) -> Verdict {
    assert_eq!(go::unquote_prefix(&go::quote(input)), Ok((input.to_vec(), "")));
    let Ok(line) = str::from_utf8(input) else { return Verdict::Rejected };
    let verdict = |read: Result<(), Failure>| match read {
        Ok(()) => Verdict::Accepted,
        Err(failure) => rejected(failure.message()),
    };
    verdict(parse_compare(line).map(drop)).or(verdict(parse_operation(line).map(drop)))
}
