//! Fuzz targets for the configuration: flags, environment variables, the config file and value syntax.

use std::collections::BTreeSet;
use std::fmt::{Debug, Display};
use std::net::IpAddr;

use quorate_config::flag::value::{format_nanoseconds, parse_duration, parse_int, parse_uint};
use quorate_config::{Command, Config, FeatureGates, Sources, Url};

use crate::{Verdict, rejected};

/// Fuzzes a whole configuration. The input has one argument or variable (`ETCD_…=…`) per line. After an empty line, it
/// has the content of the configuration file.
///
/// An error must fit on one line. Flags that are valid on the command line must be valid as variables, with the same
/// meaning.
pub fn sources(input: &[u8]) -> Verdict {
    let text = String::from_utf8_lossy(input);
    let (lines, file) = text.split_once("\n\n").unwrap_or((&text, ""));
    let (variables, args): (Vec<&str>, Vec<&str>) = lines.lines().partition(|line| line.starts_with("ETCD_"));
    let variables: Vec<_> = variables.iter().filter_map(|line| line.split_once('=')).collect();
    let is_command_line = variables.is_empty();
    let Some(config) = read(&args, variables, file) else { return Verdict::Rejected };
    for url in config.listen_client_urls.iter().chain(&config.advertise_peer_urls) {
        assert_eq!(Url::parse(url.as_str()).as_ref(), Ok(url));
    }
    if is_command_line && let Some(variables) = as_variables(&args) {
        let variables = variables.iter().map(|(name, value)| (name.as_str(), *value)).collect();
        assert_eq!(read(&[], variables, file).as_ref(), Some(&config));
    }
    Verdict::Accepted
}

/// Returns the configuration, or `None` if the server would exit instead of starting.
fn read(args: &[&str], variables: Vec<(&str, &str)>, file: &str) -> Option<Config> {
    let file = file.to_owned();
    let sources = Sources {
        args: args.iter().map(|arg| (*arg).to_owned()).collect(),
        env: variables.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
        read_file: Box::new(move |_| Ok(file.clone().into_bytes())),
        default_host: Box::new(|| Some(IpAddr::from([10, 1, 2, 3]))),
        exists: Box::new(|_| false),
    };
    match Command::read(&sources) {
        Command::Serve { config, .. } => Some(*config),
        Command::Print(output) => {
            assert!(!output.stdout.is_empty() || !output.stderr.is_empty());
            None
        }
        Command::Refuse { error, .. } => {
            let line = error.line();
            assert!(!line.is_empty() && !line.contains('\n'), "{line:?}");
            None
        }
    }
}

/// Returns the arguments as environment variables. Returns `None` if that's impossible, because a flag is repeated or
/// has no value after `=`.
fn as_variables<'a>(args: &[&'a str]) -> Option<Vec<(String, &'a str)>> {
    let mut seen = BTreeSet::new();
    let pairs = args.iter().map(|arg| {
        let (name, value) = arg.strip_prefix("--")?.split_once('=').filter(|(_, value)| !value.is_empty())?;
        let name = format!("ETCD_{}", name.to_ascii_uppercase().replace('-', "_"));
        seen.insert(name.clone()).then_some((name, value))
    });
    pairs.collect()
}

/// Fuzzes the parsers for URLs, durations, numbers and feature gates. Values must round-trip through formatting and
/// parsing.
pub fn values(input: &[u8]) -> Verdict {
    let Ok(text) = str::from_utf8(input) else { return Verdict::Rejected };
    check_round_trip(text, Url::parse, Url::to_string)
        .or(check_round_trip(text, parse_duration, |nanoseconds| format_nanoseconds(*nanoseconds)))
        .or(check_round_trip(text, parse_int, i64::to_string))
        .or(check_round_trip(text, parse_uint, u64::to_string))
        .or(FeatureGates::parse(text).map_or_else(rejected, |_| Verdict::Accepted))
}

fn check_round_trip<T: PartialEq + Debug, E: Display>(
    text: &str,
    read: impl Fn(&str) -> Result<T, E>,
    print: impl Fn(&T) -> String,
) -> Verdict {
    let value = match read(text) {
        Ok(value) => value,
        Err(error) => return rejected(error),
    };
    assert_eq!(read(&print(&value)).ok().as_ref(), Some(&value));
    Verdict::Accepted
}
