//! A cluster of members that run on this machine, in a temporary directory.

use std::path::Path;
use std::time::Duration;

use etcd_client::Client;
use tempfile::TempDir;

use crate::Error;
use crate::binaries::Flavour;
use crate::environment::link::Link;
use crate::member::{Member, connect};
use crate::wait::{self, Check};

/// Timeout for the members to agree on a leader or on a revision.
const AGREEMENT_TIMEOUT: Duration = Duration::from_secs(30);

/// Members and the directory with their data. Dropping the cluster kills the processes and removes the directory.
#[derive(Debug)]
pub struct Cluster {
    members: Vec<Member>,
    initial_cluster: String,
    // Declared after `members`, because fields are dropped in this order and the processes must exit before their
    // directory is removed.
    dir: TempDir,
}

/// Settings of a cluster to start.
#[derive(Debug)]
pub struct Builder {
    flavour: Flavour,
    size: usize,
    flags: Vec<String>,
}

impl Builder {
    /// Adds a flag for every member, after the flags that the harness sets.
    pub fn flag(mut self, flag: impl Into<String>) -> Builder {
        self.flags.push(flag.into());
        self
    }

    /// Starts all members and waits until each is healthy.
    pub async fn start(self) -> Result<Cluster, Error> {
        let mut cluster = self.prepare()?;
        cluster.launch_all().await?;
        Ok(cluster)
    }

    /// Creates the directory and reserves the ports, but starts no member.
    pub fn prepare(self) -> Result<Cluster, Error> {
        self.build(false)
    }

    /// Like [`Builder::prepare`], but with TLS for clients and peers. The caller must add the flags for the
    /// certificates.
    pub fn prepare_secured(self) -> Result<Cluster, Error> {
        self.build(true)
    }

    fn build(self, secured: bool) -> Result<Cluster, Error> {
        let dir = tempfile::Builder::new()
            .prefix("quorate-e2e-")
            .tempdir()
            .map_err(Error::io("creating a temporary directory"))?;
        let mut members = Vec::new();
        for at in 0..self.size {
            let mut member = Member::prepare(self.flavour, &format!("m{at}"), dir.path())?;
            if secured {
                member.secure_clients()?;
                member.secure_peers();
            }
            self.flags.iter().for_each(|flag| member.flag(flag.clone()));
            members.push(member);
        }
        Ok(Cluster { initial_cluster: initial_cluster_flag(&members), members, dir })
    }
}

/// Returns the value of `--initial-cluster` for these members.
fn initial_cluster_flag(members: &[Member]) -> String {
    members.iter().map(Member::initial_entry).collect::<Vec<_>>().join(",")
}

impl Cluster {
    /// Returns a builder for a statically bootstrapped cluster of `size` members.
    pub fn builder(flavour: Flavour, size: usize) -> Builder {
        Builder { flavour, size, flags: Vec::new() }
    }

    /// Starts a cluster of one member.
    pub async fn single(flavour: Flavour) -> Result<Cluster, Error> {
        Cluster::builder(flavour, 1).start().await
    }

    /// Routes peer traffic to member `at` through a fault-injecting proxy. Call it before the first start.
    pub async fn link(&mut self, at: usize) -> Result<Link, Error> {
        let link = self.members[at].link().await?;
        self.initial_cluster = initial_cluster_flag(&self.members);
        Ok(link)
    }

    /// Does the same as [`Cluster::link`] for all members.
    pub async fn link_all(&mut self) -> Result<Vec<Link>, Error> {
        let mut links = Vec::new();
        for at in 0..self.members.len() {
            links.push(self.link(at).await?);
        }
        Ok(links)
    }

    /// Starts the first `count` members as a cluster without the others, and waits until each is healthy.
    pub async fn launch_first(&mut self, count: usize) -> Result<(), Error> {
        let first = &mut self.members[..count];
        let list = initial_cluster_flag(first);
        first.iter_mut().try_for_each(|member| member.start(&list))?;
        for member in first {
            member.ready().await?;
        }
        Ok(())
    }

    /// Adds member `at` as a voter, retrying until the cluster accepts, and returns its ID. Add all prepared members
    /// before calling [`Cluster::launch`], because it lists all of them in `--initial-cluster`.
    pub async fn add(&mut self, at: usize) -> Result<u64, Error> {
        let peer_url = self.members[at].peer_url();
        let mut client = self.members[self.leader().await?].client().await?;
        self.members[at].flag("--initial-cluster-state=existing");
        wait::until("the addition of a member", AGREEMENT_TIMEOUT, async || {
            Ok(match client.member_add([peer_url.clone()], None).await {
                Ok(added) => Check::Ready(added.member().map_or(0, etcd_client::Member::id)),
                Err(error) => Check::Pending(error.to_string()),
            })
        })
        .await
    }

    /// Starts or restarts member `at` without waiting. [`Member::ready`] waits until it is healthy.
    pub fn launch(&mut self, at: usize) -> Result<(), Error> {
        self.members[at].start(&self.initial_cluster)
    }

    /// Starts or restarts all members and waits until each is healthy.
    pub async fn launch_all(&mut self) -> Result<(), Error> {
        for at in 0..self.members.len() {
            self.launch(at)?;
        }
        for member in &mut self.members {
            member.ready().await?;
        }
        Ok(())
    }

    /// Kills all members with SIGKILL.
    pub fn kill_all(&mut self) -> Result<(), Error> {
        self.members.iter_mut().try_for_each(Member::kill)
    }

    /// Returns all members, including stopped ones.
    pub fn members(&self) -> &[Member] {
        &self.members
    }

    pub fn member(&mut self, at: usize) -> &mut Member {
        &mut self.members[at]
    }

    /// Returns the directory with the data and logs of all members. It is removed with the cluster.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Returns the value of `--initial-cluster` for these members.
    pub fn initial_cluster(&self) -> &str {
        &self.initial_cluster
    }

    /// Returns the client endpoints of all members.
    pub fn endpoints(&self) -> Vec<String> {
        self.members.iter().map(Member::endpoint).collect()
    }

    /// Returns a client that uses all members.
    pub async fn client(&self) -> Result<Client, Error> {
        connect(&self.endpoints()).await
    }

    /// Waits until all running members agree on a leader, and returns its index in [`Cluster::members`].
    pub async fn leader(&self) -> Result<usize, Error> {
        wait::until("agreement on a leader", AGREEMENT_TIMEOUT, async || Ok(self.probe_leader().await)).await
    }

    /// Transfers leadership to member `at`.
    pub async fn transfer_leadership(&self, at: usize) -> Result<(), Error> {
        let id = self.members[at].id().await?;
        wait::until(&format!("the leadership of {}", self.members[at].name()), AGREEMENT_TIMEOUT, async || {
            let leader = self.leader().await?;
            if leader == at {
                return Ok(Check::Ready(()));
            }
            // The transfer fails while the transferee lags.
            let moved = self.members[leader].client().await?.move_leader(id).await;
            Ok(Check::Pending(format!("{moved:?}")))
        })
        .await
    }

    async fn probe_leader(&self) -> Check<usize> {
        let mut leaders = Vec::new();
        let mut found = None;
        for (at, member) in self.members.iter().enumerate().filter(|(_, member)| member.is_started()) {
            let status = match member.client().await {
                Ok(mut client) => client.status().await,
                Err(error) => return Check::Pending(error.to_string()),
            };
            match status {
                Ok(status) => {
                    let itself = status.header().map(|header| header.member_id());
                    if itself == Some(status.leader()) {
                        found = Some(at);
                    }
                    leaders.push(status.leader());
                }
                Err(error) => return Check::Pending(error.to_string()),
            }
        }
        leaders.dedup();
        match (found, leaders.as_slice()) {
            (Some(at), [_]) => Check::Ready(at),
            _ => Check::Pending(format!("leaders seen: {leaders:x?}")),
        }
    }

    /// Waits until all running members have the same revision, and returns it.
    pub async fn common_revision(&self) -> Result<i64, Error> {
        wait::until("equal revisions", AGREEMENT_TIMEOUT, async || {
            let mut revisions = Vec::new();
            for member in self.started() {
                match member.status().await {
                    Ok(status) => revisions.push(status.header().map_or(0, |header| header.revision())),
                    // A member may restart itself while it catches up.
                    Err(error) => return Ok(Check::Pending(error.to_string())),
                }
            }
            revisions.dedup();
            Ok(match revisions.as_slice() {
                [revision] => Check::Ready(*revision),
                _ => Check::Pending(format!("revisions: {revisions:?}")),
            })
        })
        .await
    }

    /// Returns the HashKV of each running member at the common revision.
    pub async fn hashes(&self) -> Result<Vec<u32>, Error> {
        let revision = self.common_revision().await?;
        let mut hashes = Vec::new();
        for member in self.started() {
            let hash = member.client().await?.hash_kv(revision).await.map_err(Error::client("hash_kv"))?;
            hashes.push(hash.hash());
        }
        Ok(hashes)
    }

    /// Waits until all running members have the same revision. Returns an error if their data differs then.
    pub async fn check_hashes_match(&self) -> Result<(), Error> {
        let hashes = self.hashes().await?;
        if hashes.windows(2).all(|pair| pair[0] == pair[1]) {
            return Ok(());
        }
        Err(Error::Unexpected {
            what: "the members have different data".to_owned(),
            detail: format!("HashKV {hashes:?}"),
        })
    }

    fn started(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| member.is_started())
    }
}
