//! Logs in as `root` by password, for members that can't authenticate the operator by its certificate.

use std::sync::Arc;

use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;
use kube::api::Api;
use quorate_format::etcd_error::EtcdError;
use rustls::ClientConfig;

use super::auth::{Plaintext, read_password};
use crate::crd::auth::{PASSWORD, ROOT};
use crate::crd::v1alpha1::EtcdCluster;
use crate::desired::auth::{NEXT_PASSWORD, is_managed, is_plaintext};
use crate::desired::name;
use crate::etcd_client::{Client, Error, MemberEndpoint, Token};
use crate::observe::named;

/// The passwords that `root` may have.
#[derive(Clone, Debug, Default)]
pub struct RootPasswords {
    /// The password in the login Secret.
    pub current: Option<Plaintext>,
    /// The password that the operator was about to set when it last wrote the login Secret.
    pub next: Option<Plaintext>,
    /// The password in `spec.auth.rootSecret`.
    pub declared: Option<Plaintext>,
    /// Whether to log in even if no member denies the probe, because some have no client TLS or are about to lose it.
    /// etcd 3.5 serves the probe to anyone, but only `root` may change its membership.
    pub is_required: bool,
}

/// The result of a login.
#[derive(Debug, Default)]
pub enum Login {
    #[default]
    NotAttempted,
    AuthOff,
    Accepted {
        password: Plaintext,
        token: Option<Token>,
    },
    Rejected,
    /// No member could check the passwords, which needs quorum.
    Unavailable,
}

impl Login {
    pub fn password(&self) -> Option<&Plaintext> {
        if let Self::Accepted { password, .. } = self { Some(password) } else { None }
    }

    pub fn token(&self) -> Option<&Token> {
        if let Self::Accepted { token, .. } = self { token.as_ref() } else { None }
    }
}

impl RootPasswords {
    /// Reads the Secrets, unless the operator's certificate is known to suffice.
    pub async fn read(client: &kube::Client, cluster: &EtcdCluster, members: &[MemberEndpoint]) -> kube::Result<Self> {
        // Old members may serve TLS without asking for a certificate.
        let is_required = cluster.is_joining() || is_plaintext(cluster) || members.iter().any(|member| !member.is_tls);
        let mut passwords = Self { is_required, ..Self::default() };
        let api: Api<Secret> = Api::namespaced(client.clone(), &cluster.namespace().unwrap_or_default());
        if is_required && is_managed(cluster) {
            let name = name::login_secret(&cluster.name_any());
            let secret = named::get(&api, &name).await?;
            [passwords.current, passwords.next] =
                [PASSWORD, NEXT_PASSWORD].map(|key| read_password(secret.as_slice(), &name, key).into_text());
        }
        if let Some(name) = &cluster.spec.auth.root_secret
            && (is_required || !cluster.spec.auth.enabled)
        {
            passwords.declared = read_password(named::get(&api, name).await?.as_slice(), name, PASSWORD).into_text();
        }
        Ok(passwords)
    }

    /// Returns the passwords, the most likely first.
    pub fn candidates(&self) -> Vec<&Plaintext> {
        let mut all: Vec<&Plaintext> = [&self.current, &self.next, &self.declared].into_iter().flatten().collect();
        all.dedup();
        all
    }

    /// Tries each member until one can check the passwords. Learners can't, but they accept a token from a voter.
    pub async fn log_in(&self, members: &[&MemberEndpoint], tls: Option<&Arc<ClientConfig>>) -> Login {
        if self.candidates().is_empty() {
            return Login::NotAttempted;
        }
        for member in members {
            if let Ok(login) = self.log_in_at(member, tls).await {
                return login;
            }
        }
        Login::Unavailable
    }

    async fn log_in_at(&self, member: &MemberEndpoint, tls: Option<&Arc<ClientConfig>>) -> Result<Login, Error> {
        let client = Client::connect(member, tls.filter(|_| member.is_tls).cloned()).await?;
        for password in self.candidates() {
            match client.authenticate(ROOT, &password.0).await {
                Ok(token) => return Ok(Login::Accepted { password: password.clone(), token }),
                Err(error) if error.etcd_error() == Some(EtcdError::AuthNotEnabled) => return Ok(Login::AuthOff),
                Err(error) if error.is_denied() => {}
                Err(error) => return Err(error),
            }
        }
        Ok(Login::Rejected)
    }
}
