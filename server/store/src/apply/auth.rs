//! Applies changes of users, roles and permissions. The checks and their order are the same as in etcd.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::{GeneralPurpose, PAD, STANDARD};
use bytes::Bytes;
use prost::Message;
use quorate_format::bbolt::KEY_BYTES_MAX;
use quorate_proto::authpb::{Permission, Role, User};
use quorate_proto::served::etcdserverpb as pb;

use super::{execution::Execution, rules};
use crate::{
    auth::{AuthError, AuthStore, ROOT, is_grantable, name, row},
    backend::Family,
};

type AuthResult = Result<(), AuthError>;

pub(super) fn enable(exec: &mut Execution<'_>) -> AuthResult {
    let auth_store = &exec.state.auth;
    if auth_store.enabled {
        return Ok(());
    }
    let root = auth_store.user(ROOT).ok_or(AuthError::RootUserMissing)?;
    if !root.roles.iter().any(|role| role == ROOT) {
        return Err(AuthError::RootRoleMissing);
    }
    set_enabled(exec, true);
    tracing::info!("enabled authentication");
    // As in etcd, this doesn't increase the auth revision.
    Ok(())
}

pub(super) fn disable(exec: &mut Execution<'_>) {
    if exec.state.auth.enabled {
        set_enabled(exec, false);
        exec.state.tokens.invalidate_all();
        commit(exec);
        tracing::info!("disabled authentication");
    }
}

/// Returns a new token for the user. The password was already checked before the request was proposed.
pub(super) fn authenticate(
    exec: &Execution<'_>,
    request: &pb::InternalAuthenticateRequest,
) -> Result<String, AuthError> {
    if !exec.state.auth.enabled {
        return Err(AuthError::NotEnabled);
    }
    let user = exec.state.auth.user(&request.name).ok_or(AuthError::Failed)?;
    if has_no_password(user) {
        return Err(AuthError::NoPasswordUser);
    }
    // Members that use JWTs propose the request without a simple token.
    if request.simple_token.is_empty() {
        return Ok(String::new());
    }
    Ok(exec.state.tokens.assign(&request.simple_token, exec.rules.token_index(exec.index), &request.name))
}

pub(super) fn add_user(exec: &mut Execution<'_>, request: pb::AuthUserAddRequest) -> AuthResult {
    let pb::AuthUserAddRequest { name, password: _, options, hashed_password } = request;
    if name.is_empty() {
        return Err(AuthError::UserEmpty);
    }
    let stored_name = stored_name(exec, &name)?;
    if exec.state.auth.user(&name).is_some() {
        return Err(AuthError::UserExists);
    }
    let options = options.unwrap_or_default();
    let password = if options.no_password { Bytes::new() } else { decode(exec, &hashed_password)? };
    tracing::info!(user_name = name, "added a user");
    let user = User { name: stored_name, password, roles: Vec::new(), options: Some(options) };
    put_user(exec, user);
    commit(exec);
    Ok(())
}

pub(super) fn delete_user(exec: &mut Execution<'_>, request: &pb::AuthUserDeleteRequest) -> AuthResult {
    let name = &request.name;
    if exec.state.auth.enabled && name == ROOT {
        return Err(AuthError::InvalidManagement);
    }
    let old = auth_mut(exec).users.remove(name).ok_or(AuthError::UserNotFound)?;
    exec.write_row(Family::AuthUsers, old.name.clone(), None, Some(name::encode_user(&old).len()));
    exec.state.tokens.invalidate_user(name);
    commit(exec);
    tracing::info!(user_name = name, user_roles = ?old.roles, "deleted a user");
    Ok(())
}

pub(super) fn change_password(exec: &mut Execution<'_>, request: &pb::AuthUserChangePasswordRequest) -> AuthResult {
    let mut user = user(exec, &request.name)?;
    if !has_no_password(&user) {
        user.password = decode(exec, &request.hashed_password)?;
    }
    tracing::info!(user_name = request.name, user_roles = ?user.roles, "changed a password of a user");
    put_user(exec, user);
    exec.state.tokens.invalidate_user(&request.name);
    commit(exec);
    Ok(())
}

pub(super) fn grant_role(exec: &mut Execution<'_>, request: &pb::AuthUserGrantRoleRequest) -> AuthResult {
    let pb::AuthUserGrantRoleRequest { user: name, role } = request;
    let mut user = user(exec, name)?;
    // The role `root` can be granted even if it doesn't exist.
    if role != ROOT && exec.state.auth.role(role).is_none() {
        return Err(AuthError::RoleNotFound);
    }
    let Err(index) = user.roles.binary_search(role) else { return Ok(()) };
    user.roles.insert(index, role.clone());
    tracing::info!(user_name = name, user_roles = ?user.roles, added_role_name = role, "granted a role to a user");
    put_user(exec, user);
    commit(exec);
    Ok(())
}

pub(super) fn revoke_role(exec: &mut Execution<'_>, request: &pb::AuthUserRevokeRoleRequest) -> AuthResult {
    let pb::AuthUserRevokeRoleRequest { name, role } = request;
    if exec.state.auth.enabled && name == ROOT && role == ROOT {
        return Err(AuthError::InvalidManagement);
    }
    let mut user = user(exec, name)?;
    let before = user.roles.clone();
    user.roles.retain(|granted| granted != role);
    if user.roles == before {
        return Err(AuthError::RoleNotGranted);
    }
    tracing::info!(
        user_name = name,
        old_user_roles = ?before,
        new_user_roles = ?user.roles,
        revoked_role_name = role,
        "revoked a role from a user"
    );
    put_user(exec, user);
    commit(exec);
    Ok(())
}

pub(super) fn add_role(exec: &mut Execution<'_>, request: pb::AuthRoleAddRequest) -> AuthResult {
    let name = request.name;
    if name.is_empty() {
        return Err(AuthError::RoleEmpty);
    }
    let stored_name = stored_name(exec, &name)?;
    if exec.state.auth.role(&name).is_some() {
        return Err(AuthError::RoleExists);
    }
    tracing::info!(role_name = name, "created a role");
    put_role(exec, Role { name: stored_name, key_permission: Vec::new() });
    commit(exec);
    Ok(())
}

/// Deletes a role and revokes it from all users.
pub(super) fn delete_role(exec: &mut Execution<'_>, request: &pb::AuthRoleDeleteRequest) -> AuthResult {
    let name = &request.role;
    if exec.state.auth.enabled && name == ROOT {
        return Err(AuthError::InvalidManagement);
    }
    let old = auth_mut(exec).roles.remove(name).ok_or(AuthError::RoleNotFound)?;
    exec.write_row(Family::AuthRoles, old.name.clone(), None, Some(old.encoded_len()));
    let holders: Vec<User> = exec.state.auth.users.values().filter(|user| user.roles.contains(name)).cloned().collect();
    for mut user in holders {
        user.roles.retain(|role| role != name);
        put_user(exec, user);
    }
    commit(exec);
    tracing::info!(role_name = name, "deleted a role");
    Ok(())
}

/// Grants a permission to a role. If the role already has a permission for the same range, only the type of that
/// permission changes.
pub(super) fn grant_permission(exec: &mut Execution<'_>, request: pb::AuthRoleGrantPermissionRequest) -> AuthResult {
    let pb::AuthRoleGrantPermissionRequest { name, perm } = request;
    let permission = perm.ok_or(AuthError::PermissionNotGiven)?;
    if !is_grantable(&permission) && exec.rules.validates_permissions() {
        return Err(AuthError::InvalidManagement);
    }
    let mut role = role(exec, &name)?;
    tracing::info!(
        // etcd logs the role name as `user_name`.
        user_name = name,
        permission_name = permission.perm_type().as_str_name(),
        key = %String::from_utf8_lossy(&permission.key),
        range_end = %String::from_utf8_lossy(&permission.range_end),
        "granted/updated a permission to a user"
    );
    match role.key_permission.iter_mut().find(|granted| is_same_range(granted, &permission.key, &permission.range_end))
    {
        _ if exec.rules.is_etcd() => rules::grant::grant(&mut role.key_permission, permission),
        Some(granted) => granted.perm_type = permission.perm_type,
        None => {
            role.key_permission.push(permission);
            role.key_permission.sort_by(|one, other| one.key.cmp(&other.key));
        }
    }
    put_role(exec, role);
    commit(exec);
    Ok(())
}

pub(super) fn revoke_permission(exec: &mut Execution<'_>, request: &pb::AuthRoleRevokePermissionRequest) -> AuthResult {
    let mut role = role(exec, &request.role)?;
    let before = role.key_permission.len();
    role.key_permission.retain(|granted| !is_same_range(granted, &request.key, &request.range_end));
    if role.key_permission.len() == before {
        return Err(AuthError::PermissionNotGranted);
    }
    tracing::info!(
        role_name = request.role,
        key = %String::from_utf8_lossy(&request.key),
        range_end = %String::from_utf8_lossy(&request.range_end),
        "revoked a permission on range"
    );
    put_role(exec, role);
    commit(exec);
    Ok(())
}

fn is_same_range(permission: &Permission, key: &[u8], range_end: &[u8]) -> bool {
    permission.key == key && permission.range_end == range_end
}

fn has_no_password(user: &User) -> bool {
    user.options.is_some_and(|options| options.no_password)
}

/// etcd proposes names that bbolt can't store, and then exits without storing them. Quorate's API rejects them.
fn stored_name(exec: &Execution<'_>, name: &str) -> Result<Bytes, AuthError> {
    let bytes = name::unescape(name);
    if exec.rules.is_etcd() && bytes.len() > KEY_BYTES_MAX { Err(AuthError::NameTooLong) } else { Ok(bytes) }
}

fn decode(exec: &Execution<'_>, hashed_password: &str) -> Result<Bytes, AuthError> {
    const LENIENT: GeneralPurpose =
        GeneralPurpose::new(&base64::alphabet::STANDARD, PAD.with_decode_allow_trailing_bits(true));
    // Go's decoder ignores line breaks and trailing bits.
    let decoded = match exec.rules.is_etcd() {
        true => LENIENT.decode(hashed_password.replace(['\r', '\n'], "")),
        false => STANDARD.decode(hashed_password),
    };
    decoded.map(Bytes::from).map_err(|_| AuthError::NoPasswordUser)
}

fn user(exec: &Execution<'_>, name: &str) -> Result<User, AuthError> {
    exec.state.auth.user(name).cloned().ok_or(AuthError::UserNotFound)
}

fn role(exec: &Execution<'_>, name: &str) -> Result<Role, AuthError> {
    exec.state.auth.role(name).cloned().ok_or(AuthError::RoleNotFound)
}

fn put_user(exec: &mut Execution<'_>, user: User) {
    let (key, value) = (user.name.clone(), name::encode_user(&user));
    let old = auth_mut(exec).users.insert(name::escape(&key), user).map(|old| name::encode_user(&old).len());
    exec.write_row(Family::AuthUsers, key, Some(value), old);
}

fn put_role(exec: &mut Execution<'_>, role: Role) {
    let (key, value) = (role.name.clone(), Bytes::from(role.encode_to_vec()));
    let old = auth_mut(exec).roles.insert(name::escape(&key), role).map(|old| old.encoded_len());
    exec.write_row(Family::AuthRoles, key, Some(value), old);
}

fn set_enabled(exec: &mut Execution<'_>, enabled: bool) {
    auth_mut(exec).enabled = enabled;
    exec.write_row(
        Family::Auth,
        Bytes::from_static(row::ENABLED.as_bytes()),
        Some(vec![u8::from(enabled)].into()),
        None,
    );
}

/// Increments the auth revision and rebuilds the permission cache. Requests authenticated at an older auth revision are
/// rejected from then on.
fn commit(exec: &mut Execution<'_>) {
    let auth_store = auth_mut(exec);
    auth_store.revision += 1;
    auth_store.rebuild_permissions();
    let revision = auth_store.revision.to_be_bytes();
    exec.write_row(
        Family::Auth,
        Bytes::from_static(row::REVISION.as_bytes()),
        Some(Bytes::copy_from_slice(&revision)),
        None,
    );
}

/// Returns the auth store for mutation. It is copy-on-write, so concurrent readers keep their version.
fn auth_mut<'a>(exec: &'a mut Execution<'_>) -> &'a mut AuthStore {
    Arc::make_mut(&mut exec.state.auth)
}
