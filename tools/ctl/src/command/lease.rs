//! `etcdctl lease`

use quorate_client::failure::{ExitKind, Failure};
use quorate_client::output::{
    Format, KeepAliveOutput, LeaseGrantOutput, LeaseList, LeaseRevokeOutput, TimeToLive, write_line,
};
use quorate_client::{Error, KeepAliveStream, go, keep_alive};
use quorate_proto::etcdserverpb::{LeaseGrantRequest, LeaseLeasesRequest, LeaseRevokeRequest, LeaseTimeToLiveRequest};

use super::Setup;
use super::insight::holders::Holders;

#[derive(clap::Subcommand, Clone, Debug)]
pub(super) enum Lease {
    /// Creates leases
    Grant(Grant),
    /// Revokes leases
    Revoke(Revoke),
    /// Get lease information
    Timetolive(TimeToLiveArgs),
    /// List all active leases
    List,
    /// Keeps leases alive (renew)
    KeepAlive(KeepAlive),
    Holders(Holders),
}

#[derive(clap::Args, Clone, Debug)]
pub(super) struct Grant {
    #[arg(value_name = "TTL_S")]
    args: Vec<String>,
}

#[derive(clap::Args, Clone, Debug)]
pub(super) struct Revoke {
    #[arg(value_name = "LEASE_ID")]
    args: Vec<String>,
}

#[derive(clap::Args, Clone, Debug)]
pub(super) struct TimeToLiveArgs {
    /// Get keys attached to this lease
    #[arg(long)]
    keys: bool,
    #[arg(value_name = "LEASE_ID")]
    args: Vec<String>,
}

#[derive(clap::Args, Clone, Debug)]
pub(super) struct KeepAlive {
    /// Renew once and exit
    #[arg(long)]
    once: bool,
    #[arg(value_name = "LEASE_ID")]
    args: Vec<String>,
}

impl Lease {
    pub(super) async fn run(self, setup: Setup) -> Result<(), Failure> {
        match self {
            Lease::Grant(grant) => grant.run(setup).await,
            Lease::Revoke(revoke) => revoke.run(setup).await,
            Lease::Timetolive(time_to_live) => time_to_live.run(setup).await,
            Lease::List => list(setup).await,
            Lease::KeepAlive(keep_alive) => keep_alive.run(setup).await,
            Lease::Holders(holders) => holders.run(setup).await,
        }
    }
}

fn lease_id(args: &[String], missing: &str) -> Result<i64, Failure> {
    let [id] = args else {
        return Err(Failure::bad_args(missing));
    };
    go::parse_int(id, 16).map_err(|error| Failure::bad_args(format!("bad lease ID arg ({error}), expecting ID in Hex")))
}

/// Maps an RPC error to exit code 2, which these lease commands use for every failed RPC.
fn bad_connection(error: Error) -> Failure {
    error.into_failure(ExitKind::BadConnection)
}

impl Grant {
    async fn run(self, setup: Setup) -> Result<(), Failure> {
        let [ttl] = self.args.as_slice() else {
            return Err(Failure::bad_args("lease grant command needs TTL argument"));
        };
        let ttl = go::parse_int(ttl, 10).map_err(|error| Failure::bad_args(format!("bad TTL ({error})")))?;
        let (session, mut client) = setup.open().await?;
        let response = client.call(LeaseGrantRequest { ttl, id: 0 }).await;
        let response = response.map_err(|error| Failure::error(format!("failed to grant lease ({error})")))?;
        session.output.print(&LeaseGrantOutput(response))
    }
}

impl Revoke {
    async fn run(self, setup: Setup) -> Result<(), Failure> {
        let id = lease_id(&self.args, "lease revoke command needs 1 argument")?;
        let (session, mut client) = setup.open().await?;
        let response = client.call(LeaseRevokeRequest { id }).await;
        let response = response.map_err(|error| Failure::error(format!("failed to revoke lease ({error})")))?;
        session.output.print(&LeaseRevokeOutput { id, response })
    }
}

impl TimeToLiveArgs {
    async fn run(self, setup: Setup) -> Result<(), Failure> {
        let id = lease_id(&self.args, "lease timetolive command needs lease ID as argument")?;
        let (session, mut client) = setup.open().await?;
        let response = client.call(LeaseTimeToLiveRequest { id, keys: self.keys }).await.map_err(bad_connection)?;
        session.output.print(&TimeToLive { response, keys: self.keys })
    }
}

async fn list(setup: Setup) -> Result<(), Failure> {
    let (session, mut client) = setup.open().await?;
    session.output.print(&LeaseList(client.call(LeaseLeasesRequest {}).await.map_err(bad_connection)?))
}

impl KeepAlive {
    async fn run(self, setup: Setup) -> Result<(), Failure> {
        let id = lease_id(&self.args, "lease keep-alive command needs lease ID as argument")?;
        let (session, mut client) = setup.open().await?;
        if self.once {
            let deadline = client.deadline();
            let mut renewals = KeepAliveStream::open(&mut client, id, deadline).await.map_err(bad_connection)?;
            let response = renewals.next(deadline).await.map_err(bad_connection)?;
            if response.ttl <= 0 {
                return Err(Failure::new(ExitKind::BadConnection, "etcdserver: requested lease not found"));
            }
            return session.output.print(&KeepAliveOutput(response));
        }
        // The lease's remaining time is unknown until the first response.
        let first = client.deadline();
        keep_alive(&mut client, id, first, |response, _| session.output.print(&KeepAliveOutput(response))).await?;
        if session.output.format == Format::Simple {
            write_line(&format!("lease {id:016x} expired or revoked."))?;
        }
        Ok(())
    }
}
