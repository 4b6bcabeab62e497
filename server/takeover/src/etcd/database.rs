//! etcd's bbolt database.

use std::collections::BTreeSet;
use std::io::{Seek, Write};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use quorate_format::bbolt::{self, Reader, RowWriter};
use quorate_format::file::origin::TAKEOVER_KEY;
use quorate_format::position::Position;
use quorate_store::auth::{ROOT, name};
use quorate_store::{Bucket, MemberRows, POLICY_KEY};
use serde::Deserialize;
use serde_json::json;

use super::cluster::parse_id;
use super::{Cluster, Member, Release};
use crate::{Error, MixedState};

pub const CONSISTENT_INDEX: &[u8] = b"consistent_index";
/// Since etcd 3.5.
pub const TERM: &[u8] = b"term";
/// Since etcd 3.5.
pub const CONF_STATE: &[u8] = b"confState";
/// Since etcd 3.6.
pub const STORAGE_VERSION: &[u8] = b"storageVersion";
pub const CLUSTER_VERSION: &[u8] = b"clusterVersion";

pub struct Database {
    pub path: PathBuf,
    reader: Reader,
}

/// The database's copy of Raft's configuration. etcd doesn't start from it, and a restore leaves the old cluster's. So
/// it only settles what the WAL can't.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct SavedConfState {
    pub voters: Vec<u64>,
    pub learners: Vec<u64>,
}

/// Returns the members in a database, without reading the WAL. The list may be outdated.
pub fn members_in(database: &Path) -> Result<Cluster, Error> {
    Database::open(database)?.cluster()
}

impl Database {
    pub fn open(path: &Path) -> Result<Self, Error> {
        Ok(Self { path: path.to_owned(), reader: Reader::open(path).map_err(Error::database(path))? })
    }

    /// Returns whether a database has neither members nor keys. etcd leaves such a file when it fails to start on a
    /// Quorate directory without the marker.
    pub fn is_blank(path: &Path) -> bool {
        let has_no_rows = |reader: &Reader, bucket: Bucket| match reader.bucket(bucket.name().as_bytes()) {
            Ok(bucket) => bucket.is_none_or(|bucket| matches!(bucket.rows().next(), Ok(None))),
            Err(_) => false,
        };
        path.metadata().is_ok_and(|file| file.len() == 0)
            || Reader::open(path)
                .is_ok_and(|reader| has_no_rows(&reader, Bucket::Members) && has_no_rows(&reader, Bucket::Key))
    }

    /// Returns the size, including free pages.
    pub fn size_bytes(&self) -> u64 {
        self.reader.size_bytes()
    }

    /// Returns the size of all rows, by reading them.
    pub fn row_bytes(&self) -> Result<u64, Error> {
        let mut bytes = 0;
        for bucket in Bucket::ALL {
            self.for_each(bucket, |key, value| {
                bytes += (key.len() + value.len()) as u64;
                Ok(())
            })?;
        }
        Ok(bytes)
    }

    /// Returns the consistent index and its term. Each is 0 if etcd hasn't saved it.
    pub fn applied(&self) -> Result<Position, Error> {
        let number = |key| match self.get(Bucket::Meta, key)? {
            Some(value) => value[..].try_into().map(u64::from_be_bytes).map_err(|_| self.corrupt(key)),
            None => Ok(0),
        };
        Ok(Position::new(number(TERM)?, number(CONSISTENT_INDEX)?))
    }

    pub fn cluster_version(&self) -> Result<Option<Release>, Error> {
        self.version(Bucket::Cluster, CLUSTER_VERSION)
    }

    /// Returns the release whose rules the cluster follows. `None` if it hasn't agreed on one yet.
    pub fn release(&self) -> Result<Option<Release>, Error> {
        // The storage version is only a fallback, because 3.5 keeps that of a restored snapshot.
        let storage = self.version(Bucket::Meta, STORAGE_VERSION)?;
        Ok(self.cluster_version()?.filter(|release| *release > Release::V3_0).or(storage))
    }

    fn version(&self, bucket: Bucket, key: &[u8]) -> Result<Option<Release>, Error> {
        Ok(self.get(bucket, key)?.and_then(|value| Release::parse(&String::from_utf8_lossy(&value))))
    }

    pub fn cluster(&self) -> Result<Cluster, Error> {
        let mut cluster = Cluster::default();
        self.for_each(Bucket::Members, |key, value| {
            let member: Member = serde_json::from_slice(value).map_err(|_| self.corrupt(key))?;
            cluster.members.insert(member.id, member);
            Ok(())
        })?;
        self.for_each(Bucket::MembersRemoved, |key, _| {
            cluster.removed.insert(parse_id(&String::from_utf8_lossy(key)).ok_or_else(|| self.corrupt(key))?);
            Ok(())
        })?;
        Ok(cluster)
    }

    pub fn conf_state(&self) -> Result<SavedConfState, Error> {
        let Some(json) = self.get(Bucket::Meta, CONF_STATE)? else { return Ok(SavedConfState::default()) };
        serde_json::from_slice(&json).map_err(|_| self.corrupt(CONF_STATE))
    }

    /// Returns whether the database comes from a Quorate snapshot with a policy.
    pub fn has_policy(&self) -> Result<bool, Error> {
        Ok(self.get(Bucket::Cluster, POLICY_KEY)?.is_some())
    }

    /// Returns whether the database comes from a snapshot that a Quorate member of a mixed cluster has served.
    pub fn is_from_mixed_cluster(&self) -> Result<bool, Error> {
        Ok(self.get(Bucket::Cluster, TAKEOVER_KEY)?.is_some())
    }

    /// Returns whether authentication is enabled or an alarm is raised.
    pub fn restricts_requests(&self) -> Result<bool, Error> {
        let mut restricts = self.get(Bucket::Auth, b"authEnabled")?.is_some_and(|enabled| enabled[..] == [1]);
        self.for_each(Bucket::Alarm, |_, _| {
            restricts = true;
            Ok(())
        })?;
        Ok(restricts)
    }

    /// Returns the users that have the root role.
    pub fn admins(&self) -> Result<BTreeSet<String>, Error> {
        let mut admins = BTreeSet::new();
        self.for_each(Bucket::AuthUsers, |name, value| {
            if name::decode_user(value).map_err(|_| self.corrupt(name))?.roles.iter().any(|role| role == ROOT) {
                admins.insert(name::escape(name));
            }
            Ok(())
        })?;
        Ok(admins)
    }

    pub fn for_each(&self, bucket: Bucket, each: impl FnMut(&[u8], &[u8]) -> Result<(), Error>) -> Result<(), Error> {
        self.try_for_each(bucket, each)
    }

    /// Like [`Database::for_each`], with the caller's error type.
    pub fn try_for_each<E: From<Error>>(
        &self,
        bucket: Bucket,
        mut each: impl FnMut(&[u8], &[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        let failed = Error::database(&self.path);
        let Some(bucket) = self.reader.bucket(bucket.name().as_bytes()).map_err(&failed)? else { return Ok(()) };
        let mut rows = bucket.rows();
        while let Some(row) = rows.next().map_err(&failed)? {
            each(&row.key, &row.value)?;
        }
        Ok(())
    }

    pub fn get(&self, bucket: Bucket, key: &[u8]) -> Result<Option<Bytes>, Error> {
        let bucket = self.reader.bucket(bucket.name().as_bytes());
        bucket.and_then(|bucket| bucket.map_or(Ok(None), |bucket| bucket.get(key))).map_err(Error::database(&self.path))
    }

    fn corrupt(&self, key: &[u8]) -> Error {
        Error::Row { path: self.path.clone(), row: String::from_utf8_lossy(key).into_owned() }
    }
}

/// Writes a new database. Each bucket's rows must come together, in key order.
pub struct DatabaseWriter<W: Write + Seek> {
    rows: RowWriter<W>,
    empty: BTreeSet<Bucket>,
}

impl<W: Write + Seek> DatabaseWriter<W> {
    pub fn create(file: W) -> Result<Self, bbolt::Error> {
        Ok(Self { rows: RowWriter::create(file)?, empty: Bucket::ALL.into() })
    }

    pub fn put(&mut self, bucket: Bucket, key: &[u8], value: &[u8]) -> Result<(), bbolt::Error> {
        self.empty.remove(&bucket);
        self.rows.put(bucket.name(), key, value)
    }

    /// Adds the empty buckets, which etcd needs too. The file isn't fsynced.
    pub fn finish(mut self) -> Result<W, bbolt::Error> {
        self.empty.iter().try_for_each(|bucket| self.rows.begin(bucket.name()))?;
        Ok(self.rows.finish()?.0)
    }
}

pub fn member_rows(cluster: &Cluster, mixed: &MixedState) -> MemberRows {
    let state = cluster.conf_state();
    let conf_state = json!({"voters": state.voters, "learners": state.learners, "auto_leave": false});
    let members = mixed.listed(cluster).rows().into_iter().filter(|(bucket, ..)| *bucket == Bucket::Members);
    MemberRows {
        members: members.map(|(_, key, value)| (key, value)).collect(),
        conf_state: Some(conf_state.to_string().into()),
    }
}
