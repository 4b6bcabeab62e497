//! Keeps plaintext out of a store that has encrypted data.
//!
//! `take` and `record` usually run as separate services, so `--recipient` is easily missing from one of them. A
//! command that encrypts marks the store, and one that doesn't refuses a marked store. Credentials that cover
//! only the backups and the changes can't use the mark, so then only the backups tell.

use bytes::Bytes;
use futures::TryStreamExt;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt};

use crate::manifest::Encryption;
use crate::report::Reason;
use crate::{catalogue, layout, store};

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(
        "the store has encrypted data, so nothing is written to it unencrypted: add --recipient, or --allow-plaintext \
         to stop encrypting (on Kubernetes: encryption.recipients or encryption.allowPlaintext)"
    )]
    Required,
    #[error("can't access the store")]
    Store(#[source] store::ClientError),
    #[error(transparent)]
    Catalogue(#[from] catalogue::Error),
}

impl Error {
    pub fn reason(&self) -> Reason {
        match self {
            Self::Required => Reason::EncryptionRequired,
            Self::Store(error) => store::reason(&error.0),
            Self::Catalogue(error) => error.reason(),
        }
    }
}

impl From<object_store::Error> for Error {
    fn from(error: object_store::Error) -> Self {
        Self::Store(error.into())
    }
}

/// Must precede a command's first write of keys or values.
pub async fn admit(store: &dyn ObjectStore, encryption: Encryption, allows_plaintext: bool) -> Result<(), Error> {
    match encryption {
        Encryption::None if allows_plaintext => Ok(()),
        Encryption::None => {
            check_unmarked(store).await?;
            check_backups(store).await
        }
        Encryption::Age if is_marked(store).await? => Ok(()),
        Encryption::Age => {
            let marked = store::put_new(store, layout::ENCRYPTED, Bytes::new()).await;
            unless_denied(marked.map_err(|error| catalogue::Error::Store(error).into()))
        }
    }
}

/// Fails if another command has begun to encrypt. It takes one request, so the recorder checks before each write.
pub async fn check_unmarked(store: &dyn ObjectStore) -> Result<(), Error> {
    if is_marked(store).await? { Err(Error::Required) } else { Ok(()) }
}

async fn is_marked(store: &dyn ObjectStore) -> Result<bool, Error> {
    // The response to a failed HEAD request wouldn't say why.
    match store.get(&Path::from(layout::ENCRYPTED)).await {
        Err(object_store::Error::NotFound { .. }) => Ok(false),
        found => unless_denied(found.map(|_| true).map_err(Error::from)),
    }
}

/// Credentials that are wrong altogether fail at the next request.
fn unless_denied<T: Default>(result: Result<T, Error>) -> Result<T, Error> {
    result.or_else(|error| if error.reason() == Reason::StoreDenied { Ok(T::default()) } else { Err(error) })
}

/// A store can have encrypted backups without the mark: they may be older than it, or copied from another store.
async fn check_backups(store: &dyn ObjectStore) -> Result<(), Error> {
    let mut listed = store::list(store, layout::BACKUPS);
    while let Some(object) = listed.try_next().await? {
        let Some(id) = catalogue::id_of_manifest(&object) else { continue };
        match catalogue::read(store, &id).await {
            Ok(manifest) if manifest.encryption != Encryption::None => return Err(Error::Required),
            Err(error) if error.reason() == Reason::StoreUnavailable => return Err(error.into()),
            // A damaged or archived backup must not prevent new ones.
            Ok(_) | Err(_) => {}
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use object_store::memory::InMemory;

    use super::*;
    use crate::manifest::Manifest;

    #[test]
    fn mark_is_optional_only_for_credentials_that_exclude_it() {
        let denied = object_store::Error::PermissionDenied { path: String::new(), source: "403".into() };
        let unavailable = object_store::Error::Generic { store: "S3", source: "503".into() };
        assert_eq!(
            [denied, unavailable].map(|error| unless_denied::<bool>(Err(error.into())).ok()),
            [Some(false), None]
        );
    }

    #[tokio::test]
    async fn encrypted_backup_refuses_plaintext_without_the_mark() {
        let store = InMemory::new();
        let plain = catalogue::tests::add(&store, "c1", 1, 10).await;
        store.put(&layout::manifest("damaged").into(), "{".into()).await.unwrap();
        admit(&store, Encryption::None, false).await.unwrap();

        let encrypted = Manifest { id: "e".to_owned(), encryption: Encryption::Age, ..plain };
        store.put(&layout::manifest("e").into(), encrypted.into_json().unwrap().into()).await.unwrap();
        assert!(matches!(admit(&store, Encryption::None, false).await, Err(Error::Required)));
        admit(&store, Encryption::None, true).await.unwrap();
    }
}
