//! Paginated listing of a prefix, with keys grouped into directories at `/`.
//!
//! etcd has no such RPC, and a Range counts every key in its range regardless of the limit, so its cost is proportional
//! to the range. [`Listing`] keeps ranges small: after a directory, it searches for the next entry in progressively
//! wider ranges. It does no I/O: [`Listing::next_request`] returns the next request, and [`Listing::on_response`]
//! handles the response.

use std::collections::VecDeque;
use std::mem;

use bytes::Bytes;
use quorate_client::key_range::{KeyRange, next_key};
use quorate_format::prefix_end;
use quorate_proto::etcdserverpb::{RangeRequest, RangeResponse};
use quorate_proto::mvccpb::event::EventType;
use quorate_proto::mvccpb::{Event, KeyValue};

/// Number of rows on a page.
const PAGE_SIZE: usize = 100;
/// Maximum number of rows that an open page can grow to through watch events.
const ROWS_MAX: usize = 4 * PAGE_SIZE;
/// The `limit` of each Range request. A directory whose keys all fit in one response needs no separate request to count
/// them.
const RANGE_LIMIT: i64 = 256;
/// A Range over at most this many keys is cheap, although the server counts all of them.
const CHEAP_KEYS: i64 = 20_000;

/// A row of the page.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Child {
    /// The whole key. A directory ends with `/`.
    pub key: Bytes,
    pub kind: ChildKind,
    /// Whether the row has changed since it was last shown.
    pub is_fresh: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ChildKind {
    Directory { keys: i64 },
    Key { revision: i64, version: i64, lease: i64 },
}

/// A page of the keys with a prefix.
#[derive(Clone, Debug)]
pub(crate) struct Listing {
    pub prefix: Bytes,
    /// The first key that may be on the page.
    pub start: Bytes,
    /// The revision of all reads, or 0 before the first.
    revision: i64,
    /// The revision that the rows reflect. Watch events advance it.
    pub current_revision: i64,
    /// Number of keys from `start` to the end of the prefix.
    pub keys: i64,
    pub children: Vec<Child>,
    end: Bytes,
    /// Number of keys under the prefix that are still to be listed, either as a row or in a directory's key count.
    remaining: i64,
    stage: Stage,
}

#[derive(Clone, Debug)]
enum Stage {
    /// Read the next keys, starting at `from`. `range_ends` holds the range ends to try, narrowest first, because etcd
    /// serves a narrow Range more cheaply.
    Search { from: Bytes, range_ends: VecDeque<Bytes> },
    /// Count the keys of the last row, a directory.
    Count,
    /// The last row is a directory that was only partly read. Skip it, and read from its end to the end of the prefix.
    /// Subtracting that Range's count from the remaining keys gives the number of skipped keys, which saves a count
    /// request.
    Rest,
    /// The page is complete. `next` is the first key of the next page.
    Done { next: Option<Bytes> },
}

impl Listing {
    /// Starts a page at the key `start`, or at the prefix if that is empty.
    pub(crate) fn new(prefix: Bytes, start: Bytes) -> Self {
        let KeyRange { key, range_end } = KeyRange::with_prefix(prefix.clone());
        let start = if start < key { key } else { start };
        let stage = Stage::Search { from: start.clone(), range_ends: VecDeque::new() };
        Self {
            prefix,
            start,
            revision: 0,
            current_revision: 0,
            keys: 0,
            children: Vec::new(),
            end: range_end,
            remaining: 0,
            stage,
        }
    }

    /// Returns the first key of the next page, if there is one. The page may be incomplete, if reading takes too long.
    pub(crate) fn next_page(&self) -> Option<Bytes> {
        match &self.stage {
            Stage::Search { from, .. } => Some(from.clone()),
            Stage::Count | Stage::Rest => self.children.last().map(|last| last.key.clone()),
            Stage::Done { next } => next.clone(),
        }
    }

    /// Stops reading, and keeps only the complete rows.
    pub(crate) fn finish(&mut self) {
        let next = self.next_page();
        if matches!(self.stage, Stage::Count | Stage::Rest) {
            self.children.pop();
        }
        self.stage = Stage::Done { next };
    }

    /// Returns the next request, or `None` if the page is complete.
    pub(crate) fn next_request(&self) -> Option<RangeRequest> {
        let (key, range_end, count_only) = match &self.stage {
            Stage::Search { from, range_ends } => (from.clone(), self.search_end(range_ends), false),
            Stage::Rest => (prefix_end(&self.children.last()?.key), self.end.clone(), false),
            Stage::Count => {
                let directory = &self.children.last()?.key;
                (directory.clone(), prefix_end(directory), true)
            }
            Stage::Done { .. } => return None,
        };
        let (limit, keys_only) = if count_only { (0, false) } else { (RANGE_LIMIT, true) };
        let (revision, serializable) = (self.revision, self.revision > 0);
        Some(RangeRequest {
            key,
            range_end,
            limit,
            keys_only,
            count_only,
            revision,
            serializable,
            ..Default::default()
        })
    }

    /// Handles the response to the last request.
    pub(crate) fn on_response(&mut self, response: RangeResponse) {
        if self.revision == 0 {
            self.revision = response.header.map(|header| header.revision).unwrap_or_default();
            self.current_revision = self.revision;
            (self.keys, self.remaining) = (response.count, response.count);
        }
        match mem::replace(&mut self.stage, Stage::Done { next: None }) {
            Stage::Search { range_ends, .. } => {
                let search_end = self.search_end(&range_ends);
                self.add_keys(response, search_end, range_ends);
            }
            Stage::Rest => {
                if let Some(Child { kind: ChildKind::Directory { keys }, .. }) = self.children.last_mut() {
                    *keys += self.remaining - response.count;
                }
                self.remaining = response.count;
                self.add_keys(response, self.end.clone(), VecDeque::new());
            }
            Stage::Count => {
                if let Some(Child { key, kind: ChildKind::Directory { keys }, .. }) = self.children.last_mut() {
                    self.remaining -= response.count - *keys;
                    *keys = response.count;
                    let key = key.clone();
                    self.search_after(&key, true);
                }
            }
            Stage::Done { .. } => {}
        }
    }

    fn add_keys(&mut self, response: RangeResponse, search_end: Bytes, mut range_ends: VecDeque<Bytes>) {
        let is_whole_range = response.count <= i64::try_from(response.kvs.len()).unwrap_or(i64::MAX);
        for kv in response.kvs {
            if let Some(next) = self.add(&kv) {
                self.stage = Stage::Done { next: Some(next) };
                return;
            }
        }
        if self.remaining <= 0 {
            return;
        }
        match self.children.last() {
            Some(last) if !is_whole_range => match last.kind {
                // The response stopped inside a directory, whose key count is still unknown. `Stage::Rest` gets that
                // count and the next rows in one request, but scans the rest of the prefix. Use it only if that is
                // probably cheap: this may be the only directory, or few keys remain.
                ChildKind::Directory { .. } if self.children.len() == 1 || self.remaining <= CHEAP_KEYS => {
                    self.stage = if self.children.len() < PAGE_SIZE { Stage::Rest } else { Stage::Count };
                }
                ChildKind::Directory { .. } => self.stage = Stage::Count,
                ChildKind::Key { .. } => {
                    let key = last.key.clone();
                    self.search_after(&key, false);
                }
            },
            _ => {
                range_ends.pop_front();
                self.search(search_end, range_ends);
            }
        }
    }

    /// Adds a key to the page, either as a new row or to the key count of its directory's row. If the page has no space
    /// for a new row, returns the key at which the next page starts.
    fn add(&mut self, kv: &KeyValue) -> Option<Bytes> {
        let (key, kind) = self.row_of(kv);
        if let Some(Child { key: last, kind: ChildKind::Directory { keys }, .. }) = self.children.last_mut()
            && *last == key
        {
            *keys += 1;
        } else if self.children.len() < PAGE_SIZE {
            self.children.push(Child { key, kind, is_fresh: false });
        } else {
            return Some(key);
        }
        self.remaining -= 1;
        None
    }

    /// Returns the length of the prefix up to and including its last slash.
    pub(crate) fn dir_len(&self) -> usize {
        parent_dir(&self.prefix).len()
    }

    /// Returns the row to which a key belongs: its own, or that of its directory.
    fn row_of(&self, kv: &KeyValue) -> (Bytes, ChildKind) {
        let dir_len = self.dir_len();
        let name = kv.key.get(dir_len..).unwrap_or_default();
        // Leading slashes belong to the first segment.
        let first = name.iter().position(|byte| *byte != b'/').unwrap_or(name.len());
        match name[first..].iter().position(|byte| *byte == b'/') {
            Some(length) => (kv.key.slice(..dir_len + first + length + 1), ChildKind::Directory { keys: 1 }),
            None => {
                let KeyValue { mod_revision, version, lease, .. } = *kv;
                (kv.key.clone(), ChildKind::Key { revision: mod_revision, version, lease })
            }
        }
    }

    fn search_after(&mut self, child: &Bytes, is_directory: bool) {
        let (from, name) =
            if is_directory { (prefix_end(child), &child[..child.len() - 1]) } else { (next_key(child), &child[..]) };
        self.search(from, range_ends(name, self.dir_len()));
    }

    fn search(&mut self, from: Bytes, mut range_ends: VecDeque<Bytes>) {
        if self.remaining <= 0 || !self.is_inside(&from) {
            self.stage = Stage::Done { next: None };
            return;
        }
        range_ends.retain(|search_end| *search_end > from && self.is_inside(search_end));
        self.stage = if self.children.len() < PAGE_SIZE {
            Stage::Search { from, range_ends }
        } else {
            Stage::Done { next: Some(from) }
        };
    }

    /// Returns the end of the range to search.
    fn search_end(&self, range_ends: &VecDeque<Bytes>) -> Bytes {
        let near = range_ends.front().filter(|_| self.remaining > CHEAP_KEYS);
        near.unwrap_or(&self.end).clone()
    }

    /// Returns whether a key is before the end of the prefix. The end `\0` means that the range is open.
    fn is_inside(&self, key: &Bytes) -> bool {
        *self.end == *b"\0" || *key < self.end
    }

    /// Applies a watch event, so that an open page needn't be read again. Returns whether the page has
    /// changed.
    pub(crate) fn apply(&mut self, event: &Event) -> bool {
        let Some(kv) = &event.kv else { return false };
        let is_known = kv.mod_revision <= self.revision;
        if is_known || !kv.key.starts_with(&self.prefix) || kv.key < self.start {
            return false;
        }
        let is_put = event.r#type() == EventType::Put;
        let delta = match (is_put, kv.version) {
            (false, _) => -1,
            (true, 1) => 1,
            (true, _) => 0,
        };
        self.keys += delta;
        self.current_revision = kv.mod_revision;
        let (key, kind) = self.row_of(kv);
        if self.next_page().is_some_and(|next| key >= next) {
            return delta != 0;
        }
        match self.children.binary_search_by(|child| child.key.cmp(&key)) {
            Ok(at) => {
                let child = &mut self.children[at];
                child.is_fresh = true;
                match &mut child.kind {
                    ChildKind::Directory { keys } => *keys += delta,
                    old => *old = kind,
                }
                if !is_put && !matches!(child.kind, ChildKind::Directory { keys } if keys > 0) {
                    self.children.remove(at);
                }
            }
            Err(at) if is_put && self.children.len() < ROWS_MAX => {
                self.children.insert(at, Child { key, kind, is_fresh: true });
            }
            Err(_) => {}
        }
        true
    }
}

/// Returns `key` up to and including its last slash.
pub(crate) fn parent_dir(key: &[u8]) -> &[u8] {
    let end = key.iter().rposition(|byte| *byte == b'/').map_or(0, |at| at + 1);
    &key[..end]
}

/// Returns the range ends to try when searching for the entry after `name`, narrowest first, because a narrow Range is
/// cheaper.
///
/// The first ranges cover the keys that share all but the last 1, 2, 4, … bytes of `name`. Later ones add 1, 2, 4, … to
/// the first byte after the parent directory, whose length is `dir_len`.
fn range_ends(name: &[u8], dir_len: usize) -> VecDeque<Bytes> {
    let mut ends = VecDeque::new();
    let mut cut = 1;
    while dir_len + cut < name.len() {
        let end = prefix_end(&name[..name.len() - cut]);
        let further = prefix_end(&end);
        ends.extend([end, further]);
        cut *= 2;
    }
    let first = name.get(dir_len).copied().unwrap_or_default();
    for power in 0..u8::BITS {
        if let Some(byte) = first.checked_add(1 << power) {
            ends.push_back([&name[..dir_len], &[byte]].concat().into());
        }
    }
    ends
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use quorate_proto::etcdserverpb::ResponseHeader;

    use super::*;

    /// A fake member that, like etcd, counts all keys in each requested range.
    struct FakeMember {
        keys: BTreeSet<Bytes>,
        counted: usize,
        calls: usize,
    }

    impl FakeMember {
        fn new(keys: impl IntoIterator<Item = String>) -> Self {
            Self { keys: keys.into_iter().map(Bytes::from).collect(), counted: 0, calls: 0 }
        }

        fn range(&mut self, request: &RangeRequest) -> RangeResponse {
            let is_open = *request.range_end == *b"\0";
            let in_range =
                self.keys.range(request.key.clone()..).take_while(|key| is_open || **key < request.range_end);
            let found: Vec<&Bytes> = in_range.collect();
            self.counted += found.len();
            self.calls += 1;
            let limit = if request.count_only { 0 } else { usize::try_from(request.limit).unwrap() };
            let kv = |key: &Bytes| KeyValue { key: key.clone(), mod_revision: 5, version: 1, ..Default::default() };
            let header = Some(ResponseHeader { revision: 9, ..Default::default() });
            let kvs = found.iter().take(limit).map(|key| kv(key)).collect();
            RangeResponse { header, kvs, count: found.len() as i64, ..Default::default() }
        }

        fn page(&mut self, prefix: &str, start: Bytes) -> Listing {
            let mut listing = Listing::new(Bytes::copy_from_slice(prefix.as_bytes()), start);
            while let Some(request) = listing.next_request() {
                let response = self.range(&request);
                listing.on_response(response);
            }
            listing
        }

        /// Returns the rows of all pages, and checks that each page is within the page size.
        fn all(&mut self, prefix: &str) -> Vec<(String, i64)> {
            let (mut rows, mut start) = (Vec::new(), Bytes::new());
            loop {
                let page = self.page(prefix, start);
                assert!(page.children.len() <= PAGE_SIZE);
                rows.extend(page.children.iter().map(row));
                match page.next_page() {
                    Some(next) => start = next,
                    None => return rows,
                }
            }
        }
    }

    fn row(child: &Child) -> (String, i64) {
        let keys = match child.kind {
            ChildKind::Directory { keys } => keys,
            ChildKind::Key { .. } => 0,
        };
        (String::from_utf8_lossy(&child.key).into_owned(), keys)
    }

    fn rows(given: &[(&str, i64)]) -> Vec<(String, i64)> {
        given.iter().map(|(key, keys)| ((*key).to_owned(), *keys)).collect()
    }

    #[test]
    fn listing_groups_keys_into_directories_at_slashes() {
        let keys = ["/a/1", "/a/2", "/b", "/b/c/d", "x", "y/", "y/z"];
        let mut member = FakeMember::new(keys.map(str::to_owned));
        assert_eq!(member.all(""), rows(&[("/a/", 2), ("/b", 0), ("/b/", 1), ("x", 0), ("y/", 2)]));
        assert_eq!(member.all("/b/"), rows(&[("/b/c/", 1)]));
        assert_eq!(member.all("/b"), rows(&[("/b", 0), ("/b/", 1)]));
        assert_eq!(member.all("/c"), []);
    }

    #[test]
    fn large_prefix_is_listed_with_bounded_cost() {
        let keys = (0..200).flat_map(|tenant| (0..1000).map(move |key| format!("/t/tenant-{tenant:04}/{key:04}")));
        let mut member = FakeMember::new(keys);
        let page = member.page("/t/", Bytes::new());
        assert_eq!((page.keys, page.children.len()), (200_000, PAGE_SIZE));
        assert!(page.children.iter().all(|child| child.kind == ChildKind::Directory { keys: 1000 }));
        assert_eq!(page.next_page(), Some("/t/tenant-00990".into()), "directly after the last directory");
        // Only the first Range spans all 200,000 keys. If every Range did, the server would count 40 million.
        assert!(member.counted < 1_200_000 && member.calls < 3 * PAGE_SIZE, "{} {}", member.counted, member.calls);
    }

    #[test]
    fn listing_finds_directories_of_any_name_and_size() {
        let names = ["a", "ab", "abc", "b-", "b", "events", "é", "pods", "podtemplates", "z~", "zz"];
        let size = |at: usize| if at.is_multiple_of(2) { 9_000 } else { 3 };
        let keys =
            names.iter().enumerate().flat_map(|(at, name)| (0..size(at)).map(move |key| format!("r/{name}/{key}")));
        let mut member = FakeMember::new(keys);
        let mut expected: Vec<_> =
            names.iter().enumerate().map(|(at, name)| (format!("r/{name}/"), size(at))).collect();
        expected.sort();
        assert_eq!(member.all("r/"), expected);
    }

    #[test]
    fn interrupted_listing_defers_incomplete_directory_to_next_page() {
        let keys = (0..2).flat_map(|dir| (0..500).map(move |key| format!("{dir}/{key}")));
        let mut member = FakeMember::new(keys);
        let mut page = Listing::new(Bytes::new(), Bytes::new());
        let response = member.range(&page.next_request().unwrap());
        page.on_response(response);
        page.finish();
        assert_eq!((page.children.len(), page.next_request(), page.next_page()), (0, None, Some("0/".into())));
    }

    fn event(kind: EventType, key: &str, mod_revision: i64, version: i64) -> Event {
        let kv = Some(KeyValue { key: key.to_owned().into(), mod_revision, version, ..Default::default() });
        Event { r#type: kind.into(), kv, prev_kv: None }
    }

    #[test]
    fn watch_events_keep_listing_up_to_date() {
        let mut page = FakeMember::new(["a/1", "a/2", "b", "c"].map(str::to_owned)).page("", Bytes::new());
        for (kind, key, revision, version, is_change) in [
            (EventType::Put, "a/1", 9, 1, false),
            (EventType::Put, "a/3", 10, 1, true),
            (EventType::Put, "a/3", 11, 2, true),
            (EventType::Delete, "b", 12, 0, true),
            (EventType::Put, "aa", 13, 1, true),
            (EventType::Delete, "c", 14, 0, true),
            (EventType::Put, "c", 15, 1, true),
        ] {
            assert_eq!(page.apply(&event(kind, key, revision, version)), is_change, "{key} {revision}");
        }
        assert_eq!(page.children.iter().map(row).collect::<Vec<_>>(), rows(&[("a/", 3), ("aa", 0), ("c", 0)]));
        assert_eq!((page.keys, &page.children[2].kind), (5, &ChildKind::Key { revision: 15, version: 1, lease: 0 }));
        assert_eq!(page.current_revision, 15);
    }
}
