//! Keeps the users, roles and passwords of a cluster as declared, and enables or disables authentication.
//!
//! The operator authenticates as `root` by the common name of its certificate, so it needs no password.

use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;
use kube::api::{Api, Patch, PatchParams};
use parking_lot::Mutex;
use rand::distr::{Alphanumeric, SampleString};
use serde_json::json;

use super::Context;
use crate::certificates::rotation;
use crate::crd::EtcdCluster;
use crate::crd::auth::{AuthStatus, PASSWORD, ROOT};
use crate::crd::condition::{self, Reason};
use crate::desired::{self, name};
use crate::etcd_client::{self, Client};
use crate::observe::members::auth::{Password, Plaintext, read_accounts, read_password};
use crate::observe::members::probe::Connections;
use crate::observe::world::AuthOutcome;
use crate::observe::{EtcdState, World, named};
use crate::plan::auth::{self, Change, DeclaredAccounts};
use crate::{act, digest};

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
    generation: Option<i64>,
    /// Digest of the declared users and roles and of etcd's auth revision, set if the check found nothing to change.
    /// While it stays the same, later checks skip reading users and roles from etcd.
    synced_digest: Option<String>,
}

impl AuthChecks {
    fn is_due(&self, cluster: &EtcdCluster) -> bool {
        let last = self.last.lock();
        let is_fresh =
            |check: &AuthCheck| check.at.elapsed() < CHECK_INTERVAL && check.generation == cluster.metadata.generation;
        !(is_ready(cluster) && last.get(&cluster.uid().unwrap_or_default()).is_some_and(is_fresh))
    }

    fn is_in_sync(&self, cluster: &EtcdCluster, key: &str) -> bool {
        let last = self.last.lock();
        let check = last.get(&cluster.uid().unwrap_or_default());
        check.is_some_and(|check| check.synced_digest.as_deref() == Some(key))
    }

    fn record_check(&self, cluster: &EtcdCluster, synced_digest: Option<String>) {
        let check = AuthCheck { at: Instant::now(), generation: cluster.metadata.generation, synced_digest };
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
    connections: &Connections,
    context: &Context,
) -> kube::Result<Option<AuthOutcome>> {
    let cluster = &world.cluster;
    let known = cluster.status.as_ref().and_then(|status| status.auth.clone()).unwrap_or_default();
    let is_enabled = cluster.spec.auth.enabled;
    let EtcdState::Available(view) = &world.etcd else { return Ok(None) };
    if cluster.spec.paused || !(is_enabled || known.enabled) || !context.auth.is_due(cluster) {
        return Ok(None);
    }
    let Ok(client) = act::leader_client(Some(view), connections) else { return Ok(None) };
    let outcome = match is_enabled {
        true => match (AuthSync { world, context, client, connections }).enable(known.clone(), view.cluster_id).await {
            Err(error) if act::is_rejection(&error) => {
                AuthOutcome::new(known, Reason::AuthRefused, act::format_error(&error))
            }
            outcome => outcome?,
        },
        false => disable(known, connections).await,
    };
    if !outcome.is_ready {
        context.auth.record_check(cluster, None);
    }
    Ok(Some(outcome))
}

/// Returns the password of `root` for a cluster whose users may have enabled authentication by hand.
pub async fn root_password(cluster: &EtcdCluster, context: &Context) -> kube::Result<Option<Plaintext>> {
    let Some(name) = desired::auth::login_secret(cluster) else { return Ok(None) };
    let api: Api<Secret> = Api::namespaced(context.client.clone(), &cluster.namespace().unwrap_or_default());
    Ok(match read_password(named::get(&api, name).await?.as_slice(), name, PASSWORD) {
        Password::Given { text, .. } => Some(text),
        Password::None | Password::Missing(_) => None,
    })
}

/// Disables authentication. Users and roles stay, so that it can be enabled again.
async fn disable(mut status: AuthStatus, connections: &Connections) -> AuthOutcome {
    let message = "spec.auth.enabled is false, and authentication is off".to_owned();
    let Some((_, client)) = connections.clients.iter().find(|(_, client)| client.is_tls()) else {
        let message = "authentication is still on, and the operator can't disable it: it is root only with TLS, which no member serves any \
                     more; turn spec.tls.client on again, or run `etcdctl auth disable` as root"
            .to_owned();
        return AuthOutcome::new(status, Reason::AuthPending, message);
    };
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
    context: &'a Context,
    client: &'a Client,
    connections: &'a Connections,
}

impl AuthSync<'_> {
    async fn enable(&self, known: AuthStatus, cluster_id: u64) -> kube::Result<AuthOutcome> {
        let cluster = &self.world.cluster;
        if let Some(outcome) = self.check_root_identity(&known).await? {
            return Ok(outcome);
        }
        let root_secret = root_secret(cluster);
        let secrets = self.secrets(&root_secret).await?;
        let wanted =
            auth::declared_accounts(&cluster.spec.auth, &root_secret, |name, key| read_password(&secrets, name, key));
        let mut status = auth::write_ahead_status(known, &wanted, &root_secret, format!("{cluster_id:x}"));
        let applied = match self.apply_changes(&wanted, &mut status).await {
            Ok(applied) => applied,
            Err(SyncError::Kubernetes(error)) => return Err(error),
            Err(SyncError::Etcd(error)) => {
                return Ok(AuthOutcome::new(status, Reason::AuthRefused, act::format_error(&error)));
            }
        };
        let missing: Vec<String> =
            wanted.users.iter().filter_map(|(name, user)| missing_password(name, &user.password)).collect();
        let (reason, message) = match missing.is_empty() {
            true => (Reason::AuthAsDeclared, "users and roles are as declared, and authentication is on".to_owned()),
            false => (Reason::PasswordMissing, missing.join("; ")),
        };
        Ok(AuthOutcome { changes: applied, ..AuthOutcome::new(status, reason, message) })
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
            self.context.auth.record_check(cluster, Some(key));
            return Ok(Vec::new());
        }
        let found = read_accounts(self.client, response.enabled).await?;
        let changes = auth::changes(wanted, &found, status, &Plaintext(random_password()));
        if changes.is_empty() {
            auth::prune_status(status, wanted);
            self.context.auth.record_check(cluster, Some(key));
            return Ok(Vec::new());
        }
        self.write_auth_status(status).await?;
        let mut applied = Vec::new();
        for change in changes {
            let result = act::change_auth(self.client, &change).await;
            self.context.metrics.record_step("Auth", result.is_ok());
            result?;
            auth::record_change(status, &change);
            applied.push(change.to_string());
        }
        tracing::info!(cluster = cluster.name_any(), namespace = cluster.namespace(), "{}", applied.join("; "));
        auth::prune_status(status, wanted);
        self.context.auth.record_check(cluster, None);
        Ok(applied)
    }

    /// Writes `status.auth` before any Auth RPC, so that after a crash the operator knows which users and roles it
    /// owns.
    async fn write_auth_status(&self, auth: &AuthStatus) -> kube::Result<()> {
        let cluster = &self.world.cluster;
        if cluster.status.as_ref().and_then(|status| status.auth.as_ref()) == Some(auth) {
            return Ok(());
        }
        let api: Api<EtcdCluster> =
            Api::namespaced(self.context.client.clone(), &cluster.namespace().unwrap_or_default());
        let patch = Patch::Merge(json!({"status": {"auth": auth}}));
        api.patch_status(&cluster.name_any(), &PatchParams::default(), &patch).await.map(drop)
    }
}

enum SyncError {
    Kubernetes(kube::Error),
    Etcd(etcd_client::Error),
}

impl From<kube::Error> for SyncError {
    fn from(error: kube::Error) -> Self {
        Self::Kubernetes(error)
    }
}

impl From<etcd_client::Error> for SyncError {
    fn from(error: etcd_client::Error) -> Self {
        Self::Etcd(error)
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

fn random_password() -> String {
    Alphanumeric.sample_string(&mut rand::rng(), PASSWORD_LENGTH)
}
