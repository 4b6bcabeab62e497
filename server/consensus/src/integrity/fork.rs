//! Split brain detection: finds different entries with the same term and index in two Raft logs.
//!
//! Raft's Log Matching property assumes that such entries, and all before them, are equal. It breaks if a member
//! forgets its vote because its data directory was rolled back: it can then help elect a second leader in the same
//! term. If both leaders commit writes, the history has forked, and a member that switched leaders would mix the two.
//!
//! So the leader sends the checksum of an entry that the follower may already have, and the follower compares it before
//! Raft sees the append. The leader chooses a request entry: those have random IDs, while blank and membership entries
//! can be equal in both histories.

use openraft::EntryPayload;
use quorate_format::position::Position;
use quorate_proto::peer;
use quorate_proto::peer::log_entry::Payload;
use quorate_wal::{HardState, Wal};

use crate::storage::log_store::LogStore;
use crate::types::{self, Entry, Proposal};

/// Returns the checksum of the last request at or before the index `last`.
pub async fn checksum_through(wal: &Wal, last: u64) -> Option<peer::EntrySum> {
    for index in (1..=last).rev() {
        let entry = read_entry(wal, Position::new(wal.term_of(index)?, index)).await?;
        if let Some(sum) = request_checksum(&entry) {
            return Some(sum);
        }
    }
    None
}

async fn read_entry(wal: &Wal, position: Position) -> Option<Entry> {
    let Position { term, index } = position;
    if wal.term_of(index) != Some(term) || index < wal.first_index() {
        return None;
    }
    // The WAL reports corruption itself. Any other error means that the entry was just purged.
    let entry = LogStore::new(wal.clone()).read_async(index, index + 1, usize::MAX).await.ok()?.pop()?;
    (types::position(&entry.log_id) == position).then_some(entry)
}

fn request_checksum(entry: &Entry) -> Option<peer::EntrySum> {
    let EntryPayload::Normal(Proposal(data)) = &entry.payload else { return None };
    let Position { term, index } = types::position(&entry.log_id);
    Some(checksum(term, index, data))
}

/// Returns the checksum of the last entry, if that is in memory: a heartbeat must not wait for the disk.
pub async fn last_checksum(wal: &Wal) -> Option<peer::EntrySum> {
    let last = wal.last();
    if wal.is_cached(last.index) { request_checksum(&read_entry(wal, last).await?) } else { None }
}

/// Detects two leaders in one term: returns the append's term if this member has followed a different leader in it.
/// Checksums can't detect this case, because Raft would reject all entries from the second leader.
pub fn second_leader(state: HardState, own_id: u64, request: &peer::AppendRequest) -> Option<u64> {
    let Some(peer::Vote { term, node_id: Some(leader), committed: true }) = request.vote else { return None };
    let has_followed_another = state.vote_committed && state.vote != leader && state.vote != own_id;
    (state.term == term && has_followed_another).then_some(term)
}

/// Returns a position at which the local Raft log differs from the sender's.
pub async fn find(wal: &Wal, request: &peer::AppendRequest) -> Option<Position> {
    let theirs = last_shared(request, wal.last().index, |index| wal.term_of(index))?;
    let position = Position::new(theirs.term, theirs.index);
    (request_checksum(&read_entry(wal, position).await?) != Some(theirs)).then_some(position)
}

/// Returns the sender's checksum of an entry that the receiver may have too, so that their logs can be compared.
/// Prefers the last client request that this append resends, and falls back to the checksum attached to the append.
/// `last` and `term_of` describe the receiver's log.
fn last_shared(
    request: &peer::AppendRequest,
    last: u64,
    term_of: impl Fn(u64) -> Option<u64>,
) -> Option<peer::EntrySum> {
    // The entries at indexes that this log already has. Usually there are none.
    let known = &request.entries[..request.entries.partition_point(|entry| entry.index <= last)];
    let repeated = known.iter().rev().find_map(|entry| match &entry.payload {
        Some(Payload::Request(data)) if term_of(entry.index) == Some(entry.term) => {
            Some(checksum(entry.term, entry.index, data))
        }
        _ => None,
    });
    repeated.or(request.sum)
}

fn checksum(term: u64, index: u64, data: &[u8]) -> peer::EntrySum {
    peer::EntrySum { term, index, crc32c: crc32c::crc32c(data) }
}

#[cfg(test)]
mod tests {
    use quorate_wal::{self as wal, EntryKind, completion};

    use super::*;

    /// Creates a WAL with one entry of term 2 per payload.
    async fn create_wal(dir: &std::path::Path, payloads: &[&'static str]) -> Wal {
        let wal = Wal::create(dir, wal::Metadata { node_id: 1, cluster_id: 1 }, wal::Options::default()).unwrap();
        let entry = |(index, payload): (u64, &&'static str)| wal::Entry {
            kind: EntryKind::Normal,
            position: Position::new(2, index),
            data: (*payload).into(),
        };
        let (done, appended) = completion();
        wal.append((1..).zip(payloads).map(entry).collect(), done).await.unwrap();
        appended.await.unwrap();
        wal
    }

    #[tokio::test]
    async fn fork_is_detected_at_last_request_of_leader() {
        let dir = tempfile::tempdir().unwrap();
        let own = create_wal(&dir.path().join("own"), &["a", "", "b", "", ""]).await;
        let other = create_wal(&dir.path().join("other"), &["a", "", "x", "", "y", "z"]).await;
        for (index, fork) in [(1, None), (2, None), (3, Some(3)), (4, Some(3)), (5, Some(5)), (6, None)] {
            let request = peer::AppendRequest { sum: checksum_through(&other, index).await, ..Default::default() };
            assert_eq!(find(&own, &request).await, fork.map(|index| Position::new(2, index)), "{index}");
        }
        let of_later_term = peer::AppendRequest { sum: Some(checksum(3, 2, b"x")), ..Default::default() };
        assert_eq!(find(&own, &of_later_term).await, None, "Raft decides between different terms");
    }

    #[tokio::test]
    async fn request_is_found_before_many_other_entries() {
        let dir = tempfile::tempdir().unwrap();
        let wal = create_wal(&dir.path().join("wal"), &[&["a"][..], &[""; 200]].concat()).await;
        assert_eq!(checksum_through(&wal, 201).await, Some(checksum(2, 1, b"a")));
    }

    #[test]
    fn fork_is_detected_for_two_elected_leaders_in_one_term() {
        let vote = Some(peer::Vote { term: 3, node_id: Some(2), committed: true });
        let request = peer::AppendRequest { vote, ..Default::default() };
        for (term, vote, vote_committed, expected) in
            [(3, 3, true, Some(3)), (3, 2, true, None), (3, 3, false, None), (2, 3, true, None)]
        {
            let state = HardState { term, vote, vote_committed, commit: 0 };
            assert_eq!(second_leader(state, 1, &request), expected, "{state:?}");
        }
    }

    #[tokio::test]
    async fn resent_entries_are_checked_for_fork() {
        let dir = tempfile::tempdir().unwrap();
        let own = create_wal(&dir.path().join("own"), &["a", "b"]).await;
        let append = |payloads: [&'static str; 3]| {
            let entry = |(index, payload): (u64, &'static str)| peer::LogEntry {
                term: 2,
                index,
                payload: Some(Payload::Request(payload.into())),
            };
            peer::AppendRequest { entries: (1..).zip(payloads).map(entry).collect(), ..Default::default() }
        };
        assert_eq!(find(&own, &append(["a", "b", "c"])).await, None);
        assert_eq!(find(&own, &append(["a", "x", "c"])).await, Some(Position::new(2, 2)));
    }
}
