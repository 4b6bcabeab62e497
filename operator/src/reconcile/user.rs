//! Reconciles the EtcdUsers of a cluster, as part of its reconcile: first their Secrets, and last their statuses. In
//! between, `auth` and `policy` apply their accounts and rules.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;
use kube::api::Api;
use parking_lot::Mutex;
use serde_json::json;

use super::auth::random_password;
use super::{Context, write_status};
use crate::certificates::issue;
use crate::certificates::user::{HAD_USERS, UserIssuer, unmarked_secrets};
use crate::crd::auth::PASSWORD;
use crate::crd::condition::{AUTH_READY, READY, Reason};
use crate::crd::label;
use crate::crd::policy::Rules;
use crate::crd::v1alpha1::{Authentication, EtcdCluster, EtcdUser};
use crate::desired::user::{ENDPOINTS, USER_NAME};
use crate::desired::{self, name};
use crate::kubernetes::is_owned_by;
use crate::observe::members::auth::{Password, Plaintext, read_password};
use crate::observe::{World, named};
use crate::plan::Decision;
use crate::plan::user::{self as plan, Admitted, Refusal};
use crate::{act, digest};

/// Secrets aren't watched, so a deleted or edited one is noticed after this time.
const SECRET_CHECK_INTERVAL: Duration = Duration::from_secs(45);
/// bcrypt's limit.
const MAX_PASSWORD_BYTES: usize = 72;
const PENDING: &str = "Pending";

#[derive(Debug, thiserror::Error)]
enum Error {
    #[error("Secret {0} exists, but isn't this EtcdUser's: delete it, or create an EtcdUser with another secretName")]
    NotOwned(String),
    #[error("waiting until the cluster has enabled authentication")]
    ClusterNotReady,
    #[error("the Secret can't be read or written")]
    Kubernetes(#[from] kube::Error),
    #[error(transparent)]
    Issue(#[from] issue::Error),
}

/// The last check of each EtcdUser's Secret, by uid: its time, a digest of its inputs, and the password.
#[derive(Default)]
pub struct UserSecrets(Mutex<HashMap<String, (Instant, String, Password)>>);

impl UserSecrets {
    pub fn retain(&self, uids: &HashSet<String>) {
        self.0.lock().retain(|uid, _| uids.contains(uid));
    }
}

/// The EtcdUsers of a cluster.
#[derive(Default)]
pub struct Users {
    /// `None` while the EtcdUsers are unknown, as without their CRD.
    pub admitted: Option<Vec<Admitted>>,
    all: Vec<(EtcdUser, Option<Refusal>)>,
}

impl Users {
    /// Returns a digest of the accounts, without their passwords.
    pub fn digest(&self) -> String {
        let admitted = self.admitted.iter().flatten();
        let accounts: Vec<_> =
            admitted.map(|one| (one.user.uid(), one.user.metadata.generation, &one.password)).collect();
        digest::short(format!("{} {accounts:?}", self.admitted.is_some()))
    }

    /// Returns the EtcdUsers, including refused ones.
    pub fn resources(&self) -> Vec<&EtcdUser> {
        self.all.iter().map(|(user, _)| user).collect()
    }

    /// Returns whether an EtcdUser isn't ready yet, although nothing refuses it.
    pub fn has_pending(&self) -> bool {
        self.all.iter().any(|(user, refusal)| refusal.is_none() && !is_ready(user))
    }
}

fn is_ready(user: &EtcdUser) -> bool {
    let mut conditions = user.status.iter().flat_map(|status| &status.conditions);
    conditions
        .any(|one| one.type_ == READY && one.status == "True" && one.observed_generation == user.metadata.generation)
}

/// Decides which users get access, and writes their Secrets.
pub async fn admit(world: &World, context: &Context) -> kube::Result<Users> {
    let cluster = &world.cluster;
    let Some(all) = context.caches.users() else { return Ok(Users::default()) };
    let is_own = |user: &Arc<EtcdUser>| plan::belongs_to(cluster, user) && user.metadata.deletion_timestamp.is_none();
    let mut own: Vec<EtcdUser> = all.into_iter().filter(is_own).map(Arc::unwrap_or_clone).collect();
    own.sort_by_key(|user| (user.creation_timestamp(), user.uid()));
    let secrets = context.secrets.get(&context.client, cluster, false).await?;
    let may_sign = !own.is_empty() && desired::auth::is_managed(cluster) && !cluster.spec.paused;
    let issuer = if may_sign { issuer(cluster, &secrets, context).await? } else { None };
    let versions: Vec<_> = secrets.iter().map(ResourceExt::resource_version).collect();
    let (mut admitted, mut all) = (Vec::new(), Vec::new());
    for (user, mut refusal) in own.iter().zip(plan::refusals(cluster, &own)) {
        if refusal.is_none() && !cluster.spec.paused {
            let inputs = format!("{:?} {:?} {versions:?}", user.metadata.generation, cluster.metadata.generation);
            // A problem with the Secret doesn't revoke the credentials that the application has.
            let password = check_secret(user, world, issuer.as_ref(), inputs, context).await.unwrap_or_else(|error| {
                let reason = if matches!(error, Error::ClusterNotReady) { PENDING } else { "SecretRefused" };
                refusal = Some(Refusal { reason, message: act::format_error(&error) });
                match user.spec.authentication {
                    Authentication::Certificate => Password::None,
                    Authentication::Password => Password::Missing(reason.to_owned()),
                }
            });
            admitted.push(Admitted { user: user.clone(), password });
        }
        all.push((user.clone(), refusal));
    }
    Ok(Users { admitted: Some(admitted), all })
}

/// Returns the issuer of the users' certificates, after recording that the CA has signed some.
async fn issuer(cluster: &EtcdCluster, secrets: &[Secret], context: &Context) -> kube::Result<Option<UserIssuer>> {
    for (secret, fingerprint) in unmarked_secrets(cluster, secrets) {
        match act::patch_metadata(&context.client, secret, json!({"annotations": {HAD_USERS: fingerprint}})).await {
            Err(error) if act::is_rejection(&error) => {
                let (name, namespace, why) = (secret.name_any(), secret.namespace(), act::format_error(&error));
                tracing::warn!(
                    name,
                    namespace,
                    "EtcdUsers get no certificates until this Secret can be changed: {why}"
                );
                return Ok(None);
            }
            result => result?,
        }
        context.secrets.get(&context.client, cluster, true).await?;
    }
    Ok(UserIssuer::new(cluster, secrets))
}

async fn check_secret(
    user: &EtcdUser,
    world: &World,
    issuer: Option<&UserIssuer>,
    inputs: String,
    context: &Context,
) -> Result<Password, Error> {
    let uid = user.uid().unwrap_or_default();
    if let Some((at, checked, password)) = context.user_secrets.0.lock().get(&uid)
        && *checked == inputs
        && at.elapsed() < SECRET_CHECK_INTERVAL
    {
        return Ok(password.clone());
    }
    let password = sync_secret(user, world, issuer, &context.client).await?;
    context.user_secrets.0.lock().insert(uid, (Instant::now(), inputs, password.clone()));
    Ok(password)
}

/// Writes the user's Secret if it isn't right, and returns the password in it.
async fn sync_secret(
    user: &EtcdUser,
    world: &World,
    issuer: Option<&UserIssuer>,
    client: &kube::Client,
) -> Result<Password, Error> {
    let (cluster, namespace, account) =
        (&world.cluster, user.namespace().unwrap_or_default(), desired::user::account(user));
    let found = named::get(&Api::<Secret>::namespaced(client.clone(), &namespace), &user.secret_name()).await?;
    let is_owned = |found: &Secret| is_owned_by(found, user.metadata.uid.as_deref());
    // A Secret that was restored from a Kubernetes backup has no owner.
    let is_orphan = |found: &Secret| found.owner_references().is_empty() && found.labels().contains_key(label::USER);
    if found.as_ref().is_some_and(|found| !is_owned(found) && !is_orphan(found)) {
        return Err(Error::NotOwned(user.secret_name()));
    }
    let found = found.filter(is_owned);
    // Until then, any certificate of the CA gives full access.
    let is_first = found.as_ref().is_none_or(|found| issuer.is_some_and(|issuer| issuer.is_unknown_to(found)));
    if is_first && !has_enabled_auth(cluster) {
        return Err(Error::ClusterNotReady);
    }
    let password = (user.spec.authentication == Authentication::Password).then(|| {
        let kept = read_password(found.as_slice(), &user.secret_name(), PASSWORD).into_text();
        kept.map(|kept| kept.0).filter(|kept| kept.len() <= MAX_PASSWORD_BYTES).unwrap_or_else(random_password)
    });
    let mut data = BTreeMap::from([(ENDPOINTS, name::client_endpoint(cluster)), (USER_NAME, account.clone())]);
    data.extend(password.clone().map(|password| (PASSWORD, password)));
    if !desired::auth::is_plaintext(cluster) {
        let named = password.is_none().then_some(account.as_str());
        data.extend(issuer.ok_or(Error::ClusterNotReady)?.files(found.as_ref(), named, world.now)?);
    }
    let wanted = desired::user::secret(user, data);
    let secret = match found.filter(|found| found.data == wanted.data) {
        Some(found) => found,
        None => act::apply(client, &namespace, &wanted).await?,
    };
    // The Secret's uid is the salt, because the digest appears in the cluster's status.
    let source = |text: &str| digest::short(format!("{:?} {text}", secret.uid()));
    Ok(password.map_or(Password::None, |text| Password::Given { source: source(&text), text: Plaintext(text) }))
}

fn has_enabled_auth(cluster: &EtcdCluster) -> bool {
    let mut conditions = cluster.status.iter().flat_map(|status| &status.conditions);
    cluster.spec.auth.enabled && conditions.any(|one| one.type_ == AUTH_READY && is_applied(&one.reason))
}

/// Returns whether this reason of `AuthReady` means that all changes were made.
fn is_applied(reason: &str) -> bool {
    [Reason::AuthAsDeclared, Reason::PasswordMissing].iter().any(|applied| applied.text() == reason)
}

/// Writes the users' statuses. Returns whether to reconcile again soon.
pub async fn report(users: &Users, world: &World, decision: &Decision, context: &Context) -> bool {
    let mut is_waiting = false;
    for (user, refusal) in &users.all {
        let refusal = refusal.clone().or_else(|| pending(user, world, decision));
        is_waiting |= refusal.as_ref().is_some_and(|refusal| refusal.reason == PENDING);
        is_waiting |= !write(user, refusal, context).await;
    }
    is_waiting && !world.cluster.spec.paused
}

/// Returns what an admitted user still waits for.
fn pending(user: &EtcdUser, world: &World, decision: &Decision) -> Option<Refusal> {
    if is_ready(user) {
        return None;
    }
    let mut rules = Rules::default();
    plan::add_rules(&mut rules, [user]);
    let has_policy = decision.step.is_none() && world.policy_ready.as_ref().is_some_and(|one| one.status == "True");
    let message = match world.auth.as_ref().is_some_and(|auth| is_applied(auth.reason.text())) {
        false => "waiting for the cluster to apply the user; its condition AuthReady shows any problem",
        true if rules == Rules::default() || has_policy => return None,
        true => "waiting for the cluster to apply the quotas and limits; its condition PolicyReady shows any problem",
    };
    Some(Refusal { reason: PENDING, message: message.to_owned() })
}

/// Returns whether the status was written. Another namespace's admission policy must not fail the cluster's reconcile.
async fn write(user: &EtcdUser, refusal: Option<Refusal>, context: &Context) -> bool {
    let status = plan::status(user, refusal, Timestamp::now());
    let result = write_status(&context.client, user, user.status.as_ref(), &status).await;
    if let Err(error) = &result {
        tracing::debug!(user = user.name_any(), namespace = user.namespace(), "{}", act::format_error(error));
    }
    result.is_ok()
}

/// Reports the EtcdUsers that no cluster reconciles.
pub async fn report_without_cluster(context: &Context) {
    for user in context.caches.users().unwrap_or_default() {
        if context.cluster_of(&user).is_none() {
            write(&user, Some(plan::without_cluster(&user)), context).await;
        }
    }
}
