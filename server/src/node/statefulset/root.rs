//! `--root-password-file`: enables authentication, and gives root the file's password whenever the file changes.
//!
//! Only a change counts. Clients may rely on a password that differs from the file, and the kubelets update their
//! copies of a Secret at different times. Each volume records a hash of the file, to detect a change across a restart.
//! If root has the file's password, that is root's own hash.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Router;
use bytes::Bytes;
use parking_lot::Mutex;
use quorate_api::client::{self, auth};
use quorate_format::error_chain;
use quorate_machine::threads;
use quorate_member::data_dir::DataDir;
use quorate_member::fetch;
use quorate_proto::served::etcdserverpb as pb;
use quorate_proto::served::etcdserverpb::auth_server::Auth;
use quorate_store::auth::ROOT;
use quorate_tls::net::dial::Dialer;
use sha2::{Digest, Sha256};
use tonic::{Request, Status};

use super::join::pod_dialer;
use super::reconcile::Warnings;
use crate::node::root_password::{self, Error, RETRY_BACKOFF};

/// Path on the peer port that responds with [`PasswordFile::salt`].
const SALT_PATH: &str = "/quorate/root-password-salt";
/// Path on the peer port that responds with [`PasswordFile::overridden`].
const OVERRIDDEN_PATH: &str = "/quorate/root-password-overridden";
/// Length of a bcrypt hash's version, cost and salt. They identify a password change, and reveal no password.
const SALT_BYTES: usize = 29;
/// How often a pod asks the others where an unknown password came from. The pod that set it may still be verifying it.
const PEER_CHECKS: usize = 10;
/// The response at [`OVERRIDDEN_PATH`] before the first sync. It isn't a 503, which a pod also sends while it has no
/// member, and so no reason to be waited for.
const NOT_SYNCED: &[u8] = b"not synced";
/// How long a starting pod waits for others that respond, but can't sync, as with an invalid file or in a partition.
const PEER_SYNC_TIMEOUT: Duration = Duration::from_secs(30);
const READ_INTERVAL: Duration = Duration::from_secs(1);

pub struct PasswordFile {
    path: PathBuf,
    /// The salt of root's last password that came from this file, or from another pod's. That pod may be gone, as after
    /// the rollback of a rolling update.
    salt: Arc<Mutex<Bytes>>,
    /// The salt of root's password at the last sync. A [`fingerprint`] follows if that password differs from a version
    /// of the file that this pod already knew. Empty while this pod asks the others, so that none waits for it.
    overridden: Arc<Mutex<Bytes>>,
}

impl PasswordFile {
    /// Fails unless the file has a valid password.
    pub fn new(path: PathBuf) -> Result<Self, Error> {
        root_password::read(&path)?;
        Ok(Self { path, salt: Arc::default(), overridden: Arc::new(Mutex::new(Bytes::from_static(NOT_SYNCED))) })
    }

    pub fn peer_route(&self) -> Router {
        let respond = |body: Arc<Mutex<Bytes>>| axum::routing::get(move || std::future::ready(body.lock().clone()));
        Router::new()
            .route(SALT_PATH, respond(self.salt.clone()))
            .route(OVERRIDDEN_PATH, respond(self.overridden.clone()))
    }
}

/// Applies a [`PasswordFile`] to a running member.
pub struct PasswordSync<'a> {
    file: &'a PasswordFile,
    member: &'a client::Member,
    data_dir: &'a DataDir,
    dial: &'a Dialer,
    /// The file's password and root's hash after the last sync. bcrypt is slow, so it runs only if they change.
    synced: Option<(String, Bytes)>,
    peer_checks_left: usize,
    warnings: Warnings,
}

impl<'a> PasswordSync<'a> {
    /// Returns once authentication is enabled. Several pods may run this at once.
    pub async fn start(
        file: &'a PasswordFile,
        member: &'a client::Member,
        data_dir: &'a DataDir,
        dial: &'a Dialer,
    ) -> Self {
        let mut sync =
            Self { file, member, data_dir, dial, synced: None, peer_checks_left: 0, warnings: Warnings::default() };
        let mut backoff = RETRY_BACKOFF;
        while let Err(error) = sync.enable_auth().await {
            let error = error_chain(&error);
            tracing::warn!(error, "cannot ensure that authentication is enabled; retrying");
            backoff.wait().await;
        }
        sync.sync_or_warn().await;
        sync
    }

    /// Follows the file. Never returns.
    pub async fn run(mut self) {
        loop {
            tokio::time::sleep(READ_INTERVAL).await;
            self.sync_or_warn().await;
            if self.peer_checks_left > 0 {
                self.peer_checks_left -= 1;
                if let Some(salt) = self.salt_known_to_peer().await {
                    tracing::info!("root's password comes from another pod's version of the Secret");
                    (*self.file.salt.lock(), self.peer_checks_left) = (salt, 0);
                }
            }
        }
    }

    /// Acts as an anonymous client, so it changes nothing once another pod has enabled authentication.
    async fn enable_auth(&self) -> Result<(), Error> {
        if self.member.store().auth().enabled() {
            return Ok(());
        }
        let service = auth::Service::new(self.member.clone());
        let (name, password) = (ROOT.to_owned(), root_password::read_async(&self.file.path).await?);
        if self.member.store().auth().user(ROOT).is_some() {
            let request = pb::AuthUserChangePasswordRequest { name, password, ..Default::default() };
            service.user_change_password(Request::new(request)).await?;
        } else {
            service.user_add(Request::new(pb::AuthUserAddRequest { name, password, ..Default::default() })).await?;
        }
        let grant = pb::AuthUserGrantRoleRequest { user: ROOT.to_owned(), role: ROOT.to_owned() };
        service.user_grant_role(Request::new(grant)).await?;
        service.auth_enable(Request::new(pb::AuthEnableRequest {})).await?;
        Ok(())
    }

    async fn sync_or_warn(&mut self) {
        if let Err(error) = self.sync().await {
            self.warnings.log("cannot apply --root-password-file; retrying", &error_chain(&error));
        }
    }

    async fn sync(&mut self) -> Result<(), Error> {
        let password = root_password::read_async(&self.file.path).await?;
        let was_changed = match &self.synced {
            Some((last, hash)) if *last == password && *hash == self.root_hash() => return Ok(()),
            Some((last, _)) => Some(*last != password),
            None => match self.recorded_hash().await {
                Some(hash) => Some(!self.member.authenticator().verify(&password, hash.as_bytes()).await?),
                None => None,
            },
        };
        let applies = match was_changed {
            Some(true) => self.synced.is_some() || !self.is_overridden(&password).await?,
            Some(false) => false,
            // Without persistence, a rolling update may replace all pods before any of them sees the file change.
            None => self.salt_known_to_peer().await.is_some(),
        };
        if applies {
            auth::Service::new(self.member.clone()).set_root_password(&password).await?;
        }
        let hash = self.root_hash();
        let is_in_effect = self.member.authenticator().verify(&password, &hash).await?;
        if is_in_effect {
            self.record(String::from_utf8_lossy(&hash).into_owned()).await;
            *self.file.salt.lock() = salt_of(&hash);
        } else {
            if was_changed != Some(false) {
                self.record(self.member.authenticator().hash(password.clone()).await?).await;
            }
            tracing::warn!(
                "root's password differs from --root-password-file. Unless the Secret has just changed, put root's \
                 password or a new one into it: root gets the Secret's password whenever that changes"
            );
        }
        let is_overridden = !is_in_effect && was_changed.is_some();
        let suffix = if is_overridden { fingerprint(&password, &hash) } else { Bytes::new() };
        *self.file.overridden.lock() = Bytes::from([&salt_of(&hash)[..], &suffix[..]].concat());
        self.peer_checks_left = if is_in_effect { 0 } else { PEER_CHECKS };
        self.synced = Some((password, hash));
        Ok(())
    }

    /// Only logs a failed write, because a member must also run on a full disk.
    async fn record(&self, hash: String) {
        let data_dir = self.data_dir.clone();
        if !self.is_recorded(hash.as_bytes()).await
            && let Ok(Err(error)) = threads::spawn_blocking(move || data_dir.record_password_hash(&hash)).await
        {
            tracing::warn!(error = &error as &dyn std::error::Error, "cannot record the hash of --root-password-file");
        }
    }

    async fn recorded_hash(&self) -> Option<String> {
        let data_dir = self.data_dir.clone();
        threads::spawn_blocking(move || data_dir.password_hash()).await.ok()?
    }

    async fn is_recorded(&self, hash: &[u8]) -> bool {
        self.recorded_hash().await.is_some_and(|recorded| recorded.as_bytes() == hash)
    }

    /// Returns the salt of root's password, if any pod knows that it comes from a version of the Secret.
    async fn salt_known_to_peer(&self) -> Option<Bytes> {
        let salt = Some(salt_of(&self.root_hash())).filter(|salt| !salt.is_empty())?;
        self.ask_peers(SALT_PATH).await.contains(&salt).then_some(salt)
    }

    /// Returns whether a client has changed root's password after other pods got this version of the Secret.
    async fn is_overridden(&self, password: &str) -> Result<bool, Status> {
        *self.file.overridden.lock() = Bytes::new();
        let (started, mut backoff) = (Instant::now(), RETRY_BACKOFF);
        loop {
            self.member.raft().read_barrier().await.map_err(|error| Status::unavailable(error.to_string()))?;
            let hash = self.root_hash();
            // The password is from this pod's previous file. After a restart of all pods, no other one knows that.
            if self.is_recorded(&hash).await {
                return Ok(false);
            }
            let responses = self.ask_peers(OVERRIDDEN_PATH).await;
            if responses.iter().any(|body| body.ends_with(&fingerprint(password, &hash))) {
                return Ok(self.salt_known_to_peer().await.is_none());
            }
            if responses.iter().all(|body| body.is_empty() || body.starts_with(&salt_of(&hash))) {
                return Ok(false);
            }
            if started.elapsed() >= PEER_SYNC_TIMEOUT {
                tracing::warn!("another pod hasn't checked root's password in time; applying the changed Secret");
                return Ok(false);
            }
            tracing::info!("the Secret has changed; waiting for the other pods to check root's password");
            backoff.wait().await;
        }
    }

    /// Returns the bodies of the successful responses, including this pod's.
    async fn ask_peers(&self, path: &'static str) -> Vec<Bytes> {
        let (members, timeout) = (self.member.raft().status().members, self.member.raft().timing().fetch);
        let urls = members.iter().flat_map(|member| &member.peer_urls);
        let dial = pod_dialer(self.dial);
        let requests = urls.map(|url| fetch::get(&dial, url, path, timeout));
        let responses = futures::future::join_all(requests).await.into_iter().flatten();
        responses.filter(|response| response.status().is_success()).map(http::Response::into_body).collect()
    }

    fn root_hash(&self) -> Bytes {
        self.member.store().auth().user(ROOT).map(|root| root.password.clone()).unwrap_or_default()
    }
}

fn salt_of(hash: &Bytes) -> Bytes {
    hash.slice(..hash.len().min(SALT_BYTES))
}

/// Identifies the file's password together with the hash of root's other one. Without that hash, which only members
/// have, it doesn't help to guess the password.
fn fingerprint(password: &str, root_hash: &[u8]) -> Bytes {
    Bytes::copy_from_slice(&Sha256::new().chain_update(root_hash).chain_update(password).finalize())
}
