//! Restores deleted keys of a prefix from the cluster's MVCC history. It never overwrites a key.

use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::join_all;
use quorate_client::Error;
use quorate_client::key_range::{KeyRange, next_key};
use quorate_client::scan::Scan;
use quorate_proto::mvccpb::KeyValue;
use quorate_undo::{Action, After, End, Rules, States, Version};

use super::action::KEYS_SHOWN;
use super::key::{WriteOutcome, put};
use super::transfer::CONCURRENT_WRITES;
use crate::link::{Fields, Link};
use crate::page::action::{Outcome, Plan, restore_options};
use crate::read::Cluster;
use crate::read::deletion::before_deletion;
use crate::read::versions::COMPACTED;
use crate::{command, text};

/// Time after which the preview stops counting keys.
const PREVIEW_TIME_BUDGET: Duration = Duration::from_secs(3);
/// Time after which the user must confirm again, so that the HTTP request doesn't time out.
const RESTORE_TIME_BUDGET: Duration = Duration::from_secs(20);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Restore {
    prefix: Bytes,
    /// The revision to read the keys from. With 0, the plan selects the one before the last deletion.
    from: i64,
    /// Restores only the keys that the next revision deleted. Each revision belongs to one request.
    is_one_request: bool,
    /// The key at which an interrupted run continues.
    start: Bytes,
}

/// Numbers of keys that aren't restored.
#[derive(Default)]
struct Skipped {
    existing: usize,
    leased: usize,
}

impl Restore {
    pub(super) fn parse(fields: &Fields) -> Self {
        let bytes = |name| Bytes::copy_from_slice(fields.bytes(name));
        Self {
            prefix: bytes("prefix"),
            from: fields.number("from").max(0),
            is_one_request: fields.has("request"),
            start: bytes("start"),
        }
    }

    pub(super) async fn plan(mut self, cluster: &Cluster) -> Result<Plan, Error> {
        let now = cluster.first_keys(&self.prefix, 1).await?.header.unwrap_or_default().revision;
        if self.from == 0 {
            self.from = before_deletion(cluster, &self.prefix, now).await?.unwrap_or_default();
        }
        let cause = match self.from {
            0 => "no deletion was found since the last compaction".to_owned(),
            from if self.request_revision().unwrap_or(from) > now => {
                format!("the cluster is only at revision {}", text::grouped(now))
            }
            from => match self.preview(cluster, now).await {
                Err(error) if error.message() == Some(COMPACTED) => {
                    format!("revision {} has been compacted", text::grouped(from))
                }
                result => return result,
            },
        };
        let effects = vec![
            format!("Nothing: {cause}."),
            "You can restore the keys from a backup with quorate-backup. It needs the URL of your \
             backup store, and the connection flags of etcdctl."
                .to_owned(),
        ];
        let command = command::undo(&self.prefix, self.from, self.request_revision());
        Ok(Plan { effects, command, ..self.empty_plan(now) })
    }

    fn empty_plan(&self, now: i64) -> Plan {
        let scope = if self.prefix.is_empty() { "" } else { " with the prefix " };
        let keys = match self.request_revision() {
            Some(revision) => format!("keys deleted at revision {}", text::grouped(revision)),
            None => "deleted keys".to_owned(),
        };
        Plan {
            title: format!("Restore {keys}{scope}{}", text::key(&self.prefix)),
            effects: Vec::new(),
            options: (!self.is_one_request).then(|| restore_options(&self.prefix, self.from, None)),
            keys: Vec::new(),
            key_count: 0,
            command: None,
            button: None,
            target: self.link().with("revision", now.to_string()),
            back: Link::to("keys").with("prefix", &self.prefix),
        }
    }

    async fn preview(&self, cluster: &Cluster, now: i64) -> Result<Plan, Error> {
        let (mut plan, mut skipped, mut bound) = (self.empty_plan(now), Skipped::default(), "");
        let (mut scan, started) = (self.scan(), Instant::now());
        while let Some(batch) = scan.next_batch(|range| cluster.range(range)).await? {
            if started.elapsed() > PREVIEW_TIME_BUDGET && plan.key_count > 0 {
                bound = "at least ";
                break;
            }
            for kv in self.restorable(cluster, batch, now, &mut skipped).await? {
                plan.key_count += 1;
                plan.keys.extend((plan.key_count <= KEYS_SHOWN).then_some(kv.key));
            }
        }
        let (keys, from) = (text::counted(plan.key_count, "key"), text::grouped(self.from));
        plan.effects = vec![
            format!("This restores {bound}{keys} as of revision {from}. Watchers see them as new keys."),
            "No key is overwritten or deleted.".to_owned(),
        ];
        plan.effects.extend(skipped.sentences());
        plan.button = (plan.key_count > 0).then_some("Restore these keys");
        if self.is_one_request {
            return Ok(plan);
        }
        let earlier = before_deletion(cluster, &self.prefix, self.from).await?;
        Ok(Plan { options: Some(restore_options(&self.prefix, self.from, earlier)), ..plan })
    }

    /// Restores the keys that were missing at the revision of the preview, and still are.
    pub(super) async fn execute(mut self, cluster: &Cluster, previewed: i64) -> Outcome {
        let (mut restored, mut skipped) = (0, Skipped::default());
        let result = self.put_batches(cluster, previewed, &mut restored, &mut skipped).await;
        let retry = (self.link(), "Review the remaining keys");
        let keys = (Link::to("keys").with("prefix", &self.prefix), "Show the keys");
        let (summary, next) = match &result {
            Ok(true) => (format!("The values are those of revision {}.", text::grouped(self.from)), keys),
            Ok(false) => (format!("Each run stops after {} seconds.", RESTORE_TIME_BUDGET.as_secs()), retry),
            Err(error) => (format!("An error stopped the restore: {}.", error.explanation()), retry),
        };
        Outcome {
            is_success: matches!(result, Ok(true)),
            title: format!("Restored {}", text::counted(restored, "key")),
            explanation: [summary].into_iter().chain(skipped.sentences()).collect::<Vec<_>>().join(" "),
            next,
        }
    }

    /// Returns false if the time ran out.
    async fn put_batches(
        &mut self,
        cluster: &Cluster,
        previewed: i64,
        restored: &mut usize,
        skipped: &mut Skipped,
    ) -> Result<bool, Error> {
        let (mut scan, started, cluster) = (self.scan(), Instant::now(), &cluster.for_undo());
        while let Some(batch) = scan.next_batch(|range| cluster.range(range)).await? {
            for kvs in self.restorable(cluster, batch, previewed, skipped).await?.chunks(CONCURRENT_WRITES) {
                self.start = kvs[0].key.clone();
                if started.elapsed() > RESTORE_TIME_BUDGET {
                    return Ok(false);
                }
                let mut result = Ok(());
                for written in join_all(kvs.iter().map(|kv| put(cluster, kv.key.clone(), kv.value.clone(), 0))).await {
                    match written {
                        Ok(WriteOutcome::Done) => *restored += 1,
                        Ok(WriteOutcome::Conflict(_)) => skipped.existing += 1,
                        Err(error) => result = Err(error),
                    }
                }
                result?;
            }
        }
        Ok(true)
    }

    /// Returns the selected keys of a sorted batch that don't exist at `revision`, and that an undo with the
    /// default [`Rules`] recreates.
    async fn restorable(
        &self,
        cluster: &Cluster,
        mut batch: Vec<KeyValue>,
        revision: i64,
        skipped: &mut Skipped,
    ) -> Result<Vec<KeyValue>, Error> {
        if let Some(deleted_at) = self.request_revision() {
            remove_existing(cluster, &mut batch, deleted_at).await?;
        }
        skipped.existing += remove_existing(cluster, &mut batch, revision).await?;
        skipped.leased += batch.extract_if(.., |kv| decide_missing(kv) != Action::Recreate).count();
        Ok(batch)
    }

    fn request_revision(&self) -> Option<i64> {
        self.is_one_request.then_some(self.from.saturating_add(1))
    }

    fn scan(&self) -> Scan {
        let KeyRange { key, range_end } = KeyRange::with_prefix(self.prefix.clone());
        Scan::values(KeyRange { key: key.max(self.start.clone()), range_end }, self.from)
    }

    fn link(&self) -> Link {
        let link = match self.request_revision() {
            Some(revision) => Link::restore_request(&self.prefix, revision),
            None => Link::restore(&self.prefix, self.from),
        };
        link.with("start", &self.start)
    }
}

impl Skipped {
    fn sentences(&self) -> impl Iterator<Item = String> {
        let counts = [(self.existing, "they exist"), (self.leased, "they were attached to a lease")];
        let counts = counts.into_iter().filter(|(count, _)| *count > 0);
        counts.map(|(count, cause)| format!("Keys skipped because {cause}: {}.", text::grouped(count)))
    }
}

/// Decides about a key that is missing now.
fn decide_missing(good: &KeyValue) -> Action {
    // The default rules skip a key whether or not its lease has expired, so leases needn't be looked up.
    let states = States { good: Some(Version::of(good)), after: After::Unknown, live: None, is_expired: false };
    Rules::default().decide(End::Unknown, states)
}

/// Removes the keys that exist at `revision` from a sorted batch, and returns their number.
async fn remove_existing(cluster: &Cluster, batch: &mut Vec<KeyValue>, revision: i64) -> Result<usize, Error> {
    let before = batch.len();
    let (Some(first), Some(last)) = (batch.first(), batch.last()) else { return Ok(0) };
    let mut scan = Scan::keys(KeyRange { key: first.key.clone(), range_end: next_key(&last.key) }, revision);
    while let Some(existing) = scan.next_batch(|range| cluster.range(range)).await? {
        batch.retain(|kv| existing.binary_search_by(|other| other.key.cmp(&kv.key)).is_err());
    }
    Ok(before - batch.len())
}
