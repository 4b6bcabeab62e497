//! The program of a member. It starts the product's log, store, leases, Raft and peer service, and connects them as
//! `quorate_server::node` does.

use std::cell::RefCell;
use std::fmt;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use hyper::body::Incoming;
use quorate_proto::peer::peer_server::PeerServer;
use quorate_server::data_folder::Successor;
use quorate_server::dial::Dial;
use quorate_server::disk::Disk;
use quorate_server::full_disk::{Look, Patience};
use quorate_server::http::{listener, peer};
use quorate_server::jobs::{self, Lessor};
use quorate_server::last_words;
use quorate_server::metrics::Metrics;
use quorate_server::position::Position;
use quorate_server::raft::{self, FatalReason, Identity, Remedy};
use quorate_server::store::Store;
use quorate_server::store::backend::Engine as _;
use quorate_server::traffic::Totals;
use quorate_server::wal::Wal;
use tokio::sync::mpsc;
use tower::Service as _;

use crate::database::Databases;
use crate::disk::MEMBER;
use crate::hardware;
use crate::network::{Interface, Socket, url};
use crate::opening::{self, data_lost};

/// etcd's defaults.
const HEARTBEAT: Duration = Duration::from_millis(100);
pub const ELECTION: Duration = Duration::from_secs(1);
/// Number of entries after which a member flushes its store, and number of flushed ones that its log keeps. Both are low, so that a member
/// that was away for a few seconds needs a snapshot.
const SNAPSHOT_COUNT: u64 = 30;
const CATCHUP_ENTRIES: u64 = 12;
const PING: Duration = Duration::from_secs(5);
/// Time between two looks at the free space.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// What the program gets from its machine.
pub struct Given {
    pub identity: Identity,
    /// An error if the log is damaged or gone.
    pub log: Result<Wal, String>,
    pub databases: Databases,
    pub interface: Interface,
    pub records: Records,
}

/// What a real member keeps in small files of its data folder.
#[derive(Clone)]
pub struct Records {
    /// Peer URLs of the other members.
    pub peers: Vec<String>,
    pub successor: Arc<Successor>,
}

/// The parts of a running member that clients, administrators and checks use.
#[derive(Clone)]
pub struct Parts {
    pub raft: raft::Handle,
    pub log: Wal,
    pub store: Store,
    pub lessor: Lessor,
}

/// Reason why a program has ended by itself.
pub enum Ended {
    /// The other members have removed this one.
    Removed,
    /// The log or Raft has failed. A supervisor starts the program again.
    Failed(String),
    /// The member must not use its data any more. It knows that the entries up to `committed` are committed.
    DataLost { reason: String, committed: Position },
    /// The other members have replaced this one by a new one, after it had lost data.
    Replaced,
    /// The other members have lost data that this one has.
    OthersLost(String),
}

impl fmt::Display for Ended {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Removed => f.write_str("ends, because it was removed"),
            Self::Failed(reason) => write!(f, "fails: {reason}"),
            Self::DataLost { reason, .. } => write!(f, "stops using its data: {reason}"),
            Self::Replaced => f.write_str("was replaced by a new member"),
            Self::OthersLost(reason) => write!(f, "keeps its data: {reason}"),
        }
    }
}

/// Runs a member. Fills `parts` when it has started.
pub async fn run(given: Given, parts: Rc<RefCell<Option<Parts>>>) -> Ended {
    let (own, disk) = (given.interface.own, given.databases.disk());
    let successor = given.records.successor.clone();
    let started = match start(given).await {
        Ok(started) => started,
        Err(ended) => return ended,
    };
    *parts.borrow_mut() = Some(started.clone());
    start_jobs(&started, own, disk);
    wait_for_end(&started, successor).await
}

async fn start(given: Given) -> Result<Parts, Ended> {
    let Given { identity, log, databases, interface, records } = given;
    let incoming = interface.network.listen(interface.own);
    let (log, store, writer) = opening::open(log, &databases).await?;
    let options = raft::Options {
        identity,
        heartbeat: HEARTBEAT,
        election: ELECTION,
        pre_vote: true,
        snapshot_count: SNAPSHOT_COUNT,
        catchup_entries: CATCHUP_ENTRIES,
        purge_batch: 1,
        max_request_bytes: 1 << 20,
        snapshot_dir: MEMBER.into(),
        first_urls: records.peers,
        dial: Dial::default().over(Arc::new(interface)),
        observer: Arc::new(raft::Unobserved),
        rules: raft::Rules { strict: true, max_learners: 1 },
    };
    let raft = raft::start(options, log.clone(), store.clone(), writer).await;
    let raft = raft.map_err(|error| Ended::Failed(last_words::chain(&error)))?;
    let lessor = Lessor::start(raft.clone(), store.clone(), Arc::new(Metrics::new(false)), ELECTION);
    let parts = Parts { raft, log, store, lessor };
    let Parts { raft, store, lessor, .. } = parts.clone();
    serve(incoming, peer::Service { raft, store, lessor, snapshot_dir: MEMBER.into() });
    Ok(parts)
}

/// Starts the background jobs that matter in a simulation.
fn start_jobs(Parts { raft, store, .. }: &Parts, own: u64, disk: Arc<dyn Disk>) {
    let (publishing, published) = (raft.clone(), store.clone());
    tokio::spawn(async move {
        let name = format!("member-{own}");
        jobs::publish_attributes(&publishing, &published, &name, vec![url(own)]).await;
    });
    let look = move || {
        let has_some = disk.has_room(Path::new(MEMBER), 0);
        Ok(Look { is_full: hardware::current().is_disk_full, has_some, pause: CHECK_INTERVAL })
    };
    tokio::spawn(jobs::watch_disks(raft.clone(), store.clone(), look, Patience::default()));
}

/// Answers the calls of other members.
fn serve(mut incoming: mpsc::Receiver<Socket>, service: peer::Service) {
    let server = PeerServer::new(service)
        .max_decoding_message_size(raft::MAX_MESSAGE_BYTES)
        .max_encoding_message_size(raft::MAX_MESSAGE_BYTES);
    let answer = move |request: http::Request<Incoming>, _: &Totals| server.clone().call(request);
    let options = listener::Options {
        max_concurrent_streams: 10_000,
        keepalive_interval: Some(PING),
        keepalive_timeout: PING,
        reuse_port: false,
        drain: Duration::ZERO,
    };
    tokio::spawn(async move {
        while let Some(socket) = incoming.recv().await {
            let meter = Arc::new(Totals::default());
            tokio::spawn(listener::serve_connection(socket, options.clone(), answer.clone(), meter));
        }
    });
}

async fn wait_for_end(Parts { raft, log, store, .. }: &Parts, successor: Arc<Successor>) -> Ended {
    let mut failed = log.failed();
    let (own_log, read) = (log.clone(), log.clone());
    let watched = jobs::Watched {
        raft: raft.clone(),
        store: store.clone(),
        log_is_complete: Box::new(move || own_log.is_complete()),
        read_log: Arc::new(move |first, bytes| {
            read.verify(first, bytes)
                .map_err(|error| jobs::LogDamage { reason: error.to_string(), may_pass: !error.is_loss() })
        }),
        copy: Path::new(MEMBER).join(opening::COPY),
        successor: successor.clone(),
    };
    let fatal = tokio::select! {
        reason = raft.failed() => return Ended::Failed(reason),
        Ok(failure) = failed.wait_for(Option::is_some) => {
            return Ended::Failed(failure.as_ref().map(|failure| last_words::chain(failure)).unwrap_or_default());
        }
        () = raft.removed() => match successor.id() {
            // The others may have replaced the member when it asked for that, even in an earlier process.
            Some(_) => return data_lost(store.damage().found().unwrap_or_default(), log, store),
            None => return Ended::Removed,
        },
        fatal = raft.fatal_reason() => fatal,
        fatal = jobs::give_way(watched) => fatal,
    };
    let FatalReason { reason, remedy } = fatal;
    match remedy {
        Remedy::Restart => Ended::Failed(reason),
        Remedy::Replacement { .. } => data_lost(reason, log, store),
        Remedy::Decision => Ended::OthersLost(reason),
    }
}
