//! Wraps the gRPC services other than KV in the hook. A new RPC doesn't compile until it is listed here.

use futures::future::BoxFuture;
use quorate_proto::served::{etcdserverpb as pb, v3electionpb as election, v3lockpb as lock};
use quorate_proto::{insight, policy, takeover, tenants};
use tonic::{Request, Response, Status, Streaming};

use super::request::{Describe, Description};
use super::response::Summarize;
use super::{Effect, Messages, PendingCall};
use crate::client::auth::Credentials;
use crate::client::member::Member;
use crate::client::{self, concurrency};

pub struct Hooked<S> {
    pub member: Member,
    pub service: S,
}

type Handler<'a, T> = BoxFuture<'a, Result<Response<T>, Status>>;

fn start(member: &Member, path: &'static str, request: &Request<impl Describe>) -> PendingCall {
    let credentials = Credentials::from_parts(request.metadata(), request.extensions());
    PendingCall::start(member, credentials, Description::new(path, request.get_ref()))
}

async fn unary<T: Summarize>(mut call: PendingCall, handler: Handler<'_, T>) -> Result<Response<T>, Status> {
    call.admit().await?;
    call.may_be_slow = true;
    let result = handler.await;
    call.observe(result.as_ref().map(Response::get_ref));
    let mut response = result?;
    let effect = response.extensions_mut().remove::<Effect>().inspect(|effect| effect.describe(&mut call.request.call));
    call.finish().await?;
    if let Some(effect) = effect {
        effect.acknowledge(call.member.store())?;
    }
    Ok(response)
}

/// Serves an RPC that is recorded when its response stream ends.
async fn stream<T: Summarize + 'static>(
    mut call: PendingCall,
    handler: Handler<'_, Messages<T>>,
) -> Result<Response<Messages<T>>, Status> {
    call.admit().await?;
    let response = handler.await.inspect_err(|status| call.fail(status))?;
    Ok(response.map(|messages| call.observe_stream(messages, |call, message| call.observe(message.as_ref()))))
}

/// Serves an RPC that is recorded when its response stream starts. Like a watch, it is never limited.
async fn endless<T>(mut call: PendingCall, handler: Handler<'_, Messages<T>>) -> Result<Response<Messages<T>>, Status> {
    let result = handler.await;
    call.observe(result.as_ref().map(|_| &()));
    result
}

/// Each row names the function above that serves the RPC. The RPC after `except` bypasses the hook.
macro_rules! hooked {
    (
        impl $trait:path, $name:literal for $service:ty {
            $($serve:ident $rpc:literal $method:ident($request:ty) -> $response:ty;)*
        }
        $(except $bypass:ident($bypass_request:ty) -> $bypass_response:ty;)?
        $(type $stream:ident = $messages:ty;)?
    ) => {
        #[tonic::async_trait]
        impl $trait for Hooked<$service> {
            $(type $stream = $messages;)?

            $(async fn $method(&self, request: Request<$request>) -> Result<Response<$response>, Status> {
                let path = concat!("/", $name, "/", $rpc);
                $serve(start(&self.member, path, &request), <$service as $trait>::$method(&self.service, request)).await
            })*

            $(async fn $bypass(&self, request: Request<$bypass_request>) -> Result<Response<$bypass_response>, Status> {
                <$service as $trait>::$bypass(&self.service, request).await
            })?
        }
    };
}

hooked! {
    impl pb::lease_server::Lease, "etcdserverpb.Lease" for client::lease::Service {
        unary "LeaseGrant" lease_grant(pb::LeaseGrantRequest) -> pb::LeaseGrantResponse;
        unary "LeaseRevoke" lease_revoke(pb::LeaseRevokeRequest) -> pb::LeaseRevokeResponse;
        unary "LeaseTimeToLive" lease_time_to_live(pb::LeaseTimeToLiveRequest) -> pb::LeaseTimeToLiveResponse;
        unary "LeaseLeases" lease_leases(pb::LeaseLeasesRequest) -> pb::LeaseLeasesResponse;
    }
    // The service records each renewal.
    except lease_keep_alive(Streaming<pb::LeaseKeepAliveRequest>) -> Messages<pb::LeaseKeepAliveResponse>;
    type LeaseKeepAliveStream = Messages<pb::LeaseKeepAliveResponse>;
}

hooked! {
    impl pb::auth_server::Auth, "etcdserverpb.Auth" for client::auth::Service {
        unary "AuthEnable" auth_enable(pb::AuthEnableRequest) -> pb::AuthEnableResponse;
        unary "AuthDisable" auth_disable(pb::AuthDisableRequest) -> pb::AuthDisableResponse;
        unary "AuthStatus" auth_status(pb::AuthStatusRequest) -> pb::AuthStatusResponse;
        unary "Authenticate" authenticate(pb::AuthenticateRequest) -> pb::AuthenticateResponse;
        unary "UserAdd" user_add(pb::AuthUserAddRequest) -> pb::AuthUserAddResponse;
        unary "UserGet" user_get(pb::AuthUserGetRequest) -> pb::AuthUserGetResponse;
        unary "UserList" user_list(pb::AuthUserListRequest) -> pb::AuthUserListResponse;
        unary "UserDelete" user_delete(pb::AuthUserDeleteRequest) -> pb::AuthUserDeleteResponse;
        unary "UserChangePassword" user_change_password(pb::AuthUserChangePasswordRequest)
            -> pb::AuthUserChangePasswordResponse;
        unary "UserGrantRole" user_grant_role(pb::AuthUserGrantRoleRequest) -> pb::AuthUserGrantRoleResponse;
        unary "UserRevokeRole" user_revoke_role(pb::AuthUserRevokeRoleRequest) -> pb::AuthUserRevokeRoleResponse;
        unary "RoleAdd" role_add(pb::AuthRoleAddRequest) -> pb::AuthRoleAddResponse;
        unary "RoleGet" role_get(pb::AuthRoleGetRequest) -> pb::AuthRoleGetResponse;
        unary "RoleList" role_list(pb::AuthRoleListRequest) -> pb::AuthRoleListResponse;
        unary "RoleDelete" role_delete(pb::AuthRoleDeleteRequest) -> pb::AuthRoleDeleteResponse;
        unary "RoleGrantPermission" role_grant_permission(pb::AuthRoleGrantPermissionRequest)
            -> pb::AuthRoleGrantPermissionResponse;
        unary "RoleRevokePermission" role_revoke_permission(pb::AuthRoleRevokePermissionRequest)
            -> pb::AuthRoleRevokePermissionResponse;
    }
}

hooked! {
    impl pb::cluster_server::Cluster, "etcdserverpb.Cluster" for client::cluster::Service {
        unary "MemberAdd" member_add(pb::MemberAddRequest) -> pb::MemberAddResponse;
        unary "MemberRemove" member_remove(pb::MemberRemoveRequest) -> pb::MemberRemoveResponse;
        unary "MemberUpdate" member_update(pb::MemberUpdateRequest) -> pb::MemberUpdateResponse;
        unary "MemberList" member_list(pb::MemberListRequest) -> pb::MemberListResponse;
        unary "MemberPromote" member_promote(pb::MemberPromoteRequest) -> pb::MemberPromoteResponse;
    }
}

hooked! {
    impl pb::maintenance_server::Maintenance, "etcdserverpb.Maintenance" for client::maintenance::Service {
        unary "Alarm" alarm(pb::AlarmRequest) -> pb::AlarmResponse;
        unary "Status" status(pb::StatusRequest) -> pb::StatusResponse;
        unary "Defragment" defragment(pb::DefragmentRequest) -> pb::DefragmentResponse;
        unary "Hash" hash(pb::HashRequest) -> pb::HashResponse;
        unary "HashKV" hash_kv(pb::HashKvRequest) -> pb::HashKvResponse;
        stream "Snapshot" snapshot(pb::SnapshotRequest) -> Messages<pb::SnapshotResponse>;
        unary "MoveLeader" move_leader(pb::MoveLeaderRequest) -> pb::MoveLeaderResponse;
        unary "Downgrade" downgrade(pb::DowngradeRequest) -> pb::DowngradeResponse;
    }
    type SnapshotStream = Messages<pb::SnapshotResponse>;
}

hooked! {
    impl lock::lock_server::Lock, "v3lockpb.Lock" for concurrency::LockService {
        unary "Lock" lock(lock::LockRequest) -> lock::LockResponse;
        unary "Unlock" unlock(lock::UnlockRequest) -> lock::UnlockResponse;
    }
}

hooked! {
    impl election::election_server::Election, "v3electionpb.Election" for concurrency::ElectionService {
        unary "Campaign" campaign(election::CampaignRequest) -> election::CampaignResponse;
        unary "Proclaim" proclaim(election::ProclaimRequest) -> election::ProclaimResponse;
        unary "Leader" leader(election::LeaderRequest) -> election::LeaderResponse;
        unary "Resign" resign(election::ResignRequest) -> election::ResignResponse;
        endless "Observe" observe(election::LeaderRequest) -> Messages<election::LeaderResponse>;
    }
    type ObserveStream = Messages<election::LeaderResponse>;
}

hooked! {
    impl insight::insight_server::Insight, "quorate.insight.Insight" for client::insight::Service {
        unary "Usage" usage(insight::UsageRequest) -> insight::UsageResponse;
        unary "Audit" audit(insight::AuditRequest) -> insight::AuditResponse;
        unary "LeaseHolders" lease_holders(insight::LeaseHoldersRequest) -> insight::LeaseHoldersResponse;
    }
    // It is slow by design, and would measure itself.
    except top(insight::TopRequest) -> insight::TopResponse;
}

hooked! {
    impl policy::policy_server::Policy, "quorate.policy.Policy" for client::policy::Service {
        unary "Get" get(policy::GetRequest) -> policy::GetResponse;
        unary "Update" update(policy::UpdateRequest) -> policy::UpdateResponse;
    }
}

hooked! {
    impl tenants::tenants_server::Tenants, "quorate.tenants.Tenants" for client::policy::Service {
        unary "Get" get(tenants::GetRequest) -> tenants::GetResponse;
        // Audit filters know this name from the Policy service.
        unary "Update" set(tenants::SetRequest) -> tenants::SetResponse;
        unary "Disconnect" disconnect(tenants::DisconnectRequest) -> tenants::DisconnectResponse;
    }
}

hooked! {
    impl takeover::takeover_server::Takeover, "quorate.takeover.Takeover" for client::takeover::Service {
        unary "Status" status(takeover::StatusRequest) -> takeover::StatusResponse;
        unary "Finalize" finalize(takeover::FinalizeRequest) -> takeover::FinalizeResponse;
    }
}

hooked! {
    impl takeover::inspection_server::Inspection, "quorate.takeover.Inspection" for client::takeover::Service {
        unary "Report" report(takeover::ReportRequest) -> takeover::ReportResponse;
        unary "Inventory" inventory(takeover::InventoryRequest) -> takeover::InventoryResponse;
    }
}
