//! Usage errors, worded as in cobra and pflag.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;

use clap::Command;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use quorate_client::failure::Failure;
use quorate_client::go;

use super::find::{long, suggestions};

/// An error in a command line.
#[derive(Debug)]
pub struct UsageError {
    pub message: String,
    /// The command's usage; `None` for an unknown command.
    pub usage: Option<String>,
}

impl UsageError {
    pub(super) fn new(command: &Command, message: String) -> Self {
        Self { message, usage: Some(usage(command)) }
    }

    pub(super) fn unknown_command(root: &Command, typed: &OsStr) -> Self {
        let name = root.get_name();
        let similar = suggestions(root, &typed.to_string_lossy());
        let typed = go::quote(typed.as_bytes());
        let message = format!("unknown command {typed} for \"{name}\"{similar}\nRun '{name} --help' for usage.");
        Self { message, usage: None }
    }
}

impl From<UsageError> for Failure {
    fn from(error: UsageError) -> Self {
        match error.usage {
            Some(usage) => Failure::error(format!("{}\n{usage}", error.message)),
            None => Failure::error(error.message),
        }
    }
}

pub(super) fn usage(command: &Command) -> String {
    let mut shown = command.clone().help_template("{usage-heading}\n  {usage}\n\n{all-args}");
    shown.render_help().to_string()
}

/// Converts a clap error to the message that etcd's tools print.
pub(super) fn describe(command: &Command, error: &clap::Error) -> String {
    let context = |kind| match error.get(kind) {
        Some(ContextValue::String(message)) => message.as_str(),
        _ => "",
    };
    if error.kind() != ErrorKind::ValueValidation {
        return error.render().to_string().trim_start_matches("error: ").trim_end().to_owned();
    }
    let value = go::quote(context(ContextKind::InvalidValue).as_bytes());
    // clap appends the value placeholder to the flag name, so strip it.
    let Some(name) =
        context(ContextKind::InvalidArg).strip_prefix("--").and_then(|arg| arg.split([' ', '=', '[']).next())
    else {
        let path = command.get_bin_name().unwrap_or_else(|| command.get_name());
        return format!("invalid argument {value} for \"{path}\"");
    };
    let short = long(command, name.as_bytes()).and_then(clap::Arg::get_short);
    let short = short.map(|letter| format!("-{letter}, ")).unwrap_or_default();
    let reason = std::error::Error::source(error).map(|source| format!(": {source}")).unwrap_or_default();
    format!("invalid argument {value} for \"{short}--{name}\" flag{reason}")
}
