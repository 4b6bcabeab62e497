//! The `help` command of etcdctl and etcdutl.

use std::ffi::OsString;

use clap::Command;
use quorate_client::failure::Failure;
use quorate_client::output;

use super::{find, usage_error};

/// Help about any command
#[derive(clap::Args, Clone, Debug)]
pub struct Help {
    #[arg(value_name = "COMMAND")]
    args: Vec<OsString>,
}

impl Help {
    /// Prints the help of the command that the arguments name. Like etcd's tools, succeeds even if the command is
    /// unknown.
    pub fn run(self, root: &Command) -> Result<(), Failure> {
        let mut words = self.args.clone();
        let command = find::commands(root, &mut words).pop();
        if command.is_none() && find::first_positional(root, &words).is_some() {
            let topic: Vec<_> = self.args.iter().map(|word| format!("`{}`", word.display())).collect();
            eprint!("Unknown help topic [{}]\n{}", topic.join(" "), usage_error::usage(root));
            return Ok(());
        }
        output::write(render(command.unwrap_or(root)).as_bytes())
    }
}

pub(super) fn render(command: &Command) -> String {
    command.clone().render_help().to_string()
}
