//! `quorate-backup mirror`

use std::convert::Infallible;
use std::net::SocketAddr;
use std::path::PathBuf;

use crate::etcd::ClusterAccess;
use crate::mirror;

/// Replicates all writes of an etcd cluster to a copy of it, until the cut-over
#[derive(Clone, Debug, clap::Args)]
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

    /// Address for /livez, /readyz, /metrics, /status and /cut-over, over plain HTTP
    #[arg(long, value_name = "ADDRESS")]
    pub listen: SocketAddr,
    /// File with the bearer token that /cut-over requires
    #[arg(long, value_name = "FILE")]
    pub token_file: PathBuf,
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("can't listen on {address}")]
    Listen { address: SocketAddr, source: std::io::Error },
    #[error(transparent)]
    Mirror(#[from] mirror::Error),
}

impl Mirror {
    /// Runs until the future is dropped, which is always safe: the next run resumes at the target's revision. Returns
    /// only on a fatal error.
    pub async fn run(self) -> Result<Infallible, Error> {
        let Self { from, from_cacert, from_cert, from_key, to, to_cacert, to_cert, to_key, listen, token_file } = self;
        let to_error = |source| Error::Listen { address: listen, source };
        let listener = quorate_tls::net::listen::bind(listen, false).map_err(to_error)?;
        let source =
            ClusterAccess { endpoints: from, ca_file: from_cacert, key_pair: from_cert.zip(from_key), user: None };
        let target = ClusterAccess { endpoints: to, ca_file: to_cacert, key_pair: to_cert.zip(to_key), user: None };
        Err(mirror::run(source, target, listener, token_file).await.map_err(to_error)?.into())
    }
}
