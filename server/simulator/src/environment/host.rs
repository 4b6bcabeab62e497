//! Implements the server's `recovery::Host` trait for a simulated machine.

use std::cell::RefCell;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use quorate_api::{listener, waiting};
use quorate_config::{Config, Gate, Url};
use quorate_member::process_id::ProcessId;
use quorate_server::recovery;
use quorate_store::backend::Engine as _;
use quorate_store::{self as store, watch};
use quorate_telemetry::traffic::Totals;
use quorate_wal::{self as wal, Wal};
use tokio::sync::{Mutex, mpsc};
use tokio::task::JoinSet;

use crate::environment::database::FakeEngine;
use crate::environment::disk::{self, WalWriterSlot};
use crate::environment::kernel;
use crate::environment::network::{Interface, Socket, url};
use crate::member;
use crate::member::process::ProcessState;

const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);

/// The configuration, storage and network of one simulated process.
pub struct Host {
    pub config: Config,
    /// Makes the start find any injected corruption.
    pub verifies_all: bool,
    pub engine: FakeEngine,
    pub wal_writer: WalWriterSlot,
    pub interface: Interface,
    /// Connections to the peer port.
    pub incoming: Mutex<mpsc::Receiver<Socket>>,
    pub state: Rc<RefCell<ProcessState>>,
}

impl Host {
    /// Serves each connection to the peer port. Dropping the future closes them.
    pub async fn accept<T, F: Future<Output = ()> + Send + 'static>(&self, serve: impl Fn(Socket) -> F) -> T {
        let (mut incoming, mut connections) = (self.incoming.lock().await, JoinSet::new());
        while let Some(socket) = incoming.recv().await {
            while connections.try_join_next().is_some() {}
            connections.spawn(serve(socket));
        }
        std::future::pending().await
    }
}

pub fn listener_options() -> listener::Options {
    listener::Options {
        max_concurrent_streams: 10_000,
        keepalive_interval: Some(KEEPALIVE_INTERVAL),
        keepalive_timeout: KEEPALIVE_INTERVAL,
        reuse_port: false,
        drain_timeout: Duration::ZERO,
    }
}

impl recovery::Host for Host {
    fn wal_options(&self) -> wal::Options {
        let verified_segments = (!self.verifies_all).then(|| (kernel::random() % 3) as usize);
        wal::Options { verified_segments, ..disk::wal_options(self.engine.disk()) }
    }

    fn store_options(&self) -> store::Options {
        // A small event buffer and small batches (one event, in some processes) make watchers lag often, so that they
        // catch up from the store.
        let watch = watch::Options {
            ring_bytes: 4 << 10,
            max_watchers: 1000,
            max_watchers_per_stream: 100,
            batch_bytes: 1 << (kernel::random() % 12),
            large_bytes: 256 << (kernel::random() % 12),
            watched_bytes: 256 << (kernel::random() % 4),
            ..watch::Options::default()
        };
        let compaction_hashes = self.config.feature_gates.enabled(Gate::CompactHashCheck);
        // Some processes store every revision with two changes in parts.
        let revision_buffer_bytes = 256 << (kernel::random() % 8);
        store::Options {
            engine: Arc::new(self.engine.clone()),
            watch,
            revision_buffer_bytes,
            compaction_hashes,
            reads_all_rows: self.verifies_all,
            // About half of the processes keep an index log.
            index_log_min_bytes: 64 << (kernel::random() % 16),
            ..store::Options::default()
        }
    }

    fn open_wal(&self, dir: &Path) -> Result<(Wal, wal::Recovered), wal::Error> {
        let (log, recovered, writer) = Wal::open_without_thread(dir, self.wal_options())?;
        *self.wal_writer.borrow_mut() = Some(writer);
        Ok((log, recovered))
    }

    fn successor_of(&self, former_id: u64) -> u64 {
        self.state.borrow_mut().wants_replacement = true;
        member::successor(former_id)
    }

    async fn listens_at(&self, peer_url: &Url) -> bool {
        peer_url.as_str() == url(self.interface.host_id)
    }

    async fn serve_during<T>(&self, _: waiting::Waiting, process_id: ProcessId, work: impl Future<Output = T>) -> T {
        let handler = waiting::peer_handler(process_id, Default::default());
        let serve =
            |socket| listener::serve_connection(socket, listener_options(), handler.clone(), Arc::<Totals>::default());
        tokio::select! {
            output = work => output,
            never = self.accept(serve) => never,
        }
    }
}
