//! The authenticated user of a request, and its RBAC checks.

use bytes::Bytes;
use quorate_proto::served::etcdserverpb::{self as pb, request_op::Request as Op};

use super::error::AuthError;
use super::permissions::Permissions;
use super::store::AuthStore;
use crate::kv::index::KeyRange;

/// The user that makes a request. The name is empty if the request has no credentials.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Caller {
    pub name: String,
    /// The auth revision at which the user was authenticated. 0 if the request has no credentials.
    pub revision: u64,
}

impl Caller {
    pub fn from_header(header: Option<pb::RequestHeader>) -> Self {
        let pb::RequestHeader { username, auth_revision, id: _ } = header.unwrap_or_default();
        Self { name: username, revision: auth_revision }
    }

    /// Checks that the caller is an existing user. A certificate or an external JWT outlives the user that it names.
    pub fn check_authenticated(&self, auth_store: &AuthStore) -> Result<(), AuthError> {
        self.check_credentials(auth_store)?;
        if auth_store.lacks_user(&self.name) { Err(AuthError::PermissionDenied) } else { Ok(()) }
    }

    /// Checks that the request has credentials, even of a missing user. Entries are applied by this rule, because an
    /// entry must have the same outcome in every release.
    pub(crate) fn check_credentials(&self, auth_store: &AuthStore) -> Result<(), AuthError> {
        if auth_store.enabled() && self.revision == 0 { Err(AuthError::UserEmpty) } else { Ok(()) }
    }

    /// Checks that the caller has the role `root`.
    pub fn check_admin(&self, auth_store: &AuthStore) -> Result<(), AuthError> {
        if !auth_store.enabled() {
            return Ok(());
        }
        if self.name.is_empty() {
            return Err(AuthError::UserEmpty);
        }
        match auth_store.permissions(&self.name) {
            Some(permissions) if permissions.is_root => Ok(()),
            Some(_) => Err(AuthError::PermissionDenied),
            None => Err(AuthError::UserNotFound),
        }
    }

    pub fn check_read(&self, auth_store: &AuthStore, key: &Bytes, range_end: &[u8]) -> Result<(), AuthError> {
        self.check(auth_store, |permissions| permissions.read.cover(key, range_end))
    }

    /// Returns the parts of a range that the caller may read, in ascending order. Fails if there are none.
    pub fn readable(&self, auth_store: &AuthStore, key: &Bytes, range_end: &[u8]) -> Result<Vec<KeyRange>, AuthError> {
        let mut parts = vec![KeyRange::new(key, range_end)];
        self.check(auth_store, |permissions| {
            parts = permissions.read.intersect(key, range_end);
            !parts.is_empty()
        })?;
        Ok(parts)
    }

    pub fn check_write(&self, auth_store: &AuthStore, key: &Bytes, range_end: &[u8]) -> Result<(), AuthError> {
        self.check(auth_store, |permissions| permissions.write.cover(key, range_end))
    }

    /// Checks every compare and every operation in both branches, including nested transactions. `check_lease` decides
    /// whether the caller may attach a key to a lease.
    pub fn check_txn(
        &self,
        auth_store: &AuthStore,
        request: &pb::TxnRequest,
        check_lease: &mut impl FnMut(i64) -> Result<(), AuthError>,
    ) -> Result<(), AuthError> {
        if !auth_store.enabled() {
            return Ok(());
        }
        for compare in &request.compare {
            self.check_read(auth_store, &compare.key, &compare.range_end)?;
        }
        for op in request.success.iter().chain(&request.failure) {
            match &op.request {
                Some(Op::RequestRange(range)) => self.check_read(auth_store, &range.key, &range.range_end)?,
                Some(Op::RequestPut(put)) => self.check_put(auth_store, put, check_lease)?,
                Some(Op::RequestDeleteRange(range)) => self.check_delete(auth_store, range)?,
                Some(Op::RequestTxn(nested)) => self.check_txn(auth_store, nested, check_lease)?,
                None => {}
            }
        }
        Ok(())
    }

    pub fn check_put(
        &self,
        auth_store: &AuthStore,
        request: &pb::PutRequest,
        check_lease: &mut impl FnMut(i64) -> Result<(), AuthError>,
    ) -> Result<(), AuthError> {
        if !auth_store.enabled() {
            return Ok(());
        }
        self.check_write(auth_store, &request.key, &[])?;
        if request.lease != 0 {
            check_lease(request.lease)?;
        }
        if request.prev_kv { self.check_read(auth_store, &request.key, &[]) } else { Ok(()) }
    }

    pub fn check_delete(&self, auth_store: &AuthStore, request: &pb::DeleteRangeRequest) -> Result<(), AuthError> {
        self.check_write(auth_store, &request.key, &request.range_end)?;
        if request.prev_kv { self.check_read(auth_store, &request.key, &request.range_end) } else { Ok(()) }
    }

    pub fn check_read_all<'k>(
        &self,
        auth_store: &AuthStore,
        keys: impl IntoIterator<Item = &'k Bytes>,
    ) -> Result<(), AuthError> {
        keys.into_iter().try_for_each(|key| self.check_read(auth_store, key, &[]))
    }

    pub fn check_write_all<'k>(
        &self,
        auth_store: &AuthStore,
        keys: impl IntoIterator<Item = &'k Bytes>,
    ) -> Result<(), AuthError> {
        keys.into_iter().try_for_each(|key| self.check_write(auth_store, key, &[]))
    }

    fn check(&self, auth_store: &AuthStore, covered: impl FnOnce(&Permissions) -> bool) -> Result<(), AuthError> {
        if !auth_store.enabled() {
            return Ok(());
        }
        // The order of these checks is etcd's: missing credentials, outdated auth revision, missing permission.
        if self.revision == 0 {
            return Err(AuthError::UserEmpty);
        }
        if self.revision < auth_store.revision() {
            return Err(AuthError::OldRevision);
        }
        match auth_store.permissions(&self.name) {
            Some(permissions) if permissions.is_root || covered(permissions) => Ok(()),
            Some(_) | None => Err(AuthError::PermissionDenied),
        }
    }
}
