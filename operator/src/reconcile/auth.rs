//! Keeps the users, roles and passwords of a cluster as declared, and enables or disables authentication.
//!
//! The operator authenticates as `root` by the common name of its certificate. Without client TLS it logs in by
//! password. It then writes each new root password to the login Secret before it sets it, so that a crash can't lock it
//! out.

use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;
use kube::api::Api;
use parking_lot::Mutex;
use rand::distr::{Alphanumeric, SampleString};
use serde_json::json;

use super::user::Users;
use super::{Context, patch_status, policy};
use crate::certificates::rotation;
use crate::crd::auth::{AuthStatus, ROOT};
use crate::crd::condition::{self, Reason};
use crate::crd::restore;
use crate::crd::v1alpha1::EtcdCluster;
use crate::desired::auth::is_plaintext;
use crate::desired::{self, name};
use crate::etcd_client::{self, Client};
use crate::observe::members::auth::{Password, Plaintext, read_accounts, read_password};
use crate::observe::members::login::{Login, RootPasswords};
use crate::observe::members::probe::Connections;
use crate::observe::world::AuthOutcome;
use crate::observe::{EtcdState, World, named, pod};
use crate::plan::Decision;
use crate::plan::auth::{self, Change, DeclaredAccounts};
use crate::plan::recovery::migrate;
use crate::{act, digest, plan};

/// Length of a generated password. It has 190 bits of randomness.
const PASSWORD_LENGTH: usize = 32;
/// Minimum interval between checks of an unchanged spec. Each Auth RPC adds a Raft log entry.
const CHECK_INTERVAL: Duration = Duration::from_secs(15);

/// Result of each cluster's last check of users and roles, by uid.
#[derive(Default)]
pub struct AuthChecks {
    last: Mutex<HashMap<String, AuthCheck>>,
}

struct AuthCheck {
    at: Instant,
    /// The cluster's generation, and the digest of its EtcdUsers.
    inputs: (Option<i64>, String),
    /// Digest of the declared users and roles and of etcd's auth revision, set if the check found nothing to change.
    /// While it stays the same, later checks skip reading users and roles from etcd.
    synced_digest: Option<String>,
}

impl AuthChecks {
    fn is_due(&self, cluster: &EtcdCluster, users: &Users) -> bool {
        let (last, inputs) = (self.last.lock(), (cluster.metadata.generation, users.digest()));
        let is_fresh = |check: &AuthCheck| check.at.elapsed() < CHECK_INTERVAL && check.inputs == inputs;
        users.has_pending()
            || !(is_ready(cluster) && last.get(&cluster.uid().unwrap_or_default()).is_some_and(is_fresh))
    }

    fn is_in_sync(&self, cluster: &EtcdCluster, key: &str) -> bool {
        let last = self.last.lock();
        let check = last.get(&cluster.uid().unwrap_or_default());
        check.is_some_and(|check| check.synced_digest.as_deref() == Some(key))
    }

    fn record_check(&self, cluster: &EtcdCluster, users: &Users, synced_digest: Option<String>) {
        let check =
            AuthCheck { at: Instant::now(), inputs: (cluster.metadata.generation, users.digest()), synced_digest };
        self.last.lock().insert(cluster.uid().unwrap_or_default(), check);
    }

    /// Drops the entries of clusters that aren't in `uids`.
    pub fn retain(&self, uids: &HashSet<String>) {
        self.last.lock().retain(|uid, _| uids.contains(uid));
    }
}

fn is_ready(cluster: &EtcdCluster) -> bool {
    let conditions = cluster.status.iter().flat_map(|status| &status.conditions);
    conditions.into_iter().any(|one| one.type_ == condition::AUTH_READY && one.status == "True")
}

/// Changes users and roles to match the spec. Returns `None` if no check was due or possible. If a member refuses a
/// change, the result reports that, and the reconcile continues.
pub async fn reconcile(
    world: &World,
    users: &Users,
    connections: &Connections,
    passwords: &RootPasswords,
    context: &Context,
) -> kube::Result<Option<AuthOutcome>> {
    let cluster = &world.cluster;
    if cluster.spec.paused || !desired::auth::is_managed(cluster) {
        return Ok(None);
    }
    let known = cluster.status.as_ref().and_then(|status| status.auth.clone()).unwrap_or_default();
    let outcome = match sync(world, users, connections, passwords, context, known.clone()).await {
        Ok(outcome) => outcome,
        Err(act::ObjectsError::Kubernetes(error)) if !act::is_rejection(&error) => return Err(error),
        Err(error) => Some(AuthOutcome::new(known, Reason::AuthRefused, act::format_error(&error))),
    };
    if outcome.as_ref().is_some_and(|outcome| !outcome.is_ready) {
        context.auth.record_check(cluster, users, None);
    }
    Ok(outcome)
}

/// Holds back a rolling update that would turn off client TLS while the operator still needs its certificate: to
/// disable authentication, or because it can't log in by password. Repairs continue.
pub fn guard_restarts(world: &World, decision: Decision) -> Decision {
    match decision.summary.reason == Reason::RollingOut && needs_certificate(world) {
        true => plan::keep_writable(world, decision.without_step()),
        false => decision,
    }
}

fn needs_certificate(world: &World) -> bool {
    let has_tls = || world.members.iter().filter_map(|member| member.pod.as_ref()).any(pod::has_server_certificate);
    world.auth.as_ref().is_some_and(|auth| match world.cluster.spec.auth.enabled {
        true => auth.reason == Reason::NotRoot && is_plaintext(&world.cluster),
        false => !auth.is_ready && is_plaintext(&world.cluster) && has_tls(),
    })
}

async fn sync(
    world: &World,
    users: &Users,
    connections: &Connections,
    passwords: &RootPasswords,
    context: &Context,
    known: AuthStatus,
) -> Result<Option<AuthOutcome>, act::ObjectsError> {
    let cluster = &world.cluster;
    // The login Secret must exist before the first member does, because restored data gets its password.
    let password = match is_plaintext(cluster) && cluster.spec.auth.enabled {
        true => Some(sync_login_secret(&context.client, cluster, passwords, &connections.login).await?),
        false => None,
    };
    let EtcdState::Available(view) = &world.etcd else { return Ok(None) };
    if cluster.is_joining() {
        let message = "users and roles stay as they are until the old members are removed".to_owned();
        return Ok(Some(AuthOutcome::new(known, Reason::AuthPending, message)));
    }
    // Restored data has old passwords, which must not stay valid until the next periodic check.
    let is_due = context.auth.is_due(cluster, users) || known.cluster_id != Some(format!("{:x}", view.cluster_id));
    // A restore puts the current root password into its data, so the password must not change in the meantime.
    if !is_due || password.is_some() && is_being_replaced(cluster, view.cluster_id, context) {
        return Ok(None);
    }
    let Ok(client) = act::leader_client(Some(view), connections) else { return Ok(None) };
    let password = password.or_else(|| passwords.current.clone().filter(|_| is_plaintext(cluster)));
    let sync = AuthSync { world, users, context, client, connections, password };
    if cluster.spec.auth.enabled {
        return sync.enable(known, view.cluster_id).await.map(Some);
    }
    Ok(Some(match plan::user::why_auth_stays_on(world, &users.resources(), &known) {
        Some(why) => sync.keep_enabled(known, view.cluster_id, &why).await?,
        None => disable(known, client, connections).await,
    }))
}

/// Keeps the password that the members accept in the login Secret, and returns it.
async fn sync_login_secret(
    client: &kube::Client,
    cluster: &EtcdCluster,
    passwords: &RootPasswords,
    login: &Login,
) -> Result<Plaintext, act::ObjectsError> {
    let known = login.password().or(passwords.candidates().first().copied());
    let password = known.cloned().unwrap_or_else(|| Plaintext(random_password()));
    if passwords.current.as_ref() != Some(&password) {
        act::save_login(client, cluster, &password, None).await?;
    }
    Ok(password)
}

/// Returns whether an EtcdRestore is fetching or installing data in place of the cluster with this id.
fn is_being_replaced(cluster: &EtcdCluster, cluster_id: u64, context: &Context) -> bool {
    context.caches.full_restores().iter().any(|restore| {
        let phase = restore.status.as_ref().and_then(|status| status.phase);
        restore.namespace() == cluster.namespace()
            && restore.spec.confirm.as_ref().is_some_and(|id| u64::from_str_radix(id, 16) == Ok(cluster_id))
            && matches!(phase, Some(restore::Phase::Checking | restore::Phase::Restoring))
    })
}

/// Disables authentication. Users and roles stay, so that it can be enabled again.
async fn disable(mut status: AuthStatus, leader: &Client, connections: &Connections) -> AuthOutcome {
    let message = "spec.auth.enabled is false, and authentication is off".to_owned();
    // Prefer a member with TLS, where the operator is root without a password.
    let client = connections.clients.iter().map(|(_, client)| client).find(|client| client.is_tls()).unwrap_or(leader);
    match act::change_auth(client, &Change::Disable).await {
        Ok(()) => {
            auth::record_change(&mut status, &Change::Disable);
            AuthOutcome {
                changes: vec![Change::Disable.to_string()],
                ..AuthOutcome::new(status, Reason::AuthOff, message)
            }
        }
        Err(error) => AuthOutcome::new(status, Reason::AuthRefused, act::format_error(&error)),
    }
}

struct AuthSync<'a> {
    world: &'a World,
    users: &'a Users,
    context: &'a Context,
    client: &'a Client,
    connections: &'a Connections,
    /// The password in the login Secret. `None` with client TLS.
    password: Option<Plaintext>,
}

impl AuthSync<'_> {
    async fn enable(&self, known: AuthStatus, cluster_id: u64) -> Result<AuthOutcome, act::ObjectsError> {
        let cluster = &self.world.cluster;
        if self.password.is_none()
            && let Some(outcome) = self.check_root_identity(&known).await?
        {
            return Ok(outcome);
        }
        // The cut-over finds changes to the source's users by comparing them with these, which must stay as copied.
        if migrate::is_in_progress(cluster)
            && !known.enabled
            && !self.client.auth_status().await.is_ok_and(|status| !status.enabled)
        {
            let message = "users and roles are those of the source etcd until the cut-over".to_owned();
            return Ok(AuthOutcome::new(known, Reason::AuthPending, message));
        }
        let root_secret = root_secret(cluster);
        let secrets = self.secrets(&root_secret).await?;
        let mut wanted =
            auth::declared_accounts(&cluster.spec.auth, &root_secret, |name, key| read_password(&secrets, name, key));
        // An EtcdUser reports its missing password in its own status.
        let missing: Vec<String> =
            wanted.users.iter().filter_map(|(name, user)| missing_password(name, &user.password)).collect();
        self.users.admitted.iter().for_each(|admitted| plan::user::add_accounts(&mut wanted, admitted));
        let mut status = auth::write_ahead_status(known, &wanted, &root_secret, format!("{cluster_id:x}"));
        let applied = match self.apply_changes(&wanted, &mut status).await {
            Ok(applied) => applied,
            Err(error) => return error.into_outcome(status),
        };
        let is_rejected = match self.connections.login {
            Login::Rejected => true,
            // No Secret had a password. That is harmless only if the operator has just chosen one itself.
            Login::NotAttempted => applied.is_empty(),
            Login::AuthOff | Login::Accepted { .. } | Login::Unavailable => false,
        };
        let (reason, message) = match missing.is_empty() {
            _ if self.password.is_some() && is_rejected => (
                Reason::NotRoot,
                format!(
                    "the operator can't log in as root, which it must without client TLS: put the password of root \
                     under the key `password` of Secret {root_secret}"
                ),
            ),
            true => (Reason::AuthAsDeclared, "users and roles are as declared, and authentication is on".to_owned()),
            false => (Reason::PasswordMissing, missing.join("; ")),
        };
        Ok(AuthOutcome { changes: applied, ..AuthOutcome::new(status, reason, message) })
    }

    /// Keeps authentication on against the spec, and goes on revoking the access of deleted EtcdUsers.
    async fn keep_enabled(&self, known: AuthStatus, id: u64, why: &str) -> Result<AuthOutcome, act::ObjectsError> {
        let mut wanted = auth::only_root();
        self.users.admitted.iter().for_each(|admitted| plan::user::add_accounts(&mut wanted, admitted));
        let root_secret = known.root_secret.clone().unwrap_or_else(|| root_secret(&self.world.cluster));
        let mut status = auth::write_ahead_status(known, &wanted, &root_secret, format!("{id:x}"));
        let message = format!("spec.auth.enabled is false, but authentication stays on: {why}");
        match self.apply_changes(&wanted, &mut status).await {
            Ok(changes) => Ok(AuthOutcome { changes, ..AuthOutcome::new(status, Reason::AuthRefused, message) }),
            Err(error) => error.into_outcome(status),
        }
    }

    /// Returns a problem if the members wouldn't accept the operator as `root`, either already or once authentication
    /// is enabled.
    async fn check_root_identity(&self, known: &AuthStatus) -> kube::Result<Option<AuthOutcome>> {
        let cluster = &self.world.cluster;
        let outcome = |reason, message| Some(AuthOutcome::new(known.clone(), reason, message));
        if !self.connections.clients.iter().all(|(_, client)| client.is_tls()) {
            let message = "some members serve plain text: authentication waits until all members serve TLS".to_owned();
            return Ok(outcome(Reason::AuthPending, message));
        }
        let secrets = self.context.secrets.get(&self.context.client, cluster, false).await?;
        let common_name = rotation::client_name(cluster, &secrets);
        if common_name.as_deref() == Some(ROOT) {
            return Ok(None);
        }
        let message = format!(
            "spec.tls.client: the operator's certificate has the common name {:?}, but the operator has to be root to \
             manage users; issue it with the common name root",
            common_name.unwrap_or_default()
        );
        Ok(outcome(Reason::NotRoot, message))
    }

    /// Reads the password Secrets, which aren't watched. Creates root's Secret if the spec names none.
    async fn secrets(&self, root_secret: &str) -> kube::Result<Vec<Secret>> {
        let cluster = &self.world.cluster;
        let namespace = cluster.namespace().unwrap_or_default();
        let api: Api<Secret> = Api::namespaced(self.context.client.clone(), &namespace);
        let given = cluster.spec.auth.users.iter().filter_map(|user| user.password_secret.as_ref());
        let names: HashSet<&str> = given.map(|secret| secret.name.as_str()).chain([root_secret]).collect();
        let mut secrets = Vec::new();
        for name in names {
            let mut found = named::get(&api, name).await?;
            if found.is_none() && name == root_secret && cluster.spec.auth.root_secret.is_none() {
                let created = desired::auth::root_secret(cluster, &random_password());
                match act::ensure(&self.context.client, &namespace, &created).await {
                    // Only log that root's Secret can't be created. The caller then reports the missing password in the
                    // status.
                    Err(error) if act::is_rejection(&error) => tracing::warn!(name, "{}", act::format_error(&error)),
                    created => created?,
                }
                found = named::get(&api, name).await?;
            }
            secrets.extend(found);
        }
        Ok(secrets)
    }

    /// Applies the necessary changes, and returns their descriptions.
    async fn apply_changes(
        &self,
        wanted: &DeclaredAccounts,
        status: &mut AuthStatus,
    ) -> Result<Vec<String>, SyncError> {
        let cluster = &self.world.cluster;
        let response = self.client.auth_status().await?;
        let key = digest::short(format!("{status:?} {:?} {} {wanted:?}", response.enabled, response.auth_revision));
        if self.context.auth.is_in_sync(cluster, &key) {
            self.context.auth.record_check(cluster, self.users, Some(key));
            return Ok(Vec::new());
        }
        let found = read_accounts(self.client, response.enabled).await?;
        let fallback = self.password.clone().unwrap_or_else(|| Plaintext(random_password()));
        let changes = auth::changes(wanted, &found, status, &fallback);
        if changes.is_empty() {
            auth::prune_status(status, wanted);
            self.context.auth.record_check(cluster, self.users, Some(key));
            return Ok(Vec::new());
        }
        self.write_auth_status(status).await?;
        if wanted.has_user_resources {
            // Only the roles tell whose quotas these are, and they are about to change.
            policy::manage_quotas(cluster, plan::user::abandoned_quotas(wanted, &found), self.context).await?;
        }
        let (mut applied, mut refused, mut first_refusal) = (Vec::new(), Vec::new(), None);
        for change in changes {
            if refused.iter().any(|other| change.is_blocked_by(other)) {
                continue;
            }
            let result = self.apply_change(&change).await;
            self.context.metrics.record_step("Auth", result.is_ok());
            match result {
                Err(SyncError::Etcd { error, account }) if error.is_refusal() => {
                    first_refusal.get_or_insert(SyncError::Etcd { error, account });
                    refused.push(change);
                }
                Err(error) => return Err(error),
                Ok(()) => {
                    auth::record_change(status, &change);
                    applied.push(change.to_string());
                }
            }
        }
        first_refusal.map_or(Ok(()), Err)?;
        tracing::info!(cluster = cluster.name_any(), namespace = cluster.namespace(), "{}", applied.join("; "));
        auth::prune_status(status, wanted);
        self.context.auth.record_check(cluster, self.users, None);
        Ok(applied)
    }

    async fn apply_change(&self, change: &Change) -> Result<(), SyncError> {
        let refused = |error| SyncError::Etcd { error, account: change.account().map(str::to_owned) };
        let Some((current, next)) = self.password.as_ref().zip(change.root_password()) else {
            return act::change_auth(self.client, change).await.map_err(refused);
        };
        let (client, cluster) = (&self.context.client, &self.world.cluster);
        act::save_login(client, cluster, current, Some(next)).await.map_err(SyncError::Kubernetes)?;
        act::change_auth(self.client, change).await.map_err(refused)?;
        act::save_login(client, cluster, next, None).await.map_err(SyncError::Kubernetes)
    }

    /// Writes `status.auth` before any Auth RPC, so that after a crash the operator knows which users and roles it
    /// owns.
    async fn write_auth_status(&self, auth: &AuthStatus) -> kube::Result<()> {
        let cluster = &self.world.cluster;
        if cluster.status.as_ref().and_then(|status| status.auth.as_ref()) == Some(auth) {
            return Ok(());
        }
        patch_status(&self.context.client, cluster, &json!({"auth": auth})).await
    }
}

enum SyncError {
    Kubernetes(act::ObjectsError),
    Etcd { error: etcd_client::Error, account: Option<String> },
}

impl SyncError {
    /// Turns a refusal by the members into the outcome that reports it.
    fn into_outcome(self, status: AuthStatus) -> Result<AuthOutcome, act::ObjectsError> {
        match self {
            Self::Kubernetes(error) => Err(error),
            Self::Etcd { error, account } => {
                let subject = account.map(|name| format!("the user or role {name} can't be changed: "));
                let message = subject.unwrap_or_default() + &act::format_error(&error);
                Ok(AuthOutcome::new(status, Reason::AuthRefused, message))
            }
        }
    }
}

impl From<kube::Error> for SyncError {
    fn from(error: kube::Error) -> Self {
        Self::Kubernetes(error.into())
    }
}

impl From<etcd_client::Error> for SyncError {
    fn from(error: etcd_client::Error) -> Self {
        Self::Etcd { error, account: None }
    }
}

fn root_secret(cluster: &EtcdCluster) -> String {
    cluster.spec.auth.root_secret.clone().unwrap_or_else(|| name::root_secret(&cluster.name_any()))
}

fn missing_password(user: &str, password: &Password) -> Option<String> {
    match password {
        Password::Missing(why) => Some(format!("the password of user {user} is missing: {why}")),
        Password::None | Password::Given { .. } => None,
    }
}

pub(super) fn random_password() -> String {
    Alphanumeric.sample_string(&mut rand::rng(), PASSWORD_LENGTH)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::fixture::Sim;
    use crate::reconcile::fixture;

    fn password(text: &str) -> Plaintext {
        Plaintext(text.to_owned())
    }

    #[tokio::test]
    async fn login_secret_changes_only_to_password_that_members_accept() {
        let cluster = Sim::converged(1).cluster;
        let accepted = |text| Login::Accepted { password: password(text), token: None };
        for (current, login, expected) in [
            (None, Login::NotAttempted, "declared"),
            (Some("old"), Login::NotAttempted, "old"),
            (Some("old"), Login::Unavailable, "old"),
            (Some("old"), Login::Rejected, "old"),
            (Some("old"), accepted("old"), "old"),
            (Some("old"), accepted("declared"), "declared"),
        ] {
            let (client, requests) = fixture::api(|line, sent| match line.starts_with("GET") {
                true => (404, json!({"status": "Failure", "code": 404, "reason": "NotFound"})),
                false => (200, sent),
            });
            let declared = Some(password("declared"));
            let passwords = RootPasswords { current: current.map(password), declared, ..RootPasswords::default() };
            let saved = sync_login_secret(&client, &cluster, &passwords, &login).await.unwrap();
            let is_written = requests.lock().iter().any(|line| line.starts_with("PATCH"));
            assert_eq!((saved.0.as_str(), is_written), (expected, current != Some(expected)), "{login:?}");
        }
    }

    #[test]
    fn refusal_to_disable_auth_holds_back_restarts_without_tls_but_no_repair() {
        use crate::plan::fixture::guards::*;
        let refused = With(|world| {
            world.cluster.spec.tls.client.mode = crate::crd::tls::Mode::Disabled;
            world.auth = Some(AuthOutcome::new(AuthStatus::default(), Reason::AuthRefused, String::new()));
        });
        let acts = |world: &World| guard_restarts(world, plan::next(world)).step.is_some();
        assert_blocked_by(acts, &[NewSpec], &[refused]);
        assert_allowed_by(acts, &[refused, Down(2), NoPod(2)], &[NoPvc(2)]);
    }

    #[tokio::test]
    async fn foreign_secret_with_name_of_login_secret_is_not_overwritten() {
        let (client, _) = fixture::api(|_, _| (200, json!({"metadata": {"name": "a-operator-login"}})));
        let saved = act::save_login(&client, &Sim::converged(1).cluster, &password("new"), None).await;
        assert!(matches!(saved, Err(act::ObjectsError::ForeignOwner { .. })), "{saved:?}");
    }
}
