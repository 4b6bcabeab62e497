//! Runs a member in a cluster with etcd members, until the takeover is finalized. docs/adr/0019 has the design. This
//! crate is internal to Quorate's binaries.
//!
//! - [`driver`]: the task that connects [`quorate_raft`] to the WAL, the store and the network, and finally starts openraft.
//! - [`engine`]: the interface through which the rest of the server uses that task.
//! - [`rafthttp`], [`message`]: etcd's peer protocol.
//! - [`apply`]: gives each entry the effect that it has in etcd. [`validate`] rejects those that crash etcd.
//! - [`version`]: decides which release's rules apply.
//! - [`compare`]: compares this member's data with its peers'.

mod apply;
mod compare;
mod driver;
mod engine;
mod rafthttp;
mod validate;
mod version;

use axum::Router;
use futures::future::LocalBoxFuture;
use quorate_consensus::{self as consensus, Handle, StartError};
use quorate_format::error_chain;
use quorate_format::position::Position;
use quorate_jobs::Lessor;
use quorate_member::data_dir::DataDir;
use quorate_raft::message;
use quorate_store::{self as store, Store, Writer};
use quorate_wal::Wal;

use crate::compare::Digests;
use crate::driver::Storage;
use crate::rafthttp::Transport;

/// Starts Raft with the engine that the data directory needs. The future is boxed, so that it is compiled once.
pub fn start(
    options: consensus::Options,
    data_dir: DataDir,
    store_options: store::Options,
    wal: Wal,
    store: Store,
    writer: Writer,
) -> LocalBoxFuture<'static, Result<(Handle, PeerRoutes), StartError>> {
    let started = async move {
        let Some(state) = data_dir.takeover()? else {
            return Ok((consensus::start(options, wal, store, writer).await?, Protocol::Native));
        };
        let storage = Storage::new(&options, data_dir, state, wal, writer)?;
        Box::pin(driver::start(options, storage, store_options)).await
    };
    Box::pin(async {
        match started.await {
            Ok((raft, protocol)) => Ok((raft, PeerRoutes(protocol))),
            Err(driver::Error::Native(error)) => Err(error),
            Err(error) => Err(StartError::Start(error_chain(&error))),
        }
    })
}

/// The routes of etcd's peer protocol that a member has to serve.
pub struct PeerRoutes(Protocol);

enum Protocol {
    Native,
    Mixed(Transport, Digests),
    Finalized(Position, Store),
}

impl PeerRoutes {
    pub fn router(self, raft: Handle, lessor: Lessor) -> Router {
        match self.0 {
            Protocol::Native => Router::new(),
            Protocol::Mixed(transport, digests) => transport.router(raft, lessor, digests),
            Protocol::Finalized(entry, store) => rafthttp::finalized_router(raft.identity(), entry, store),
        }
    }
}
