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
use crate::checks::history::History;
use crate::cluster::Cluster;
use crate::event_queue::Event;
use crate::member::Member;
use crate::member::process::Components;
use crate::random::Random;
use crate::trace::Actor;

pub struct Maintenance {
    random: Random,
    finished: Arc<Mutex<Vec<MaintenanceResult>>>,
}

enum MaintenanceResult {
    /// A result that is only added to the trace.
    Message(String),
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
        if cluster.phase.is_workload_stopped {
            return;
        }
        let pause = self.random.duration(Duration::from_secs(1), Duration::from_secs(6));
        cluster.event_queue.schedule(cluster.now + pause, Event::Maintain);
        let running = cluster.running();
        let Some(id) = self.random.pick(&running) else { return };
        match self.random.below(3) {
            0 => self.spawn_on(cluster, id, "is defragmented", defragment),
            1 => self.spawn_on(cluster, id, "is backed up", back_up),
            _ => self.move_leader(cluster, id),
        }
    }

    /// Transfers leadership to the member on machine `to`. Does nothing in a recovery phase, where it would disturb the
    /// liveness checks.
    pub fn move_leader(&mut self, cluster: &mut Cluster, to: Id) {
        let Some(to) = cluster.members.get(&to).map(|member| member.id) else { return };
        let leads = |member: &Member| member.components().is_some_and(|components| components.raft.is_leader());
        let leader = cluster.members.iter().find(|(_, member)| leads(member)).map(|(id, _)| *id);
        if let Some(leader) = leader.filter(|_| !cluster.phase.is_recovery) {
            self.spawn_on(cluster, leader, "transfers leadership", move |Components { raft, .. }| async move {
                let moved = raft.move_leader(to, raft.request_timeout()).await;
                MaintenanceResult::Message(format!("leadership transfer to member {to}: {moved:?}"))
            });
        }
    }

    fn spawn_on<F>(&mut self, cluster: &mut Cluster, id: Id, description: &str, work: impl FnOnce(Components) -> F)
    where
        F: Future<Output = MaintenanceResult> + Send + 'static,
    {
        let Some(member) = cluster.members.get_mut(&id) else { return };
        let Some(components) = member.components() else { return };
        cluster.trace.log(cluster.now, Actor::Administrator, format_args!("member {id} {description}"));
        let (finished, work) = (self.finished.clone(), work(components));
        member.spawn(async move {
            let result = work.await;
            finished.lock().push(result);
        });
    }

    /// Traces completed operations, and checks completed backups against the history.
    pub fn check_results(&mut self, cluster: &mut Cluster, history: &History) -> Result<(), String> {
        let finished = std::mem::take(&mut *self.finished.lock());
        for finished in finished {
            match finished {
                MaintenanceResult::Message(result) => cluster.log(Actor::Administrator, result),
                MaintenanceResult::Backup(Backup { revision, pairs }) => {
                    cluster.log(Actor::Administrator, format_args!("gets revision {revision} as a backup"));
                    let pairs: Vec<KeyValue> = pairs.into_values().collect();
                    let checked = history.check_keyspace(revision, &pairs);
                    checked.map_err(|reason| format!("a backup is wrong: {reason}"))?;
                }
            }
        }
        Ok(())
    }
}

async fn defragment(Components { store, .. }: Components) -> MaintenanceResult {
    let defragmented = background::run("maintenance", move || store.defragment()).await;
    MaintenanceResult::Message(format!("defragmentation: {defragmented:?}"))
}

async fn back_up(Components { store, .. }: Components) -> MaintenanceResult {
    match background::run("snapshot", move || read_all(&store)).await {
        Ok(Ok(backup)) => MaintenanceResult::Backup(backup),
        failed => MaintenanceResult::Message(format!("no backup: {:?}", failed.map(|read| read.map(drop)))),
    }
}

/// Reads the keys as the backup service does, and keeps the newest version of each.
fn read_all(store: &Store) -> Result<Backup, store::Error> {
    let mut backup = Backup { revision: 1, pairs: BTreeMap::new() };
    let keep = |bucket: Bucket, key: &[u8], value: &[u8]| -> Result<(), store::Error> {
        if bucket != Bucket::Key {
            return Ok(());
        }
        let corrupt = || store::Error::Corrupt("a backup has a row that can't be read".to_owned());
        let (row, pair) = (RowKey::parse(key).ok_or_else(corrupt)?, KeyValue::decode(value).map_err(|_| corrupt())?);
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
