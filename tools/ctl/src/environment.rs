//! The `ETCDCTL_*` environment variables, which set global flags.

use std::ffi::OsString;

use clap::{ArgAction, Command};
use quorate_client::failure::{ExitKind, Failure};
use quorate_client::log;
use quorate_client::output::Json;
use quorate_format::secret;

use crate::command_line::CommandLine;

const PREFIX: &str = "ETCDCTL_";

/// `ETCDCTL_*` variables that match no flag but cause no warning. `ETCDCTL_API` is obsolete but still widely set;
/// `watch` reads the other two.
const NON_FLAG_VARIABLES: [&str; 3] = ["ETCDCTL_API", "ETCDCTL_WATCH_KEY", "ETCDCTL_WATCH_RANGE_END"];

/// Warnings and conflicts from environment variables. They are reported once the command has validated its arguments.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct EnvDiagnostics {
    /// A variable whose flag is also on the command line.
    conflict: Option<String>,
    /// Ignored variables, as (reason, variable).
    ignored: Vec<(&'static str, String)>,
}

impl EnvDiagnostics {
    /// Prints a warning for each ignored variable. Returns an error for a conflict.
    pub fn print(self) -> Result<(), Failure> {
        let field = |text: String| vec![("environment-variable", Json::from(text))];
        for (why, variable) in self.ignored {
            log::warn(why, field(variable));
        }
        let Some(variable) = self.conflict else { return Ok(()) };
        log::line(
            "fatal",
            "conflicting environment variable is shadowed by corresponding command-line flag (either unset environment \
             variable or disable flag))",
            field(variable),
        );
        Err(Failure::silent(ExitKind::Error))
    }
}

/// Adds the variables to the command line as flags. Skips those whose flag is already given or whose value is invalid.
pub fn apply(
    root: &Command,
    line: &mut CommandLine,
    variables: impl Iterator<Item = (OsString, OsString)>,
) -> EnvDiagnostics {
    let flags: Vec<&str> = line.inherited_flags(root).filter_map(clap::Arg::get_long).collect();
    let mut diagnostics = EnvDiagnostics::default();
    let mut variables: Vec<_> = variables.filter_map(|(name, value)| Some((name.into_string().ok()?, value))).collect();
    variables.sort();
    for (name, value) in variables.into_iter().filter(|(name, _)| name.starts_with(PREFIX)) {
        let flag = flags.iter().find(|flag| variable(flag) == name);
        match flag {
            None if NON_FLAG_VARIABLES.contains(&name.as_str()) => {}
            None => {
                let text = format!("{name}={}", secret::setting(&name, &value.to_string_lossy()));
                diagnostics.ignored.push(("unrecognized environment variable", text));
            }
            Some(flag) if line.has_flag(flag) => {
                diagnostics.conflict.get_or_insert(name);
            }
            Some(_) if value.is_empty() => {}
            Some(flag) => {
                if let Err(reason) = line.set(root, flag, value) {
                    diagnostics.ignored.push(("invalid environment variable", format!("{name}: {reason}")));
                }
            }
        }
    }
    diagnostics
}

/// Formats the global flags as environment variables for `--debug`, with secrets redacted.
pub fn settings(root: &Command, line: &CommandLine) -> Vec<String> {
    let mut settings: Vec<String> = line
        .inherited_flags(root)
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
    use crate::command_line::{self, ParseOutcome};

    #[derive(Parser)]
    struct Cli {
        #[command(flatten)]
        globals: Globals,
        #[command(subcommand)]
        command: TestCommand,
    }

    #[derive(clap::Subcommand)]
    enum TestCommand {
        Get,
    }

    /// Returns the flags that result from `get` with these flags and variables.
    fn parse_with_env(flags: &str, variables: &[(&str, &str)]) -> (Globals, EnvDiagnostics, Vec<String>) {
        let root = command_line::define(Cli::command());
        let words = format!("get {flags}").split_whitespace().map(OsString::from).collect();
        let Ok(ParseOutcome::Command(mut line)) = CommandLine::read(&root, words) else {
            panic!("{flags} can't be read")
        };
        let diagnostics = apply(&root, &mut line, variables.iter().map(|(name, value)| (name.into(), value.into())));
        let Cli { globals, command: TestCommand::Get } = line.parse(&root).unwrap();
        (globals, diagnostics, settings(&root, &line))
    }

    #[test]
    fn env_variable_sets_flag_and_conflicts_with_explicit_flag() {
        let (globals, diagnostics, _) =
            parse_with_env("", &[("ETCDCTL_ENDPOINTS", "a:1,b:2"), ("ETCDCTL_HEX", ""), ("ETCDCTL_API", "2")]);
        assert_eq!((globals.endpoint_list().len(), globals.hex, diagnostics), (2, false, EnvDiagnostics::default()));
        let (_, diagnostics, _) = parse_with_env("--hex", &[("ETCDCTL_HEX", "")]);
        assert_eq!(diagnostics.conflict.as_deref(), Some("ETCDCTL_HEX"));
    }

    #[test]
    fn invalid_or_unknown_env_variables_are_ignored_with_warning() {
        let (globals, diagnostics, _) =
            parse_with_env("", &[("ETCDCTL_HEX", "maybe"), ("ETCDCTL_X", "1"), ("OTHER", "2")]);
        assert!(!globals.hex);
        assert!(
            matches!(diagnostics.ignored.as_slice(), [(_, hex), (_, x)] if hex.starts_with("ETCDCTL_HEX: ") && x == "ETCDCTL_X=1")
        );
        let (_, diagnostics, _) = parse_with_env("", &[("ETCDCTL_PASSWORT", "hush")]);
        assert!(matches!(diagnostics.ignored.as_slice(), [(_, variable)] if variable == "ETCDCTL_PASSWORT=***"));
    }

    #[test]
    fn debug_output_redacts_secrets() {
        let flags = "--user=root:hush --password hush --auth-jwt-token=hush --hex";
        let (_, _, settings) = parse_with_env(flags, &[("ETCDCTL_ENDPOINTS", "a,http://me:hush@b")]);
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
