//! Command-line parser with the rules of Go's `flag` package. `-x` and `--x` are equal. A value follows after `=` or as
//! the next argument; booleans take a value only after `=`. The first argument that isn't a flag ends the flags.

use quorate_format::secret;

use super::flag_values::{FlagValues, lookup};
use crate::flag::table::{self, Kind};
use crate::flag::value::Value;

/// Reason why parsing stopped early.
#[derive(Debug, PartialEq, Eq)]
pub enum EarlyExit {
    /// `-h`, `-help` or `--help` was given.
    Help,
    /// Usage error, with Go's message.
    Usage(String),
}

/// Parses the flags, and returns them with the first positional argument, if there is one.
pub fn parse(args: &[String]) -> Result<(FlagValues, Option<String>), EarlyExit> {
    let mut given = FlagValues::default();
    let mut rest = args.iter();
    while let Some(arg) = rest.next() {
        let Some(body) = arg.strip_prefix('-').filter(|body| !body.is_empty()) else {
            return Ok((given, Some(arg.clone())));
        };
        if body == "-" {
            return Ok((given, rest.next().cloned()));
        }
        let body = body.strip_prefix('-').unwrap_or(body);
        if body.is_empty() || body.starts_with(['-', '=']) {
            return Err(EarlyExit::Usage(format!("bad flag syntax: {}", secret::arguments([arg]).concat())));
        }
        let (name, inline) = match body.split_once('=') {
            Some((name, value)) => (name, Some(value)),
            None => (body, None),
        };
        let Some((name, kind)) = lookup(name) else {
            return Err(match name {
                "h" | "help" => EarlyExit::Help,
                _ => EarlyExit::Usage(format!("flag provided but not defined: -{name}")),
            });
        };
        let value = match (inline, kind) {
            (None, Kind::Bool) => Value::Bool(true),
            (Some(text), Kind::Bool) => table::parse(kind, text)
                .map_err(|reason| EarlyExit::Usage(format!("invalid boolean value {text:?} for -{name}: {reason}")))?,
            (inline, _) => {
                let text = match inline {
                    Some(text) => text,
                    None => rest.next().ok_or_else(|| EarlyExit::Usage(format!("flag needs an argument: -{name}")))?,
                };
                table::parse(kind, text)
                    .map_err(|reason| EarlyExit::Usage(format!("invalid value {text:?} for flag -{name}: {reason}")))?
            }
        };
        given.insert(name, value);
    }
    Ok((given, None))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(args: &[&str]) -> Result<(FlagValues, Option<String>), EarlyExit> {
        parse(&args.iter().map(|arg| (*arg).to_owned()).collect::<Vec<_>>())
    }

    #[test]
    fn flag_value_follows_equals_sign_or_space() {
        for args in [["--name=a", "-pre-vote=false"].as_slice(), &["-name", "a", "--pre-vote=F"]] {
            let (given, positional) = check(args).unwrap();
            assert_eq!(given.get("name"), Some(&Value::Text("a".to_owned())));
            assert_eq!(given.get("pre-vote"), Some(&Value::Bool(false)));
            assert_eq!(positional, None);
        }
    }

    #[test]
    fn boolean_flag_does_not_consume_next_argument() {
        let (given, positional) = check(&["--pre-vote", "false", "--name", "a"]).unwrap();
        assert_eq!(given.get("pre-vote"), Some(&Value::Bool(true)));
        assert_eq!(positional.as_deref(), Some("false"));
        assert!(!given.contains("name"));
    }

    #[test]
    fn double_dash_ends_flag_parsing() {
        assert_eq!(check(&["--", "--name"]).unwrap().1.as_deref(), Some("--name"));
        assert_eq!(check(&["--"]).unwrap().1, None);
        assert_eq!(check(&["-"]).unwrap().1.as_deref(), Some("-"));
    }

    #[test]
    fn repeated_flag_overrides_but_feature_gates_accumulate() {
        let (given, _) =
            check(&["--name=a", "--name=b", "--feature-gates=AllAlpha=true", "--feature-gates", "AllBeta=true"])
                .unwrap();
        assert_eq!(given.get("name"), Some(&Value::Text("b".to_owned())));
        assert_eq!(given.get("feature-gates"), Some(&Value::Text("AllAlpha=true,AllBeta=true".to_owned())));
    }

    #[test]
    fn parse_errors_match_go_flag_package() {
        for (args, message) in [
            (["--foo"].as_slice(), "flag provided but not defined: -foo"),
            (&["---name"], "bad flag syntax: ---name"),
            (&["--=x"], "bad flag syntax: --=x"),
            (&["--name"], "flag needs an argument: -name"),
            (&["--heartbeat-interval=-1"], r#"invalid value "-1" for flag -heartbeat-interval: parse error"#),
            (&["--corrupt-check-time", "5"], r#"invalid value "5" for flag -corrupt-check-time: parse error"#),
            (
                &["--feature-gates=Nope=true"],
                r#"invalid value "Nope=true" for flag -feature-gates: unrecognized feature gate: Nope"#,
            ),
            (&["--pre-vote=maybe"], r#"invalid boolean value "maybe" for -pre-vote: parse error"#),
            (&["--initial-cluster-state=old"], r#"invalid value "old" for flag -initial-cluster-state: invalid value"#),
            (
                &["--max-concurrent-streams=4294967296"],
                r#"invalid value "4294967296" for flag -max-concurrent-streams: value out of range"#,
            ),
            (
                &["--listen-client-urls=localhost:1"],
                r#"invalid value "localhost:1" for flag -listen-client-urls: URL scheme must be http, https, unix, or unixs: localhost:1"#,
            ),
        ] {
            assert_eq!(check(args).unwrap_err(), EarlyExit::Usage(message.to_owned()));
        }
        assert_eq!(check(&["-h"]).unwrap_err(), EarlyExit::Help);
        assert_eq!(check(&["--name", "x", "--help"]).unwrap_err(), EarlyExit::Help);
    }
}
