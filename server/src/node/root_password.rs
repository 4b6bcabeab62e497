//! Sets root's password from a file on the member's machine. That needs no login, because whoever can write such a file
//! controls the member anyway.

use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_api::client::{self, auth};
use quorate_backoff::Backoff;
use quorate_format::error_chain;
use quorate_machine::threads;
use quorate_member::data_dir::DataDir;
use tonic::{Code, Status};

/// bcrypt's limit.
const MAX_PASSWORD_BYTES: usize = 72;
pub const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot read the root password from {}", path.display())]
    Read { path: PathBuf, source: std::io::Error },
    #[error("the root password in {} must have 1 to {MAX_PASSWORD_BYTES} bytes", .0.display())]
    Length(PathBuf),
    #[error("{}", .0.message())]
    Request(Status),
}

impl From<Status> for Error {
    fn from(status: Status) -> Self {
        Self::Request(status)
    }
}

/// Reads a password, without trailing newlines.
pub fn read(path: &Path) -> Result<String, Error> {
    threads::debug_assert_may_block();
    let content = std::fs::read_to_string(path).map_err(|source| Error::Read { path: path.to_owned(), source })?;
    let password = content.trim_end_matches('\n');
    match password.len() {
        1..=MAX_PASSWORD_BYTES => Ok(password.to_owned()),
        _ => Err(Error::Length(path.to_owned())),
    }
}

/// Like [`read`], on a blocking thread.
pub async fn read_async(path: &Path) -> Result<String, Error> {
    let owned = path.to_owned();
    let password = threads::spawn_blocking(move || read(&owned)).await;
    password.map_err(|error| Error::Read { path: path.to_owned(), source: error.into() })?
}

/// Applies the password that an administrator has left in the data directory, and deletes it. A failure is only logged,
/// because the other users still need the member.
pub async fn reset_if_requested(data_dir: &DataDir, member: &client::Member) {
    let path = data_dir.password_reset();
    if !tokio::fs::try_exists(&path).await.unwrap_or_default() {
        return;
    }
    if let Err(error) = reset(&path, member).await {
        let error = error_chain(&error);
        tracing::error!(error, "cannot reset root's password: fix the cause, and restart the member");
        return;
    }
    tracing::warn!(path = %path.display(), "reset root's password from the data directory");
    let data_dir = data_dir.clone();
    if let Ok(Err(error)) = threads::spawn_blocking(move || data_dir.clear_password_reset()).await {
        let error = error_chain(&error);
        tracing::error!(error, "delete the file with root's password, or the next start applies it again");
    }
}

async fn reset(path: &Path, member: &client::Member) -> Result<(), Error> {
    let (password, service, mut backoff) = (read_async(path).await?, auth::Service::new(member.clone()), RETRY_BACKOFF);
    loop {
        match service.set_root_password(&password).await {
            Err(status) if status.code() == Code::Unavailable => backoff.wait().await,
            outcome => return Ok(outcome?),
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
            read(file.path())
        };
        assert_eq!(read(" a b \n").unwrap(), " a b ");
        assert!(matches!(read("\n"), Err(Error::Length(_))));
        assert!(matches!(read(&"a".repeat(73)), Err(Error::Length(_))));
    }
}
