//! Membership changes with etcdctl. A command that times out may have taken effect, so each attempt reads the member
//! list first.

use std::collections::BTreeMap;

use super::cluster::Cluster;
use crate::Error;

/// A line of `etcdctl member list`.
struct Listed {
    id: String,
    is_learner: bool,
}

impl Cluster {
    /// Adds the machine as a learner, and starts it.
    pub async fn add_learner(&mut self, at: usize) -> Result<(), Error> {
        let add = format!("member add m{at} --learner --peer-urls={}", self.peer_url(at));
        self.change("member add", at, |listed| listed.is_none().then(|| add.clone())).await?;
        let members = self.retry("member list", Self::list).await?;
        self.members[at].joined = Some(self.initial_cluster(members.into_keys()));
        self.start(at)
    }

    pub async fn add_voter(&mut self, at: usize) -> Result<(), Error> {
        self.add_learner(at).await?;
        let promote = |member: &Listed| member.is_learner.then(|| format!("member promote {}", member.id));
        self.change("member promote", at, |listed| listed.and_then(promote)).await
    }

    /// Removes the machine's member, and adds a new one without data.
    pub async fn replace(&mut self, at: usize) -> Result<(), Error> {
        self.members[at].is_excluded = true;
        self.change("member remove", at, |listed| Some(format!("member remove {}", listed?.id))).await?;
        self.kill(at).await?;
        self.delete(at, self.members[at].wal_dir()).await?;
        self.delete(at, self.members[at].data_dir()).await?;
        self.add_voter(at).await?;
        self.members[at].is_excluded = false;
        Ok(())
    }

    pub async fn transfer_leadership(&mut self, to: usize) -> Result<(), Error> {
        self.retry("move-leader", async |cluster| {
            let Some(target) = cluster.list().await?.remove(&to) else { return Ok(()) };
            // etcdctl needs the leader's endpoint, and a member with a hung disk may still lead.
            let endpoints = match cluster.frozen {
                Some((hung, _)) if !cluster.has_other_leader_than(hung).await && cluster.is_leader(hung).await => {
                    vec![hung]
                }
                _ => cluster.measured(),
            };
            cluster.ctl(&endpoints)?.run(&["move-leader", &target.id]).await?.success().map(drop)
        })
        .await
    }

    /// Runs the command that the machine's entry in the member list calls for, if any.
    async fn change(
        &mut self,
        what: &str,
        at: usize,
        command: impl Fn(Option<&Listed>) -> Option<String>,
    ) -> Result<(), Error> {
        self.retry(what, async |cluster| match command(cluster.list().await?.get(&at)) {
            Some(line) => cluster.etcdctl(&line).await.map(drop),
            None => Ok(()),
        })
        .await
    }

    /// Returns the members by machine.
    async fn list(&self) -> Result<BTreeMap<usize, Listed>, Error> {
        let list = self.etcdctl("member list").await?;
        let members = (0..self.members.len()).filter_map(|at| {
            let line = list.lines().find(|line| line.contains(&self.peer_url(at)))?;
            Some((at, Listed { id: line.split(',').next()?.to_owned(), is_learner: line.ends_with("true") }))
        });
        Ok(members.collect())
    }
}
