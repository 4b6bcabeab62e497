//! `etcdctl elect`

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;

use quorate_client::failure::Failure;
use quorate_client::key_range::to_bytes;

use super::concurrency::{self, Contender, ElectionObserver, Signals};
use super::{Session, Setup};

/// Default TTL of a session in etcd's client, in seconds.
const TTL_S: i64 = 60;
const EXPIRED: &str = "elect: session expired";

/// Observes and participates in leader election
///
/// With a proposal, campaigns until it is elected, and leads until it gets a signal. With --listen, shows the leaders.
#[derive(clap::Args, Clone, Debug)]
#[command(override_usage = "etcdctl elect [OPTIONS] <ELECTION_NAME> [PROPOSAL]")]
pub(super) struct Elect {
    /// Observation mode
    #[arg(long, short = 'l')]
    listen: bool,
    #[arg(hide = true)]
    args: Vec<OsString>,
}

impl Elect {
    pub(super) async fn run(self, setup: Setup) -> Result<(), Failure> {
        match self.args.as_slice() {
            [name] if self.listen => observe(setup, name.as_bytes()).await,
            [_] => Err(Failure::bad_args("no proposal argument but -l not set")),
            [_, _] if self.listen => Err(Failure::bad_args("proposal given but -l is set")),
            [name, proposal] => campaign(setup, name.as_bytes(), proposal).await,
            _ => Err(Failure::bad_args("elect takes one election name argument and an optional proposal argument")),
        }
    }
}

async fn observe(setup: Setup, name: &[u8]) -> Result<(), Failure> {
    let (session, client) = setup.open().await?;
    let mut leaders = ElectionObserver::new(client, name);
    let mut signals = Signals::listen()?;
    loop {
        tokio::select! {
            leader = leaders.next() => match leader? {
                Some(leader) => session.output.print(&leader)?,
                None => return Err(Failure::error("elect: observer lost")),
            },
            () = signals.next() => return Ok(()),
        }
    }
}

async fn campaign(setup: Setup, name: &[u8], proposal: &OsString) -> Result<(), Failure> {
    let (session, client) = setup.open().await?;
    concurrency::contend(client, name, to_bytes(proposal), TTL_S, EXPIRED, async |header, candidate, lease, signals| {
        lead(&session, header.revision, candidate, lease, signals).await
    })
    .await
}

/// Prints the leader's key, and leads until a signal arrives or the leadership is lost.
async fn lead(
    session: &Session,
    revision: i64,
    candidate: &mut Contender,
    lease: &mut concurrency::LeaseSession,
    signals: &mut Signals,
) -> Result<(), Failure> {
    session.output.print(&candidate.read().await?)?;
    tokio::select! {
        () = signals.next() => Ok(()),
        () = concurrency::lost(candidate, lease, revision) => Err(Failure::error(EXPIRED)),
    }
}
