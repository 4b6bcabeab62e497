//! etcd's RBAC checks at apply time. They don't cover compactions and lease grants, which the proposer checks.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_proto::authpb::permission::Type;
use quorate_proto::served::etcdserverpb::{self as pb, request_op::Request as Op};

use super::{Rules, interval_tree};
use crate::Store;
use crate::apply::authorize::changes_auth;
use crate::auth::{AuthError, Caller, is_grantable};
use crate::state::State;

impl Store {
    /// Returns whether an etcd member with these rules would permit the request of its own client.
    pub fn etcd_permits(&self, rules: Rules, caller: &Caller, request: &pb::InternalRaftRequest) -> bool {
        let state = self.shared.read();
        Authorizer { state: &state, rules, caller, checked_leases: BTreeSet::new() }.proposal(request).is_ok()
    }
}

pub(in crate::apply) struct Authorizer<'a> {
    pub state: &'a State,
    pub rules: Rules,
    pub caller: &'a Caller,
    pub checked_leases: BTreeSet<i64>,
}

impl Authorizer<'_> {
    pub fn request(&mut self, request: &pb::InternalRaftRequest) -> Result<(), AuthError> {
        if !self.state.auth.enabled() {
            return Ok(());
        }
        match request {
            pb::InternalRaftRequest { put: Some(put), .. } => self.put(put),
            pb::InternalRaftRequest { txn: Some(txn), .. } => self.txn(txn, self.rules.checks_txn_ranges()),
            pb::InternalRaftRequest { delete_range: Some(delete), .. } => self.delete(delete),
            pb::InternalRaftRequest { range: Some(range), .. } => self.keys(Type::Read, &range.key, &range.range_end),
            pb::InternalRaftRequest { lease_revoke: Some(revoke), .. } => self.lease(revoke.id),
            _ if changes_auth(request) => self.caller.check_admin(&self.state.auth),
            _ => Ok(()),
        }
    }

    fn proposal(&mut self, request: &pb::InternalRaftRequest) -> Result<(), AuthError> {
        if self.rules.authorizes_all_rpcs() {
            if request.compaction.is_some() {
                self.caller.check_admin(&self.state.auth)?;
            } else if request.lease_grant.is_some() || request.lease_revoke.is_some() {
                self.caller.check_authenticated(&self.state.auth)?;
            }
        }
        match &request.txn {
            // In every release, the proposer checks the ranges.
            Some(txn) => self.txn(txn, true),
            None => self.request(request),
        }
    }

    fn txn(&mut self, txn: &pb::TxnRequest, checks_ranges: bool) -> Result<(), AuthError> {
        txn.compare.iter().try_for_each(|compare| self.keys(Type::Read, &compare.key, &compare.range_end))?;
        txn.success.iter().chain(&txn.failure).try_for_each(|op| match &op.request {
            Some(Op::RequestRange(range)) if checks_ranges => self.keys(Type::Read, &range.key, &range.range_end),
            Some(Op::RequestPut(put)) if self.rules.authorizes_txn_put_options() => self.put(put),
            Some(Op::RequestPut(put)) => self.keys(Type::Write, &put.key, &[]),
            Some(Op::RequestDeleteRange(delete)) => self.delete(delete),
            Some(Op::RequestTxn(nested)) if self.rules.authorizes_nested_txns() => self.txn(nested, true),
            Some(Op::RequestRange(_) | Op::RequestTxn(_)) | None => Ok(()),
        })
    }

    fn put(&mut self, put: &pb::PutRequest) -> Result<(), AuthError> {
        self.keys(Type::Write, &put.key, &[])?;
        self.lease(put.lease)?;
        if put.prev_kv { self.keys(Type::Read, &put.key, &[]) } else { Ok(()) }
    }

    fn delete(&self, delete: &pb::DeleteRangeRequest) -> Result<(), AuthError> {
        self.keys(Type::Write, &delete.key, &delete.range_end)?;
        if delete.prev_kv { self.keys(Type::Read, &delete.key, &delete.range_end) } else { Ok(()) }
    }

    fn lease(&mut self, id: i64) -> Result<(), AuthError> {
        if !self.checked_leases.insert(id) || self.rules.lets_admins_use_any_lease() && self.is_admin() {
            return Ok(());
        }
        self.state.leases.keys(id).try_for_each(|key| self.keys(Type::Write, key, &[]))
    }

    fn keys(&self, access: Type, key: &Bytes, range_end: &[u8]) -> Result<(), AuthError> {
        let auth = &*self.state.auth;
        let check = if access == Type::Read { Caller::check_read } else { Caller::check_write };
        check(self.caller, &auth.for_apply(&self.caller.name), key, range_end)?;
        let roles = auth.user(&self.caller.name).into_iter().flat_map(|user| &user.roles);
        let granted = roles.filter_map(|role| auth.role(role)).flat_map(|role| &role.key_permission);
        let granted = granted.filter(|one| [access as i32, Type::Readwrite as i32].contains(&one.perm_type));
        // etcd is stricter only if a range ends before it starts.
        let is_ordered = matches!(range_end, [] | [0]) || key[..] < *range_end;
        let is_covered = self.is_admin()
            || is_ordered && granted.clone().all(is_grantable)
            || interval_tree::covers(self.rules, granted, key, range_end);
        if is_covered { Ok(()) } else { Err(AuthError::PermissionDenied) }
    }

    fn is_admin(&self) -> bool {
        self.caller.check_admin(&self.state.auth).is_ok()
    }
}
