//! The command line.

use std::path::PathBuf;

use clap::{Args, CommandFactory, FromArgMatches, Parser, Subcommand, ValueEnum};
use jiff::{SignedDuration, Timestamp};

/// Inspects and operates etcd clusters on Kubernetes.
#[derive(Parser, Clone, Debug)]
#[command(name = "kubectl-quorate", version)]
pub struct Arguments {
    #[command(flatten)]
    pub kube: KubeFlags,
    #[command(subcommand)]
    pub command: Command,
}

impl Arguments {
    /// Reads the arguments of this process. Help and errors show the command as `kubectl quorate`.
    pub fn read() -> Self {
        let matches = Self::command().bin_name("kubectl quorate").get_matches();
        Self::from_arg_matches(&matches).unwrap_or_else(|error| error.exit())
    }
}

/// The Kubernetes cluster and the namespace, with the same flags as in kubectl.
#[derive(Args, Clone, Debug)]
pub struct KubeFlags {
    /// Kubeconfig file to use. Defaults to the files in KUBECONFIG, or to ~/.kube/config.
    #[arg(long, global = true, value_name = "FILE")]
    pub kubeconfig: Option<PathBuf>,
    /// Context of the kubeconfig. Defaults to its current context.
    #[arg(long, global = true)]
    pub context: Option<String>,
    /// Namespace of the etcd cluster. Defaults to the namespace of the context.
    #[arg(short, long, global = true)]
    pub namespace: Option<String>,
}

#[derive(Subcommand, Clone, Debug)]
pub enum Command {
    /// Shows the state of a cluster.
    Status {
        name: String,
        /// Output format.
        #[arg(short, long, value_enum, default_value_t = Output::Text)]
        output: Output,
        /// Updates the output every two seconds, until Ctrl-C.
        #[arg(short, long, conflicts_with = "output")]
        watch: bool,
    },
    /// Transfers leadership to a member.
    PromoteLeader { name: String, member: String },
    /// Performs a rolling restart of all members, the leader last.
    Restart {
        name: String,
        #[command(flatten)]
        wait_flags: WaitFlags,
    },
    /// Stops all members and keeps their PVCs.
    Hibernate {
        name: String,
        /// Skips the confirmation prompt.
        #[arg(short, long)]
        yes: bool,
        #[command(flatten)]
        wait_flags: WaitFlags,
    },
    /// Starts the members of a hibernated cluster.
    Resume {
        name: String,
        /// Number of members to start. Defaults to the number before the hibernation.
        #[arg(long, value_parser = clap::value_parser!(i32).range(1..=9))]
        replicas: Option<i32>,
        #[command(flatten)]
        wait_flags: WaitFlags,
    },
    /// Prints the logs of all members, sorted by time.
    Logs {
        name: String,
        #[command(flatten)]
        selection: LogFlags,
    },
    /// Opens the cluster's web console in a local browser, until Ctrl-C.
    Console {
        name: String,
        #[command(flatten)]
        flags: ConsoleFlags,
    },
    /// Takes an on-demand backup, using the store of an EtcdBackupSchedule.
    Backup {
        name: String,
        /// EtcdBackupSchedule whose store gets the backup. Needed only if the cluster has several.
        #[arg(long, value_name = "NAME")]
        schedule: Option<String>,
        #[command(flatten)]
        wait_flags: WaitFlags,
    },
    /// Lists the backups and recorded changes in the store of an EtcdBackupSchedule.
    Backups {
        name: String,
        /// EtcdBackupSchedule whose store is listed. Needed only if the cluster has several.
        #[arg(long, value_name = "NAME")]
        schedule: Option<String>,
        /// How long to wait for the list, such as 90s or 10m.
        #[arg(long, default_value = "10m")]
        timeout: SignedDuration,
    },
    /// Replaces all data of a cluster with a state from its backups, by default the last one.
    Restore {
        name: String,
        #[command(flatten)]
        state: StateFlags,
        /// Skips the confirmation prompt.
        #[arg(short, long)]
        yes: bool,
        #[command(flatten)]
        wait_flags: WaitFlags,
    },
    /// Brings the deleted keys of one prefix back while the cluster serves. Shows the differences first.
    #[command(group(clap::ArgGroup::new("good").args(["time", "revision", "backup"]).multiple(true).required(true)))]
    Undo {
        name: String,
        /// Prefix of the keys. No other key is changed.
        #[arg(long)]
        prefix: String,
        #[command(flatten)]
        state: StateFlags,
        /// Skips the confirmation prompt.
        #[arg(short, long)]
        yes: bool,
        /// How long to wait for the differences, and then for the writes.
        #[arg(long, default_value = "10m")]
        timeout: SignedDuration,
    },
    /// Runs etcdctl in a member's pod, with the endpoints and certificates of the cluster.
    Ctl {
        name: String,
        /// Command and flags of etcdctl, such as `get --prefix app/`.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true, required = true, value_name = "COMMAND")]
        arguments: Vec<String>,
    },
    /// Writes a support bundle with status, events, logs and objects to one file, with secrets redacted.
    Report {
        name: String,
        /// File to write. Defaults to NAME-report.txt in the current directory.
        #[arg(long)]
        file: Option<PathBuf>,
    },
    /// Approves a cluster's pending update.
    Approve { name: String },
    /// Pauses reconciliation: the operator stops changing or repairing the cluster.
    Pause { name: String },
    /// Resumes reconciliation of a paused cluster.
    Unpause { name: String },
    /// Manages certificates.
    #[command(subcommand)]
    Certs(Certs),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Output {
    Text,
    Json,
}

/// Flags of commands that can wait for the operator.
#[derive(Args, Clone, Copy, Debug)]
pub struct WaitFlags {
    /// Waits until the operation is complete, and prints its progress.
    #[arg(short, long)]
    pub wait: bool,
    /// Timeout for --wait, such as 90s or 10m.
    #[arg(long, default_value = "10m", requires = "wait")]
    pub timeout: SignedDuration,
}

/// Flags that select a state in a backup store.
#[derive(Args, Clone, Debug)]
pub struct StateFlags {
    /// EtcdBackupSchedule whose store is used. Needed only if the cluster has several.
    #[arg(long, value_name = "NAME")]
    pub schedule: Option<String>,
    /// Uses the recorded state at this time, in whole seconds, such as 2026-11-28T09:41:00Z.
    #[arg(long)]
    pub time: Option<Timestamp>,
    /// Uses the recorded state at this revision.
    #[arg(long, conflicts_with = "time", value_parser = clap::value_parser!(i64).range(1..))]
    pub revision: Option<i64>,
    /// Uses the backup with this ID in the store, as `backups` lists it.
    #[arg(long, value_name = "ID")]
    pub backup: Option<String>,
}

/// Flags that select log lines.
#[derive(Args, Clone, Debug)]
pub struct LogFlags {
    /// Keeps printing new lines, including those of members that join later.
    #[arg(short, long)]
    pub follow: bool,
    /// Prints only lines that are newer than this, such as 10m.
    #[arg(long)]
    pub since: Option<SignedDuration>,
    /// Prints only this many of the last lines of each member.
    #[arg(long, value_parser = clap::value_parser!(i64).range(0..))]
    pub tail: Option<i64>,
    /// Prints only the log of this member.
    #[arg(long)]
    pub member: Option<String>,
    /// Prints the logs of the previous, terminated containers.
    #[arg(short, long, conflicts_with = "follow")]
    pub previous: bool,
}

/// Flags of the console.
#[derive(Args, Clone, Copy, Debug)]
pub struct ConsoleFlags {
    /// Rejects all changes to the cluster.
    #[arg(long)]
    pub read_only: bool,
    /// Port on 127.0.0.1 to serve on. Defaults to any free one.
    #[arg(long, default_value_t = 0, hide_default_value = true)]
    pub port: u16,
    /// Prints the URL without opening a browser.
    #[arg(long)]
    pub no_browser: bool,
}

#[derive(Subcommand, Clone, Debug)]
pub enum Certs {
    /// Rotates the cluster's CA and all certificates that it issued.
    Rotate {
        name: String,
        /// Has no effect, because this command doesn't prompt. Accepted for the convenience of scripts.
        #[arg(short, long, hide = true)]
        yes: bool,
    },
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clap_configuration_is_valid() {
        <Arguments as CommandFactory>::command().debug_assert();
    }

    #[test]
    fn namespace_and_context_flags_are_global() {
        for line in ["-n db --context c status sample", "status sample -n db --context c"] {
            let words = std::iter::once("kubectl-quorate").chain(line.split(' '));
            let KubeFlags { context, namespace, .. } = Arguments::parse_from(words).kube;
            assert_eq!((context.as_deref(), namespace.as_deref()), (Some("c"), Some("db")), "{line}");
        }
    }

    #[test]
    fn disruptive_commands_accept_yes_flag() {
        for line in ["hibernate sample --yes", "certs rotate sample --yes"] {
            let words = std::iter::once("kubectl-quorate").chain(line.split(' '));
            assert!(Arguments::try_parse_from(words).is_ok(), "{line}");
        }
    }

    #[test]
    fn ctl_passes_trailing_arguments_to_etcdctl() {
        for line in ["ctl sample get --prefix -w json app/", "-n db ctl sample -- get --prefix -w json app/"] {
            let words = std::iter::once("kubectl-quorate").chain(line.split(' '));
            let Command::Ctl { name, arguments } = Arguments::parse_from(words).command else {
                unreachable!("expected the ctl command")
            };
            assert_eq!(
                (name.as_str(), arguments.join(" ").as_str()),
                ("sample", "get --prefix -w json app/"),
                "{line}"
            );
        }
    }

    #[test]
    fn durations_use_kubectl_syntax() {
        for (text, seconds) in [("90s", 90), ("10m", 600), ("1h30m", 5400)] {
            let Command::Logs { selection, .. } =
                Arguments::parse_from(["kubectl-quorate", "logs", "sample", "--since", text]).command
            else {
                unreachable!("expected the logs command")
            };
            assert_eq!(selection.since, Some(SignedDuration::from_secs(seconds)), "{text}");
        }
    }
}
