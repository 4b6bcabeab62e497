//! The `completion` command of etcdctl and etcdutl.

use clap_complete::Shell;
use quorate_client::failure::Failure;
use quorate_client::output;

/// Generate completion script
///
/// To use it in the current session, run `source <(etcdctl completion bash)`, or the same with zsh.
/// For fish, run `etcdctl completion fish | source`.
/// For PowerShell, run `etcdctl completion powershell | Out-String | Invoke-Expression`.
/// For all new sessions, write the script to the directory from which the shell loads completions, such as
/// /etc/bash_completion.d/etcdctl.
#[derive(clap::Args, Clone, Debug)]
pub struct Completion {
    #[arg(value_name = "bash|zsh|fish|powershell", value_parser = parse_shell)]
    shell: Shell,
}

impl Completion {
    /// Prints the completion script for `root`.
    pub fn run(self, mut root: clap::Command) -> Result<(), Failure> {
        let name = root.get_name().to_owned();
        let mut script = Vec::new();
        clap_complete::generate(self.shell, &mut root, name, &mut script);
        output::write(&script)
    }
}

fn parse_shell(name: &str) -> Result<Shell, &'static str> {
    match name {
        "bash" => Ok(Shell::Bash),
        "zsh" => Ok(Shell::Zsh),
        "fish" => Ok(Shell::Fish),
        "powershell" => Ok(Shell::PowerShell),
        _ => Err("unsupported shell"),
    }
}
