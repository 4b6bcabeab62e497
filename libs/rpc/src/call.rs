//! The unary RPCs of etcd's API and of Quorate's own services, with their gRPC paths and response types.

use prost::Message;
use quorate_proto::{etcdserverpb as pb, insight, policy, takeover, tenants};

/// The request type of a unary RPC. Streaming RPCs use the generated clients instead.
pub trait Call: Message + Clone + Default + 'static {
    type Response: Message + Default + 'static;
    const PATH: &'static str;
    /// Whether the RPC is idempotent, and therefore safe to retry.
    const IDEMPOTENT: bool;
    /// Whether only Quorate has the RPC.
    const IS_EXTENSION: bool = false;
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

macro_rules! extensions {
    ($($package:ident $path:literal $request:ident -> $response:ident $(, $repeatable:ident)?;)*) => {
        $(impl Call for $package::$request {
            type Response = $package::$response;
            const PATH: &'static str = concat!("/quorate.", stringify!($package), ".", $path);
            const IDEMPOTENT: bool = calls!(@ $($repeatable)?);
            const IS_EXTENSION: bool = true;
        })*
    };
}

extensions! {
    insight "Insight/Usage" UsageRequest -> UsageResponse, repeatable;
    insight "Insight/Top" TopRequest -> TopResponse, repeatable;
    insight "Insight/Audit" AuditRequest -> AuditResponse, repeatable;
    insight "Insight/LeaseHolders" LeaseHoldersRequest -> LeaseHoldersResponse, repeatable;
    policy "Policy/Get" GetRequest -> GetResponse, repeatable;
    policy "Policy/Update" UpdateRequest -> UpdateResponse;
    takeover "Takeover/Status" StatusRequest -> StatusResponse, repeatable;
    takeover "Takeover/Finalize" FinalizeRequest -> FinalizeResponse, repeatable;
    takeover "Inspection/Report" ReportRequest -> ReportResponse, repeatable;
    takeover "Inspection/Inventory" InventoryRequest -> InventoryResponse, repeatable;
    tenants "Tenants/Get" GetRequest -> GetResponse, repeatable;
    tenants "Tenants/Set" SetRequest -> SetResponse, repeatable;
    tenants "Tenants/Disconnect" DisconnectRequest -> DisconnectResponse;
}
