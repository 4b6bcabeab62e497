//! Gives the target the source's users, passwords and roles at the cut-over.
//!
//! No watch delivers their changes, and the Auth API accepts password hashes but returns none. So they are read from
//! snapshots of both clusters. That happens in the background, to keep the downloads out of the write downtime.
//! [`plan`] finds the changes.

mod plan;

use std::convert::Infallible;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use quorate_format::short_error_chain;
use quorate_proto::authpb::UserAddOptions;
use quorate_proto::etcdserverpb as pb;
use rand::distr::{Alphanumeric, SampleString};
use tokio::sync::Mutex;
use tonic::Code;

use self::plan::{Accounts, Change};
use super::CutoverRejection;
use crate::mirror::error::{Error, Side};
use crate::mirror::member::Member;
use crate::restore::{AuthState, snapshot};

/// Interval between polls for a change.
const POLL_INTERVAL: Duration = Duration::from_secs(10);
/// After a download, the polls pause for this many times as long as it took.
const PAUSE_FACTOR: u32 = 10;
const PASSWORD_LENGTH: usize = 32;
const STAYS_ENABLED: &str = "authentication is disabled in the source, but stays enabled in the target";

/// Reads, caches and copies the users and roles.
pub struct AccountCopier {
    /// Directory with space for one snapshot.
    spool: PathBuf,
    /// Users of the target that stay as they are.
    kept_users: Vec<String>,
    /// The CN of the mirror's certificate for the target, which is its user there unless it logs in.
    certificate_user: Option<String>,
    /// Those of the source and of the target. The lock also keeps a second snapshot out of the spool.
    cached: Mutex<[Option<Accounts>; 2]>,
}

/// The result of [`AccountCopier::copy`].
pub(super) struct Copied {
    /// The source's state that was copied. `None` for etcd 3.4.
    pub(super) state: Option<AuthState>,
    pub(super) warning: Option<String>,
}

impl AccountCopier {
    pub fn new(spool: PathBuf, kept_users: Vec<String>, certificate_user: Option<String>) -> Self {
        Self { spool, kept_users, certificate_user, cached: Mutex::default() }
    }

    /// Keeps the cache current. Leaves connection errors to the watch and the writes.
    pub(in crate::mirror) async fn prefetch(&self, source: &Member, target: &Member) -> Infallible {
        loop {
            let started = Instant::now();
            // Without an auth revision, a cached state can't be known to be current.
            if let Ok(Some(_)) = state(source).await
                && let Ok(Err(rejection)) = self.read_both(source, target).await
            {
                tracing::warn!(%rejection, "a cut-over would be refused");
            }
            tokio::time::sleep(POLL_INTERVAL.max(started.elapsed() * PAUSE_FACTOR)).await;
        }
    }

    pub(super) async fn copy(
        &self,
        source: &Member,
        target: &Member,
    ) -> Result<Result<Copied, CutoverRejection>, Error> {
        let state = state(source).await?;
        let (wanted, found) = match self.read_both(source, target).await? {
            Ok(Some(both)) => both,
            Ok(None) => return Ok(Ok(Copied { state, warning: None })),
            Err(rejection) => return Ok(Err(rejection)),
        };
        let changes = plan::changes(&wanted, &found, &self.kept_users);
        let login = target.session.credentials().map(|(name, password)| (name, Some(password)));
        if let Some((name, password)) = login.or_else(|| Some((self.certificate_user.clone()?, None)))
            && found.state.is_enabled
            && !self.kept_users.contains(&name)
            && plan::locks_out(&changes, &name, password.as_deref())
        {
            return Ok(Err(CutoverRejection::LockedOut(name)));
        }
        // etcd 3.4 would ignore the hash, and set an empty password.
        let sets_password = changes.iter().any(|change| matches!(change, Change::SetPassword { .. }));
        if sets_password && self::state(target).await?.is_none() {
            return Ok(Err(CutoverRejection::OldTarget));
        }
        for change in changes {
            tracing::info!(%change, "repeating a change of the source in the target");
            apply(target, change).await?;
        }
        Ok(match (wanted.state.is_enabled, found.state.is_enabled) {
            // The mirror doesn't enable it, because that could lock out the target's administrator.
            (true, false) => Err(CutoverRejection::AuthDisabled),
            (false, true) => Ok(Copied { state, warning: Some(STAYS_ENABLED.to_owned()) }),
            _ => Ok(Copied { state, warning: None }),
        })
    }

    /// Returns `None` if the source never had a user or role. Any in the target are then its own.
    async fn read_both(
        &self,
        source: &Member,
        target: &Member,
    ) -> Result<Result<Option<(Accounts, Accounts)>, CutoverRejection>, Error> {
        let [cached_source, cached_target] = &mut *self.cached.lock().await;
        let wanted = match self.read(source, cached_source).await? {
            Ok(wanted) if wanted.is_unused() => return Ok(Ok(None)),
            Ok(wanted) => wanted,
            Err(rejection) => return Ok(Err(rejection)),
        };
        Ok(self.read(target, cached_target).await?.map(|found| Some((wanted, found))))
    }

    async fn read(
        &self,
        member: &Member,
        cached: &mut Option<Accounts>,
    ) -> Result<Result<Accounts, CutoverRejection>, Error> {
        // This read is linearizable, so the member's snapshot has all earlier changes. It also renews the token.
        member.call(pb::AuthUserListRequest {}).await?;
        let state = state(member).await?;
        if state.is_some_and(|state| !state.is_enabled && state.revision <= AuthState::INITIAL.revision) {
            return Ok(Ok(Accounts::unused()));
        }
        if let Some(current) = cached.as_ref().filter(|cached| Some(cached.state) == state) {
            return Ok(Ok(current.clone()));
        }
        tracing::info!(side = %member.side, "reading users and roles from a snapshot");
        let read = snapshot::open(&member.session, &self.spool).await.and_then(|snapshot| Accounts::read(&snapshot));
        Ok(read.map(|read| cached.insert(read).clone()).map_err(|error| unreadable(member.side, &error)))
    }
}

fn unreadable(side: Side, error: &crate::restore::Error) -> CutoverRejection {
    CutoverRejection::NoSnapshot { side, why: short_error_chain(error) }
}

/// Returns `None` for etcd 3.4, which lacks this RPC.
pub(super) async fn state(member: &Member) -> Result<Option<AuthState>, Error> {
    match member.call(pb::AuthStatusRequest {}).await {
        Ok(response) => Ok(Some(AuthState { is_enabled: response.enabled, revision: response.auth_revision })),
        Err(Error::Rpc { status, .. }) if status.code() == Code::Unimplemented => Ok(None),
        Err(error) => Err(error),
    }
}

async fn apply(target: &Member, change: Change) -> Result<(), Error> {
    match change {
        Change::AddRole(name) => target.call(pb::AuthRoleAddRequest { name }).await.map(drop),
        Change::DeleteRole(role) => target.call(pb::AuthRoleDeleteRequest { role }).await.map(drop),
        Change::GrantPermission { role, permission } => {
            target.call(pb::AuthRoleGrantPermissionRequest { name: role, perm: Some(permission) }).await.map(drop)
        }
        Change::RevokePermission { role, key, range_end } => {
            target.call(pb::AuthRoleRevokePermissionRequest { role, key, range_end }).await.map(drop)
        }
        Change::AddUser { name, no_password } => {
            // Only a change of the password accepts a hash. Until then, nobody must be able to log in.
            let password = Alphanumeric.sample_string(&mut rand::rng(), if no_password { 0 } else { PASSWORD_LENGTH });
            let options = Some(UserAddOptions { no_password });
            target.call(pb::AuthUserAddRequest { name, password, options, ..Default::default() }).await.map(drop)
        }
        Change::DeleteUser(name) => target.call(pb::AuthUserDeleteRequest { name }).await.map(drop),
        Change::SetPassword { user, hash } => {
            let (password, hashed_password) = (String::new(), STANDARD.encode(hash));
            target.call(pb::AuthUserChangePasswordRequest { name: user, password, hashed_password }).await.map(drop)
        }
        Change::GrantRole { user, role } => target.call(pb::AuthUserGrantRoleRequest { user, role }).await.map(drop),
        Change::RevokeRole { user, role } => {
            target.call(pb::AuthUserRevokeRoleRequest { name: user, role }).await.map(drop)
        }
    }
}
