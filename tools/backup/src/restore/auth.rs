//! Handles a snapshot's authentication, which may be off, or have a root password that is unknown by now.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use prost::Message;
use quorate_format::bbolt::Reader;
use quorate_proto::authpb::{User, UserAddOptions};
use quorate_restore::database::{Buckets, all_rows};

use super::Error;
use crate::etcd;

/// The name of both the user and its role.
const ROOT: &str = "root";
/// etcd's default for `--bcrypt-cost`.
const BCRYPT_COST: u32 = 10;

/// Flags for the authentication of the restored data.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct AuthOptions {
    /// Fail if authentication is enabled in the data
    #[arg(long)]
    pub(super) refuse_authentication: bool,

    /// Enable authentication if it is off in the data, and create the user root if it is missing
    #[arg(long, conflicts_with = "refuse_authentication")]
    pub(super) enable_authentication: bool,

    /// If authentication is enabled in the data, give the user root the password in this file
    #[arg(long, value_name = "FILE", conflicts_with = "refuse_authentication")]
    pub(super) root_password_file: Option<PathBuf>,
}

impl AuthOptions {
    /// Gives `root` its new password in `replaced`, whose buckets take precedence over the snapshot's. Returns whether
    /// authentication is enabled.
    pub(super) fn apply(&self, snapshot: &Reader, replaced: &mut Buckets, cluster_id: u64) -> Result<bool, Error> {
        let is_enabled = match replaced.get("auth") {
            Some(auth) => auth.get(b"authEnabled".as_slice()).is_some_and(|value| value[..] == [1]),
            None => AuthState::read(snapshot)?.is_enabled,
        };
        if is_enabled && self.refuse_authentication {
            return Err(Error::Authentication);
        }
        if !is_enabled && self.enable_authentication {
            enable(snapshot, replaced)?;
        }
        let is_enabled = is_enabled || self.enable_authentication;
        if is_enabled && let Some(file) = &self.root_password_file {
            let users = replaced.entry("authUsers").or_insert(all_rows(snapshot, "authUsers")?);
            let root = users.entry(ROOT.into()).or_default();
            *root = with_password(Bytes::copy_from_slice(root), file, cluster_id).map_err(Error::RootPassword)?;
        }
        Ok(is_enabled)
    }
}

/// Enables authentication. A new `root` has no password that works, but can be given one.
fn enable(snapshot: &Reader, replaced: &mut Buckets) -> Result<(), Error> {
    let auth = replaced.entry("auth").or_insert(all_rows(snapshot, "auth")?);
    auth.insert(b"authEnabled".to_vec(), vec![1]);
    let users = replaced.entry("authUsers").or_insert(all_rows(snapshot, "authUsers")?);
    let row = users.entry(ROOT.into()).or_default();
    let mut root = User::decode(&row[..]).map_err(|error| Error::RootPassword(error.into()))?;
    root.name = ROOT.into();
    root.options.get_or_insert_default();
    // etcd searches the roles by bisection.
    if let Err(index) = root.roles.binary_search(&ROOT.to_owned()) {
        root.roles.insert(index, ROOT.to_owned());
    }
    *row = root.encode_to_vec();
    Ok(())
}

/// Changes whenever authentication is switched, or a user or role changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AuthState {
    pub is_enabled: bool,
    pub revision: u64,
}

impl AuthState {
    pub const INITIAL: Self = Self { is_enabled: false, revision: 1 };

    pub fn read(snapshot: &Reader) -> Result<Self, Error> {
        let is_enabled = row(snapshot, b"auth", b"authEnabled")?[..] == [1];
        let revision = row(snapshot, b"auth", b"authRevision")?.first_chunk().copied();
        Ok(Self { is_enabled, revision: revision.map_or(Self::INITIAL.revision, u64::from_be_bytes) })
    }
}

/// Returns the value of a row, which is empty if the row doesn't exist.
fn row(snapshot: &Reader, bucket: &[u8], key: &[u8]) -> Result<Bytes, Error> {
    let Some(bucket) = snapshot.bucket(bucket)? else { return Ok(Bytes::new()) };
    Ok(bucket.get(key)?.unwrap_or_default())
}

fn with_password(
    user: Bytes,
    file: &Path,
    cluster_id: u64,
) -> Result<Vec<u8>, Box<dyn std::error::Error + Send + Sync>> {
    // The salt isn't random, because members are restored separately and must get identical rows.
    let salt = u128::from(cluster_id).to_be_bytes();
    let hash = bcrypt::hash_with_salt(etcd::read_password(file)?, BCRYPT_COST, salt)?;
    let password = hash.format_for_version(bcrypt::Version::TwoA).into();
    Ok(User { password, options: Some(UserAddOptions { no_password: false }), ..User::decode(user)? }.encode_to_vec())
}

#[cfg(test)]
mod tests {
    use quorate_format::bbolt::RowWriter;

    use super::*;
    use crate::report::Reason;

    /// Returns a snapshot whose `root` has no password.
    fn snapshot(is_enabled: bool) -> Reader {
        let options = Some(UserAddOptions { no_password: true });
        let root = User { name: "root".into(), roles: vec!["root".to_owned()], options, ..User::default() };
        let mut rows = RowWriter::create(tempfile::tempfile().unwrap()).unwrap();
        rows.put("auth", b"authEnabled", &[is_enabled.into()]).unwrap();
        rows.put("authUsers", b"root", &root.encode_to_vec()).unwrap();
        Reader::new(rows.finish().unwrap().0).unwrap()
    }

    impl AuthOptions {
        /// Returns the new row of `root`, or `None` if the snapshot's stays.
        fn root_user(&self, snapshot: &Reader, cluster_id: u64) -> Result<Option<Vec<u8>>, Error> {
            let mut replaced = Buckets::new();
            self.apply(snapshot, &mut replaced, cluster_id)?;
            Ok(replaced.remove("authUsers").and_then(|mut users| users.remove(b"root".as_slice())))
        }
    }

    #[test]
    fn snapshot_with_auth_enabled_is_rejected_only_on_request() {
        let refusing = AuthOptions { refuse_authentication: true, ..AuthOptions::default() };
        assert_eq!(refusing.root_user(&snapshot(true), 1).unwrap_err().reason(), Reason::InvalidArguments);
        assert_eq!(refusing.root_user(&snapshot(false), 1).unwrap(), None);
        assert_eq!(AuthOptions::default().root_user(&snapshot(true), 1).unwrap(), None);
    }

    #[test]
    fn all_members_get_same_root_with_new_password_and_old_roles() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let options = AuthOptions { root_password_file: Some(file.path().to_owned()), ..AuthOptions::default() };
        let root_user = || options.root_user(&snapshot(true), 1);
        assert_eq!(root_user().unwrap_err().reason(), Reason::InvalidArguments, "the file is empty");
        std::fs::write(&file, "new\n").unwrap();
        let row = root_user().unwrap().unwrap();
        let root = User::decode(&row[..]).unwrap();
        assert!(bcrypt::verify("new", str::from_utf8(&root.password).unwrap()).unwrap());
        assert_eq!((root.roles, root.options), (vec!["root".to_owned()], Some(UserAddOptions { no_password: false })));
        assert_eq!(root_user().unwrap(), Some(row));
    }
}
