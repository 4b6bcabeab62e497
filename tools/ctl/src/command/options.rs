//! `etcdctl options`

use clap::CommandFactory;
use quorate_client::failure::Failure;
use quorate_client::output;

use crate::command_line;

/// Shows the global command-line flags
#[derive(clap::Args, Clone, Debug)]
pub(super) struct Options {}

impl Options {
    /// Prints the global flags, which all other help pages hide.
    pub(super) fn run(self) -> Result<(), Failure> {
        let mut shown = command_line::define(super::Cli::command()).mut_args(|arg| arg.hide(false));
        shown = shown.help_template("The following options can be passed to any command:\n\n{options}\n");
        output::write(shown.render_help().to_string().as_bytes())
    }
}
