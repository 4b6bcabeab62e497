//! Configurations for tests.

use quorate_config::{Command, Config, Sources};

/// Returns the configuration of a member that is started with these arguments.
pub(crate) fn config(args: &[&str]) -> Config {
    match read(args) {
        Command::Serve { config, .. } => *config,
        other => panic!("{other:?}"),
    }
}

pub(super) fn read(args: &[&str]) -> Command {
    Command::read(&Sources {
        args: args.iter().map(|arg| (*arg).to_owned()).collect(),
        env: Vec::new(),
        read_file: Box::new(|path| std::fs::read(path)),
        default_host: Box::new(|| None),
        exists: Box::new(|_| false),
    })
}
