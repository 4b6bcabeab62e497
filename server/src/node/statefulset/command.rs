//! The command line of `etcd statefulset`.

use std::path::PathBuf;

use clap::Parser;

use super::kubernetes::Connection;
use super::pattern::UrlPattern;

/// Runs a member as a pod of a Kubernetes StatefulSet. The membership follows the replica count.
#[derive(Debug, Parser)]
#[command(bin_name = "etcd statefulset")]
pub struct Arguments {
    /// Name of the StatefulSet
    pub(super) name: String,
    #[command(flatten)]
    pub(super) connection: Connection,
    /// Peer URL of each pod, with {ordinal} in place of the pod's ordinal
    #[arg(long, value_name = "URL")]
    pub(super) peer_url_pattern: UrlPattern,
    /// Enable authentication with this password for root, and change the password whenever the file changes
    #[arg(long, value_name = "FILE")]
    pub(super) root_password_file: Option<PathBuf>,
    /// After quorum loss, the pod with this ordinal forces a new cluster from its data
    #[arg(long, value_name = "ORDINAL", requires = "recovery_id")]
    pub(super) recovery_ordinal: Option<usize>,
    /// Any name for this recovery, such as the date. The pod acts on each name only once
    #[arg(long, value_name = "NAME", requires = "recovery_ordinal", value_parser = parse_recovery_id)]
    pub(super) recovery_id: Option<String>,
    /// ConfigMap in which the members record that they have run. With it, pod 0 creates no empty cluster while earlier
    /// data may exist
    #[arg(long, env = "QUORATE_CONFIG_MAP", value_name = "NAME")]
    pub(super) config_map: Option<String>,
    /// The member's flags, as listed by `etcd --help`. Its environment variables apply too
    #[arg(last = true)]
    pub member_flags: Vec<String>,
}

impl Arguments {
    /// Parses the command line. Returns `None` if the first argument isn't `statefulset`.
    pub fn read(arguments: &[String]) -> Option<Result<Self, clap::Error>> {
        (arguments.first()? == "statefulset").then(|| Self::try_parse_from(arguments))
    }
}

/// The ID becomes part of a file name.
fn parse_recovery_id(id: &str) -> Result<String, &'static str> {
    let is_valid = (1..=63).contains(&id.len()) && id.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c));
    is_valid.then(|| id.to_owned()).ok_or("it must have 1 to 63 letters, digits, dashes, underscores or dots")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recovery_needs_ordinal_and_id_that_fits_a_file_name() {
        let is_accepted = |flags: &str| {
            let line = format!("statefulset a --namespace=b --peer-url-pattern=http://a-{{ordinal}}:1 {flags}");
            Arguments::try_parse_from(line.split(' ')).is_ok()
        };
        assert!(is_accepted("--recovery-ordinal=0 --recovery-id=2027-01-31"));
        for flags in ["--recovery-ordinal=0", "--recovery-id=a", "--recovery-ordinal=0 --recovery-id=a/b"] {
            assert!(!is_accepted(flags), "{flags}");
        }
    }
}
