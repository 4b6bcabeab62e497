//! Describes each kind of request. Values and passwords are left out.

use std::ops::Range;

use bytes::Bytes;
use prost::Message;
use quorate_activity::{Access, Call, KeyRange, Kind, slow};
use quorate_format::go_quote::quote;
use quorate_format::{prefix_end, secret};
use quorate_policy::{Edit, Maximum, deletion, v1};
use quorate_proto::policy::change::Change;
use quorate_proto::served::etcdserverpb::request_op::Request as Op;
use quorate_proto::served::etcdserverpb::response_op::Response as OpResponse;
use quorate_proto::served::{etcdserverpb as pb, v3electionpb as election, v3lockpb as lock};
use quorate_proto::{insight, policy, takeover, tenants};

use crate::client::kv::check;

/// What the hook keeps of a request.
#[derive(Default)]
pub struct Description {
    pub(super) call: Call,
    /// Ranges that are read key by key. Each one's limit is the number of keys at which it stops.
    pub(super) scans: Vec<pb::RangeRequest>,
    pub(super) revokes_lease: bool,
    pub(super) acquires_lock: bool,
    branches: Branches,
}

/// The success and the failure branch of a transaction.
type Branches = [Branch; 2];

#[derive(Default)]
struct Branch {
    /// Positions in [`Call::keys`], including those of nested transactions.
    keys: Range<usize>,
    nested: Vec<Branches>,
}

impl From<Call> for Description {
    fn from(call: Call) -> Self {
        Self { call, ..Self::default() }
    }
}

impl Description {
    pub fn new(path: &'static str, request: &dyn Describe) -> Self {
        let mut description = Self::from(Call { path, keys: Vec::with_capacity(1), ..Call::default() });
        request.describe(&mut description);
        // The size would reveal the length of a password.
        if !matches!(description.call.kind, Kind::Login | Kind::Admin) {
            description.call.request_bytes = request.encoded_len();
        }
        description
    }

    /// Forgets the keys of the branches that a transaction has skipped.
    pub(super) fn keep_executed(&mut self, response: &pb::TxnResponse) {
        remove_skipped(&self.branches, response, &mut self.call.keys);
        if self.call.kind == Kind::Delete && self.call.keys.iter().all(|range| range.access != Access::Delete) {
            self.call.kind = Kind::Write;
        }
    }

    /// Copies the keys, so that the request's buffer can be freed while the request is in progress.
    fn access(&mut self, access: Access, key: &[u8], range_end: &[u8]) {
        self.call.keys.push(KeyRange {
            access,
            key: Bytes::copy_from_slice(key),
            range_end: Bytes::copy_from_slice(range_end),
        });
        self.call.kind = match (access, self.call.kind) {
            (Access::Delete, _) | (_, Kind::Delete) => Kind::Delete,
            (Access::Put, _) | (_, Kind::Write) => Kind::Write,
            (Access::Read, _) => Kind::Read,
        };
    }

    /// Returns the scan, unless one key is read.
    fn read(&mut self, key: &[u8], range_end: &[u8]) -> Option<&mut pb::RangeRequest> {
        self.access(Access::Read, key, range_end);
        let KeyRange { key, range_end, .. } = self.call.keys.last().filter(|_| !range_end.is_empty())?.clone();
        self.scans.push(pb::RangeRequest { key, range_end, limit: i64::MAX, keys_only: true, ..Default::default() });
        self.scans.last_mut()
    }

    fn range(&mut self, request: &pb::RangeRequest) {
        if let Some(scan) = self.read(&request.key, &request.range_end) {
            scan.limit = check::max_scanned_keys(request).try_into().unwrap_or(i64::MAX);
            (scan.revision, scan.keys_only) = (request.revision, request.keys_only || request.count_only);
        }
    }

    fn put(&mut self, key: &[u8], lease: i64) {
        self.access(Access::Put, key, &[]);
        if lease != 0 {
            self.call.lease = lease;
        }
    }

    fn txn(&mut self, txn: &pb::TxnRequest) -> Branches {
        for compare in &txn.compare {
            self.read(&compare.key, &compare.range_end);
        }
        [&txn.success, &txn.failure].map(|operations| {
            let (start, mut nested) = (self.call.keys.len(), Vec::new());
            for operation in operations.iter().filter_map(|operation| operation.request.as_ref()) {
                match operation {
                    Op::RequestRange(range) => self.range(range),
                    Op::RequestPut(put) => put.describe(self),
                    Op::RequestDeleteRange(delete) => delete.describe(self),
                    Op::RequestTxn(txn) => nested.push(self.txn(txn)),
                }
            }
            Branch { keys: start..self.call.keys.len(), nested }
        })
    }

    /// Notes an access to the keys of a lock or an election.
    fn contenders(&mut self, access: Access, name: &[u8]) {
        let prefix = [name, b"/"].concat();
        self.access(access, &prefix, &prefix_end(&prefix));
    }

    fn acquire(&mut self, name: &[u8], lease: i64) {
        self.contenders(Access::Put, name);
        (self.call.lease, self.acquires_lock) = (lease, true);
    }

    fn lease(&mut self, kind: Kind, id: i64) {
        (self.call.kind, self.call.lease, self.revokes_lease) = (kind, id, kind == Kind::Delete);
    }

    fn subject(&mut self, kind: Kind, subject: impl Into<String>) {
        (self.call.kind, self.call.subject) = (kind, subject.into());
    }
}

/// Works from the last key to the first, so that a removal moves no key that is yet to be removed.
fn remove_skipped([success, failure]: &Branches, response: &pb::TxnResponse, keys: &mut Vec<KeyRange>) {
    if response.succeeded {
        keys.drain(failure.keys.clone());
    }
    let nested_responses = response.responses.iter().filter_map(|operation| match &operation.response {
        Some(OpResponse::ResponseTxn(nested)) => Some(nested),
        _ => None,
    });
    let executed = if response.succeeded { success } else { failure };
    for (branches, response) in executed.nested.iter().rev().zip(nested_responses.rev()) {
        remove_skipped(branches, response, keys);
    }
    if !response.succeeded {
        keys.drain(success.keys.clone());
    }
}

pub trait Describe: Message {
    /// The default leaves the request a [`Kind::Status`] without keys.
    fn describe(&self, _: &mut Description) {}
}

macro_rules! describe {
    (|$request:ident, $to:ident| $($type:ty => $body:expr,)*) => {$(
        impl Describe for $type {
            #[allow(unused_variables, reason = "some requests have no fields")]
            fn describe(&self, $to: &mut Description) {
                let $request = self;
                $body;
            }
        }
    )*};
}

describe! { |request, to|
    pb::RangeRequest => {
        to.range(request);
        to.subject(Kind::Read, range_options(request));
    },
    insight::UsageRequest => to.read(&request.prefix, &prefix_end(&request.prefix)),
    pb::PutRequest => {
        to.put(&request.key, request.lease);
        if request.prev_kv { to.access(Access::Read, &request.key, &[]) }
    },
    pb::DeleteRangeRequest => {
        to.access(Access::Delete, &request.key, &request.range_end);
        if request.prev_kv { to.access(Access::Read, &request.key, &request.range_end) }
    },
    pb::TxnRequest => {
        to.call.kind = if check::is_read_only(request) { Kind::Read } else { Kind::Write };
        to.branches = to.txn(request);
    },

    pb::LeaseGrantRequest => to.lease(Kind::Lease, request.id),
    pb::LeaseRevokeRequest => to.lease(Kind::Delete, request.id),
    pb::LeaseKeepAliveRequest => to.lease(Kind::Renewal, request.id),
    pb::LeaseTimeToLiveRequest => to.lease(Kind::Status, request.id),

    lock::LockRequest => to.acquire(&request.name, request.lease),
    lock::UnlockRequest => to.access(Access::Delete, &request.key, &[]),
    election::CampaignRequest => to.acquire(&request.name, request.lease),
    election::LeaderRequest => to.contenders(Access::Read, &request.name),
    election::ProclaimRequest => if let Some(leader) = &request.leader { to.put(&leader.key, leader.lease) },
    election::ResignRequest => if let Some(leader) = &request.leader { to.access(Access::Delete, &leader.key, &[]) },

    pb::AuthenticateRequest => to.subject(Kind::Login, &request.name),
    pb::AuthEnableRequest => to.subject(Kind::Admin, ""),
    pb::AuthDisableRequest => to.subject(Kind::Admin, ""),
    pb::AuthUserGetRequest => to.subject(Kind::Status, &request.name),
    pb::AuthUserAddRequest => to.subject(Kind::Admin, &request.name),
    pb::AuthUserDeleteRequest => to.subject(Kind::Admin, &request.name),
    pb::AuthUserChangePasswordRequest => to.subject(Kind::Admin, &request.name),
    pb::AuthUserGrantRoleRequest => to.subject(Kind::Admin, user_role(&request.user, &request.role)),
    pb::AuthUserRevokeRoleRequest => to.subject(Kind::Admin, user_role(&request.name, &request.role)),
    pb::AuthRoleGetRequest => to.subject(Kind::Status, &request.role),
    pb::AuthRoleAddRequest => to.subject(Kind::Admin, &request.name),
    pb::AuthRoleDeleteRequest => to.subject(Kind::Admin, &request.role),
    pb::AuthRoleGrantPermissionRequest => {
        let permission = request.perm.clone().unwrap_or_default();
        let range = role_range(&request.name, &permission.key, &permission.range_end);
        to.subject(Kind::Admin, format!("{range} {}", permission.perm_type().as_str_name()));
    },
    pb::AuthRoleRevokePermissionRequest =>
        to.subject(Kind::Admin, role_range(&request.role, &request.key, &request.range_end)),

    pb::MemberAddRequest => to.subject(Kind::Admin, secret::address(&request.peer_ur_ls.join(","))),
    pb::MemberUpdateRequest =>
        to.subject(Kind::Admin, format!("{:x} {}", request.id, secret::address(&request.peer_ur_ls.join(",")))),
    pb::MemberRemoveRequest => to.subject(Kind::Admin, format!("{:x}", request.id)),
    pb::MemberPromoteRequest => to.subject(Kind::Admin, format!("{:x}", request.id)),
    pb::DowngradeRequest => to.subject(Kind::Admin, format!("{} {}", request.action().as_str_name(), request.version)),
    takeover::FinalizeRequest => to.subject(Kind::Admin, ""),
    tenants::SetRequest => to.subject(Kind::Admin, request.edits.iter().map(rule_edit).collect::<Vec<_>>().join(", ")),
    tenants::DisconnectRequest => to.subject(Kind::Admin, format!("disconnect {:?}", request.user)),
    policy::UpdateRequest => {
        let changes = request.changes.iter().filter_map(|change| change.change.as_ref());
        to.subject(Kind::Admin, changes.map(policy_change).collect::<Vec<_>>().join(", "));
    },

    pb::CompactionRequest => to.subject(Kind::Maintenance, request.revision.to_string()),
    pb::DefragmentRequest => to.subject(Kind::Maintenance, ""),
    pb::SnapshotRequest => to.subject(Kind::Maintenance, ""),
    pb::MoveLeaderRequest => to.subject(Kind::Maintenance, format!("{:x}", request.target_id)),
    pb::AlarmRequest => if request.action() != pb::alarm_request::AlarmAction::Get {
        to.subject(Kind::Maintenance, format!("{} {}", request.action().as_str_name(), request.alarm().as_str_name()))
    },
}

impl Describe for pb::AuthRoleListRequest {}
impl Describe for pb::AuthStatusRequest {}
impl Describe for pb::AuthUserListRequest {}
impl Describe for pb::HashKvRequest {}
impl Describe for pb::HashRequest {}
impl Describe for pb::LeaseLeasesRequest {}
impl Describe for pb::MemberListRequest {}
impl Describe for pb::StatusRequest {}
impl Describe for insight::AuditRequest {}
impl Describe for insight::LeaseHoldersRequest {}
impl Describe for policy::GetRequest {}
impl Describe for tenants::GetRequest {}
impl Describe for takeover::InventoryRequest {}
impl Describe for takeover::ReportRequest {}
impl Describe for takeover::StatusRequest {}

/// Returns the options that decide which values the client sees.
fn range_options(request: &pb::RangeRequest) -> String {
    let options = [
        (request.revision > 0).then(|| format!("revision:{}", request.revision)),
        request.count_only.then(|| "count_only".to_owned()),
        request.keys_only.then(|| "keys_only".to_owned()),
    ];
    options.into_iter().flatten().collect::<Vec<_>>().join(" ")
}

fn user_role(user: &str, role: &str) -> String {
    format!("user:{user:?} role:{role:?}")
}

fn role_range(role: &str, key: &[u8], range_end: &[u8]) -> String {
    format!("role:{role:?} {}", slow::range(key, range_end))
}

fn rule_edit(edit: &Edit) -> String {
    let rule = match edit.kind() {
        tenants::Kind::Quota => format!("quota {}", quote(&edit.subject)),
        tenants::Kind::Limit => format!("limit {:?}", String::from_utf8_lossy(&edit.subject)),
    };
    let values = Maximum::all(edit.kind()).map(Maximum::name).filter_map(|name| match edit.set.get(name) {
        Some(value) => Some(format!(" {name}:{value}")),
        None => edit.unset.iter().any(|unset| unset == name).then(|| format!(" {name}:none")),
    });
    if edit.delete { format!("delete {rule}") } else { format!("set {rule}{}", values.collect::<String>()) }
}

fn policy_change(change: &Change) -> String {
    match change.clone() {
        Change::SetQuota(rule) => rule_edit(&v1::quota_edit(rule)),
        Change::RemoveQuota(prefix) => rule_edit(&deletion(tenants::Kind::Quota, prefix)),
        Change::SetUserLimit(rule) => rule_edit(&v1::limit_edit(rule)),
        Change::RemoveUserLimit(user) => rule_edit(&deletion(tenants::Kind::Limit, user.into())),
        Change::SetLeaderPriority(rule) => format!("set leader-priority {:?} {}", rule.member_name, rule.priority),
        Change::RemoveLeaderPriority(name) => format!("delete leader-priority {name:?}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(key: &'static str) -> Op {
        Op::RequestPut(pb::PutRequest { key: key.into(), ..Default::default() })
    }

    fn txn(success: Vec<Op>, failure: Vec<Op>) -> pb::TxnRequest {
        let wrap = |operations: Vec<Op>| operations.into_iter().map(|op| pb::RequestOp { request: Some(op) }).collect();
        pb::TxnRequest { compare: Vec::new(), success: wrap(success), failure: wrap(failure) }
    }

    fn response(succeeded: bool, nested: &[bool]) -> pb::TxnResponse {
        let wrap =
            |succeeded: &bool| pb::ResponseOp { response: Some(OpResponse::ResponseTxn(response(*succeeded, &[]))) };
        pb::TxnResponse { header: None, succeeded, responses: nested.iter().map(wrap).collect() }
    }

    #[test]
    fn finished_transaction_has_only_the_keys_of_executed_branches() {
        let nested = |success, failure| Op::RequestTxn(txn(vec![put(success)], vec![put(failure)]));
        let delete = Op::RequestDeleteRange(pb::DeleteRangeRequest { key: "f".into(), ..Default::default() });
        let request = txn(vec![nested("a", "b"), put("c"), nested("d", "e")], vec![delete, nested("g", "h")]);
        for (response, keys, kind) in
            [(response(true, &[false, true]), "bcd", Kind::Write), (response(false, &[false]), "fh", Kind::Delete)]
        {
            let mut description = Description::new("", &request);
            assert_eq!((description.call.keys.len(), description.call.kind), (8, Kind::Delete));
            description.keep_executed(&response);
            let kept: String = description.call.keys.iter().map(|range| char::from(range.key[0])).collect();
            assert_eq!((&*kept, description.call.kind), (keys, kind));
        }
    }
}
