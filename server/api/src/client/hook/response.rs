//! Takes the revision and the counts from each kind of response.

use prost::Message;
use quorate_activity::Outcome;
use quorate_proto::served::etcdserverpb::response_op::Response as Op;
use quorate_proto::served::{etcdserverpb as pb, v3electionpb as election, v3lockpb as lock};
use quorate_proto::{insight, policy, takeover, tenants};

use super::request::Description;

pub trait Summarize: Message {
    /// The default is for responses without a header.
    fn summarize(&self, _: &mut Description) {}
}

/// Implements [`Summarize`] for responses with a header.
macro_rules! summarize {
    (|$response:ident, $to:ident| $($type:ty $(=> $body:expr)?,)*) => {$(
        impl Summarize for $type {
            fn summarize(&self, $to: &mut Description) {
                let $response = self;
                $to.call.outcome.revision = $response.header.as_ref().map_or(0, |header| header.revision);
                $($body;)?
            }
        }
    )*};
}

summarize! { |response, to|
    pb::RangeResponse => to.call.outcome.count += response.kvs.len() as i64,
    pb::DeleteRangeResponse => to.call.outcome.deleted = response.deleted,
    pb::TxnResponse => {
        to.keep_executed(response);
        count_keys(response, &mut to.call.outcome);
    },
    pb::LeaseGrantResponse => to.call.lease = response.id,
    // Renewing an unknown lease succeeds with a TTL of 0, but makes nobody its holder.
    pb::LeaseKeepAliveResponse => if response.ttl <= 0 { to.call.outcome.code = tonic::Code::NotFound },
    pb::MemberAddResponse => if let Some(member) = &response.member {
        to.call.subject.insert_str(0, &format!("{:x} ", member.id))
    },

    pb::PutResponse, pb::CompactionResponse,
    pb::LeaseRevokeResponse, pb::LeaseTimeToLiveResponse, pb::LeaseLeasesResponse,
    lock::LockResponse, lock::UnlockResponse,
    election::CampaignResponse, election::ProclaimResponse, election::LeaderResponse, election::ResignResponse,
    pb::AuthenticateResponse, pb::AuthEnableResponse, pb::AuthDisableResponse, pb::AuthStatusResponse,
    pb::AuthUserAddResponse, pb::AuthUserGetResponse, pb::AuthUserListResponse, pb::AuthUserDeleteResponse,
    pb::AuthUserChangePasswordResponse, pb::AuthUserGrantRoleResponse, pb::AuthUserRevokeRoleResponse,
    pb::AuthRoleAddResponse, pb::AuthRoleGetResponse, pb::AuthRoleListResponse, pb::AuthRoleDeleteResponse,
    pb::AuthRoleGrantPermissionResponse, pb::AuthRoleRevokePermissionResponse,
    pb::MemberRemoveResponse, pb::MemberUpdateResponse, pb::MemberListResponse, pb::MemberPromoteResponse,
    pb::AlarmResponse, pb::StatusResponse, pb::DefragmentResponse, pb::HashResponse, pb::HashKvResponse,
    pb::SnapshotResponse, pb::MoveLeaderResponse, pb::DowngradeResponse,
}

impl Summarize for pb::RangeStreamResponse {
    fn summarize(&self, to: &mut Description) {
        if let Some(chunk) = &self.range_response {
            chunk.summarize(to);
        }
    }
}

impl Summarize for () {}
impl Summarize for insight::AuditResponse {}
impl Summarize for insight::LeaseHoldersResponse {}
impl Summarize for insight::UsageResponse {}
impl Summarize for policy::GetResponse {}
impl Summarize for policy::UpdateResponse {}
impl Summarize for tenants::DisconnectResponse {}
impl Summarize for tenants::GetResponse {}
impl Summarize for tenants::SetResponse {}
impl Summarize for takeover::FinalizeResponse {}
impl Summarize for takeover::InventoryResponse {}
impl Summarize for takeover::ReportResponse {}
impl Summarize for takeover::StatusResponse {}

fn count_keys(response: &pb::TxnResponse, outcome: &mut Outcome) {
    for operation in &response.responses {
        match &operation.response {
            Some(Op::ResponseRange(range)) => outcome.count += range.kvs.len() as i64,
            Some(Op::ResponseDeleteRange(delete)) => outcome.deleted += delete.deleted,
            Some(Op::ResponseTxn(nested)) => count_keys(nested, outcome),
            Some(Op::ResponsePut(_)) | None => {}
        }
    }
}
