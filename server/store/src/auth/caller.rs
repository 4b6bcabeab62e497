//! The authenticated user of a request, and its RBAC checks.

use bytes::Bytes;
use quorate_proto::served::etcdserverpb::{self as pb, request_op::Request as Op};

use super::refusal::Refusal;
use super::registry::Registry;
use super::rights::Rights;

/// The user that makes a request. The name is empty if the request has no credentials.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Caller {
    pub name: String,
    /// The auth revision at which the user was authenticated. 0 if the request has no credentials.
    pub revision: u64,
}

impl Caller {
    pub(crate) fn of(header: Option<pb::RequestHeader>) -> Self {
        let pb::RequestHeader { username, auth_revision, id: _ } = header.unwrap_or_default();
        Self { name: username, revision: auth_revision }
    }

    /// Checks that the request has credentials. As in etcd, the name in a client certificate needn't be that of an existing user.
    pub fn may_call(&self, registry: &Registry) -> Result<(), Refusal> {
        if registry.enabled() && self.revision == 0 { Err(Refusal::UserEmpty) } else { Ok(()) }
    }

    /// Checks that the caller has the role `root`.
    pub fn may_administer(&self, registry: &Registry) -> Result<(), Refusal> {
        if !registry.enabled() {
            return Ok(());
        }
        if self.name.is_empty() {
            return Err(Refusal::UserEmpty);
        }
        match registry.rights(&self.name) {
            Some(rights) if rights.is_root => Ok(()),
            Some(_) => Err(Refusal::PermissionDenied),
            None => Err(Refusal::UserNotFound),
        }
    }

    pub fn may_read(&self, registry: &Registry, key: &Bytes, range_end: &[u8]) -> Result<(), Refusal> {
        self.may(registry, |rights| rights.read.cover(key, range_end))
    }

    pub fn may_write(&self, registry: &Registry, key: &Bytes, range_end: &[u8]) -> Result<(), Refusal> {
        self.may(registry, |rights| rights.write.cover(key, range_end))
    }

    /// Checks every compare and every operation in both branches, including nested transactions. `keys_of` returns the
    /// keys that are attached to a lease. To attach a key to a lease, the caller needs write permission for all keys
    /// that are already attached to it.
    pub fn may_txn(
        &self,
        registry: &Registry,
        request: &pb::TxnRequest,
        keys_of: &impl Fn(i64) -> Vec<Bytes>,
    ) -> Result<(), Refusal> {
        if !registry.enabled() {
            return Ok(());
        }
        for compare in &request.compare {
            self.may_read(registry, &compare.key, &compare.range_end)?;
        }
        for op in request.success.iter().chain(&request.failure) {
            match &op.request {
                Some(Op::RequestRange(range)) => self.may_read(registry, &range.key, &range.range_end)?,
                Some(Op::RequestPut(put)) => self.may_put(registry, put, keys_of)?,
                Some(Op::RequestDeleteRange(range)) => self.may_delete(registry, range)?,
                Some(Op::RequestTxn(nested)) => self.may_txn(registry, nested, keys_of)?,
                None => {}
            }
        }
        Ok(())
    }

    pub fn may_put(
        &self,
        registry: &Registry,
        request: &pb::PutRequest,
        keys_of: &impl Fn(i64) -> Vec<Bytes>,
    ) -> Result<(), Refusal> {
        if !registry.enabled() {
            return Ok(());
        }
        self.may_write(registry, &request.key, &[])?;
        if request.lease != 0 {
            self.may_write_all(registry, &keys_of(request.lease))?;
        }
        if request.prev_kv { self.may_read(registry, &request.key, &[]) } else { Ok(()) }
    }

    pub fn may_delete(&self, registry: &Registry, request: &pb::DeleteRangeRequest) -> Result<(), Refusal> {
        self.may_write(registry, &request.key, &request.range_end)?;
        if request.prev_kv { self.may_read(registry, &request.key, &request.range_end) } else { Ok(()) }
    }

    pub fn may_read_all(&self, registry: &Registry, keys: &[Bytes]) -> Result<(), Refusal> {
        keys.iter().try_for_each(|key| self.may_read(registry, key, &[]))
    }

    pub fn may_write_all(&self, registry: &Registry, keys: &[Bytes]) -> Result<(), Refusal> {
        keys.iter().try_for_each(|key| self.may_write(registry, key, &[]))
    }

    fn may(&self, registry: &Registry, covered: impl FnOnce(&Rights) -> bool) -> Result<(), Refusal> {
        if !registry.enabled() {
            return Ok(());
        }
        // The order of these checks is etcd's: missing credentials, outdated auth revision, missing permission.
        if self.revision == 0 {
            return Err(Refusal::UserEmpty);
        }
        if self.revision < registry.revision() {
            return Err(Refusal::OldRevision);
        }
        match registry.rights(&self.name) {
            Some(rights) if rights.is_root || covered(rights) => Ok(()),
            Some(_) | None => Err(Refusal::PermissionDenied),
        }
    }
}
