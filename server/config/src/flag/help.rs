//! Output of `--help` and `--version`.

use std::fmt::Write as _;
use std::sync::OnceLock;

use super::table::{FLAGS, Flag, Group, Kind};
use crate::command::API_VERSION;
use crate::feature_gate::Gate;

/// Git commit of the build. The binary sets it at startup, because compiling it into this library would rebuild every
/// dependent crate on each commit.
pub static COMMIT: OnceLock<&str> = OnceLock::new();

/// Usage text for standard error. After a usage error it follows the message.
pub const USAGE: &str = "\
Usage:

  etcd [flags]
    Start a server.

  etcd --version
    Show the versions.

  etcd -h | --help
    Show this help.

  etcd --config-file
    Read everything from a YAML or JSON file; other flags and the environment are then ignored.
    A duration without a unit means nanoseconds there (600000000000 for 10m), but
    heartbeat-interval and election-timeout are milliseconds.

  etcd gateway
    Run a TCP proxy that forwards client connections to members.

  etcd grpc-proxy
    Run a gRPC proxy that forwards client requests to members and coalesces watches.

  etcd statefulset
    Run a member as a pod of a Kubernetes StatefulSet.

  etcd discovery
    Run a discovery service for bootstrapping new clusters.

  GOMAXPROCS=N etcd ...
    Use N threads. Default: one thread on machines with up to two cores, otherwise one per core.

";

/// Returns the list of flags by group. `--help` prints it to standard output.
pub fn flags() -> String {
    let mut text = String::new();
    for (group, title) in [
        (Group::Member, "Member"),
        (Group::Clustering, "Clustering"),
        (Group::Security, "Security"),
        (Group::Auth, "Auth"),
        (Group::Monitoring, "Profiling and Monitoring"),
        (Group::Logging, "Logging"),
        (Group::Audit, "Audit log"),
        (Group::Tracing, "Distributed tracing"),
        (Group::Features, "Features"),
        (Group::Unsafe, "Unsafe feature"),
    ] {
        let _ = write!(text, "\n{title}:\n");
        for flag in FLAGS.iter().filter(|flag| flag.group == group) {
            let _ = write!(text, "  --{} '{}'\n    {}\n", flag.name, display_default(flag), flag.help);
            if flag.name == "feature-gates" {
                for gate in Gate::ALL {
                    let _ = writeln!(
                        text,
                        "    {}=true|false ({} - default={})",
                        gate.name(),
                        gate.stage().as_str(),
                        gate.default()
                    );
                }
            }
        }
    }
    text.push_str(
        "\nThe unsafe flags can break the guarantees of the consensus protocol. Set them only if you know why.\n\n",
    );
    text
}

fn display_default(flag: &Flag) -> String {
    match (flag.name, flag.kind) {
        ("data-dir", _) => "${name}.etcd".to_owned(),
        ("initial-cluster", _) => "default=http://localhost:2380".to_owned(),
        (_, Kind::Duration) => flag.default.replace("h0m0s", "h").replace("m0s", "m"),
        _ => flag.default.to_owned(),
    }
}

/// Returns etcd's four lines, which tools parse, and a fifth line with this server's version.
pub fn version() -> String {
    format!(
        "etcd Version: {API_VERSION}\n\
         Git SHA: {}\n\
         Go Version: none (rustc {})\n\
         Go OS/Arch: {}\n\
         Quorate Version: {}\n",
        git_sha(),
        env!("CARGO_PKG_RUST_VERSION"),
        platform(),
        env!("CARGO_PKG_VERSION"),
    )
}

/// Returns the commit that the server was built from, if the build recorded it.
pub fn git_sha() -> &'static str {
    COMMIT.get().copied().unwrap_or("not recorded")
}

/// Returns the platform as `os/arch`, with Go's names.
fn platform() -> String {
    format!("{}/{}", std::env::consts::OS, go_arch())
}

/// Returns the CPU architecture under its `GOARCH` name.
pub fn go_arch() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}
