//! RPCs of the Auth service.

use quorate_proto::authpb::{Permission, UserAddOptions};
use quorate_proto::etcdserverpb::auth_client::AuthClient;
use quorate_proto::etcdserverpb::{
    AuthDisableRequest, AuthEnableRequest, AuthRoleAddRequest, AuthRoleDeleteRequest, AuthRoleGetRequest,
    AuthRoleGrantPermissionRequest, AuthRoleListRequest, AuthRoleRevokePermissionRequest, AuthStatusRequest,
    AuthStatusResponse, AuthUserAddRequest, AuthUserChangePasswordRequest, AuthUserDeleteRequest, AuthUserGetRequest,
    AuthUserGrantRoleRequest, AuthUserListRequest, AuthUserRevokeRoleRequest, AuthenticateRequest,
};
use tonic::transport::Channel;
use tonic::{Response, Status};

use super::{Client, Error, PROPOSAL_TIMEOUT, RPC_TIMEOUT, Token};

impl Client {
    fn auth(&self) -> AuthClient<Channel> {
        AuthClient::new(self.channel.clone())
    }

    fn decode<T>(&self, response: Result<Response<T>, Status>) -> Result<T, Error> {
        response.map(Response::into_inner).map_err(|status| self.rpc_error(status))
    }

    /// Calls Authenticate and returns the auth token, or `None` if the token isn't a valid gRPC metadata value.
    pub async fn authenticate(&self, user: &str, password: &str) -> Result<Option<Token>, Error> {
        let request = AuthenticateRequest { name: user.to_owned(), password: password.to_owned() };
        let response = self.decode(self.auth().authenticate(self.request(RPC_TIMEOUT, request)).await)?;
        let mut token: Option<Token> = response.token.parse().ok();
        token.iter_mut().for_each(|token| token.set_sensitive(true));
        Ok(token)
    }

    /// Returns a client whose requests carry this token.
    pub fn with_token(self, token: Option<Token>) -> Self {
        Self { token, ..self }
    }

    pub async fn auth_status(&self) -> Result<AuthStatusResponse, Error> {
        self.decode(self.auth().auth_status(self.request(PROPOSAL_TIMEOUT, AuthStatusRequest::default())).await)
    }

    pub async fn enable_auth(&self) -> Result<(), Error> {
        self.decode(self.auth().auth_enable(self.request(PROPOSAL_TIMEOUT, AuthEnableRequest::default())).await)
            .map(drop)
    }

    pub async fn disable_auth(&self) -> Result<(), Error> {
        self.decode(self.auth().auth_disable(self.request(PROPOSAL_TIMEOUT, AuthDisableRequest::default())).await)
            .map(drop)
    }

    pub async fn roles(&self) -> Result<Vec<String>, Error> {
        let response = self.auth().role_list(self.request(PROPOSAL_TIMEOUT, AuthRoleListRequest::default())).await;
        Ok(self.decode(response)?.roles)
    }

    pub async fn permissions(&self, role: &str) -> Result<Vec<Permission>, Error> {
        let request = AuthRoleGetRequest { role: role.to_owned() };
        Ok(self.decode(self.auth().role_get(self.request(PROPOSAL_TIMEOUT, request)).await)?.perm)
    }

    pub async fn users(&self) -> Result<Vec<String>, Error> {
        let response = self.auth().user_list(self.request(PROPOSAL_TIMEOUT, AuthUserListRequest::default())).await;
        Ok(self.decode(response)?.users)
    }

    pub async fn roles_of(&self, user: &str) -> Result<Vec<String>, Error> {
        let request = AuthUserGetRequest { name: user.to_owned() };
        Ok(self.decode(self.auth().user_get(self.request(PROPOSAL_TIMEOUT, request)).await)?.roles)
    }

    pub async fn add_role(&self, role: &str) -> Result<(), Error> {
        let request = AuthRoleAddRequest { name: role.to_owned() };
        self.decode(self.auth().role_add(self.request(PROPOSAL_TIMEOUT, request)).await).map(drop)
    }

    pub async fn delete_role(&self, role: &str) -> Result<(), Error> {
        let request = AuthRoleDeleteRequest { role: role.to_owned() };
        self.decode(self.auth().role_delete(self.request(PROPOSAL_TIMEOUT, request)).await).map(drop)
    }

    /// Grants a permission. It replaces an existing permission on the same range.
    pub async fn grant_permission(&self, role: &str, permission: Permission) -> Result<(), Error> {
        let request = AuthRoleGrantPermissionRequest { name: role.to_owned(), perm: Some(permission) };
        self.decode(self.auth().role_grant_permission(self.request(PROPOSAL_TIMEOUT, request)).await).map(drop)
    }

    pub async fn revoke_permission(&self, role: &str, key: &[u8], range_end: &[u8]) -> Result<(), Error> {
        let (key, range_end) = (key.to_vec().into(), range_end.to_vec().into());
        let request = AuthRoleRevokePermissionRequest { role: role.to_owned(), key, range_end };
        self.decode(self.auth().role_revoke_permission(self.request(PROPOSAL_TIMEOUT, request)).await).map(drop)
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
        self.decode(self.auth().user_add(self.request(PROPOSAL_TIMEOUT, request)).await).map(drop)
    }

    pub async fn delete_user(&self, user: &str) -> Result<(), Error> {
        let request = AuthUserDeleteRequest { name: user.to_owned() };
        self.decode(self.auth().user_delete(self.request(PROPOSAL_TIMEOUT, request)).await).map(drop)
    }

    pub async fn change_password(&self, user: &str, password: &str) -> Result<(), Error> {
        let request = AuthUserChangePasswordRequest {
            name: user.to_owned(),
            password: password.to_owned(),
            ..AuthUserChangePasswordRequest::default()
        };
        self.decode(self.auth().user_change_password(self.request(PROPOSAL_TIMEOUT, request)).await).map(drop)
    }

    pub async fn grant_role(&self, user: &str, role: &str) -> Result<(), Error> {
        let request = AuthUserGrantRoleRequest { user: user.to_owned(), role: role.to_owned() };
        self.decode(self.auth().user_grant_role(self.request(PROPOSAL_TIMEOUT, request)).await).map(drop)
    }

    pub async fn revoke_role(&self, user: &str, role: &str) -> Result<(), Error> {
        let request = AuthUserRevokeRoleRequest { name: user.to_owned(), role: role.to_owned() };
        self.decode(self.auth().user_revoke_role(self.request(PROPOSAL_TIMEOUT, request)).await).map(drop)
    }
}
