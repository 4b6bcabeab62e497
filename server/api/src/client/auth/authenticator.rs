//! Authentication: identifies the caller of a request, and issues tokens at login.

use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_config::{AuthToken, Config};
use quorate_consensus as consensus;
use quorate_proto::served::etcdserverpb as pb;
use quorate_store::auth::{AuthError, AuthStore, Caller, Tokens};
use quorate_store::{Store, apply};
use tonic::Status;

use super::credentials::Credentials;
use super::jwt::{self, Jwt};
use super::passwords::Passwords;
use crate::status;

/// Number of letters before the dot in a simple token; etcd's value.
const TOKEN_LETTERS: usize = 16;
/// Maximum number of password checks per login. The check is retried if the auth revision changed while it ran.
const MAX_LOGIN_ATTEMPTS: usize = 8;
/// Interval between scans for expired simple tokens, as in etcd.
const TOKEN_EXPIRY_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Clone)]
pub struct Settings {
    /// Whether a caller without a token is identified by its client certificate.
    pub client_cert_auth: bool,
    /// bcrypt cost, from 4 to 31.
    pub bcrypt_cost: u32,
    pub token: AuthToken,
    /// Idle time after which a simple token expires.
    pub token_ttl: Duration,
}

impl Settings {
    pub fn from_config(config: &Config) -> Self {
        Self {
            client_cert_auth: config.client_tls.client_cert_auth,
            bcrypt_cost: config.bcrypt_cost,
            token: config.auth_token.clone(),
            token_ttl: config.auth_token_ttl,
        }
    }
}

/// Authenticates callers by token, password or client certificate.
pub struct Authenticator {
    passwords: Passwords,
    /// Keys for JSON Web Tokens. `None` if simple tokens are used, which live in the store.
    jwt: Option<Jwt>,
    client_cert_auth: bool,
    token_ttl: Duration,
    /// Origin of the monotonic clock that expires simple tokens.
    started: Instant,
}

impl Authenticator {
    pub fn new(settings: &Settings) -> Result<Self, jwt::Error> {
        Ok(Self {
            passwords: Passwords::new(settings.bcrypt_cost),
            jwt: match &settings.token {
                AuthToken::Simple => None,
                AuthToken::Jwt(options) => Some(Jwt::new(options)?),
            },
            client_cert_auth: settings.client_cert_auth,
            token_ttl: settings.token_ttl,
            started: Instant::now(),
        })
    }

    /// Returns true if callers are authenticated by the CN of their client certificate.
    pub fn uses_cert_auth(&self, store: &Store) -> bool {
        self.client_cert_auth && store.auth().enabled()
    }

    /// Identifies the caller. The result is anonymous if the call has no credentials, or if authentication is disabled.
    pub async fn identify(
        &self,
        credentials: &Credentials,
        raft: &consensus::Handle,
        store: &Store,
    ) -> Result<Caller, Status> {
        let registry = store.auth();
        if !registry.enabled() {
            return Ok(Caller::default());
        }
        if let Some(token) = &credentials.token {
            let caller = match &self.jwt {
                Some(jwt) => match jwt.caller(token) {
                    // As in etcd, only the permission checks for keys look at the auth revision.
                    Some(caller) if caller.revision < registry.revision() && jwt.is_revoked(token, &registry) => {
                        return Err(status::auth(AuthError::OldRevision));
                    }
                    caller => caller,
                },
                None => self
                    .token_user(token, raft, store)
                    .await?
                    .map(|name| Caller { name, revision: store.auth().revision() }),
            };
            return caller.ok_or_else(|| {
                tracing::warn!("invalid auth token");
                status::auth(AuthError::InvalidToken)
            });
        }
        Ok(self.certificate_user(credentials, &registry))
    }

    /// Moves a caller that was just identified to the auth revision at which its permissions will be checked. Only a
    /// JWT has a revision of its own, which it keeps.
    pub fn at_revision(&self, credentials: &Credentials, caller: Caller, revision: u64) -> Caller {
        let has_jwt = self.jwt.is_some() && credentials.token.is_some();
        if has_jwt || caller.revision == 0 { caller } else { Caller { revision, ..caller } }
    }

    /// Identifies the caller by its client certificate alone. The result is anonymous if that isn't possible.
    pub fn certificate_user(&self, credentials: &Credentials, registry: &AuthStore) -> Caller {
        match &credentials.common_name {
            Some(name) if self.client_cert_auth => Caller { name: name.to_string(), revision: registry.revision() },
            Some(_) | None => Caller::default(),
        }
    }

    /// Returns the user that the credentials belong to, without waiting and without checking the auth revision.
    pub fn user_name(&self, credentials: &Credentials, store: &Store) -> Option<Arc<str>> {
        let Some(token) = &credentials.token else {
            return credentials.common_name.clone().filter(|_| self.uses_cert_auth(store));
        };
        let Some(jwt) = &self.jwt else { return store.tokens().user(token, self.now_ms()).map(Arc::from) };
        jwt.caller(token).map(|caller| caller.name.into())
    }

    async fn token_user(&self, token: &str, raft: &consensus::Handle, store: &Store) -> Result<Option<String>, Status> {
        let find = || store.tokens().user(token, self.now_ms());
        let first_unapplied = store.applied().index + 1 - raft.capabilities().token_index_lag;
        let is_unapplied = Tokens::index(token).is_some_and(|index| index >= first_unapplied);
        let found = find();
        if found.is_some() || !is_unapplied {
            return Ok(found);
        }
        // The token is newer than this member's applied state. Wait until the member has caught up.
        raft.read_barrier().await.map_err(status::raft)?;
        Ok(find())
    }

    /// Checks a password, and returns a token for the user.
    pub async fn authenticate(
        &self,
        request: pb::AuthenticateRequest,
        raft: &consensus::Handle,
        store: &Store,
    ) -> Result<String, Status> {
        let pb::AuthenticateRequest { name, password } = request;
        for _ in 0..MAX_LOGIN_ATTEMPTS {
            raft.read_barrier().await.map_err(status::raft)?;
            let registry = store.auth();
            self.check_password(&name, &password, &registry).await?;
            if let Some(jwt) = &self.jwt {
                return jwt.issue(&name, &registry).ok_or_else(status::verify_only);
            }
            let request = pb::InternalAuthenticateRequest {
                name: name.clone(),
                password: String::new(),
                simple_token: random_letters(),
            };
            let request = pb::InternalRaftRequest { authenticate: Some(request), ..Default::default() };
            let apply::Response::Authenticate(token) = raft.propose(request).await.map_err(status::raft)? else {
                return Err(status::wrong_response());
            };
            if store.auth().revision() == registry.revision() {
                return Ok(token);
            }
            tracing::info!("revision when password checked became stale; retrying");
        }
        Err(status::auth(AuthError::OldRevision))
    }

    async fn check_password(&self, name: &str, password: &str, registry: &AuthStore) -> Result<(), Status> {
        if !registry.enabled() {
            return Err(status::auth(AuthError::NotEnabled));
        }
        let user = registry.user(name);
        if user.is_some_and(|user| user.options.is_some_and(|options| options.no_password)) {
            return Err(status::auth(AuthError::NoPasswordUser));
        }
        let hash = user.and_then(|user| String::from_utf8(user.password.to_vec()).ok());
        if self.passwords.check(password.to_owned(), hash).await? {
            return Ok(());
        }
        tracing::warn!("user-name" = name, "invalid authentication was requested");
        Err(status::auth(AuthError::Failed))
    }

    /// Returns the bcrypt hash of a new password.
    pub async fn hash(&self, password: String) -> Result<String, Status> {
        self.passwords.hash(password).await
    }

    /// Returns whether a password matches a bcrypt hash.
    pub async fn verify(&self, password: &str, hash: &[u8]) -> Result<bool, Status> {
        self.passwords.check(password.to_owned(), String::from_utf8(hash.to_vec()).ok()).await
    }

    /// Removes idle tokens at regular intervals. Never returns.
    pub async fn expire_tokens(&self, store: &Store) {
        let mut ticker = tokio::time::interval(TOKEN_EXPIRY_INTERVAL);
        loop {
            ticker.tick().await;
            if !store.tokens().is_empty() {
                store.tokens().expire(self.now_ms(), self.token_ttl.as_millis() as u64);
            }
        }
    }

    fn now_ms(&self) -> u64 {
        // Start at 1, because 0 marks a token that has not been used.
        self.started.elapsed().as_millis() as u64 + 1
    }
}

fn random_letters() -> String {
    const LETTERS: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
    (0..TOKEN_LETTERS).map(|_| char::from(LETTERS[rand::random_range(0..LETTERS.len())])).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn identified_caller_moves_to_later_auth_revision_unless_anonymous() {
        let settings =
            Settings { client_cert_auth: true, bcrypt_cost: 4, token: AuthToken::Simple, token_ttl: Duration::MAX };
        let authenticator = Authenticator::new(&settings).unwrap();
        let alice = |revision| Caller { name: "alice".to_owned(), revision };
        for credentials in [
            Credentials { token: Some("token.1".to_owned()), ..Credentials::default() },
            Credentials { common_name: Some("alice".into()), ..Credentials::default() },
        ] {
            assert_eq!(authenticator.at_revision(&credentials, alice(4), 5), alice(5));
        }
        assert_eq!(authenticator.at_revision(&Credentials::default(), Caller::default(), 5), Caller::default());
    }
}
