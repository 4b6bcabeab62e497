//! Finds the newest revisions that changed a prefix.

use std::collections::VecDeque;
use std::pin::pin;

use bytes::Bytes;
use futures::TryStreamExt;
use jiff::Timestamp;
use prost::Message;
use quorate_format::revision::RevisionKey;
use quorate_proto::mvccpb::KeyValue;

use super::{
    ChunkChain, ChunkError, ChunkName, ChunkRelevance, ChunkStore, ChunkStoreError, RecoveryTarget, Rollback, Row,
    Watermark,
};
use crate::manifest::Manifest;
use crate::timeline::Origin;

/// Selects revisions of the change log.
pub struct Query {
    pub prefix: Bytes,
    pub since: Timestamp,
    pub until: Timestamp,
    pub deletes_only: bool,
    pub limit: usize,
}

/// The result of a [`Query`].
#[derive(Default)]
pub struct History {
    /// Oldest first.
    pub revisions: VecDeque<RevisionSummary>,
    /// Whether the limit hides older revisions.
    pub has_more: bool,
    /// The first and last revision of each searched range that wasn't recorded.
    pub gaps: Vec<(i64, i64)>,
}

/// What one revision did to the prefix.
#[derive(Default)]
pub struct RevisionSummary {
    pub revision: i64,
    /// When the recorder received it.
    pub time: Timestamp,
    pub created: usize,
    pub updated: usize,
    pub deleted: usize,
    pub first_key: Vec<u8>,
}

impl Query {
    /// Adds the revisions of one timeline before those in `history`. Returns whether an earlier timeline may have more.
    ///
    /// Searches from each backup, rollback or `origin` to the next, newest first, so that a recent mistake is found without
    /// reading the whole change log. `backups` must be in that order, and `recorded_to` is the last revision.
    pub async fn run(
        &self,
        chunk_store: &ChunkStore,
        backups: &[&Manifest],
        origin: Option<&Origin>,
        recorded_to: i64,
        history: &mut History,
    ) -> Result<bool, ChunkStoreError> {
        let mut names = Vec::new();
        // The heartbeats of an idle cluster have no rows.
        chunk_store.for_each(|name, _| names.extend((name.last > name.after).then_some(name))).await?;
        names.sort_unstable();
        let mut starts: Vec<_> = backups.iter().map(|one| (one.started, one.taken, one.revision)).collect();
        // Once the timeline has a backup, retention may have deleted the changes before it.
        let is_kept = |first: i64| backups.is_empty() || names.first().is_some_and(|name| name.after <= first);
        let origin = origin.filter(|origin| is_kept(origin.first_revision));
        starts.extend(origin.map(|origin| (origin.time, origin.time, origin.first_revision)));
        for Rollback { time, revision, .. } in chunk_store.rollbacks().await? {
            let at = starts.iter().position(|(started, ..)| *started < time);
            // Without an earlier backup, retention may have deleted the chunks.
            at.into_iter().for_each(|at| starts.insert(at, (time, time, revision)));
        }
        let (mut last, mut is_done) = (recorded_to, false);
        for (started, taken, revision) in starts {
            if revision < last && started <= self.until {
                let chunk_store = &chunk_store.clone().at(started);
                let mut older = self.search(chunk_store, &names, (revision, last), &mut history.gaps).await?;
                older.append(&mut history.revisions);
                history.revisions = older;
            }
            last = last.min(revision);
            is_done = history.revisions.len() > self.limit || taken < self.since;
            if is_done {
                break;
            }
        }
        let surplus = history.revisions.len().saturating_sub(self.limit);
        history.revisions.drain(..surplus);
        history.has_more = surplus > 0;
        history.gaps.sort_unstable();
        Ok(!is_done)
    }

    /// Returns the newest matches among the revisions `after + 1` to `last`: up to one more than the limit.
    async fn search(
        &self,
        chunk_store: &ChunkStore,
        names: &[ChunkName],
        (after, last): (i64, i64),
        gaps: &mut Vec<(i64, i64)>,
    ) -> Result<VecDeque<RevisionSummary>, ChunkStoreError> {
        let target = RecoveryTarget::Revision(last);
        let chain_after = |revision| ChunkChain::new(chunk_store.cluster_id(), revision, None, target);
        let (mut chain, mut found) = (chain_after(after), VecDeque::new());
        let needed = names.iter().copied().filter(|name| target.may_need(name, after));
        let mut chunks = pin!(chunk_store.clone().read_all(needed.collect(), chunk_store.period().await?));
        while let Some(read) = chunks.try_next().await? {
            let Some((name, mut chunk)) = read else { continue };
            if chain.relevance(&name) == ChunkRelevance::AfterGap {
                gaps.push((chain.reached().revision + 1, name.after));
                chain = chain_after(name.after);
            }
            if chain.relevance(&name) == ChunkRelevance::Needed {
                let watermarks = std::mem::take(&mut chunk.watermarks);
                for row in chain.append(chunk).1 {
                    self.add(&mut found, row, &watermarks).map_err(|source| ChunkStoreError::Chunk { name, source })?;
                }
            }
        }
        if !chain.is_complete() {
            gaps.push((chain.reached().revision + 1, last));
        }
        self.finish_revision(&mut found);
        Ok(found)
    }

    fn add(&self, found: &mut VecDeque<RevisionSummary>, row: Row, watermarks: &[Watermark]) -> Result<(), ChunkError> {
        let key = RevisionKey::parse(&row.key).map_err(|_| ChunkError::Rows)?;
        let pair = KeyValue::decode(row.value).map_err(|_| ChunkError::Rows)?;
        if !pair.key.starts_with(&self.prefix) {
            return Ok(());
        }
        let revision = key.revision.main;
        let mut summary = found.pop_back_if(|summary| summary.revision == revision).unwrap_or_else(|| {
            self.finish_revision(found);
            let received = watermarks.get(watermarks.partition_point(|watermark| watermark.revision < revision));
            let unix_ms = received.or(watermarks.last()).map_or(0, |watermark| watermark.unix_ms);
            let time = Timestamp::from_millisecond(unix_ms).unwrap_or_default();
            RevisionSummary { revision, time, first_key: pair.key.to_vec(), ..RevisionSummary::default() }
        });
        match (key.tombstone, pair.version) {
            (true, _) => summary.deleted += 1,
            (false, 1) => summary.created += 1,
            (false, _) => summary.updated += 1,
        }
        found.push_back(summary);
        Ok(())
    }

    /// Applies the filters and the limit, once all rows of the newest revision are counted.
    fn finish_revision(&self, found: &mut VecDeque<RevisionSummary>) {
        found.pop_back_if(|last| {
            !(self.since..=self.until).contains(&last.time) || self.deletes_only && last.deleted == 0
        });
        if found.len() > self.limit.saturating_add(1) {
            found.pop_front();
        }
    }
}
