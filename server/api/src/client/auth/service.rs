//! The Auth service: users, roles, permissions and tokens.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use quorate_format::bbolt::KEY_BYTES_MAX;
use quorate_proto::authpb::Permission;
use quorate_proto::authpb::permission::Type;
use quorate_proto::served::etcdserverpb as pb;
use quorate_proto::served::etcdserverpb::auth_server::Auth;
use quorate_store::auth::{AuthError, AuthStore, Caller, ROOT};
use tonic::{Request, Response, Status};

use super::credentials::Credentials;
use crate::client::hook::{delayed, open};
use crate::client::member::Member;
use crate::status;

pub struct Service {
    member: Member,
}

impl Service {
    pub fn new(member: Member) -> Self {
        Self { member }
    }

    /// Gives root a password, without checking any credentials. No RPC may lead here. If root has this password
    /// already, its tokens stay valid.
    pub async fn set_root_password(&self, password: &str) -> Result<(), Status> {
        let (raft, authenticator) = (self.member.raft(), self.member.authenticator());
        raft.read_barrier().await.map_err(status::raft)?;
        let registry = self.member.store().auth();
        let root = registry.user(ROOT).ok_or_else(|| status::auth(AuthError::RootUserMissing))?;
        if root.options.is_some_and(|options| options.no_password) {
            return Err(Status::failed_precondition("root was added with --no-password: use a client certificate"));
        }
        if authenticator.verify(password, &root.password).await? {
            return Ok(());
        }
        let hashed_password = STANDARD.encode(authenticator.hash(password.to_owned()).await?);
        let change = pb::AuthUserChangePasswordRequest { name: ROOT.to_owned(), hashed_password, ..Default::default() };
        let request = pb::InternalRaftRequest { auth_user_change_password: Some(change), ..Default::default() };
        raft.propose_as_root(request).await.map(drop).map_err(status::raft)
    }

    /// Proposes a change of users, roles or permissions, and waits until it is applied.
    async fn propose(&self, credentials: &Credentials, request: pb::InternalRaftRequest) -> Result<Header, Status> {
        // Apply checks only the caller's role, and a lagging member would still accept a revoked token.
        if credentials.token.is_some() {
            self.member.raft().read_barrier().await.map_err(status::raft)?;
        }
        self.member.propose(credentials, request).await?;
        Ok(self.header())
    }

    /// Performs a linearizable read of the auth store. `read` must check the caller's permissions.
    async fn read<T>(
        &self,
        credentials: &Credentials,
        read: impl FnOnce(&Caller, &AuthStore) -> Result<T, AuthError>,
    ) -> Result<(Header, T), Status> {
        self.member.raft().read_barrier().await.map_err(status::raft)?;
        let caller = self.member.identify(credentials).await?;
        let read = read(&caller, &self.member.store().auth()).map_err(status::auth)?;
        Ok((self.header(), read))
    }

    /// Rejects a user or role name that is too long to be stored as a key in a snapshot file. A name that also exceeds
    /// `--max-request-bytes` passes this check, so that it gets the usual "request is too large" error later.
    fn check_name(&self, name: &str) -> Result<(), Status> {
        let is_too_long = (KEY_BYTES_MAX + 1..self.member.limits().max_request_bytes).contains(&name.len());
        if is_too_long { Err(status::auth(AuthError::NameTooLong)) } else { Ok(()) }
    }

    fn header(&self) -> Header {
        Some(self.member.header(self.member.store().revision()))
    }

    /// Hashes a password, so that the Raft log never contains plaintext. Hashing is expensive and delays
    /// logins, so the caller's permission is checked first.
    async fn hash_password(&self, credentials: &Credentials, password: String) -> Result<String, Status> {
        self.read(credentials, |caller, registry| caller.check_admin(registry)).await?;
        Ok(STANDARD.encode(self.member.authenticator().hash(password).await?))
    }
}

type Header = Option<pb::ResponseHeader>;

#[tonic::async_trait]
impl Auth for Service {
    async fn auth_enable(
        &self,
        request: Request<pb::AuthEnableRequest>,
    ) -> Result<Response<pb::AuthEnableResponse>, Status> {
        let (credentials, request) = Credentials::split(request);
        let request = pb::InternalRaftRequest { auth_enable: Some(request), ..Default::default() };
        let header = self.propose(&credentials, request).await?;
        Ok(Response::new(pb::AuthEnableResponse { header }))
    }

    async fn auth_disable(
        &self,
        request: Request<pb::AuthDisableRequest>,
    ) -> Result<Response<pb::AuthDisableResponse>, Status> {
        let (credentials, request) = Credentials::split(request);
        let request = pb::InternalRaftRequest { auth_disable: Some(request), ..Default::default() };
        let header = self.propose(&credentials, request).await?;
        Ok(Response::new(pb::AuthDisableResponse { header }))
    }

    /// Any caller may read the auth status.
    async fn auth_status(
        &self,
        request: Request<pb::AuthStatusRequest>,
    ) -> Result<Response<pb::AuthStatusResponse>, Status> {
        let (credentials, _) = Credentials::split(request);
        let read = self.read(&credentials, |_, registry| Ok((registry.enabled(), registry.revision()))).await?;
        let (header, (enabled, auth_revision)) = read;
        Ok(Response::new(pb::AuthStatusResponse { header, enabled, auth_revision }))
    }

    async fn authenticate(
        &self,
        request: Request<pb::AuthenticateRequest>,
    ) -> Result<Response<pb::AuthenticateResponse>, Status> {
        let member = &self.member;
        let (credentials, request) = Credentials::split(request);
        let name = request.name.clone();
        if let Err(refusal) = open::check_login(member, &name, &credentials.remote) {
            return Err(delayed(refusal).await);
        }
        let token = member.authenticator().authenticate(request, member.raft(), member.store()).await?;
        open::admit_connection(member, &name, &credentials.remote)?;
        Ok(Response::new(pb::AuthenticateResponse { header: self.header(), token }))
    }

    async fn user_add(
        &self,
        request: Request<pb::AuthUserAddRequest>,
    ) -> Result<Response<pb::AuthUserAddResponse>, Status> {
        let (credentials, mut request) = Credentials::split(request);
        self.check_name(&request.name)?;
        let has_password = !request.options.is_some_and(|options| options.no_password);
        let password = std::mem::take(&mut request.password);
        request.hashed_password =
            if has_password { self.hash_password(&credentials, password).await? } else { String::new() };
        let request = pb::InternalRaftRequest { auth_user_add: Some(request), ..Default::default() };
        let header = self.propose(&credentials, request).await?;
        Ok(Response::new(pb::AuthUserAddResponse { header }))
    }

    async fn user_get(
        &self,
        request: Request<pb::AuthUserGetRequest>,
    ) -> Result<Response<pb::AuthUserGetResponse>, Status> {
        let (credentials, request) = Credentials::split(request);
        let read = self.read(&credentials, |caller, registry| {
            // Users may read their own roles.
            caller
                .check_admin(registry)
                .or_else(|refusal| (caller.name == request.name).then_some(()).ok_or(refusal))?;
            registry.user(&request.name).map(|user| user.roles.clone()).ok_or(AuthError::UserNotFound)
        });
        let (header, roles) = read.await?;
        Ok(Response::new(pb::AuthUserGetResponse { header, roles }))
    }

    async fn user_list(
        &self,
        request: Request<pb::AuthUserListRequest>,
    ) -> Result<Response<pb::AuthUserListResponse>, Status> {
        let (credentials, _) = Credentials::split(request);
        let read = self.read(&credentials, |caller, registry| {
            caller.check_admin(registry)?;
            Ok(registry.users().cloned().collect())
        });
        let (header, users) = read.await?;
        Ok(Response::new(pb::AuthUserListResponse { header, users }))
    }

    async fn user_delete(
        &self,
        request: Request<pb::AuthUserDeleteRequest>,
    ) -> Result<Response<pb::AuthUserDeleteResponse>, Status> {
        let (credentials, request) = Credentials::split(request);
        let request = pb::InternalRaftRequest { auth_user_delete: Some(request), ..Default::default() };
        let header = self.propose(&credentials, request).await?;
        Ok(Response::new(pb::AuthUserDeleteResponse { header }))
    }

    async fn user_change_password(
        &self,
        request: Request<pb::AuthUserChangePasswordRequest>,
    ) -> Result<Response<pb::AuthUserChangePasswordResponse>, Status> {
        let (credentials, mut request) = Credentials::split(request);
        let password = std::mem::take(&mut request.password);
        // As in etcd, the given hash is kept if the password is empty. If the hash is empty as well, the user can't log
        // in with a password.
        if !password.is_empty() {
            request.hashed_password = self.hash_password(&credentials, password).await?;
        }
        let request = pb::InternalRaftRequest { auth_user_change_password: Some(request), ..Default::default() };
        let header = self.propose(&credentials, request).await?;
        Ok(Response::new(pb::AuthUserChangePasswordResponse { header }))
    }

    async fn user_grant_role(
        &self,
        request: Request<pb::AuthUserGrantRoleRequest>,
    ) -> Result<Response<pb::AuthUserGrantRoleResponse>, Status> {
        let (credentials, request) = Credentials::split(request);
        let request = pb::InternalRaftRequest { auth_user_grant_role: Some(request), ..Default::default() };
        let header = self.propose(&credentials, request).await?;
        Ok(Response::new(pb::AuthUserGrantRoleResponse { header }))
    }

    async fn user_revoke_role(
        &self,
        request: Request<pb::AuthUserRevokeRoleRequest>,
    ) -> Result<Response<pb::AuthUserRevokeRoleResponse>, Status> {
        let (credentials, request) = Credentials::split(request);
        let request = pb::InternalRaftRequest { auth_user_revoke_role: Some(request), ..Default::default() };
        let header = self.propose(&credentials, request).await?;
        Ok(Response::new(pb::AuthUserRevokeRoleResponse { header }))
    }

    async fn role_add(
        &self,
        request: Request<pb::AuthRoleAddRequest>,
    ) -> Result<Response<pb::AuthRoleAddResponse>, Status> {
        let (credentials, request) = Credentials::split(request);
        self.check_name(&request.name)?;
        let request = pb::InternalRaftRequest { auth_role_add: Some(request), ..Default::default() };
        let header = self.propose(&credentials, request).await?;
        Ok(Response::new(pb::AuthRoleAddResponse { header }))
    }

    async fn role_get(
        &self,
        request: Request<pb::AuthRoleGetRequest>,
    ) -> Result<Response<pb::AuthRoleGetResponse>, Status> {
        let (credentials, request) = Credentials::split(request);
        let read = self.read(&credentials, |caller, registry| {
            // Users may read the permissions of their own roles.
            let has_role = |name: &str| registry.user(name).is_some_and(|user| user.roles.contains(&request.role));
            caller.check_admin(registry).or_else(|refusal| has_role(&caller.name).then_some(()).ok_or(refusal))?;
            let role = registry.role(&request.role).ok_or(AuthError::RoleNotFound)?;
            Ok(if request.role == ROOT { vec![root_permission()] } else { role.key_permission.clone() })
        });
        let (header, perm) = read.await?;
        Ok(Response::new(pb::AuthRoleGetResponse { header, perm }))
    }

    async fn role_list(
        &self,
        request: Request<pb::AuthRoleListRequest>,
    ) -> Result<Response<pb::AuthRoleListResponse>, Status> {
        let (credentials, _) = Credentials::split(request);
        let read = self.read(&credentials, |caller, registry| {
            caller.check_admin(registry)?;
            Ok(registry.roles().cloned().collect())
        });
        let (header, roles) = read.await?;
        Ok(Response::new(pb::AuthRoleListResponse { header, roles }))
    }

    async fn role_delete(
        &self,
        request: Request<pb::AuthRoleDeleteRequest>,
    ) -> Result<Response<pb::AuthRoleDeleteResponse>, Status> {
        let (credentials, request) = Credentials::split(request);
        let request = pb::InternalRaftRequest { auth_role_delete: Some(request), ..Default::default() };
        let header = self.propose(&credentials, request).await?;
        Ok(Response::new(pb::AuthRoleDeleteResponse { header }))
    }

    async fn role_grant_permission(
        &self,
        request: Request<pb::AuthRoleGrantPermissionRequest>,
    ) -> Result<Response<pb::AuthRoleGrantPermissionResponse>, Status> {
        let (credentials, request) = Credentials::split(request);
        let request = pb::InternalRaftRequest { auth_role_grant_permission: Some(request), ..Default::default() };
        let header = self.propose(&credentials, request).await?;
        Ok(Response::new(pb::AuthRoleGrantPermissionResponse { header }))
    }

    async fn role_revoke_permission(
        &self,
        request: Request<pb::AuthRoleRevokePermissionRequest>,
    ) -> Result<Response<pb::AuthRoleRevokePermissionResponse>, Status> {
        let (credentials, request) = Credentials::split(request);
        let request = pb::InternalRaftRequest { auth_role_revoke_permission: Some(request), ..Default::default() };
        let header = self.propose(&credentials, request).await?;
        Ok(Response::new(pb::AuthRoleRevokePermissionResponse { header }))
    }
}

/// Returns the permission that is shown for the role `root`: access to all keys. The role has no stored permissions.
fn root_permission() -> Permission {
    Permission { perm_type: Type::Readwrite as i32, key: Default::default(), range_end: vec![0].into() }
}
