//! The `ETCDCTL_*` environment variables, which set global flags.

use std::ffi::OsString;

use clap::{ArgAction, Command};
use quorate_client::failure::{ExitKind, Failure};
use quorate_client::log;
use quorate_client::output::Json;
use quorate_format::secret;

use crate::command_line::Line;

const PREFIX: &str = "ETCDCTL_";

/// Variables with the prefix that aren't flags and cause no warning. The first selected an API version in old releases
/// of etcd, and is still set on many systems. The others belong to `watch`.
const KNOWN: [&str; 3] = ["ETCDCTL_API", "ETCDCTL_WATCH_KEY", "ETCDCTL_WATCH_RANGE_END"];

/// Warnings and conflicts from environment variables. They are reported once the command has validated its arguments.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Remarks {
    /// A variable whose flag is also on the command line.
    conflict: Option<String>,
    /// Ignored variables, as (reason, variable).
    ignored: Vec<(&'static str, String)>,
}

impl Remarks {
    /// Prints a warning for each ignored variable. Returns an error for a conflict.
    pub fn print(self) -> Result<(), Failure> {
        let field = |text: String| vec![("environment-variable", Json::from(text))];
        for (why, variable) in self.ignored {
            log::warn(why, field(variable));
        }
        let Some(variable) = self.conflict else { return Ok(()) };
        log::line(
            "fatal",
            "conflicting environment variable is shadowed by corresponding command-line flag (either unset environment variable or \
             disable flag))",
            field(variable),
        );
        Err(Failure::silent(ExitKind::Error))
    }
}

/// Adds the variables to the command line as flags. Skips those whose flag is already given or whose value is invalid.
pub fn add(program: &Command, line: &mut Line, variables: impl Iterator<Item = (OsString, OsString)>) -> Remarks {
    let flags: Vec<&str> = line.inherited_flags(program).filter_map(clap::Arg::get_long).collect();
    let mut remarks = Remarks::default();
    let mut variables: Vec<_> = variables.filter_map(|(name, value)| Some((name.into_string().ok()?, value))).collect();
    variables.sort();
    for (name, value) in variables.into_iter().filter(|(name, _)| name.starts_with(PREFIX)) {
        let flag = flags.iter().find(|flag| variable(flag) == name);
        match flag {
            None if KNOWN.contains(&name.as_str()) => {}
            None => {
                let text = format!("{name}={}", secret::setting(&name, &value.to_string_lossy()));
                remarks.ignored.push(("unrecognized environment variable", text));
            }
            Some(flag) if line.has(flag) => {
                remarks.conflict.get_or_insert(name);
            }
            Some(_) if value.is_empty() => {}
            Some(flag) => {
                if let Err(reason) = line.set(program, flag, value) {
                    remarks.ignored.push(("invalid environment variable", format!("{name}: {reason}")));
                }
            }
        }
    }
    remarks
}

/// Formats the global flags as environment variables for `--debug`, with secrets redacted.
pub fn settings(program: &Command, line: &Line) -> Vec<String> {
    let mut settings: Vec<String> = line
        .inherited_flags(program)
        .map(|flag| {
            let name = flag.get_long().unwrap_or_default();
            let values = line.values_of(flag).into_iter().map(|value| secret::setting(name, &value.to_string_lossy()));
            let mut values: Vec<String> = values.collect();
            let value = match flag.get_action() {
                ArgAction::Append => format!("[{}]", values.join(",")),
                _ => values.pop().unwrap_or_default(),
            };
            format!("{}={value}", variable(name))
        })
        .collect();
    settings.sort();
    settings
}

fn variable(flag: &str) -> String {
    format!("{PREFIX}{}", flag.to_uppercase().replace('-', "_"))
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory, Parser};
    use quorate_client::globals::Globals;

    use super::*;
    use crate::command_line::{self, Read};

    #[derive(Parser)]
    struct Program {
        #[command(flatten)]
        globals: Globals,
        #[command(subcommand)]
        command: Anything,
    }

    #[derive(clap::Subcommand)]
    enum Anything {
        Get,
    }

    /// Returns the flags that result from `get` with these flags and variables.
    fn with(flags: &str, variables: &[(&str, &str)]) -> (Globals, Remarks, Vec<String>) {
        let program = command_line::define(Program::command());
        let words = format!("get {flags}").split_whitespace().map(OsString::from).collect();
        let Ok(Read::Line(mut line)) = Line::read(&program, words) else { panic!("{flags} can't be read") };
        let remarks = add(&program, &mut line, variables.iter().map(|(name, value)| (name.into(), value.into())));
        let Program { globals, command: Anything::Get } = line.parse(&program).unwrap();
        (globals, remarks, settings(&program, &line))
    }

    #[test]
    fn env_variable_sets_flag_and_conflicts_with_explicit_flag() {
        let (globals, remarks, _) =
            with("", &[("ETCDCTL_ENDPOINTS", "a:1,b:2"), ("ETCDCTL_HEX", ""), ("ETCDCTL_API", "2")]);
        assert_eq!((globals.endpoint_list().len(), globals.hex, remarks), (2, false, Remarks::default()));
        let (_, remarks, _) = with("--hex", &[("ETCDCTL_HEX", "")]);
        assert_eq!(remarks.conflict.as_deref(), Some("ETCDCTL_HEX"));
    }

    #[test]
    fn invalid_or_unknown_env_variables_are_ignored_with_warning() {
        let (globals, remarks, _) = with("", &[("ETCDCTL_HEX", "maybe"), ("ETCDCTL_X", "1"), ("OTHER", "2")]);
        assert!(!globals.hex);
        assert!(
            matches!(remarks.ignored.as_slice(), [(_, hex), (_, x)] if hex.starts_with("ETCDCTL_HEX: ") && x == "ETCDCTL_X=1")
        );
        let (_, remarks, _) = with("", &[("ETCDCTL_PASSWORT", "hush")]);
        assert!(matches!(remarks.ignored.as_slice(), [(_, variable)] if variable == "ETCDCTL_PASSWORT=***"));
    }

    #[test]
    fn debug_output_redacts_secrets() {
        let flags = "--user=root:hush --password hush --auth-jwt-token=hush --hex";
        let (_, _, settings) = with(flags, &[("ETCDCTL_ENDPOINTS", "a,http://me:hush@b")]);
        for line in [
            "ETCDCTL_USER=root:***",
            "ETCDCTL_HEX=true",
            "ETCDCTL_ENDPOINTS=[a,http://***@b]",
            "ETCDCTL_DIAL_TIMEOUT=2s",
        ] {
            assert!(settings.iter().any(|shown| shown == line), "{line} in {settings:?}");
        }
        assert!(!settings.concat().contains("hush"), "{settings:?}");
    }
}
