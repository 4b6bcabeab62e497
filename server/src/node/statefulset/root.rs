//! `--root-password-file`: enables authentication, and gives root the file's password whenever the file changes.
//!
//! Only a change counts. Clients may rely on a password that differs from the file, and the kubelets update their
//! copies of a Secret at different times. Each volume records a hash of the file, to detect a change across a restart.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::Router;
use bytes::Bytes;
use quorate_api::client::{self, auth};
use quorate_member::data_dir::DataDir;
use quorate_member::{fetch, termination_log};
use quorate_proto::served::etcdserverpb as pb;
use quorate_proto::served::etcdserverpb::auth_server::Auth;
use quorate_store::auth::ROOT;
use quorate_tls::net::dial::Dialer;
use tonic::{Request, Status};

use super::reconcile::Warnings;
use crate::node::root_password::{self, Error, RETRY_BACKOFF};

/// Path on the peer port that responds with `true` if root has the password in this pod's file.
const IN_EFFECT_PATH: &str = "/quorate/root-password-in-effect";
const READ_INTERVAL: Duration = Duration::from_secs(1);

pub struct PasswordFile {
    path: PathBuf,
    is_in_effect: Arc<AtomicBool>,
}

impl PasswordFile {
    /// Fails unless the file has a valid password.
    pub fn new(path: PathBuf) -> Result<Self, Error> {
        root_password::read(&path)?;
        Ok(Self { path, is_in_effect: Arc::default() })
    }

    pub fn peer_route(&self) -> Router {
        let is_in_effect = self.is_in_effect.clone();
        let respond = move || std::future::ready(is_in_effect.load(Ordering::Relaxed).to_string());
        Router::new().route(IN_EFFECT_PATH, axum::routing::get(respond))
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
        let mut sync = Self { file, member, data_dir, dial, synced: None, warnings: Warnings::default() };
        let mut backoff = RETRY_BACKOFF;
        while let Err(error) = sync.enable_auth().await {
            let error = termination_log::chain(&error);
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
        }
    }

    /// Acts as an anonymous client, so it changes nothing once another pod has enabled authentication.
    async fn enable_auth(&self) -> Result<(), Error> {
        if self.member.store().auth().enabled() {
            return Ok(());
        }
        let service = auth::Service::new(self.member.clone());
        let (name, password) = (ROOT.to_owned(), root_password::read(&self.file.path)?);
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
            self.warnings.log("cannot apply --root-password-file; retrying", &termination_log::chain(&error));
        }
    }

    async fn sync(&mut self) -> Result<(), Error> {
        let password = root_password::read(&self.file.path)?;
        let was_changed = match &self.synced {
            Some((last, hash)) if *last == password && *hash == self.root_hash() => return Ok(()),
            Some((last, _)) => Some(*last != password),
            None => match self.data_dir.password_hash() {
                Some(hash) => Some(!self.member.authenticator().verify(&password, hash.as_bytes()).await?),
                None => None,
            },
        };
        // Without persistence, a rolling update may replace all pods before any of them sees the file change.
        if was_changed == Some(true) || was_changed.is_none() && self.is_in_effect_at_any_peer().await {
            auth::Service::new(self.member.clone()).set_root_password(&password).await?;
        }
        if was_changed != Some(false) {
            self.record(&password).await?;
        }
        let hash = self.root_hash();
        let is_in_effect = self.member.authenticator().verify(&password, &hash).await?;
        if !is_in_effect {
            tracing::warn!(
                "root's password differs from --root-password-file. Unless the Secret has just changed, put root's \
                 password or a new one into it: root gets the Secret's password whenever that changes"
            );
        }
        self.file.is_in_effect.store(is_in_effect, Ordering::Relaxed);
        self.synced = Some((password, hash));
        Ok(())
    }

    /// Only logs a failed write, because a member must also run on a full disk.
    async fn record(&self, password: &str) -> Result<(), Status> {
        let hash = self.member.authenticator().hash(password.to_owned()).await?;
        if let Err(error) = self.data_dir.record_password_hash(&hash) {
            tracing::warn!(error = &error as &dyn std::error::Error, "cannot record the hash of --root-password-file");
        }
        Ok(())
    }

    /// Returns whether root's password comes from the Secret, possibly from an older version than this pod's.
    async fn is_in_effect_at_any_peer(&self) -> bool {
        let (members, timeout) = (self.member.raft().status().members, self.member.raft().fetch_timeout());
        let urls = members.iter().flat_map(|member| &member.peer_urls);
        let requests = urls.map(|url| fetch::get(self.dial, url, IN_EFFECT_PATH, timeout));
        futures::future::join_all(requests).await.iter().flatten().any(|response| response.body() == "true")
    }

    fn root_hash(&self) -> Bytes {
        self.member.store().auth().user(ROOT).map(|root| root.password.clone()).unwrap_or_default()
    }
}
