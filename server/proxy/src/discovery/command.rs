//! Command line of the discovery service.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use quorate_config::flag::value;

#[derive(Debug, Subcommand)]
pub enum DiscoveryCommand {
    /// Starts the service
    Serve(Serve),
}

#[derive(Debug, Args)]
pub struct Serve {
    /// Address to listen on
    #[arg(long, default_value = "127.0.0.1:8087", value_name = "HOST:PORT")]
    pub listen_addr: String,
    /// Base URL of new tokens; defaults to the request's Host header
    #[arg(long, value_name = "URL")]
    pub public_url: Option<String>,
    /// Endpoints of the etcd cluster that stores the registrations; by default, this process stores them in --data-dir
    #[arg(long, value_delimiter = ',', value_name = "LIST")]
    pub endpoints: Vec<String>,
    /// Client certificate for the cluster of --endpoints
    #[arg(long, value_name = "FILE")]
    pub cert: Option<PathBuf>,
    /// Private key of --cert
    #[arg(long, value_name = "FILE")]
    pub key: Option<PathBuf>,
    /// CA bundle for verifying the cluster of --endpoints
    #[arg(long, value_name = "FILE")]
    pub cacert: Option<PathBuf>,
    /// Directory for the registrations, unless --endpoints is given
    #[arg(long, default_value = "discovery.etcd", value_name = "DIR")]
    pub data_dir: PathBuf,

    /// Server certificate; enables TLS
    #[arg(long, value_name = "FILE")]
    pub cert_file: Option<PathBuf>,
    /// Private key of --cert-file
    #[arg(long, value_name = "FILE")]
    pub key_file: Option<PathBuf>,
    /// CA bundle for verifying clients; makes client certificates mandatory (mTLS)
    #[arg(long, value_name = "FILE")]
    pub trusted_ca_file: Option<PathBuf>,

    /// Maximum number of members in a new cluster
    #[arg(long, default_value_t = 100, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub max_size: u32,
    /// Maximum number of tokens that exist at the same time
    #[arg(long, default_value_t = 10_000, value_name = "COUNT")]
    pub max_tokens: u32,
    /// Lifetime of a token and its registrations; at least 1s
    #[arg(long, default_value = "168h", value_name = "DURATION", value_parser = parse_token_ttl)]
    pub token_ttl: Duration,
}

fn parse_token_ttl(text: &str) -> Result<Duration, String> {
    let parsed = value::duration(text).filter(|ttl| *ttl >= Duration::from_secs(1));
    parsed.ok_or_else(|| "use a duration of at least 1s, such as 168h".to_owned())
}
