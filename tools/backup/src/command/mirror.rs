//! `quorate-backup mirror`

use std::convert::Infallible;
use std::net::SocketAddr;
use std::path::PathBuf;

use super::flags;
use crate::etcd::ClusterAccess;
use crate::mirror;
use crate::monitor::ListenError;
use crate::report::{Failure, Reason};

/// Replicates all writes of an etcd cluster to a copy of it, until the cut-over
#[derive(Clone, clap::Args)]
pub struct Mirror {
    /// Client URLs of the source's members, separated by commas
    #[arg(long, value_delimiter = ',', required = true, value_name = "URLS")]
    pub from: Vec<String>,
    /// CA certificates to verify the source's members with
    #[arg(long, value_name = "FILE")]
    pub from_cacert: Option<PathBuf>,
    /// Client certificate for the source
    #[arg(long, requires = "from_key", value_name = "FILE")]
    pub from_cert: Option<PathBuf>,
    /// Private key of --from-cert
    #[arg(long, requires = "from_cert", value_name = "FILE")]
    pub from_key: Option<PathBuf>,
    /// User with the role root, if authentication is enabled in the source
    #[arg(long, env = "ETCDCTL_USER", hide_env_values = true, value_name = "NAME[:PASSWORD]")]
    pub from_user: Option<String>,
    /// Password of --from-user. Prefer the environment variable: flags are visible in the process list
    #[arg(long, env = "ETCDCTL_PASSWORD", hide_env_values = true, allow_hyphen_values = true, value_name = "PASSWORD")]
    pub from_password: Option<String>,
    /// File with the password of --from-user, read at each login; it overrides --from-password
    #[arg(long, requires = "from_user", value_name = "FILE")]
    pub from_password_file: Option<PathBuf>,

    /// Client URLs of the target's members, separated by commas. No other client may write to the target
    #[arg(long, value_delimiter = ',', required = true, value_name = "URLS")]
    pub to: Vec<String>,
    /// CA certificates to verify the target's members with
    #[arg(long, value_name = "FILE")]
    pub to_cacert: Option<PathBuf>,
    /// Client certificate for the target
    #[arg(long, requires = "to_key", value_name = "FILE")]
    pub to_cert: Option<PathBuf>,
    /// Private key of --to-cert
    #[arg(long, requires = "to_cert", value_name = "FILE")]
    pub to_key: Option<PathBuf>,
    /// User with the role root in the target. Default without --to-cert: the user and password for the source
    #[arg(long, requires = "to_password_file", value_name = "NAME")]
    pub to_user: Option<String>,
    /// File with the password of --to-user, read at each login
    #[arg(long, requires = "to_user", value_name = "FILE")]
    pub to_password_file: Option<PathBuf>,

    /// User of the target that the cut-over leaves as it is, instead of copying the source's; can be repeated
    #[arg(long, value_name = "NAME")]
    pub keep_user: Vec<String>,
    /// Directory with space for one snapshot, from which users and roles are read; default: $TMPDIR or /var/tmp
    #[arg(long, value_name = "DIR")]
    pub spool: Option<PathBuf>,

    /// Address for /livez, /readyz, /metrics, /status and /cut-over, over plain HTTP
    #[arg(long, value_name = "ADDRESS")]
    pub listen: SocketAddr,
    /// File with the bearer token that /cut-over requires
    #[arg(long, value_name = "FILE")]
    pub token_file: PathBuf,
}

impl Mirror {
    /// Runs until the future is dropped, which is always safe: the next run resumes at the target's revision. Returns
    /// only on a fatal error.
    pub async fn run(self) -> Result<Infallible, Failure> {
        let source = ClusterAccess {
            endpoints: self.from,
            ca_file: self.from_cacert,
            key_pair: self.from_cert.zip(self.from_key),
            user: flags::user(
                "from-",
                self.from_user.as_deref(),
                self.from_password.as_deref(),
                self.from_password_file,
            )?,
        };
        // The target is a copy of the source, so it has the same users.
        let default_user = source.user.clone().filter(|_| self.to_cert.is_none());
        // The first connection reports an unreadable certificate.
        let certificate_user =
            self.to_cert.as_deref().and_then(|path| quorate_tls::peer::read_common_name(path).ok()?);
        let target = ClusterAccess {
            endpoints: self.to,
            ca_file: self.to_cacert,
            key_pair: self.to_cert.zip(self.to_key),
            user: flags::user("to-", self.to_user.as_deref(), None, self.to_password_file)?.or(default_user),
        };
        let to_failure = |source| Failure::new(Reason::InvalidArguments, &ListenError { address: self.listen, source });
        let listener = quorate_tls::net::listen::bind(self.listen, false).map_err(to_failure)?;
        let copier = mirror::AccountCopier::new(flags::spool_dir(self.spool), self.keep_user, certificate_user);
        let error = mirror::run(source, target, copier, listener, self.token_file).await.map_err(to_failure)?;
        Err(Failure::new(error.reason(), &error))
    }
}
