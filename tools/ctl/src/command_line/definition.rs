//! Adapts clap definitions so that flags behave as in Go's pflag.

use clap::{ArgAction, Command};
use quorate_client::go;

/// Builds a clap command with pflag semantics: booleans accept `--flag` and `--flag=false`, and the last value of a
/// repeated flag wins.
pub fn define(root: Command) -> Command {
    let mut root = with_go_flags(root);
    root.build();
    root
}

fn with_go_flags(command: Command) -> Command {
    command
        .args_override_self(true)
        .disable_help_subcommand(true)
        .mut_args(|arg| match arg.get_action() {
            ArgAction::SetTrue => arg
                .action(ArgAction::Set)
                .num_args(0..=1)
                .require_equals(true)
                .default_missing_value("true")
                .default_value("false")
                .hide_default_value(true)
                .value_name("BOOL")
                .hide_possible_values(true)
                .value_parser(go::parse_bool),
            _ => arg,
        })
        .mut_subcommands(with_go_flags)
}
