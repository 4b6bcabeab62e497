//! Flags that several commands share.

use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use clap::Args;
use clap::builder::{OsStringValueParser, TypedValueParser};
use object_store::ObjectStore;
use object_store::memory::InMemory;

use crate::codec::{DecryptionKeys, Encoding};
use crate::etcd::{self, ClusterAccess, Password, User};
use crate::layout;
use crate::manifest::Compression;
use crate::report::{Failure, Reason};
use crate::restore::DataSource;
use crate::store::{self, IfMissing, StoreArguments};

/// etcdctl's default endpoint.
const DEFAULT_ENDPOINT: &str = "127.0.0.1:2379";
/// Default directory for temporary files. Unlike /tmp, /var/tmp is rarely a tmpfs.
const DEFAULT_SPOOL: &str = "/var/tmp";

/// Cluster connection flags, with the same names and environment variables as in etcdctl.
#[derive(Args)]
pub struct MemberArguments {
    /// Client addresses of the members, as HOST:PORT or URLs, separated by commas; default: 127.0.0.1:2379
    #[arg(long, env = "ETCDCTL_ENDPOINTS", hide_env_values = true, value_name = "URLS", value_delimiter = ',')]
    endpoints: Vec<String>,
    /// CA certificates to verify the members with
    #[arg(long, env = "ETCDCTL_CACERT", value_name = "FILE", value_parser = path_parser())]
    cacert: Option<PathBuf>,
    /// Client certificate for mTLS
    #[arg(long, env = "ETCDCTL_CERT", value_name = "FILE", value_parser = path_parser(), requires = "key")]
    cert: Option<PathBuf>,
    /// Private key of --cert
    #[arg(long, env = "ETCDCTL_KEY", value_name = "FILE", value_parser = path_parser(), requires = "cert")]
    key: Option<PathBuf>,
    /// User, if authentication is enabled. It needs the role root, or for undo, permissions for the prefix
    #[arg(long, env = "ETCDCTL_USER", hide_env_values = true, value_name = "NAME[:PASSWORD]")]
    user: Option<String>,
    /// Password of --user. Prefer the environment variable: flags are visible in the process list
    #[arg(long, env = "ETCDCTL_PASSWORD", hide_env_values = true, allow_hyphen_values = true)]
    password: Option<String>,
    /// File with the password of --user, read at each login; it overrides --password
    #[arg(long, value_name = "FILE", requires = "user")]
    password_file: Option<PathBuf>,
}

/// A path parser that accepts the empty string, which templates render for an unset value.
fn path_parser() -> impl TypedValueParser<Value = PathBuf> {
    OsStringValueParser::new().map(PathBuf::from)
}

/// A parser for keys, which needn't be UTF-8.
pub fn key_parser() -> impl TypedValueParser<Value = Bytes> {
    OsStringValueParser::new().map(|key| Bytes::from(key.into_vec()))
}

/// Returns the value of `--spool`, or its default.
pub fn spool_dir(flag: Option<PathBuf>) -> PathBuf {
    let temporary = || std::env::var_os("TMPDIR").filter(|dir| !dir.is_empty()).map(PathBuf::from);
    flag.or_else(temporary).unwrap_or_else(|| DEFAULT_SPOOL.into())
}

impl MemberArguments {
    pub fn source(&self) -> DataSource {
        let mut endpoints: Vec<_> = self.endpoints.iter().map(|url| quorate_format::secret::address(url)).collect();
        endpoints.sort();
        DataSource::Endpoints(endpoints)
    }

    pub fn members(&self) -> Result<ClusterAccess, Failure> {
        let is_empty = |path: &PathBuf| path.as_os_str().is_empty();
        let key_pair = self.cert.clone().zip(self.key.clone()).filter(|(cert, key)| !is_empty(cert) || !is_empty(key));
        let ca_file = self.cacert.clone().filter(|path| !is_empty(path));
        // Use the default endpoint only if `--endpoints` is absent. The operator passes an empty value while a cluster
        // has no members, and that must not fall back to localhost.
        let endpoints =
            if self.endpoints.is_empty() { vec![DEFAULT_ENDPOINT.to_owned()] } else { self.endpoints.clone() };
        let user = user("", self.user.as_deref(), self.password.as_deref(), self.password_file.clone())?;
        Ok(ClusterAccess { endpoints, ca_file, key_pair, user })
    }
}

/// Combines `--user`, `--password` and `--password-file`. `prefix` precedes the names of these flags.
pub fn user(
    prefix: &str,
    user: Option<&str>,
    password: Option<&str>,
    file: Option<PathBuf>,
) -> Result<Option<User>, Failure> {
    // A Kubernetes Secret created from a file often ends with a newline.
    let [user, password] = [user, password].map(|text| text.unwrap_or_default().trim_end_matches(['\r', '\n']));
    if user.is_empty() {
        return Ok(None);
    }
    let given = if password.is_empty() { user.split_once(':') } else { Some((user, password)) };
    let password = file.map(Password::File).or(given.map(|(_, password)| Password::Literal(password.to_owned())));
    let password = password.ok_or_else(|| Failure {
        error: Reason::InvalidArguments,
        message: format!(
            "the user has no password: set ETCDCTL_PASSWORD or --{prefix}password-file, or use --{prefix}user \
             NAME:PASSWORD"
        ),
    })?;
    Ok(Some(User { name: given.map_or(user, |(name, _)| name).to_owned(), password }))
}

/// Flags for the object store and the keys that decrypt its backups.
#[derive(Args)]
pub struct StoreAccess {
    #[command(flatten)]
    store: StoreArguments,
    /// File with age private keys (AGE-SECRET-KEY-…), to decrypt backups
    #[arg(long, value_name = "FILE", value_parser = path_parser())]
    identity_file: Option<PathBuf>,
}

impl StoreAccess {
    pub fn open(&self) -> Result<Arc<dyn ObjectStore>, Failure> {
        self.open_with(IfMissing::Fail)
    }

    fn open_with(&self, if_missing: IfMissing) -> Result<Arc<dyn ObjectStore>, Failure> {
        store::open(&self.store, if_missing).map_err(|error| Failure::new(error.reason(), &error))
    }

    pub fn redacted_url(&self) -> String {
        quorate_format::secret::urls(self.store.store.as_str())
    }

    pub fn keys(&self) -> Result<DecryptionKeys, Failure> {
        let path = self.identity_file.as_deref().filter(|path| !path.as_os_str().is_empty());
        DecryptionKeys::read(path).map_err(|error| Failure::new(Reason::InvalidArguments, &error))
    }
}

/// Flags of a command that only reads a store, which may not exist yet.
#[derive(Args)]
pub struct OptionalStore {
    #[command(flatten)]
    pub access: StoreAccess,
    /// Take a missing directory of a file:// store for an empty store. Only for a volume that is known to be mounted
    #[arg(long)]
    allow_missing_store: bool,
}

impl OptionalStore {
    pub fn open(&self) -> Result<Arc<dyn ObjectStore>, Failure> {
        match self.access.open() {
            Err(Failure { error: Reason::StoreMissing, .. }) if self.allow_missing_store => {
                Ok(Arc::new(InMemory::new()))
            }
            opened => opened,
        }
    }
}

/// Flags for the cluster to back up and the object store to write to.
#[derive(Args)]
pub struct BackupArguments {
    #[command(flatten)]
    pub access: StoreAccess,
    /// Create the directory of a file:// store if it doesn't exist
    #[arg(long)]
    create_store: bool,
    /// Let the group read new files of a file:// store, for a restore by another user. Default: only their owner may
    #[arg(long)]
    pub group_readable: bool,
    #[command(flatten)]
    pub members: MemberArguments,
    /// Expected cluster ID in hexadecimal; members of another cluster are rejected. Default: the ID that the members
    /// report
    #[arg(long, value_name = "HEX", value_parser = etcd::parse_id)]
    pub cluster_id: Option<u64>,
    /// Name for a clone that has the same cluster ID as its original; keeps their backups and change logs separate
    #[arg(long, value_name = "NAME", value_parser = layout::parse_branch)]
    pub branch: Option<String>,
    /// age public key to encrypt with; can be repeated. Without it, nothing is encrypted
    #[arg(long, value_name = "AGE1…")]
    recipient: Vec<String>,
    /// Write unencrypted data even if the store has encrypted data
    #[arg(long, conflicts_with = "recipient")]
    pub allow_plaintext: bool,
}

impl BackupArguments {
    /// Opens the backup store. A missing directory may mean an unmounted file system, so it is created only with
    /// `--create-store`.
    pub fn open(&self) -> Result<Arc<dyn ObjectStore>, Failure> {
        store::check_owner(&self.access.store).map_err(|error| Failure::new(error.reason(), &error))?;
        self.access.open_with(if self.create_store { IfMissing::Create } else { IfMissing::Fail })
    }

    pub fn encoding(&self, compression: Compression) -> Result<Encoding, Failure> {
        Encoding::new(compression, &self.recipient).map_err(|error| Failure::new(Reason::InvalidArguments, &error))
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Cli {
        #[command(flatten)]
        target: BackupArguments,
    }

    fn parse(flags: &[&str]) -> BackupArguments {
        Cli::try_parse_from([&["backup", "--store=memory:"], flags].concat()).unwrap().target
    }

    #[test]
    fn empty_path_flag_is_treated_as_unset() {
        let target = parse(&["--cacert=", "--cert=", "--key=", "--identity-file="]);
        let members = target.members.members().unwrap();
        assert!(members.ca_file.is_none() && members.key_pair.is_none());
        assert!(target.access.keys().is_ok_and(|keys| keys.identities.is_empty()));
    }

    #[test]
    fn password_is_parsed_like_etcdctl_and_hidden_in_debug_output() {
        let members = |flags: &[&str]| parse(flags).members.members();
        for flags in [&["--user=root:hush:1"][..], &["--user=root", "--password=hush:1\n"]] {
            let members = members(flags).unwrap();
            assert!(!format!("{members:?}").contains("hush"));
            assert_eq!(
                members.user,
                Some(User { name: "root".to_owned(), password: Password::Literal("hush:1".to_owned()) })
            );
        }
        assert_eq!(members(&["--user=root"]).unwrap_err().error, Reason::InvalidArguments);
    }
}
