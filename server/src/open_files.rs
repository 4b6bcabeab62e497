//! Limit for the files that this process may have open. Connections count as files.

use rustix::io;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Raises the limit to the highest value that the process may set, as Go does for etcd. systemd and container engines start
/// processes with a limit of 1024, for old programs that can't use more. The store alone may need as many.
pub fn raise_limit() -> io::Result<()> {
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit })
}

/// Files for the log, the other members and the process itself. etcd reserves the same number.
const RESERVED: u64 = 150;
/// Fewest open files that RocksDB accepts, and the most that it gets.
const STORE_MIN: u64 = 20;
const STORE_MAX: u64 = 1024;
/// Number of databases that may be open at once: the store, a snapshot that was received, and a copy that is checked.
const DATABASES: u64 = 3;

/// How a member divides its limit. If clients could take the store's files, a flush would fail.
#[derive(Debug, PartialEq, Eq)]
pub struct Shares {
    /// Most files that one RocksDB database keeps open.
    pub store: i32,
    /// Most connections, except those of other members.
    pub connections: u64,
}

impl Shares {
    pub fn of_process() -> Self {
        Self::of(getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX))
    }

    fn of(limit: u64) -> Self {
        let store = (limit / 16).clamp(STORE_MIN, STORE_MAX);
        // Even the lowest limit leaves clients a sixteenth.
        let connections = limit.saturating_sub(RESERVED + DATABASES * store).max(limit / 16);
        Self { store: store as i32, connections }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_cannot_take_the_files_of_the_store() {
        let shares = [200, 1024, 65_536].map(Shares::of).map(|shares| (shares.store, shares.connections));
        assert_eq!(shares, [(20, 12), (64, 682), (1024, 62_314)]);
    }

    #[test]
    fn as_many_files_as_possible_may_be_open() {
        let limit = getrlimit(Resource::Nofile);
        let lower = limit.maximum.map(|files| files - 1);
        setrlimit(Resource::Nofile, Rlimit { current: lower, ..limit }).unwrap();
        raise_limit().unwrap();
        assert_eq!(getrlimit(Resource::Nofile).current, limit.maximum);
    }
}
