//! Random requests on so few keys, leases, users and roles that they often collide.

use std::cell::RefCell;

use prost::bytes::Bytes;
use quorate_proto::authpb::{Permission, UserAddOptions};
use quorate_proto::etcdserverpb::alarm_request::AlarmAction;
use quorate_proto::etcdserverpb::{self as pb, AlarmType, compare::TargetUnion, request_op::Request as Op};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::client::{Client, PASSWORD, rpc};

pub const ALARMS: [(u64, AlarmType); 3] = [(1, AlarmType::Nospace), (2, AlarmType::Nospace), (1, AlarmType::Corrupt)];
pub const USERS: [&str; 5] = ["ann", "bob", "cy", "dé", ""];
const ROLES: [&str; 5] = ["r1", "r2", "r3", "root", ""];

/// A client for each of [`USERS`]. It is anonymous while its user can't log in.
pub(super) type Sessions = [RefCell<Client>; USERS.len()];

pub(super) struct Generator {
    random: StdRng,
    has_top_level_ranges: bool,
    /// The revision of this generator's last put.
    revision: i64,
}

pub fn txn_of(ops: impl IntoIterator<Item = Op>) -> pb::TxnRequest {
    let success = ops.into_iter().map(|op| pb::RequestOp { request: Some(op) }).collect();
    pb::TxnRequest { success, ..Default::default() }
}

impl Generator {
    pub fn new(seed: u64, has_top_level_ranges: bool) -> Self {
        Self { random: StdRng::seed_from_u64(seed), has_top_level_ranges, revision: 1 }
    }

    /// Sends requests, and returns how many were accepted.
    pub async fn run(mut self, anonymous: &Client, root: &Client, sessions: &Sessions, operations: u64) -> u64 {
        let mut accepted = 0;
        for _ in 0..operations {
            let user = self.random.random_range(0..USERS.len());
            let session = sessions[user].borrow().clone();
            let (writer, admin) = (self.either(30, root, &session), self.either(90, root, &session));
            accepted += u64::from(match self.random.random_range(0..100) {
                0..78 => self.change_keys(writer).await,
                78..92 => self.change_auth(admin).await,
                92..98 => self.maintain(admin).await,
                _ => {
                    let login = anonymous.log_in(USERS[user]).await;
                    sessions[user].replace(login.as_ref().unwrap_or(anonymous).clone());
                    login.is_ok()
                }
            });
        }
        accepted
    }

    async fn change_keys(&mut self, client: &Client) -> bool {
        match self.random.random_range(0..100) {
            0..30 => rpc!(client, Kv.put, self.put()).map(|put| self.revision = put.header.unwrap().revision).is_ok(),
            30..38 => rpc!(client, Kv.delete_range, self.delete()).is_ok(),
            38..86 => rpc!(client, Kv.txn, self.txn(0)).is_ok(),
            86 => {
                let levels = 0..self.pick([39, 60, 130]);
                let deep = levels.fold(txn_of([Op::RequestPut(self.put())]), |txn, _| txn_of([Op::RequestTxn(txn)]));
                rpc!(client, Kv.txn, deep).is_ok()
            }
            87..96 => {
                let ttl = self.pick([-1, 1, 600, 600, 600, 9_000_000_000, 9_000_000_001]);
                rpc!(client, Lease.lease_grant, pb::LeaseGrantRequest { id: self.lease(), ttl }).is_ok()
            }
            _ => rpc!(client, Lease.lease_revoke, pb::LeaseRevokeRequest { id: self.lease() }).is_ok(),
        }
    }

    async fn change_auth(&mut self, client: &Client) -> bool {
        let (name, role) = (self.pick(USERS).to_owned(), self.pick(ROLES).to_owned());
        let password = self.either(85, PASSWORD, "").to_owned();
        let hashed_password = self.pick(["", "YQ==", "YR==", "Y\nQ==", "YQ", "!"]).to_owned();
        let (key, range_end) = self.keys();
        match self.random.random_range(0..100) {
            0..6 => {
                let options = self.chance(50).then_some(UserAddOptions { no_password: self.chance(20) });
                rpc!(client, Auth.user_add, pb::AuthUserAddRequest { name, password, options, hashed_password }).is_ok()
            }
            6 => rpc!(client, Auth.user_delete, pb::AuthUserDeleteRequest { name }).is_ok(),
            7..9 => {
                let change = pb::AuthUserChangePasswordRequest { name, password, hashed_password };
                rpc!(client, Auth.user_change_password, change).is_ok()
            }
            9..20 if role != "root" || self.chance(15) => {
                rpc!(client, Auth.user_grant_role, pb::AuthUserGrantRoleRequest { user: name, role }).is_ok()
            }
            9..23 => rpc!(client, Auth.user_revoke_role, pb::AuthUserRevokeRoleRequest { name, role }).is_ok(),
            23..33 => rpc!(client, Auth.role_add, pb::AuthRoleAddRequest { name: role }).is_ok(),
            33..35 => rpc!(client, Auth.role_delete, pb::AuthRoleDeleteRequest { role }).is_ok(),
            35 => rpc!(client, Auth.user_get, pb::AuthUserGetRequest { name }).is_ok(),
            36 => rpc!(client, Auth.role_list, pb::AuthRoleListRequest {}).is_ok(),
            37 => rpc!(client, Auth.auth_enable, pb::AuthEnableRequest {}).is_ok(),
            // The role `root` can't be deleted, so it would grow forever.
            38..92 if role != "root" => {
                let perm_type = self.pick([0, 1, 2, 2, 2, 7]);
                let perm = self.chance(98).then_some(Permission { perm_type, key, range_end });
                let grant = pb::AuthRoleGrantPermissionRequest { name: role, perm };
                rpc!(client, Auth.role_grant_permission, grant).is_ok()
            }
            _ => {
                let revoke = pb::AuthRoleRevokePermissionRequest { role, key, range_end };
                rpc!(client, Auth.role_revoke_permission, revoke).is_ok()
            }
        }
    }

    async fn maintain(&mut self, client: &Client) -> bool {
        if self.chance(5) {
            let compaction = pb::CompactionRequest { revision: self.revision(), physical: false };
            return rpc!(client, Kv.compact, compaction).is_ok();
        }
        let (member_id, alarm) = self.pick(ALARMS);
        let action = self.either(5, AlarmAction::Activate, AlarmAction::Deactivate) as i32;
        rpc!(client, Maintenance.alarm, pb::AlarmRequest { action, member_id, alarm: alarm as i32 }).is_ok()
    }

    fn txn(&mut self, depth: usize) -> pb::TxnRequest {
        let compare = (0..self.pick([0, 0, 1, 2])).map(|_| self.compare()).collect();
        let [success, failure] =
            [3, 1].map(|most| txn_of((0..self.random.random_range(0..=most)).map(|_| self.op(depth))).success);
        pb::TxnRequest { compare, success, failure }
    }

    fn op(&mut self, depth: usize) -> Op {
        match self.random.random_range(0..10) {
            0..2 if depth < 3 => Op::RequestTxn(self.txn(depth + 1)),
            2..4 if depth > 0 || self.has_top_level_ranges => {
                let ((key, range_end), revision) = (self.keys(), self.revision());
                let (revision, limit) = (self.either(30, revision, 0), self.pick([-1, 0, 1]));
                Op::RequestRange(pb::RangeRequest { key, range_end, revision, limit, ..Default::default() })
            }
            4..6 => match self.delete() {
                // etcd would accept a later put of the same key, and may then crash or lose it.
                delete if delete.range_end == "\0" => self.op(depth),
                delete => Op::RequestDeleteRange(delete),
            },
            _ => Op::RequestPut(self.put()),
        }
    }

    fn compare(&mut self) -> pb::Compare {
        let mut operands = vec![
            Some(TargetUnion::Version(self.pick([0, 1, 2]))),
            Some(TargetUnion::CreateRevision(self.revision())),
            Some(TargetUnion::ModRevision(self.revision())),
            Some(TargetUnion::Value(self.value())),
            Some(TargetUnion::Lease(self.lease())),
            None,
        ];
        let [target, other] = [(); 2].map(|()| self.random.random_range(0..operands.len()));
        let target_union = operands.swap_remove(self.either(90, target, other));
        let (key, range_end) = self.keys();
        pb::Compare { result: self.random.random_range(0..5), target: target as i32, key, range_end, target_union }
    }

    fn put(&mut self) -> pb::PutRequest {
        let (key, value, lease) = (self.keys().0, self.value(), self.lease());
        let [prev_kv, ignore_value, ignore_lease] = [20, 6, 6].map(|percent| self.chance(percent));
        pb::PutRequest { key, value, lease: self.either(25, lease, 0), prev_kv, ignore_value, ignore_lease }
    }

    fn delete(&mut self) -> pb::DeleteRangeRequest {
        let (key, range_end) = self.keys();
        pb::DeleteRangeRequest { key, range_end, prev_kv: self.chance(20) }
    }

    fn keys(&mut self) -> (Bytes, Bytes) {
        let key = self.random.random_range(b'a'..=b'l');
        let range_end = match self.random.random_range(0..20) {
            0 => vec![0],
            1 => vec![key, 0],
            2..4 => vec![key - self.pick([0, 1, 5])],
            4..10 => vec![key + self.pick([1, 2, 4])],
            _ => Vec::new(),
        };
        let odd = self.pick([&[][..], &[0], &[key, 0], &[key, 0xff]]).to_vec();
        (self.either(4, odd, vec![key]).into(), range_end.into())
    }

    fn value(&mut self) -> Bytes {
        self.pick(["", "", "x", "y"]).into()
    }

    fn lease(&mut self) -> i64 {
        self.pick([1, 2, 3, 4, -1, i64::MAX])
    }

    fn revision(&mut self) -> i64 {
        self.pick([-2, -1, 0, self.revision - 50, self.revision - 1, self.revision, i64::MAX])
    }

    fn pick<T: Copy, const N: usize>(&mut self, choices: [T; N]) -> T {
        choices[self.random.random_range(0..N)]
    }

    fn chance(&mut self, percent: u32) -> bool {
        self.random.random_ratio(percent, 100)
    }

    fn either<T>(&mut self, percent: u32, one: T, otherwise: T) -> T {
        if self.chance(percent) { one } else { otherwise }
    }
}
