//! One real member for tests. Its peers are down, or played by the test.

use std::net::TcpListener;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use quorate_format::position::Position;
use quorate_member::identity::Identity;
use quorate_store::{self as store, Store};
use quorate_tls::net::dial::Dialer;
use quorate_wal::{self as wal, Entry, EntryKind, Wal};
use tempfile::TempDir;

use crate::engine::handle::Handle;
use crate::membership::convert;
use crate::membership::rules::ReconfigOptions;
use crate::observer::NoopObserver;
use crate::options::Options;
use crate::storage::state_machine::StateMachine;
use crate::timing::Timing;
use crate::transport::Transport;

pub const TEST_TIMEOUT: Duration = Duration::from_secs(30);
pub const OWN_ID: u64 = 1;
pub const PEER_ID: u64 = 2;

pub struct Fixture {
    pub dir: TempDir,
    /// Stands in for all peers. Accepts connections but never responds.
    pub hung_peer: TcpListener,
}

impl Fixture {
    pub fn new() -> Fixture {
        Fixture { dir: tempfile::tempdir().unwrap(), hung_peer: TcpListener::bind("127.0.0.1:0").unwrap() }
    }

    pub fn peer_url(&self) -> String {
        format!("http://{}", self.hung_peer.local_addr().unwrap())
    }

    /// Returns the URL of a closed port, which refuses connections.
    pub fn refusing_url() -> String {
        Self::new().peer_url()
    }

    /// Creates a WAL with the initial membership.
    pub fn create_wal(&self, voters: &[u64]) -> Wal {
        let voters = voters.iter().map(|id| (*id, vec![self.peer_url()], false)).collect();
        let data = convert::entry(voters).unwrap();
        let first = Entry { kind: EntryKind::ConfChangeV2, position: Position::new(1, 1), data };
        let metadata = wal::Metadata { node_id: OWN_ID, cluster_id: 1 };
        Wal::create_with(&self.dir.path().join("wal"), metadata, &[first], wal::Options::default()).unwrap()
    }

    pub async fn start(&self, wal: Wal) -> Handle {
        self.start_with(wal, Duration::from_secs(1)).await
    }

    pub async fn start_with(&self, wal: Wal, election: Duration) -> Handle {
        let (store, writer) = Store::open(&self.dir.path().join("store"), store::Options::default()).unwrap();
        crate::start(self.options(election), wal, store, writer).await.unwrap()
    }

    pub fn options(&self, election: Duration) -> Options {
        Options {
            identity: Identity { cluster_id: 1, member_id: OWN_ID },
            heartbeat: Duration::from_millis(100),
            election,
            pre_vote: true,
            snapshot_count: 10_000,
            catchup_entries: 5000,
            purge_batch: 1024,
            max_request_bytes: 1 << 20,
            snapshot_dir: self.dir.path().to_owned(),
            seed_urls: Vec::new(),
            advertised_urls: Vec::new(),
            dial: Dialer::default(),
            observer: Arc::new(NoopObserver),
            rules: ReconfigOptions { strict: true, max_learners: 1 },
            was_forced: false,
        }
    }
}

/// Creates a transport with the given RPC timeout.
pub fn transport(rpc: Duration) -> Transport {
    let timing = Timing { rpc, ..Timing::new(TEST_TIMEOUT, TEST_TIMEOUT) };
    Transport::new(Identity { cluster_id: 1, member_id: OWN_ID }, timing, Dialer::default(), Arc::new(NoopObserver))
}

pub fn state_machine(writer: store::Writer, snapshot_dir: PathBuf) -> StateMachine {
    StateMachine::new(writer, Default::default(), Arc::new(NoopObserver), snapshot_dir).unwrap()
}
