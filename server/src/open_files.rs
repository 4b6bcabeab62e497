//! The open file limit (`RLIMIT_NOFILE`), and its split between the store and connections.

use rustix::io;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Raises the soft limit to the hard limit, as the Go runtime does for etcd. systemd and container runtimes default to
/// 1024 for legacy applications, and the store alone may need that many.
pub fn raise_limit() -> io::Result<()> {
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit })
}

/// File descriptors reserved for the WAL, peer connections and the process itself, as in etcd.
const RESERVED: u64 = 150;
/// Bounds of RocksDB's `max_open_files`. The minimum is the lowest value it accepts.
const STORE_MIN: u64 = 20;
const STORE_MAX: u64 = 1024;
/// Number of RocksDB databases that may be open at once: the store, a received snapshot, and a checkpoint under
/// verification.
const DATABASES: u64 = 3;

/// The split of the open file limit. If clients could use up the store's share, a flush would fail.
#[derive(Debug, PartialEq, Eq)]
pub struct FdLimits {
    /// Maximum number of open files per RocksDB database.
    pub store: i32,
    /// Maximum number of connections, not counting peers.
    pub connections: u64,
}

impl FdLimits {
    pub fn current() -> Self {
        Self::from_limit(getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX))
    }

    fn from_limit(limit: u64) -> Self {
        let store = (limit / 16).clamp(STORE_MIN, STORE_MAX);
        // Clients always get at least a sixteenth of the limit.
        let connections = limit.saturating_sub(RESERVED + DATABASES * store).max(limit / 16);
        Self { store: store as i32, connections }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connection_limit_leaves_file_descriptors_for_store() {
        let shares = [200, 1024, 65_536].map(FdLimits::from_limit).map(|shares| (shares.store, shares.connections));
        assert_eq!(shares, [(20, 12), (64, 682), (1024, 62_314)]);
    }

    #[test]
    fn soft_limit_is_raised_to_hard_limit() {
        let limit = getrlimit(Resource::Nofile);
        let lower = limit.maximum.map(|files| files - 1);
        setrlimit(Resource::Nofile, Rlimit { current: lower, ..limit }).unwrap();
        raise_limit().unwrap();
        assert_eq!(getrlimit(Resource::Nofile).current, limit.maximum);
    }
}
