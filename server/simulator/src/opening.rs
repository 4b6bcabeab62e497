//! Opens the data of a member, and finds out whether the member may still use it, as `quorate_server::node` does.

use std::io;
use std::path::Path;
use std::sync::Arc;

use quorate_server::data_folder::OUTGOING;
use quorate_server::node::{self, agreement};
use quorate_server::position::Position;
use quorate_server::store::backend::Engine as _;
use quorate_server::store::{self, Store, Writer, watch};
use quorate_server::wal::Wal;
use quorate_server::{last_words, raft};

use crate::database::Databases;
use crate::disk::{MEMBER, STORE};
use crate::kernel;
use crate::process::Ended;

/// Name of the folder for a temporary copy of the store, in the member's folder.
pub const COPY: &str = "copy";

/// Opens a member's store. `log` is an error if the log is damaged or gone.
pub async fn open(log: Result<Wal, String>, databases: &Databases) -> Result<(Wal, Store, Writer), Ended> {
    tidy(databases).map_err(|error| Ended::Failed(error.to_string()))?;
    let log = log.map_err(|reason| {
        let committed = open_store(databases).map(|(store, _)| store.applied()).unwrap_or_default();
        Ended::DataLost { reason, committed }
    })?;
    let opened = match open_store(databases) {
        // The log has all entries, so it can build the store again.
        Err(error) if error.is_loss() && log.purged().index == 0 => {
            let store = Path::new(STORE);
            let removed = databases.disk().remove_dir_all(store);
            removed.map_err(|error| Ended::Failed(error.to_string()))?;
            open_store(databases)
        }
        opened => opened,
    };
    let (store, writer) = opened.map_err(|error| match error.is_loss() {
        true => Ended::DataLost { reason: last_words::chain(&error), committed: last_committed(&log) },
        false => Ended::Failed(last_words::chain(&error)),
    })?;
    agreement::ensure(&log, &store, Path::new(STORE)).await.map_err(|error| match error {
        node::Error::LogBehindStore { .. } | node::Error::StoreTooOld { .. } => {
            data_lost(last_words::chain(&error), &log, &store)
        }
        _ => Ended::Failed(last_words::chain(&error)),
    })?;
    Ok((log, store, writer))
}

fn open_store(databases: &Databases) -> Result<(Store, Writer), store::Error> {
    let options =
        store::Options { engine: Arc::new(databases.clone()), watch: watch_options(), ..store::Options::default() };
    Store::open(Path::new(STORE), options)
}

/// Few events stay in memory, and streams get few at a time, in some processes only one. So watchers often fall behind, and read the store.
fn watch_options() -> watch::Options {
    watch::Options {
        ring_bytes: 4 << 10,
        max_watchers: 1000,
        max_watchers_per_stream: 100,
        history_readers: 2,
        chunk_bytes: 1 << 10,
        batch_bytes: 1 << (kernel::random() % 12),
    }
}

/// Removes what an earlier process has left of its snapshots, except tables that it has received completely.
fn tidy(databases: &Databases) -> io::Result<()> {
    let (disk, folder) = (databases.disk(), Path::new(MEMBER));
    let names = disk.list(folder)?;
    let mut left = names.iter().filter(|name| name.starts_with(OUTGOING) || *name == COPY);
    left.try_for_each(|name| disk.remove_dir_all(&folder.join(name)))?;
    raft::tidy_snapshots(&*disk, folder)
}

/// Returns the end of a member that must not use its data any more.
pub fn data_lost(reason: String, log: &Wal, store: &Store) -> Ended {
    Ended::DataLost { reason, committed: store.applied().max(last_committed(log)) }
}

/// Returns the last entry that the log knows to be committed.
fn last_committed(log: &Wal) -> Position {
    let last = log.state().and_then(|state| Some(Position::new(log.term_of(state.commit)?, state.commit)));
    last.unwrap_or_default()
}
