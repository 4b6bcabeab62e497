//! Creates a store from the buckets of etcd's bbolt database.

use std::path::Path;

use bytes::Bytes;
use quorate_format::position::Position;
use quorate_proto::membershippb::Attributes;
use quorate_proto::timeline::Timeline;
use serde::Deserialize;

use super::{
    export::{Bucket, POLICY_KEY},
    sst_writer::SstWriter,
    store_dir::StoreDir,
};

use crate::{
    backend::{Backend, Batch, Engine, Family, RocksBackend, RocksEngine},
    cluster::member_row,
    error::Error,
    kv::row::{KeyValueRef, RowKey},
    mixed::{self, MixedRow},
    options::Options,
    policy::{Format, Policy, strip_fence},
    state::meta,
};

/// Memory of a row besides its key and value.
const ROW_OVERHEAD_BYTES: usize = size_of::<(RowKey, Bytes)>();

/// An import in progress. The store can be opened after [`Import::finish`].
pub struct Import {
    sst_writer: SstWriter,
    backend: RocksBackend,
    batch: Batch,
    batch_bytes: usize,
    /// Memory of the rows of one SST file. An import holds up to three times as much.
    max_batch_bytes: usize,
    newest: i64,
    policy: Format,
    metadata: ImportMeta,
}

/// The applied position and the membership of the imported file.
#[derive(Debug, Clone, Default)]
pub struct ImportMeta {
    /// etcd's consistent index and the term of that entry.
    pub applied: Position,
    pub members: Vec<ImportedMember>,
    pub removed_members: Vec<u64>,
    /// `raftpb.ConfState` as JSON.
    pub conf_state: Option<Bytes>,
}

/// A row of etcd's bucket `members`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct ImportedMember {
    pub id: u64,
    #[serde(rename = "peerURLs")]
    pub peer_urls: Vec<String>,
    #[serde(rename = "isLearner")]
    pub is_learner: bool,
    pub name: String,
    #[serde(rename = "clientURLs")]
    pub client_urls: Vec<String>,
}

#[derive(Deserialize)]
struct Downgrade {
    #[serde(rename = "target-version", default)]
    target_version: String,
    #[serde(default)]
    enabled: bool,
}

/// Starts the import into `dir`, which must not contain a store.
pub fn import(dir: &Path, options: &Options) -> Result<Import, Error> {
    let store_dir = StoreDir::open(RocksEngine.disk(), dir)?;
    let rows = store_dir.db_path();
    let backend = RocksBackend::open(&rows, options)?;
    if backend.get_applied()?.is_some() {
        return Err(Error::Dir(format!("{} holds a store already; import into an empty directory", dir.display())));
    }
    Ok(Import {
        sst_writer: SstWriter::new(rows, options.clone()),
        backend,
        batch: Batch::default(),
        batch_bytes: 0,
        max_batch_bytes: 2 * options.write_buffer_bytes,
        newest: 1,
        policy: Format::Empty,
        // etcd 3.4 doesn't store the term.
        metadata: ImportMeta { applied: Position::new(1, 0), ..ImportMeta::default() },
    })
}

impl Import {
    /// Imports one row. Rows of [`Bucket::Key`] must come in key order.
    pub fn row(&mut self, bucket: Bucket, key: &[u8], value: &[u8]) -> Result<(), Error> {
        match bucket {
            Bucket::Key => {
                let (Some(row), Some(_)) = (RowKey::parse(key), KeyValueRef::parse(value)) else {
                    return Err(Error::Corrupt(format!("the bucket \"key\" contains a malformed row: {key:02x?}")));
                };
                self.newest = row.revision().main;
                self.batch.rows.push((row, Bytes::copy_from_slice(value)));
            }
            Bucket::Lease => self.put_row(Family::Lease, key, value),
            Bucket::Alarm => self.put_row(Family::Alarm, key, value),
            Bucket::Cluster => self.cluster(key, value)?,
            Bucket::Members => self.member(value)?,
            Bucket::MembersRemoved => {
                let id = member_id(key)?;
                self.put_row(Family::MembersRemoved, &id.to_be_bytes(), &[]);
                self.metadata.removed_members.push(id);
            }
            Bucket::Meta => self.meta(key, value)?,
            Bucket::Auth => self.put_row(Family::Auth, key, value),
            Bucket::AuthRoles => self.put_row(Family::AuthRoles, key, value),
            Bucket::AuthUsers => self.put_row(Family::AuthUsers, key, value),
        }
        self.batch_bytes += ROW_OVERHEAD_BYTES + key.len() + value.len();
        if self.batch_bytes >= self.max_batch_bytes { self.write() } else { Ok(()) }
    }

    /// Returns the applied position and the membership found so far.
    pub fn metadata(&self) -> &ImportMeta {
        &self.metadata
    }

    /// Sets the membership as of the last applied entry, in `raft`'s encoding. Must be called after the last row.
    pub fn set_membership(&mut self, membership: &[u8]) {
        self.put_meta(meta::MEMBERSHIP, meta::encode_membership(self.metadata.applied, membership, self.policy));
    }

    /// Returns the applied position, as far as the rows have set it.
    pub fn applied(&self) -> Position {
        self.metadata.applied
    }

    pub fn set_mixed_rows(&mut self, rows: Vec<MixedRow>) {
        self.batch.others.extend(rows.into_iter().map(mixed::encode));
    }

    /// Completes the import and makes the store durable.
    pub fn finish(mut self) -> Result<ImportMeta, Error> {
        let applied = meta::Applied { position: self.metadata.applied, revision: self.newest, total_bytes: 0 };
        self.put_meta(meta::APPLIED, applied.encode());
        self.write()?;
        self.backend.ingest_sst_files(self.sst_writer.finish()?)?;
        self.backend.flush()?;
        Ok(self.metadata)
    }

    fn write(&mut self) -> Result<(), Error> {
        self.batch_bytes = 0;
        self.sst_writer.write(std::mem::take(&mut self.batch.rows))?;
        self.backend.write(std::mem::take(&mut self.batch))
    }

    fn put_row(&mut self, family: Family, key: &[u8], value: &[u8]) {
        self.batch.others.push((family, Bytes::copy_from_slice(key), Some(Bytes::copy_from_slice(value))));
    }

    fn put_meta(&mut self, name: &'static str, value: Bytes) {
        self.batch.others.push((Family::Meta, Bytes::from_static(name.as_bytes()), Some(value)));
    }

    fn cluster(&mut self, key: &[u8], value: &[u8]) -> Result<(), Error> {
        match key {
            b"clusterVersion" => self.put_meta(meta::CLUSTER_VERSION, Bytes::copy_from_slice(value)),
            POLICY_KEY => {
                let value = strip_fence(value).unwrap_or(value);
                self.policy = Policy::decode(value).map_err(|_| corrupt_row(key))?.format();
                self.put_meta(meta::POLICY, Bytes::copy_from_slice(value));
            }
            Timeline::KEY => self.put_meta(meta::TIMELINE, Bytes::copy_from_slice(value)),
            b"downgrade" => {
                let Downgrade { target_version, enabled } = json("cluster/downgrade", value)?;
                if enabled {
                    self.put_meta(meta::DOWNGRADE, target_version.into());
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn member(&mut self, value: &[u8]) -> Result<(), Error> {
        let member: ImportedMember = json("members", value)?;
        // A member that hasn't started yet has no name and no client URLs, so there are no attributes to store.
        if !member.name.is_empty() {
            let attributes = Attributes { name: member.name.clone(), client_urls: member.client_urls.clone() };
            let (key, value) = member_row(member.id, &attributes);
            self.batch.others.push((Family::Members, key, Some(value)));
        }
        self.metadata.members.push(member);
        Ok(())
    }

    fn meta(&mut self, key: &[u8], value: &[u8]) -> Result<(), Error> {
        let number = || value.try_into().map(u64::from_be_bytes).map_err(|_| corrupt_row(key));
        let revision =
            || RowKey::parse(value).map(|row| meta::encode_number(row.revision().main)).ok_or_else(|| corrupt_row(key));
        match key {
            b"consistent_index" => self.metadata.applied.index = number()?,
            b"term" => self.metadata.applied.term = number()?.max(1),
            b"scheduledCompactRev" => self.put_meta(meta::COMPACTED, revision()?),
            b"finishedCompactRev" => self.put_meta(meta::FINISHED, revision()?),
            b"confState" => self.metadata.conf_state = Some(Bytes::copy_from_slice(value)),
            _ => {}
        }
        Ok(())
    }
}

fn member_id(key: &[u8]) -> Result<u64, Error> {
    std::str::from_utf8(key).ok().and_then(|key| u64::from_str_radix(key, 16).ok()).ok_or_else(|| corrupt_row(key))
}

fn json<T: for<'a> Deserialize<'a>>(what: &str, value: &[u8]) -> Result<T, Error> {
    serde_json::from_slice(value).map_err(|error| Error::Corrupt(format!("{what} of the file cannot be read: {error}")))
}

fn corrupt_row(key: &[u8]) -> Error {
    Error::Corrupt(format!("the row {} of the file cannot be read", String::from_utf8_lossy(key)))
}
