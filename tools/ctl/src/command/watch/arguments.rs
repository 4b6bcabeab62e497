//! Finds the key to watch in the command line, in a line of standard input, or in the environment.

use std::env;
use std::ffi::{OsStr, OsString};

use bytes::Bytes;
use clap::Parser;
use quorate_client::go;
use quorate_client::key_range::to_bytes;

use super::Options;
use crate::command_line::CommandLine;

pub(super) const SEPARATOR_ALONE: &str = "bad number of arguments (found separator --, but no commands)";
const BAD_ARG_COUNT: &str = "bad number of arguments";
const CONFLICT: &str = "bad number of arguments (found conflicting environment key)";

/// The key or range to watch.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct WatchTarget {
    pub key: Bytes,
    pub range_end: Option<Bytes>,
}

/// The variables `ETCDCTL_WATCH_KEY` and `ETCDCTL_WATCH_RANGE_END`.
pub(super) struct Environment {
    pub key: Option<OsString>,
    range_end: Option<OsString>,
}

impl Environment {
    pub(super) fn read() -> Result<Self, String> {
        let variable = |name| env::var_os(name).filter(|value| !value.is_empty());
        Self::new(variable("ETCDCTL_WATCH_KEY"), variable("ETCDCTL_WATCH_RANGE_END"))
    }

    fn new(key: Option<OsString>, range_end: Option<OsString>) -> Result<Self, String> {
        match (&key, &range_end) {
            (None, Some(end)) => {
                let end = go::quote(&to_bytes(end));
                Err(format!("ETCDCTL_WATCH_KEY is empty but got ETCDCTL_WATCH_RANGE_END={end}"))
            }
            _ => Ok(Self { key, range_end }),
        }
    }
}

/// Returns the target from the arguments or the environment. Returns an error if both have one.
pub(super) fn target(args: &[OsString], environment: &Environment) -> Result<WatchTarget, &'static str> {
    let to_target = |key: &OsStr, end: Option<&OsString>| WatchTarget {
        key: to_bytes(key),
        range_end: end.map(|end| to_bytes(end)),
    };
    match (args, &environment.key) {
        ([], Some(key)) => Ok(to_target(key, environment.range_end.as_ref())),
        ([], None) => Err(BAD_ARG_COUNT),
        (_, Some(_)) => Err(CONFLICT),
        ([key, end], None) => Ok(to_target(key, Some(end))),
        // Like etcd's etcdctl, ignores all words after the first if there are more than two.
        ([key, ..], None) => Ok(to_target(key, None)),
    }
}

/// A `watch …` line of standard input.
#[derive(Debug, Parser)]
pub(super) struct Request {
    #[command(flatten)]
    pub options: Options,
    pub args: Vec<OsString>,
    #[arg(last = true)]
    pub exec: Vec<OsString>,
}

/// Parses the words of a line. The first is `watch`.
pub(super) fn parse_line(words: Vec<OsString>) -> Result<Request, String> {
    if words.iter().position(|word| word == "--").is_some_and(|at| at + 1 == words.len()) {
        return Err(SEPARATOR_ALONE.to_owned());
    }
    CommandLine::read_input(words.into_iter().skip(1).collect()).map_err(|error| error.message)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(line: &str) -> Vec<OsString> {
        line.split(' ').filter(|word| !word.is_empty()).map(OsString::from).collect()
    }

    fn environment(key: &str) -> Environment {
        Environment::new(Some(OsString::from(key)).filter(|key| !key.is_empty()), None).unwrap()
    }

    #[test]
    fn watch_key_comes_from_arguments_or_environment_not_both() {
        let key = |text: &'static str| WatchTarget { key: Bytes::from_static(text.as_bytes()), range_end: None };
        assert_eq!(target(&words("a"), &environment("")), Ok(key("a")));
        assert_eq!(target(&[], &environment("e")), Ok(key("e")));
        assert_eq!(target(&[], &environment("")), Err(BAD_ARG_COUNT));
        assert_eq!(target(&words("a"), &environment("e")), Err(CONFLICT));
        assert_eq!(target(&words("a b c"), &environment("")), Ok(key("a")));
    }

    #[test]
    fn range_end_variable_without_key_variable_is_rejected() {
        let error = Environment::new(None, Some("z".into())).err().unwrap();
        assert_eq!(error, r#"ETCDCTL_WATCH_KEY is empty but got ETCDCTL_WATCH_RANGE_END="z""#);
    }

    #[test]
    fn interactive_line_accepts_interleaved_flags_and_exec_command() {
        let Request { options, args, exec } = parse_line(words("watch a --rev 3 b --prev-kv -- echo --rev")).unwrap();
        assert_eq!((options.rev, options.prev_kv, options.prefix), (3, true, false));
        assert_eq!(args, ["a", "b"]);
        assert_eq!(exec, ["echo", "--rev"]);
        assert!(parse_line(words("watch a --")).is_err());
        assert_eq!(parse_line(words("watch -- --")).unwrap().exec, ["--"]);
        assert_eq!(parse_line(words("watch a --nope")).unwrap_err(), "unknown flag: --nope");
    }
}
