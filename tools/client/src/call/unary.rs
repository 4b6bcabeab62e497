//! The unary RPCs of etcd's API and of the takeover, with their gRPC paths and response types.

use prost::Message;
use quorate_proto::{etcdserverpb as pb, takeover};

/// The request type of a unary RPC. Streaming RPCs use the generated clients instead.
pub trait Call: Message + Clone + Default + 'static {
    type Response: Message + Default + 'static;
    const PATH: &'static str;
    /// Whether the RPC is idempotent, and therefore safe to retry.
    const IDEMPOTENT: bool;
}

macro_rules! calls {
    ($($path:literal $request:ident -> $response:ident $(, $repeatable:ident)?;)*) => {
        $(impl Call for pb::$request {
            type Response = pb::$response;
            const PATH: &'static str = concat!("/etcdserverpb.", $path);
            const IDEMPOTENT: bool = calls!(@ $($repeatable)?);
        })*
    };
    (@ repeatable) => { true };
    (@) => { false };
}

calls! {
    "KV/Range" RangeRequest -> RangeResponse, repeatable;
    "KV/Put" PutRequest -> PutResponse;
    "KV/DeleteRange" DeleteRangeRequest -> DeleteRangeResponse;
    "KV/Txn" TxnRequest -> TxnResponse;
    "KV/Compact" CompactionRequest -> CompactionResponse;
    "Lease/LeaseGrant" LeaseGrantRequest -> LeaseGrantResponse;
    "Lease/LeaseRevoke" LeaseRevokeRequest -> LeaseRevokeResponse;
    "Lease/LeaseTimeToLive" LeaseTimeToLiveRequest -> LeaseTimeToLiveResponse, repeatable;
    "Lease/LeaseLeases" LeaseLeasesRequest -> LeaseLeasesResponse, repeatable;
    "Cluster/MemberAdd" MemberAddRequest -> MemberAddResponse;
    "Cluster/MemberRemove" MemberRemoveRequest -> MemberRemoveResponse;
    "Cluster/MemberUpdate" MemberUpdateRequest -> MemberUpdateResponse;
    "Cluster/MemberPromote" MemberPromoteRequest -> MemberPromoteResponse;
    "Cluster/MemberList" MemberListRequest -> MemberListResponse, repeatable;
    "Maintenance/Alarm" AlarmRequest -> AlarmResponse;
    "Maintenance/Status" StatusRequest -> StatusResponse, repeatable;
    "Maintenance/Defragment" DefragmentRequest -> DefragmentResponse;
    "Maintenance/HashKV" HashKvRequest -> HashKvResponse, repeatable;
    "Maintenance/MoveLeader" MoveLeaderRequest -> MoveLeaderResponse;
    "Maintenance/Downgrade" DowngradeRequest -> DowngradeResponse;
    "Auth/AuthEnable" AuthEnableRequest -> AuthEnableResponse;
    "Auth/AuthDisable" AuthDisableRequest -> AuthDisableResponse;
    "Auth/AuthStatus" AuthStatusRequest -> AuthStatusResponse;
    "Auth/Authenticate" AuthenticateRequest -> AuthenticateResponse;
    "Auth/UserAdd" AuthUserAddRequest -> AuthUserAddResponse;
    "Auth/UserGet" AuthUserGetRequest -> AuthUserGetResponse, repeatable;
    "Auth/UserList" AuthUserListRequest -> AuthUserListResponse, repeatable;
    "Auth/UserDelete" AuthUserDeleteRequest -> AuthUserDeleteResponse;
    "Auth/UserChangePassword" AuthUserChangePasswordRequest -> AuthUserChangePasswordResponse;
    "Auth/UserGrantRole" AuthUserGrantRoleRequest -> AuthUserGrantRoleResponse;
    "Auth/UserRevokeRole" AuthUserRevokeRoleRequest -> AuthUserRevokeRoleResponse;
    "Auth/RoleAdd" AuthRoleAddRequest -> AuthRoleAddResponse;
    "Auth/RoleGet" AuthRoleGetRequest -> AuthRoleGetResponse, repeatable;
    "Auth/RoleList" AuthRoleListRequest -> AuthRoleListResponse, repeatable;
    "Auth/RoleDelete" AuthRoleDeleteRequest -> AuthRoleDeleteResponse;
    "Auth/RoleGrantPermission" AuthRoleGrantPermissionRequest -> AuthRoleGrantPermissionResponse;
    "Auth/RoleRevokePermission" AuthRoleRevokePermissionRequest -> AuthRoleRevokePermissionResponse;
}

impl Call for takeover::StatusRequest {
    type Response = takeover::StatusResponse;
    const PATH: &'static str = "/quorate.takeover.Takeover/Status";
    const IDEMPOTENT: bool = true;
}

impl Call for takeover::FinalizeRequest {
    type Response = takeover::FinalizeResponse;
    const PATH: &'static str = "/quorate.takeover.Takeover/Finalize";
    const IDEMPOTENT: bool = true;
}
