//! `etcdctl txn`

use std::io::{self, BufRead};

use bytes::Bytes;
use clap::{Parser, Subcommand};
use quorate_client::failure::{ExitKind, Failure};
use quorate_client::go;
use quorate_client::output::write_line;
use quorate_proto::etcdserverpb::compare::{CompareResult, TargetUnion};
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::{Compare, RequestOp, TxnRequest};
use quorate_rpc::txn::compare;

use super::del::Del;
use super::get::Get;
use super::put::Put;
use crate::command::{Setup, line};
use crate::command_line::CommandLine;

/// Processes all the requests from standard input in one transaction
///
/// There are three lists, each ended by an empty line: comparisons such as `mod("key") > "0"`, the requests (get, put,
/// del) to run if all comparisons are true, and the requests to run otherwise.
#[derive(clap::Args, Clone, Debug)]
pub(crate) struct Txn {
    /// Prompt for each list
    #[arg(long, short = 'i')]
    interactive: bool,
    #[arg(hide = true)]
    args: Vec<String>,
}

/// One request line of the success or failure list.
#[derive(Parser)]
struct Operation {
    #[command(subcommand)]
    operation: OperationKind,
}

#[derive(Subcommand)]
enum OperationKind {
    Get(Get),
    Put(Put),
    Del(Del),
}

impl Txn {
    pub(crate) async fn run(self, setup: Setup) -> Result<(), Failure> {
        if !self.args.is_empty() {
            return Err(Failure::bad_args("txn command does not accept argument"));
        }
        let (session, mut client) = setup.open().await?;
        let mut input = io::stdin().lock();
        self.prompt("compares:")?;
        let compare = read_list(&mut input, parse_compare)?;
        self.prompt("success requests (get, put, del):")?;
        let success = read_list(&mut input, parse_operation)?;
        self.prompt("failure requests (get, put, del):")?;
        let failure = read_list(&mut input, parse_operation)?;
        session.output.print(&client.call(TxnRequest { compare, success, failure }).await?)
    }

    fn prompt(&self, text: &str) -> Result<(), Failure> {
        if self.interactive { write_line(text) } else { Ok(()) }
    }
}

fn invalid(text: String) -> Failure {
    Failure::new(ExitKind::InvalidInput, text)
}

/// Reads lines up to an empty one. Returns an error if the input ends before that, because the list may be incomplete.
fn read_list<T>(input: &mut impl BufRead, parse: impl Fn(&str) -> Result<T, Failure>) -> Result<Vec<T>, Failure> {
    let mut list = Vec::new();
    loop {
        let mut line = String::new();
        let length = input.read_line(&mut line).map_err(|error| invalid(error.to_string()))?;
        if length == 0 || !line.ends_with('\n') {
            return Err(invalid("EOF".to_owned()));
        }
        match line.trim_ascii() {
            "" => return Ok(list),
            line => list.push(parse(line)?),
        }
    }
}

pub fn parse_operation(line: &str) -> Result<RequestOp, Failure> {
    let words = line::split_words(line)?;
    if words.len() < 2 {
        return Err(invalid(format!("invalid txn compare request: {line}")));
    }
    let operation: Operation = CommandLine::read_input(words).map_err(|error| {
        if let Some(usage) = error.usage {
            eprintln!("{usage}");
        }
        invalid(format!("invalid txn request: {line}"))
    })?;
    let request = match operation.operation {
        OperationKind::Get(get) => Request::RequestRange(get.request()?),
        // Standard input contains the rest of the transaction, not a value.
        OperationKind::Put(put) => Request::RequestPut(put.request(|| None)?),
        OperationKind::Del(del) => Request::RequestDeleteRange(del.request()?),
    };
    Ok(RequestOp { request: Some(request) })
}

/// The parts of `"key") operator "value"` that could be parsed.
#[derive(Default)]
struct Operands<'a> {
    key: Vec<u8>,
    operator: &'a str,
    value: Vec<u8>,
}

impl<'a> Operands<'a> {
    /// Parses `text`. Returns `None` at the first part that is missing or surplus, and keeps the parts before it.
    fn read(&mut self, text: &'a str) -> Option<()> {
        let (key, rest) = go::unquote_prefix(text.trim_start()).ok()?;
        self.key = key;
        let rest = rest.strip_prefix(')')?.trim_start();
        let (operator, rest) = rest.split_once(char::is_whitespace).unwrap_or((rest, ""));
        self.operator = operator;
        let (value, surplus) = go::unquote_prefix(rest.trim_start()).ok()?;
        self.value = value;
        surplus.is_empty().then_some(())
    }
}

/// Parses `target("key") operator "value"`.
pub fn parse_compare(line: &str) -> Result<Compare, Failure> {
    let (target, rest) = line.split_once('(').ok_or_else(|| invalid(format!("malformed comparison: {line}")))?;
    let mut operands = Operands::default();
    let is_complete = operands.read(rest).is_some();
    let Operands { key, operator, value } = operands;
    if !is_complete {
        let (key, value) = (go::quote(&key), go::quote(&value));
        return Err(invalid(format!("malformed comparison: {line}; got {target}({key}) {operator} {value}")));
    }

    let result = match operator {
        "=" => CompareResult::Equal,
        "!=" => CompareResult::NotEqual,
        ">" => CompareResult::Greater,
        "<" => CompareResult::Less,
        _ => {
            let expected = "expecting =, !=, > or <";
            return Err(invalid(format!("malformed comparison: {line} (unknown operator {operator}, {expected})")));
        }
    };
    let number = |base| {
        let text = String::from_utf8_lossy(&value);
        go::parse_int(&text, base).map_err(|_| invalid(format!("invalid txn compare request: {line}")))
    };
    let wanted = match target {
        "ver" | "version" => TargetUnion::Version(number(10)?),
        "c" | "create" => TargetUnion::CreateRevision(number(10)?),
        "m" | "mod" => TargetUnion::ModRevision(number(10)?),
        "val" | "value" => TargetUnion::Value(Bytes::from(value)),
        "lease" => TargetUnion::Lease(number(16)?),
        _ => return Err(invalid(format!("malformed comparison: {line} (unknown target {target})"))),
    };
    Ok(compare(&Bytes::from(key), result, wanted))
}

#[cfg(test)]
mod tests {
    use quorate_proto::etcdserverpb::compare::CompareTarget;

    use super::*;

    #[test]
    fn compare_parses_target_operator_and_value() {
        let compare = parse_compare(r#"mod("k\x00") > "7""#).unwrap();
        assert_eq!(compare.key, b"k\0".as_slice());
        assert_eq!(compare.result(), CompareResult::Greater);
        assert_eq!(compare.target(), CompareTarget::Mod);
        assert_eq!(compare.target_union, Some(TargetUnion::ModRevision(7)));
        let lease = parse_compare(r#"lease("k") = "ff""#).unwrap();
        assert_eq!(lease.target_union, Some(TargetUnion::Lease(255)));
    }

    #[test]
    fn malformed_compare_error_quotes_input_line() {
        for line in
            [r#"ver("a" > "0""#, "ver", r#"ver("a") ? "0""#, r#"what("a") = "0""#, r#"ver("a") = "x""#, r#"ver("a")"#]
        {
            let failure = parse_compare(line).unwrap_err();
            assert_eq!(failure.exit(), ExitKind::InvalidInput);
            assert!(failure.message().contains(line), "{}", failure.message());
        }
    }

    #[test]
    fn txn_requests_accept_same_flags_as_commands() {
        let put = parse_operation(r#"put key1 "a b" --lease=10"#).unwrap();
        let Some(Request::RequestPut(put)) = put.request else { panic!() };
        assert_eq!((&*put.key, &*put.value, put.lease), (b"key1".as_slice(), b"a b".as_slice(), 16));
        let get = parse_operation("get --prefix k").unwrap();
        let Some(Request::RequestRange(get)) = get.request else { panic!() };
        assert_eq!(get.range_end, b"l".as_slice());
        for line in ["get", "put k", "move k", "get k --foo"] {
            assert!(parse_operation(line).is_err(), "{line}");
        }
    }

    #[test]
    fn surplus_words_are_refused() {
        for line in [r#"put j {"a": 1}"#, r#"put k "a"b"#, "get a b c", "del a b c"] {
            assert!(parse_operation(line).is_err(), "{line}");
        }
        assert!(parse_compare(r#"value("a") = "1" and value("b") = "2""#).is_err());
    }

    #[test]
    fn txn_list_without_terminating_blank_line_is_rejected() {
        let mut input = "get a\nget b".as_bytes();
        assert!(read_list(&mut input, parse_operation).is_err());
        let mut input = "get a\n  \nrest".as_bytes();
        assert_eq!(read_list(&mut input, parse_operation).unwrap().len(), 1);
        assert_eq!(input, b"rest");
    }
}
