//! `--root-password-file`: creates the root user and enables authentication, as an anonymous client would. So it can't
//! change a cluster whose authentication is already enabled.

use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_api::client::{self, auth};
use quorate_backoff::Backoff;
use quorate_proto::served::etcdserverpb as pb;
use quorate_proto::served::etcdserverpb::auth_server::Auth;
use quorate_store::auth::ROOT;
use tonic::{Code, Request, Status};

/// bcrypt's limit.
const MAX_PASSWORD_BYTES: usize = 72;
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot read the root password from {}", path.display())]
    Read { path: PathBuf, source: std::io::Error },
    #[error("the root password in {} must have 1 to {MAX_PASSWORD_BYTES} bytes", .0.display())]
    Length(PathBuf),
}

pub struct RootPassword(String);

impl RootPassword {
    /// Reads the password, without trailing newlines.
    pub fn read(path: &Path) -> Result<Self, Error> {
        let content = std::fs::read_to_string(path).map_err(|source| Error::Read { path: path.to_owned(), source })?;
        let password = content.trim_end_matches('\n');
        match password.len() {
            1..=MAX_PASSWORD_BYTES => Ok(Self(password.to_owned())),
            _ => Err(Error::Length(path.to_owned())),
        }
    }

    /// Returns once authentication is enabled. Several pods may run this at once.
    pub async fn enable_auth(&self, member: &client::Member) {
        let mut backoff = RETRY_BACKOFF;
        while let Err(status) = self.try_enable_auth(member).await {
            tracing::warn!(error = status.message(), "cannot ensure that authentication is enabled; retrying");
            backoff.wait().await;
        }
    }

    async fn try_enable_auth(&self, member: &client::Member) -> Result<(), Status> {
        if member.store().auth().enabled() {
            return Ok(());
        }
        let service = auth::Service::new(member.clone());
        let (name, password) = (ROOT.to_owned(), self.0.clone());
        if member.store().auth().user(ROOT).is_some() {
            let request = pb::AuthUserChangePasswordRequest { name, password, ..Default::default() };
            service.user_change_password(Request::new(request)).await?;
        } else {
            service.user_add(Request::new(pb::AuthUserAddRequest { name, password, ..Default::default() })).await?;
        }
        let grant = pb::AuthUserGrantRoleRequest { user: ROOT.to_owned(), role: ROOT.to_owned() };
        service.user_grant_role(Request::new(grant)).await?;
        service.auth_enable(Request::new(pb::AuthEnableRequest {})).await.map(drop)
    }

    /// Warns if root has another password, because clients that use the same Secret can't log in.
    pub async fn warn_if_rejected(&self, member: &client::Member) {
        let (service, mut backoff) = (auth::Service::new(member.clone()), RETRY_BACKOFF);
        let request = pb::AuthenticateRequest { name: ROOT.to_owned(), password: self.0.clone() };
        let failure = loop {
            match service.authenticate(Request::new(request.clone())).await.err().map(|status| status.code()) {
                Some(Code::Unavailable) => backoff.wait().await,
                failure => break failure,
            }
        };
        if failure == Some(Code::InvalidArgument) {
            tracing::warn!(
                "root's password differs from --root-password-file: correct the Secret, or run \
                 `etcdctl user passwd root`"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn password_keeps_spaces_and_must_fit_bcrypt() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let read = |content: &str| {
            std::fs::write(&file, content).unwrap();
            RootPassword::read(file.path())
        };
        assert_eq!(read(" a b \n").unwrap().0, " a b ");
        assert!(matches!(read("\n"), Err(Error::Length(_))));
        assert!(matches!(read(&"a".repeat(73)), Err(Error::Length(_))));
    }
}
