//! Chooses the users, roles and policy for a restore with recorded changes.

use std::collections::BTreeMap;

use jiff::Timestamp;
use quorate_format::bbolt::Reader;
use quorate_policy::Policy;
use quorate_restore::database::{Buckets, all_rows};

use super::{AuthState, Error};
use crate::changes::{
    AccessCheck, AccessName, AccessState, AuthRow, ChunkStore, ChunkStoreError, Log, RecoveryTarget, fingerprint,
};
use crate::manifest::Manifest;

const AUTH_BUCKETS: [&str; 3] = ["auth", "authRoles", "authUsers"];
/// Where Quorate's snapshots have the policy.
const POLICY_BUCKET: &str = "cluster";
const POLICY_KEY: &[u8] = b"quoratePolicy";
/// How much older than its chunk a check may be. The chunk that a recorder flushes when it loses the cluster has the
/// previous check. An older one means that the polls have failed.
const CHECK_AGE_MS_MAX: i64 = 10_000;
const NOT_RECORDED: &str = "users, roles and passwords are those of the backup, because their changes are not \
    recorded: repeat later changes, such as the deletion of a user";

/// The change log of a backup, and how far it is replayed.
pub struct Recording<'a> {
    pub chunk_store: &'a ChunkStore,
    pub backup: &'a Manifest,
    pub log: Option<Log>,
    pub target: RecoveryTarget,
    pub is_latest: bool,
}

/// The access state of a restore.
#[derive(Default)]
pub struct Access {
    /// Replaces the snapshot's buckets.
    pub buckets: Buckets,
    /// Set if changes up to the target may be missing.
    pub warning: Option<String>,
}

impl Recording<'_> {
    /// Takes the last state that was seen up to the target, unless the snapshot's is newer.
    pub async fn access(&self, snapshot: &Reader) -> Result<Access, Error> {
        let (auth, policy) = (AuthState::read(snapshot)?, policy_of(snapshot)?);
        let names = self.chunk_store.access_names().await?;
        let index = names.iter().rposition(|name| self.includes(name));
        let mut known = AccessCheck {
            fingerprint: fingerprint(auth, policy.as_deref()),
            revision: self.backup.revision,
            unix_ms: self.backup.started.as_millisecond(),
        };
        // Unlike the clocks of two hosts, auth revisions can be compared exactly.
        let is_newer = |name: &&AccessName| {
            // A restore can change root's password without a new auth revision.
            *self.chunk_store.timeline() != self.backup.timeline_id()
                || name.fingerprint != known.fingerprint
                    && (name.auth_revision > auth.revision
                        || name.auth_revision == auth.revision && self.is_later(name))
        };
        let mut buckets = Buckets::new();
        if let Some(name) = index.map(|index| &names[index]).filter(is_newer) {
            match self.chunk_store.read_access(name).await {
                Ok(state) => buckets = replaced_buckets(snapshot, state)?,
                Err(error) if self.is_latest || matches!(error, ChunkStoreError::Store(_)) => return Err(error.into()),
                // An explicit target must remain as the way around a damaged object.
                Err(error) => {
                    tracing::warn!(error = &error as &dyn std::error::Error, "using the backup's users and roles");
                    let warning = NOT_RECORDED.replace("are not recorded", "can't be read");
                    return Ok(Access { buckets, warning: Some(warning) });
                }
            }
            known = AccessCheck { fingerprint: name.fingerprint, revision: name.revision, unix_ms: name.unix_ms };
        }
        let next = names.get(index.map_or(0, |index| index + 1));
        let warning = self.last_certain_ms(known, next).await?.map(|unix_ms| {
            let time = Timestamp::from_millisecond(unix_ms).unwrap_or_default();
            match buckets.is_empty() && unix_ms == known.unix_ms {
                true => NOT_RECORDED.to_owned(),
                false => format!(
                    "users, roles and passwords are those of {time:.0}, because later changes may not be recorded: \
                     repeat them, such as the deletion of a user"
                ),
            }
        });
        Ok(Access { buckets, warning })
    }

    /// Returns whether a state up to the target is recorded.
    pub async fn has_state(&self) -> Result<bool, ChunkStoreError> {
        Ok(self.chunk_store.access_names().await?.iter().any(|name| self.includes(name)))
    }

    /// Fails if `--latest` needs a state that can't be read.
    pub async fn verify(&self) -> Result<(), ChunkStoreError> {
        if self.is_latest
            && let Some(name) = self.chunk_store.access_names().await?.last().filter(|name| self.is_later(name))
        {
            self.chunk_store.read_access(name).await?;
        }
        Ok(())
    }

    fn includes(&self, name: &AccessName) -> bool {
        match self.target {
            RecoveryTarget::Revision(revision) => self.is_latest || name.revision <= revision,
            RecoveryTarget::UnixMs(unix_ms) => name.unix_ms <= unix_ms,
        }
    }

    fn is_later(&self, name: &AccessName) -> bool {
        (name.revision, name.unix_ms) > (self.backup.revision, self.backup.started.as_millisecond())
    }

    fn is_past_target(&self, check: AccessCheck) -> bool {
        match self.target {
            RecoveryTarget::Revision(revision) => check.revision > revision,
            RecoveryTarget::UnixMs(unix_ms) => check.unix_ms >= unix_ms,
        }
    }

    /// Returns `None` if `known` is certainly the state at the target, and else the last time at which it was current.
    async fn last_certain_ms(&self, known: AccessCheck, next: Option<&AccessName>) -> Result<Option<i64>, Error> {
        let check = match (next, self.log) {
            (Some(next), _) if next.fingerprint == known.fingerprint => return Ok(None),
            (Some(next), _) => match self.chunk_store.read_access(next).await {
                Err(error @ ChunkStoreError::Store(_)) => return Err(error.into()),
                state => state.ok().and_then(|state| state.previous),
            },
            (None, None) if self.is_latest => return Ok(None),
            (None, None) => None,
            (None, Some(log)) => {
                let Some(chunk) = self.chunk_store.try_read(&log.last.name).await? else {
                    return Ok(Some(known.unix_ms));
                };
                let end_ms = chunk.watermarks.last().map_or(0, |watermark| watermark.unix_ms);
                // The recording ends before the known state was seen.
                if self.is_latest && log.revision() <= known.revision && end_ms < known.unix_ms {
                    return Ok(None);
                }
                // A revision is current until the next, so the last one's state is that of the last check.
                let is_final = |check: AccessCheck| {
                    self.target == RecoveryTarget::Revision(check.revision)
                        && check.fingerprint == known.fingerprint
                        && end_ms.saturating_sub(check.unix_ms) <= CHECK_AGE_MS_MAX
                };
                if chunk.access.is_some_and(is_final) {
                    return Ok(None);
                }
                chunk.access
            }
        };
        Ok(match check.filter(|check| check.fingerprint == known.fingerprint) {
            Some(check) if self.is_past_target(check) => None,
            check => Some(check.map_or(known.unix_ms, |check| check.unix_ms.max(known.unix_ms))),
        })
    }
}

/// Returns the users, the roles and the auth setting.
pub fn auth_rows(snapshot: &Reader) -> Result<Vec<AuthRow>, Error> {
    let mut rows = Vec::new();
    for bucket in AUTH_BUCKETS {
        let row = |(key, value)| AuthRow { bucket: bucket.to_owned(), key, value };
        rows.extend(all_rows(snapshot, bucket)?.into_iter().map(row));
    }
    Ok(rows)
}

/// Returns the policy in the encoding that the recorder uses.
fn policy_of(snapshot: &Reader) -> Result<Option<bytes::Bytes>, Error> {
    let row = all_rows(snapshot, POLICY_BUCKET)?.remove(POLICY_KEY).unwrap_or_default();
    let fence = row.iter().take_while(|byte| **byte == 0).count();
    Ok(Policy::decode(&row[fence..]).ok().map(|policy| policy.encode()))
}

fn replaced_buckets(snapshot: &Reader, state: AccessState) -> Result<Buckets, Error> {
    let mut buckets = Buckets::new();
    if !state.auth.is_empty() {
        buckets.extend(AUTH_BUCKETS.map(|bucket| (bucket, BTreeMap::new())));
    }
    for AuthRow { bucket, key, value } in state.auth {
        if let Some(rows) = buckets.get_mut(bucket.as_str()) {
            rows.insert(key, value);
        }
    }
    if let Some(policy) = state.policy {
        let mut rows = all_rows(snapshot, POLICY_BUCKET)?;
        // As in the server's snapshots, the row begins with two zero bytes if it has the second format.
        match Policy::decode(&policy).map_err(|error| Error::Change(error.into()))?.format() {
            quorate_policy::Format::Empty => rows.remove(POLICY_KEY),
            quorate_policy::Format::V1 => rows.insert(POLICY_KEY.to_vec(), policy.to_vec()),
            quorate_policy::Format::V2 => rows.insert(POLICY_KEY.to_vec(), [&[0, 0], &policy[..]].concat()),
        };
        buckets.insert(POLICY_BUCKET, rows);
    }
    Ok(buckets)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use object_store::memory::InMemory;
    use object_store::{ObjectStore, ObjectStoreExt};
    use quorate_format::bbolt::RowWriter;

    use super::*;
    use crate::changes::{Chunk, Survey, Watermark};
    use crate::codec::Encoding;
    use crate::manifest::Compression;
    use crate::pruning::retention::Retention;
    use crate::pruning::{self, Scope};
    use crate::report::Reason;
    use crate::transfer::{self, Uploaded};
    use RecoveryTarget::{Revision, UnixMs};

    /// A backup at revision 10 and second 10, with auth revision 2.
    struct Fixture {
        store: Arc<dyn ObjectStore>,
        chunk_store: ChunkStore,
        backup: Manifest,
    }

    /// Revision N is current at second N.
    fn check(auth_revision: u64, second: i64) -> AccessCheck {
        let fingerprint = fingerprint(AuthState { is_enabled: false, revision: auth_revision }, None);
        AccessCheck { fingerprint, revision: second, unix_ms: second * 1000 }
    }

    impl Fixture {
        fn new() -> Self {
            let uploaded = Uploaded { parts: Vec::new(), database_bytes: 0, database_sha256: String::new() };
            let encoding = Encoding { compression: Compression::None, recipients: Vec::new() };
            let (store, started) = (Arc::new(InMemory::new()), Timestamp::from_second(10).unwrap());
            let backup = transfer::tests::manifest("id", uploaded, &encoding);
            let backup = Manifest { cluster_id: "7".to_owned(), revision: 10, started, ..backup };
            Self {
                chunk_store: ChunkStore::for_timeline(&backup.timeline_id(), store.clone(), Default::default()),
                store,
                backup,
            }
        }

        async fn state(&self, auth_revision: u64, second: i64, previous: Option<AccessCheck>) {
            let row = AuthRow { bucket: "authUsers".to_owned(), key: vec![auth_revision as u8], value: Vec::new() };
            let state = AccessState { auth: vec![row], previous, ..AccessState::default() };
            self.chunk_store.write_access(check(auth_revision, second), auth_revision, &state).await.unwrap();
        }

        async fn heartbeat(&self, second: i64, access: Option<AccessCheck>) {
            let watermarks = vec![Watermark { revision: second, unix_ms: second * 1000, late_through: 0 }];
            let chunk = Chunk { cluster_id: 7, after: second, last: second, watermarks, access, ..Chunk::default() };
            let (name, bytes) = self.chunk_store.encode(&chunk).unwrap();
            self.chunk_store.write(&name, bytes).await.unwrap();
        }

        /// Returns the restored auth revision, and whether there is a warning.
        async fn restore(&self, target: RecoveryTarget, is_latest: bool) -> Result<(u8, bool), Reason> {
            let mut rows = RowWriter::create(tempfile::tempfile().unwrap()).unwrap();
            rows.put("auth", b"authRevision", &2_u64.to_be_bytes()).unwrap();
            let snapshot = Reader::new(rows.finish().unwrap().0).unwrap();
            let log = Survey::list(&*self.store, None).await.unwrap().logs.remove(&self.backup.timeline_id());
            let recording = Recording { chunk_store: &self.chunk_store, backup: &self.backup, log, target, is_latest };
            let Access { buckets, warning } = recording.access(&snapshot).await.map_err(|error| error.reason())?;
            let auth_revision = buckets.get("authUsers").map_or(2, |users| users.keys().next().unwrap()[0]);
            Ok((auth_revision, warning.is_some()))
        }
    }

    #[tokio::test]
    async fn target_gets_last_state_before_it_and_warning_only_between_differing_checks() {
        let fixture = Fixture::new();
        fixture.state(2, 5, None).await;
        fixture.state(3, 20, Some(check(2, 17))).await;
        fixture.heartbeat(30, Some(check(3, 30))).await;
        for (second, expected) in [(12, (2, false)), (18, (2, true)), (20, (3, false)), (30, (3, false))] {
            for target in [Revision(second), UnixMs(second * 1000)] {
                assert_eq!(fixture.restore(target, false).await, Ok(expected), "{target:?}");
            }
        }
        assert_eq!(fixture.restore(Revision(30), true).await, Ok((3, false)));
    }

    #[tokio::test]
    async fn warning_stays_if_last_chunk_has_no_check_or_old_one_or_unstored_state() {
        for access in [None, Some(check(3, 25)), Some(check(4, 30)), Some(AccessCheck { unix_ms: 0, ..check(3, 30) })] {
            let fixture = Fixture::new();
            fixture.state(3, 20, None).await;
            fixture.heartbeat(30, access).await;
            assert_eq!(fixture.restore(Revision(30), true).await, Ok((3, true)), "{access:?}");
        }
    }

    #[tokio::test]
    async fn state_older_than_backup_is_not_restored() {
        let fixture = Fixture::new();
        fixture.state(1, 5, None).await;
        fixture.heartbeat(8, Some(check(1, 8))).await;
        assert_eq!(fixture.restore(Revision(10), true).await, Ok((2, false)));
        fixture.heartbeat(30, None).await;
        assert_eq!(fixture.restore(Revision(30), true).await, Ok((2, true)));
    }

    #[tokio::test]
    async fn damaged_state_fails_latest_and_warns_at_explicit_target() {
        let fixture = Fixture::new();
        fixture.state(3, 20, None).await;
        fixture.heartbeat(30, Some(check(3, 30))).await;
        let name = fixture.chunk_store.access_names().await.unwrap()[0];
        fixture.store.put(&format!("changes/7/access/{name}").into(), "damaged".into()).await.unwrap();
        assert_eq!(fixture.restore(Revision(30), true).await, Err(Reason::BackupDamaged));
        assert_eq!(fixture.restore(Revision(30), false).await, Ok((2, true)));
    }

    #[tokio::test]
    async fn prune_keeps_last_state_before_oldest_backup_and_all_later_ones() {
        let fixture = Fixture::new();
        for (auth_revision, second) in [(0, 3), (1, 4), (2, 5), (3, 20), (4, 21)] {
            fixture.state(auth_revision, second, None).await;
        }
        let manifest = fixture.backup.clone().into_json().unwrap();
        fixture.store.put(&crate::layout::manifest("id").into(), manifest.into()).await.unwrap();
        pruning::prune(&fixture.store, &Default::default(), Scope::All, Retention::default(), Timestamp::now())
            .await
            .unwrap();
        let left = fixture.chunk_store.access_names().await.unwrap();
        assert_eq!(left.iter().map(|name| name.auth_revision).collect::<Vec<_>>(), [2, 3, 4]);
    }
}
