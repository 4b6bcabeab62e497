//! The arguments of `etcdutl takeover`. The binary runs these commands, because they need RocksDB.

use std::path::PathBuf;

/// Checks a migration from etcd, and reverts one
#[derive(clap::Subcommand, Clone, Debug)]
pub enum Takeover {
    Check(Check),
    ExportV2(ExportV2),
    Revert(Revert),
}

/// Checks whether Quorate can start on a data directory of etcd
///
/// It changes nothing, and etcd may be running. It reads ETCD_ variables as the server does. It exits with 1 if a check fails.
#[derive(clap::Args, Clone, Debug)]
pub struct Check {
    /// etcd's data directory, if etcd's flags don't name it or it is mounted elsewhere
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// etcd's WAL directory, in the same cases
    #[arg(long, value_name = "DIR")]
    pub wal_dir: Option<PathBuf>,
    /// Numeric user and group that Quorate will run as; the default is the current user
    #[arg(long, value_name = "UID[:GID]")]
    pub run_as: Option<String>,
    /// etcd's command line, after --
    #[arg(value_name = "ETCD_FLAGS")]
    pub flags: Vec<String>,
}

/// Prints the v2 keys in a data directory of etcd, one JSON object per line
#[derive(clap::Args, Clone, Debug)]
pub struct ExportV2 {
    #[command(flatten)]
    pub dirs: Dirs,
}

/// Converts a stopped member's data directory, so that etcd starts on it
///
/// In a mixed cluster, the other members can keep running. Otherwise stop all members, and convert each for the same release. Member IDs, the cluster ID and all writes are kept.
#[derive(clap::Args, Clone, Debug)]
pub struct Revert {
    #[command(flatten)]
    pub dirs: Dirs,
    /// The etcd release that will run: 3.5, 3.6 or 3.7. Required, except in a mixed cluster, whose release is the default
    #[arg(long, value_name = "X.Y")]
    pub to: Option<String>,
}

#[derive(clap::Args, Clone, Debug)]
pub struct Dirs {
    /// Required. The member's data directory
    #[arg(long, value_name = "DIR")]
    pub data_dir: PathBuf,
    /// The member's --wal-dir, if it has one
    #[arg(long, value_name = "DIR")]
    pub wal_dir: Option<PathBuf>,
}
