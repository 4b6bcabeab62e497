//! RPCs of the Auth service.

use quorate_proto::authpb::{Permission, UserAddOptions};
use quorate_proto::etcdserverpb::{
    AuthDisableRequest, AuthEnableRequest, AuthRoleAddRequest, AuthRoleDeleteRequest, AuthRoleGetRequest,
    AuthRoleGrantPermissionRequest, AuthRoleListRequest, AuthRoleRevokePermissionRequest, AuthStatusRequest,
    AuthStatusResponse, AuthUserAddRequest, AuthUserChangePasswordRequest, AuthUserDeleteRequest, AuthUserGetRequest,
    AuthUserGrantRoleRequest, AuthUserListRequest, AuthUserRevokeRoleRequest,
};
use quorate_rpc::Connection;

use super::{Client, Error, PROPOSAL_TIMEOUT, RPC_TIMEOUT, Token};

impl Client {
    /// Calls Authenticate and returns the auth token, or `None` if the token isn't a valid gRPC metadata value.
    pub async fn authenticate(&self, user: &str, password: &str) -> Result<Option<Token>, Error> {
        self.with_timeout(RPC_TIMEOUT).authenticate(user, password).await.map_err(|status| self.rpc_error(status))
    }

    /// Returns a client whose requests carry this token.
    pub fn with_token(self, token: Option<Token>) -> Self {
        Self { connection: Connection { token, ..self.connection }, ..self }
    }

    pub async fn auth_status(&self) -> Result<AuthStatusResponse, Error> {
        self.call(PROPOSAL_TIMEOUT, AuthStatusRequest::default()).await
    }

    pub async fn enable_auth(&self) -> Result<(), Error> {
        self.propose(AuthEnableRequest::default()).await
    }

    pub async fn disable_auth(&self) -> Result<(), Error> {
        self.propose(AuthDisableRequest::default()).await
    }

    pub async fn roles(&self) -> Result<Vec<String>, Error> {
        Ok(self.call(PROPOSAL_TIMEOUT, AuthRoleListRequest::default()).await?.roles)
    }

    pub async fn permissions(&self, role: &str) -> Result<Vec<Permission>, Error> {
        Ok(self.call(PROPOSAL_TIMEOUT, AuthRoleGetRequest { role: role.to_owned() }).await?.perm)
    }

    pub async fn users(&self) -> Result<Vec<String>, Error> {
        Ok(self.call(PROPOSAL_TIMEOUT, AuthUserListRequest::default()).await?.users)
    }

    pub async fn roles_of(&self, user: &str) -> Result<Vec<String>, Error> {
        Ok(self.call(PROPOSAL_TIMEOUT, AuthUserGetRequest { name: user.to_owned() }).await?.roles)
    }

    pub async fn add_role(&self, role: &str) -> Result<(), Error> {
        self.propose(AuthRoleAddRequest { name: role.to_owned() }).await
    }

    pub async fn delete_role(&self, role: &str) -> Result<(), Error> {
        self.propose(AuthRoleDeleteRequest { role: role.to_owned() }).await
    }

    /// Grants a permission. It replaces an existing permission on the same range.
    pub async fn grant_permission(&self, role: &str, permission: Permission) -> Result<(), Error> {
        self.propose(AuthRoleGrantPermissionRequest { name: role.to_owned(), perm: Some(permission) }).await
    }

    pub async fn revoke_permission(&self, role: &str, key: &[u8], range_end: &[u8]) -> Result<(), Error> {
        let (key, range_end) = (key.to_vec().into(), range_end.to_vec().into());
        self.propose(AuthRoleRevokePermissionRequest { role: role.to_owned(), key, range_end }).await
    }

    /// Creates a user. Without a password, the user can authenticate only by certificate.
    pub async fn add_user(&self, user: &str, password: Option<&str>) -> Result<(), Error> {
        let options = Some(UserAddOptions { no_password: password.is_none() });
        let request = AuthUserAddRequest {
            name: user.to_owned(),
            password: password.unwrap_or_default().to_owned(),
            options,
            ..AuthUserAddRequest::default()
        };
        self.propose(request).await
    }

    pub async fn delete_user(&self, user: &str) -> Result<(), Error> {
        self.propose(AuthUserDeleteRequest { name: user.to_owned() }).await
    }

    pub async fn change_password(&self, user: &str, password: &str) -> Result<(), Error> {
        let request = AuthUserChangePasswordRequest {
            name: user.to_owned(),
            password: password.to_owned(),
            ..AuthUserChangePasswordRequest::default()
        };
        self.propose(request).await
    }

    pub async fn grant_role(&self, user: &str, role: &str) -> Result<(), Error> {
        self.propose(AuthUserGrantRoleRequest { user: user.to_owned(), role: role.to_owned() }).await
    }

    pub async fn revoke_role(&self, user: &str, role: &str) -> Result<(), Error> {
        self.propose(AuthUserRevokeRoleRequest { name: user.to_owned(), role: role.to_owned() }).await
    }
}
