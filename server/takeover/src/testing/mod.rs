//! Hand-made etcd directories, for states that a real etcd rarely leaves. The e2e tests use real ones.

pub mod power;

use std::path::Path;
use std::sync::Arc;

use prost::Message;
use quorate_format::bbolt::RowWriter;
use quorate_format::position::Position;
use quorate_format::wal::{Encoder, Entry, EntryType, Record, SegmentName, Snapshot, State};
use quorate_machine::disk::RealDisk;
use quorate_member::data_dir::DataDir;
use quorate_member::identity::Identity;
use quorate_member::takeover::{EtcdVersion, TakeoverState};
use quorate_proto::raftpb::{ConfChange, ConfChangeType};
use quorate_proto::served::etcdserverpb::{InternalRaftRequest, PutRequest};
use quorate_wal::{self as wal, Wal};
use serde_json::{Value, json};

use crate::etcd::{EtcdDir, database};
use crate::files::Files;
use crate::{Error, Import, ImportOptions, Layout};

pub const IDENTITY: Identity = Identity { cluster_id: 7, member_id: 1 };
pub const MIXED: TakeoverState = TakeoverState { etcd_version: EtcdVersion::new(3, 6, 8), finalized: None };

const SEGMENT_BYTES: u64 = 4096;
const REAL: RealDisk = RealDisk { no_fsync: true };

pub struct Fixture {
    pub layout: Layout,
    _dir: tempfile::TempDir,
}

impl Fixture {
    /// Creates a directory whose first entry adds member 1. The database lists only that member.
    pub fn new(version: &str, applied_index: u64, records: &[Record]) -> Self {
        let fixture = Self::empty();
        let layout = &fixture.layout;
        Files::REAL.create_dir(&layout.snap_dir()).unwrap();
        write_database(&layout.database(), version, Position::new(0, applied_index));
        fixture.write_wal(records);
        fixture
    }

    fn empty() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let options = wal::Options { segment_bytes: SEGMENT_BYTES, disk: Arc::new(REAL), ..wal::Options::default() };
        Self { layout: Layout { options, ..Layout::new(dir.path(), None) }, _dir: dir }
    }

    /// Replaces the WAL. `records` follow the first entry.
    pub fn write_wal(&self, records: &[Record]) {
        Files::REAL.remove(&self.layout.wal_dir).unwrap();
        Files::REAL.create_dir(&self.layout.wal_dir).unwrap();
        let first = [
            Record::Crc(0),
            Record::Metadata { node_id: IDENTITY.member_id, cluster_id: IDENTITY.cluster_id },
            Record::Snapshot(Snapshot::default()),
            entry(EntryType::ConfChange, 1, 1, &conf_change(ConfChangeType::ConfChangeAddNode, 1, json!({}))),
        ];
        let (mut encoder, mut content) = (Encoder::new(0), Vec::new());
        first.iter().chain(records).for_each(|record| encoder.append(record, &mut content));
        let path = self.layout.wal_dir.join(SegmentName::default().to_string());
        Files::REAL.write(&path, &content).unwrap();
        if self.layout.store().exists() {
            // Quorate treats a segment below its preallocated size as truncated.
            std::fs::File::options().write(true).open(path).unwrap().set_len(SEGMENT_BYTES).unwrap();
        }
    }

    pub fn data_dir(&self) -> DataDir {
        DataDir::open_on(self.layout.options.disk.clone(), &self.layout.data_dir).unwrap()
    }

    /// Returns the hard state and the unapplied entries that etcd would find.
    pub fn etcd_log(&self) -> (Record, Vec<Record>) {
        let (dir, mut entries) = (self.read().unwrap(), Vec::new());
        let collect = |entry| {
            entries.push(Record::Entry(entry));
            Ok(())
        };
        dir.raw_entries(collect).unwrap();
        (Record::State(dir.state), entries)
    }

    pub fn read(&self) -> Result<EtcdDir, Error> {
        EtcdDir::read(&self.layout, 1)
    }

    pub fn prepare(&self) -> Result<Option<Import>, Error> {
        let options = ImportOptions { max_learners: 1, discard_v2_keys: false, write_buffer_bytes: 16 << 20 };
        Import::prepare(self.data_dir(), self.layout.clone(), options)
    }

    pub fn import(&self) -> Result<(), Error> {
        self.import_with(None)
    }

    pub fn import_with(&self, takeover: Option<TakeoverState>) -> Result<(), Error> {
        self.prepare()?.map_or(Ok(()), |import| import.complete(takeover))
    }

    /// Returns the hard state and the entries that the server would find.
    pub fn quorate_log(&self) -> (Record, Vec<Record>) {
        let (wal, _, _writer) = Wal::open_without_thread(&self.layout.wal_dir, self.layout.options.clone()).unwrap();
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
    let mut rows = RowWriter::create(Files::REAL.create(path).unwrap()).unwrap();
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
