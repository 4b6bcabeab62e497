//! The command line of `etcd statefulset`.

use std::path::PathBuf;

use clap::Parser;

use super::pattern::UrlPattern;

/// Runs a member as a pod of a Kubernetes StatefulSet. The membership follows the replica count.
#[derive(Debug, Parser)]
#[command(bin_name = "etcd statefulset")]
pub struct Arguments {
    /// Name of the StatefulSet
    pub(super) name: String,
    /// Namespace of the StatefulSet
    #[arg(long)]
    pub(super) namespace: String,
    /// Peer URL of each pod, with {ordinal} in place of the pod's ordinal
    #[arg(long, value_name = "URL")]
    pub(super) peer_url_pattern: UrlPattern,
    /// If authentication is disabled, set root's password from this file and enable it before serving clients
    #[arg(long, value_name = "FILE")]
    pub(super) root_password_file: Option<PathBuf>,
    /// URL of the Kubernetes API server. By default, it comes from the pod's environment
    #[arg(long, value_name = "URL")]
    pub(super) api_server: Option<String>,
    /// Directory with the service account's token and ca.crt
    #[arg(long, value_name = "DIR", default_value = "/var/run/secrets/kubernetes.io/serviceaccount")]
    pub(super) credentials_dir: PathBuf,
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
