//! The maintenance workload: defragmentation, backups and leadership transfers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message;
use quorate_machine::background;
use quorate_proto::mvccpb::KeyValue;
use quorate_store::kv::row::RowKey;
use quorate_store::{self as store, Bucket, MemberRows, Store};

use crate::Id;
use crate::agenda::Event;
use crate::checks::ledger::Ledger;
use crate::cluster::Cluster;
use crate::member::Member;
use crate::member::process::Parts;
use crate::random::Random;
use crate::trace::Actor;

pub struct Maintenance {
    random: Random,
    finished: Arc<Mutex<Vec<Finished>>>,
}

enum Finished {
    /// A result that is only added to the trace.
    Work(String),
    Backup(Backup),
}

/// The keys in a backup.
struct Backup {
    /// The backup's latest revision.
    revision: i64,
    pairs: BTreeMap<Bytes, KeyValue>,
}

impl Maintenance {
    pub fn new(random: Random) -> Self {
        Self { random, finished: Arc::default() }
    }

    /// Starts a random maintenance operation, and schedules the next one.
    pub fn maintain(&mut self, cluster: &mut Cluster) {
        if cluster.phase.is_silent {
            return;
        }
        let pause = self.random.time(Duration::from_secs(1), Duration::from_secs(6));
        cluster.agenda.add(cluster.now + pause, Event::Maintain);
        let running = cluster.running();
        let Some(id) = self.random.pick(&running) else { return };
        match self.random.below(3) {
            0 => self.work_on(cluster, id, "is defragmented", defragment),
            1 => self.work_on(cluster, id, "is backed up", copy),
            _ => self.move_leader(cluster, id),
        }
    }

    /// Transfers leadership to the member on machine `to`. Does nothing in a recovery phase, where it would disturb the
    /// liveness checks.
    pub fn move_leader(&mut self, cluster: &mut Cluster, to: Id) {
        let Some(to) = cluster.members.get(&to).map(|member| member.id) else { return };
        let leads = |member: &Member| member.parts().is_some_and(|parts| parts.raft.is_leader());
        let leader = cluster.members.iter().find(|(_, member)| leads(member)).map(|(id, _)| *id);
        if let Some(leader) = leader.filter(|_| !cluster.phase.is_calm) {
            self.work_on(cluster, leader, "transfers leadership", move |Parts { raft, .. }| async move {
                let moved = raft.move_leader(to, raft.request_timeout()).await;
                Finished::Work(format!("leadership transfer to member {to}: {moved:?}"))
            });
        }
    }

    fn work_on<F>(&mut self, cluster: &mut Cluster, id: Id, what: &str, work: impl FnOnce(Parts) -> F)
    where
        F: Future<Output = Finished> + Send + 'static,
    {
        let Some(member) = cluster.members.get_mut(&id) else { return };
        let Some(parts) = member.parts() else { return };
        cluster.trace.log(cluster.now, Actor::Administrator, format_args!("member {id} {what}"));
        let (finished, work) = (self.finished.clone(), work(parts));
        member.spawn(async move {
            let result = work.await;
            finished.lock().push(result);
        });
    }

    /// Traces completed operations, and checks completed backups against the history.
    pub fn take_backups(&mut self, cluster: &mut Cluster, ledger: &Ledger) -> Result<(), String> {
        let finished = std::mem::take(&mut *self.finished.lock());
        for finished in finished {
            match finished {
                Finished::Work(result) => cluster.log(Actor::Administrator, result),
                Finished::Backup(Backup { revision, pairs }) => {
                    cluster.log(Actor::Administrator, format_args!("gets revision {revision} as a backup"));
                    let pairs: Vec<KeyValue> = pairs.into_values().collect();
                    let checked = ledger.check_all(revision, &pairs);
                    checked.map_err(|reason| format!("a backup is wrong: {reason}"))?;
                }
            }
        }
        Ok(())
    }
}

async fn defragment(Parts { store, .. }: Parts) -> Finished {
    let defragmented = background::run("maintenance", move || store.defragment()).await;
    Finished::Work(format!("defragmentation: {defragmented:?}"))
}

async fn copy(Parts { store, .. }: Parts) -> Finished {
    match background::run("snapshot", move || read_all(&store)).await {
        Ok(Ok(backup)) => Finished::Backup(backup),
        failed => Finished::Work(format!("no backup: {:?}", failed.map(|read| read.map(drop)))),
    }
}

/// Reads the keys as the backup service does, and keeps the newest version of each.
fn read_all(store: &Store) -> Result<Backup, store::Error> {
    let mut backup = Backup { revision: 1, pairs: BTreeMap::new() };
    let keep = |bucket: Bucket, key: &[u8], value: &[u8]| -> Result<(), store::Error> {
        if bucket != Bucket::Key {
            return Ok(());
        }
        let damaged = || store::Error::Damaged("a backup has a row that can't be read".to_owned());
        let (row, pair) = (RowKey::parse(key).ok_or_else(damaged)?, KeyValue::decode(value).map_err(|_| damaged())?);
        backup.revision = row.revision().main;
        if row.is_tombstone() {
            backup.pairs.remove(&pair.key);
        } else {
            backup.pairs.insert(pair.key.clone(), pair);
        }
        Ok(())
    };
    store.export(|_| MemberRows::default(), keep)?;
    Ok(backup)
}
