//! The tenant workload: writes under nested prefixes whose quotas change all the time.

use std::time::Duration;

use bytes::Bytes;
use quorate_proto::policy::change::Change;
use quorate_proto::policy::{self, Quota};
use quorate_store::auth::Caller;
use quorate_store::policy::Update;

use crate::checks::history::History;
use crate::cluster::Cluster;
use crate::event_queue::Event;
use crate::member::process::Components;
use crate::random::Random;
use crate::trace::Actor;
use crate::workload::clients::Clients;
use crate::workload::operation::Operation;

/// They don't cover the keys of the other clients, whose writes must succeed.
const PREFIXES: [&str; 3] = ["t/", "t/a/", "t/b/"];
const KEYS_PER_PREFIX: u64 = 3;
const MAX_PAUSE: Duration = Duration::from_millis(300);
/// Percentage of seeds with tenants. The others cover a store without quotas.
const TENANT_PERCENT: u64 = 40;

pub struct Tenants {
    random: Random,
    is_enabled: bool,
    /// Makes each value unique.
    puts: u64,
}

impl Tenants {
    pub fn new(mut random: Random) -> Self {
        Self { is_enabled: random.chance(TENANT_PERCENT), random, puts: 0 }
    }

    /// Sends a write or a quota change to a random member, and schedules the next one.
    pub fn run_random_operation(&mut self, cluster: &mut Cluster, clients: &mut Clients, history: &History) {
        if !self.is_enabled || cluster.phase.is_workload_stopped {
            return;
        }
        cluster.event_queue.schedule(cluster.now + self.random.duration(Duration::ZERO, MAX_PAUSE), Event::Tenant);
        let id = self.random.pick(&cluster.running()).filter(|_| !cluster.phase.is_read_mostly);
        let (Some(id), Some(prefix)) = (id, self.random.pick(&PREFIXES)) else { return };
        if self.random.chance(85) {
            return clients.send_one_shot(cluster, history, id, self.random_write(prefix));
        }
        let change = self.random_change(prefix);
        cluster.log(Actor::Administrator, format_args!("sends to member {id}: {change:?}"));
        if let Some(member) = cluster.members.get_mut(&id)
            && let Some(components) = member.components()
        {
            member.spawn(async move {
                // The checks read the outcome from the stores.
                update_policy(components, vec![change]).await;
            });
        }
    }

    fn random_write(&mut self, prefix: &str) -> Operation {
        let key = Bytes::from(format!("{prefix}{}", self.random.below(KEYS_PER_PREFIX)));
        if self.random.chance(25) {
            return Operation::Delete { key };
        }
        self.puts += 1;
        let padding = ".".repeat(self.random.below(40) as usize);
        Operation::Put { key, value: Bytes::from(format!("tenant-{}{padding}", self.puts)) }
    }

    fn random_change(&mut self, prefix: &'static str) -> Change {
        if self.random.chance(20) {
            return Change::RemoveQuota(prefix.into());
        }
        let max_keys = Some(1 + self.random.below(2 * KEYS_PER_PREFIX));
        let [max_bytes, max_history_bytes] =
            [200, 400].map(|bound| self.random.chance(50).then(|| self.random.below(bound)));
        Change::SetQuota(Quota { prefix: prefix.into(), max_keys, max_bytes, max_history_bytes })
    }
}

/// Returns whether the changes were acknowledged.
pub async fn update_policy(Components { raft, .. }: Components, changes: Vec<Change>) -> bool {
    let changes = changes.into_iter().map(|change| policy::Change { change: Some(change) }).collect();
    raft.update_policy(Caller::default(), Update { changes, ..Update::default() }).await.is_ok()
}
