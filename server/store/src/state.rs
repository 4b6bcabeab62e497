//! The store's in-memory state, and the metadata rows that persist part of it, such as the applied index (etcd's
//! consistent index).

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use quorate_format::position::Position;

use super::alarm::Alarms;
use super::auth::{AuthStore, Tokens};
use super::backend::Backend;
use super::cluster::Cluster;
use super::error::{Error, RequestError};
use super::integrity::checksums::Checksum;
use super::integrity::terms::TermHistory;
use super::kv::index::Index;
use super::lease::Leases;
use super::policy::{Format, Policy, fence, quotas::Quotas, strip_fence};
use super::size::{self, Size};

/// All state that log entries read or change. Readers share its lock. The writer locks it exclusively while it applies
/// a batch.
pub(super) struct State {
    pub backend: Arc<dyn Backend>,
    pub index: Index,
    /// Revision of the last write. An empty store is at revision 1, as in etcd.
    pub revision: i64,
    /// Reads below this revision are rejected. [`NEVER_COMPACTED`] before the first compaction.
    pub compacted: i64,
    /// Revision of the compaction before `compacted`. `None` if it isn't known.
    pub compacted_before: Option<i64>,
    /// Revision of the last compaction whose rows are all removed.
    pub finished: i64,
    /// Revisions of the compactions whose rows are yet to be removed, oldest first. At most
    /// [`MAX_PENDING_COMPACTIONS`].
    pub compactions: VecDeque<i64>,
    /// Whether physical compaction has started but not finished, so some compacted rows may already be deleted.
    pub partly_compacted: bool,
    pub applied: Position,
    /// Terms of the applied entries.
    pub terms: TermHistory,
    pub membership: Option<(Position, Bytes)>,
    pub leases: Leases,
    pub alarms: Arc<Alarms>,
    pub cluster: Arc<Cluster>,
    pub auth: Arc<AuthStore>,
    pub tokens: Arc<Tokens>,
    pub policy: Arc<Policy>,
    pub quotas: Quotas,
    /// Sum of [`size::row_bytes`] over all rows.
    pub rows_bytes: i64,
    /// Value of [`Size::total`].
    pub total_bytes: i64,
    /// Incremented whenever a snapshot replaces the whole state. Work that unlocks the state between its steps uses it
    /// to detect this.
    pub generation: u64,
    /// Whether a batch of entries or of compacted rows has failed. The state then has changes that the rows lack.
    pub has_failed: bool,
}

/// The values of a [`State`] that decide which revisions and entries count as stored.
pub(super) struct Progress {
    applied: Position,
    revision: i64,
    compacted: i64,
    compacted_before: Option<i64>,
}

/// The compact revision that etcd reports before the first compaction.
pub const NEVER_COMPACTED: i64 = -1;

/// Maximum length of [`State::compactions`]. On overflow, the oldest compaction is merged into the next one and gets no
/// hash of its own.
const MAX_PENDING_COMPACTIONS: usize = 10;

impl State {
    pub(super) fn new(backend: Arc<dyn Backend>) -> Self {
        Self {
            backend,
            index: Index::new(),
            revision: 1,
            compacted: NEVER_COMPACTED,
            compacted_before: None,
            finished: NEVER_COMPACTED,
            compactions: VecDeque::new(),
            partly_compacted: false,
            applied: Position::default(),
            terms: TermHistory::default(),
            membership: None,
            leases: Leases::default(),
            alarms: Arc::default(),
            cluster: Arc::default(),
            auth: Arc::default(),
            tokens: Arc::default(),
            policy: Arc::default(),
            quotas: Quotas::default(),
            rows_bytes: 0,
            total_bytes: 0,
            generation: 0,
            has_failed: false,
        }
    }

    pub(super) fn progress(&self) -> Progress {
        let &Self { applied, revision, compacted, compacted_before, .. } = self;
        Progress { applied, revision, compacted, compacted_before }
    }

    /// Returns to `stored` after a batch has failed. The index keeps the batch's versions, so reads must name their
    /// revision, and nothing may be written any more.
    pub(super) fn abandon_batch(&mut self, stored: Progress) {
        Progress {
            applied: self.applied,
            revision: self.revision,
            compacted: self.compacted,
            compacted_before: self.compacted_before,
        } = stored;
        self.compactions.retain(|revision| *revision <= self.compacted);
        self.has_failed = true;
    }

    /// Returns an error if `revision` can't be read because it was compacted or is in the future.
    pub(super) fn check_readable(&self, revision: i64) -> Result<(), RequestError> {
        match revision {
            _ if revision > self.revision => Err(RequestError::FutureRevision),
            _ if revision < self.compacted => Err(RequestError::Compacted),
            _ => Ok(()),
        }
    }

    /// Returns what an index lookup at `revision` must pass: `None` if the index has no later version.
    pub(super) fn unless_newest(&self, revision: i64) -> Option<i64> {
        (revision < self.revision || self.has_failed).then_some(revision)
    }

    /// Rejects reads below `revision` from this call on. The compactor removes the rows later.
    pub(super) fn compact(&mut self, revision: i64) {
        debug_assert!(self.compacted < revision && revision <= self.revision, "revision {revision} can't be compacted");
        self.compacted_before = Some(std::mem::replace(&mut self.compacted, revision));
        if self.compactions.len() == MAX_PENDING_COMPACTIONS {
            self.compactions.pop_front();
        }
        self.compactions.push_back(revision);
        self.quotas.compact(&self.index, revision);
    }

    pub(super) fn set_policy(&mut self, policy: Policy) {
        self.quotas = self.quotas.updated(&policy, &self.index, self.compacted);
        self.policy = Arc::new(policy);
    }

    /// Updates the store's size after its rows have grown by `change_bytes`.
    pub(super) fn adjust_size(&mut self, change_bytes: i64) {
        self.rows_bytes += change_bytes;
        self.total_bytes = self.total_bytes.max(size::in_use(self.rows_bytes));
    }

    pub(super) fn size(&self) -> Size {
        Size { total: self.total_bytes, in_use: size::in_use(self.rows_bytes) }
    }

    pub(super) fn position_row(&self) -> Bytes {
        meta::Applied { position: self.applied, revision: self.revision, total_bytes: self.total_bytes }.encode()
    }
}

/// Names and encodings of the rows of [`super::backend::Family::Meta`].
pub(super) mod meta {
    use super::*;

    /// Contains an [`Applied`]. Written with every batch.
    pub const APPLIED: &str = "applied";
    /// Contains the position of the last membership entry (term and index) and the membership in `raft`'s encoding.
    /// While the row [`POLICY`] exists, its [`fence`] is between them.
    pub const MEMBERSHIP: &str = "membership";
    /// Contains the [`Policy`], unless it is empty.
    pub const POLICY: &str = "policy";
    /// Contains [`super::State::compacted`] in 8 bytes.
    pub const COMPACTED: &str = "compacted";
    /// Contains the latest and the previous compact revision, in 8 bytes each. The row is stale, and ignored, if its
    /// first value differs from the row [`COMPACTED`].
    pub const COMPACTED_BEFORE: &str = "compacted_before";
    /// Contains a [`crate::kv::span::SpanChecksum`].
    pub const SPAN: &str = "compaction_span";
    /// Contains [`super::State::finished`] in 8 bytes.
    pub const FINISHED: &str = "compaction_finished";
    /// Names the part of the [index log](crate::index_log) that matches the key rows.
    pub const INDEX_LOG: &str = "index_log";
    pub const CLUSTER_VERSION: &str = "cluster_version";
    /// Contains the cluster's [`Timeline`](quorate_proto::timeline::Timeline), if it has one.
    pub const TIMELINE: &str = "timeline";
    /// Contains the target version of the downgrade in progress.
    pub const DOWNGRADE: &str = "downgrade";
    /// Contains the [`Checksum`] after the last applied entry. Written with every batch.
    pub const CHECKSUM: &str = "sum";
    /// Contains the applied index and the highest applied index that was fsynced to the WAL, in 8 bytes each. Written
    /// with every batch.
    pub const LOGGED: &str = "logged";
    /// Contains the [`TermHistory`]. Written with the first entry of each term.
    pub const TERMS: &str = "terms";
    /// Contains pairs of a Unix time in milliseconds and the revision at that time, in 8 bytes each.
    pub const REVISION_TIMES: &str = "revision_times";

    /// The last applied position, with the store's revision and total size at that position.
    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    pub struct Applied {
        pub position: Position,
        pub revision: i64,
        pub total_bytes: i64,
    }

    impl Applied {
        pub fn encode(self) -> Bytes {
            let words = [self.position.term, self.position.index, self.revision as u64, self.total_bytes as u64]
                .map(u64::to_be_bytes);
            Bytes::copy_from_slice(words.as_flattened())
        }

        pub fn decode(row: &[u8]) -> Result<Self, Error> {
            match row.as_chunks() {
                ([term, index, revision, total], []) => Ok(Self {
                    position: Position::new(u64::from_be_bytes(*term), u64::from_be_bytes(*index)),
                    revision: i64::from_be_bytes(*revision),
                    total_bytes: i64::from_be_bytes(*total),
                }),
                _ => Err(corrupt(APPLIED)),
            }
        }
    }

    pub fn encode_membership(position: Position, membership: &[u8], policy: Format) -> Bytes {
        [&position.term.to_be_bytes(), &position.index.to_be_bytes(), fence(policy), membership].concat().into()
    }

    pub fn decode_membership(row: &Bytes) -> Result<(Position, Bytes), Error> {
        match row.as_chunks() {
            ([term, index, ..], _) => {
                let membership = strip_fence(&row[16..]).unwrap_or(&row[16..]);
                Ok((Position::new(u64::from_be_bytes(*term), u64::from_be_bytes(*index)), row.slice_ref(membership)))
            }
            _ => Err(corrupt(MEMBERSHIP)),
        }
    }

    pub fn encode_number(number: i64) -> Bytes {
        Bytes::copy_from_slice(&number.to_be_bytes())
    }

    pub fn decode_number(name: &str, row: &[u8]) -> Result<i64, Error> {
        row.try_into().map(i64::from_be_bytes).map_err(|_| corrupt(name))
    }

    pub fn encode_pair(first: i64, second: i64) -> Bytes {
        Bytes::copy_from_slice([first.to_be_bytes(), second.to_be_bytes()].as_flattened())
    }

    pub fn decode_pair(name: &str, row: &[u8]) -> Result<(i64, i64), Error> {
        match row.as_chunks() {
            ([first, second], []) => Ok((i64::from_be_bytes(*first), i64::from_be_bytes(*second))),
            _ => Err(corrupt(name)),
        }
    }

    pub fn encode_checksum(Checksum { index, lineage, value }: Checksum) -> Bytes {
        Bytes::copy_from_slice([index, lineage, value].map(u64::to_be_bytes).as_flattened())
    }

    pub fn decode_checksum(row: &[u8]) -> Result<Checksum, Error> {
        match row.as_chunks() {
            ([index, lineage, checksum], []) => Ok(Checksum {
                index: u64::from_be_bytes(*index),
                lineage: u64::from_be_bytes(*lineage),
                value: u64::from_be_bytes(*checksum),
            }),
            _ => Err(corrupt(CHECKSUM)),
        }
    }

    pub fn decode_string(name: &str, row: &[u8]) -> Result<String, Error> {
        String::from_utf8(row.to_vec()).map_err(|_| corrupt(name))
    }

    pub fn corrupt(name: &str) -> Error {
        Error::Corrupt(format!("the row {name} of the store's metadata cannot be read"))
    }
}
