//! Hand-made etcd directories, for states that a real etcd rarely leaves. The e2e tests use real ones.

use std::cell::Cell;
use std::io;
use std::path::Path;

use prost::Message;
use quorate_format::bbolt::RowWriter;
use quorate_format::position::Position;
use quorate_format::wal::{Encoder, Entry, EntryType, Record, SegmentName, Snapshot, State};
use quorate_member::data_dir::DataDir;
use quorate_member::identity::Identity;
use quorate_member::takeover::{EtcdVersion, TakeoverState};
use quorate_proto::raftpb::{ConfChange, ConfChangeType};
use quorate_proto::served::etcdserverpb::{InternalRaftRequest, PutRequest};
use quorate_wal::{self as wal, Wal};
use serde_json::{Value, json};

use crate::etcd::{EtcdDir, database};
use crate::{Error, Import, ImportOptions, Layout, files};

pub const IDENTITY: Identity = Identity { cluster_id: 7, member_id: 1 };
pub const MIXED: TakeoverState = TakeoverState { etcd_version: EtcdVersion::new(3, 6, 8), finalized: None };

pub struct Fixture {
    pub layout: Layout,
    _dir: tempfile::TempDir,
}

impl Fixture {
    /// Creates a directory whose first entry adds member 1. The database lists only that member.
    pub fn new(version: &str, applied_index: u64, records: &[Record]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let layout = Layout::new(dir.path(), None);
        files::create_dir(&layout.snap_dir()).unwrap();
        write_database(&layout.database(), version, Position::new(0, applied_index));
        let fixture = Self { layout, _dir: dir };
        fixture.write_wal(records);
        fixture
    }

    /// Replaces the WAL. `records` follow the first entry.
    pub fn write_wal(&self, records: &[Record]) {
        files::remove(&self.layout.wal_dir).unwrap();
        files::create_dir(&self.layout.wal_dir).unwrap();
        let first = [
            Record::Crc(0),
            Record::Metadata { node_id: IDENTITY.member_id, cluster_id: IDENTITY.cluster_id },
            Record::Snapshot(Snapshot::default()),
            entry(EntryType::ConfChange, 1, 1, &conf_change(ConfChangeType::ConfChangeAddNode, 1, json!({}))),
        ];
        let (mut encoder, mut content) = (Encoder::new(0), Vec::new());
        first.iter().chain(records).for_each(|record| encoder.append(record, &mut content));
        let path = self.layout.wal_dir.join(SegmentName::default().to_string());
        files::write(&path, &content).unwrap();
        if self.layout.store().exists() {
            // Quorate treats a segment below its preallocated size as truncated.
            std::fs::File::options().write(true).open(path).unwrap().set_len(crate::segment::SEGMENT_BYTES).unwrap();
        }
    }

    pub fn read(&self) -> Result<EtcdDir, Error> {
        EtcdDir::read(&self.layout, 1)
    }

    pub fn prepare(&self) -> Result<Option<Import>, Error> {
        let options = ImportOptions { max_learners: 1, discard_v2_keys: false };
        Import::prepare(DataDir::open(&self.layout.data_dir)?, self.layout.clone(), options)
    }

    pub fn import(&self) -> Result<(), Error> {
        self.import_with(None)
    }

    pub fn import_with(&self, takeover: Option<TakeoverState>) -> Result<(), Error> {
        self.prepare()?.map_or(Ok(()), |import| import.complete(takeover))
    }

    /// Returns the hard state and the entries that the server would find.
    pub fn quorate_log(&self) -> (Record, Vec<Record>) {
        let (wal, _, _writer) = Wal::open_without_thread(&self.layout.wal_dir, wal::Options::default()).unwrap();
        let entries = wal.read(wal.first_index()..u64::MAX, usize::MAX).unwrap().into_iter();
        let records = entries.map(|wal::Entry { kind, position: Position { term, index }, data }| {
            Record::Entry(Entry { entry_type: kind, term, index, data })
        });
        (Record::State(wal.state().unwrap()), records.collect())
    }
}

pub fn write_database(path: &Path, version: &str, applied: Position) {
    write_members(path, version, applied, &[1], "{}");
}

pub fn write_members(path: &Path, version: &str, applied: Position, listed_voters: &[u64], conf_state: &str) {
    let mut rows = RowWriter::create(files::create(path).unwrap()).unwrap();
    rows.put("cluster", database::CLUSTER_VERSION, version.as_bytes()).unwrap();
    for id in listed_voters {
        rows.put("members", format!("{id:x}").as_bytes(), json!({"id": id}).to_string().as_bytes()).unwrap();
    }
    rows.put("meta", database::CONF_STATE, conf_state.as_bytes()).unwrap();
    rows.put("meta", database::CONSISTENT_INDEX, &applied.index.to_be_bytes()).unwrap();
    rows.put("meta", database::TERM, &applied.term.to_be_bytes()).unwrap();
    rows.finish().unwrap();
}

pub fn conf_change(kind: ConfChangeType, id: u64, mut context: Value) -> ConfChange {
    context["id"] = id.into();
    ConfChange { id: None, r#type: Some(kind as i32), node_id: Some(id), context: Some(context.to_string().into()) }
}

pub fn add_learner(term: u64, index: u64, id: u64) -> Record {
    let change = conf_change(ConfChangeType::ConfChangeAddLearnerNode, id, json!({"isLearner": true}));
    entry(EntryType::ConfChange, term, index, &change)
}

pub fn update(term: u64, index: u64, id: u64) -> Record {
    entry(EntryType::ConfChange, term, index, &conf_change(ConfChangeType::ConfChangeUpdateNode, id, json!({})))
}

pub fn promote(term: u64, index: u64, id: u64) -> Record {
    let change = conf_change(ConfChangeType::ConfChangeAddNode, id, json!({"isPromote": true}));
    entry(EntryType::ConfChange, term, index, &change)
}

pub fn put(term: u64, index: u64, key: &str) -> Record {
    let put = Some(PutRequest { key: key.to_owned().into(), ..Default::default() });
    request(term, index, &InternalRaftRequest { put, ..Default::default() })
}

pub fn request(term: u64, index: u64, request: &InternalRaftRequest) -> Record {
    entry(EntryType::Normal, term, index, request)
}

pub fn state(term: u64, vote: u64, commit: u64) -> Record {
    Record::State(State { term, vote, commit, vote_committed: false })
}

fn entry(entry_type: EntryType, term: u64, index: u64, message: &impl Message) -> Record {
    Record::Entry(Entry { entry_type, term, index, data: message.encode_to_vec().into() })
}

thread_local! {
    static RENAMES_LEFT: Cell<usize> = const { Cell::new(usize::MAX) };
}

/// Runs `work`, and fails all its renames after the first `renames`.
pub fn crash_after<T>(renames: usize, work: impl FnOnce() -> T) -> T {
    RENAMES_LEFT.set(renames);
    let outcome = work();
    RENAMES_LEFT.set(usize::MAX);
    outcome
}

pub fn crash_point() -> io::Result<()> {
    RENAMES_LEFT.set(RENAMES_LEFT.get().checked_sub(1).ok_or_else(|| io::Error::other("injected crash"))?);
    Ok(())
}
