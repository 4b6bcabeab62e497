//! Command lines of the proxies, with etcd's flags.

use std::convert::Infallible;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use quorate_config::flag::value;

#[derive(Debug, Subcommand)]
pub enum GatewayCommand {
    /// Starts the gateway
    Start(Gateway),
}

#[derive(Debug, Args)]
pub struct Gateway {
    /// Address to listen on
    #[arg(long, default_value = "127.0.0.1:23790", value_parser = parse_listen_addr, value_name = "HOST:PORT")]
    pub listen_addr: String,
    /// Comma-separated client endpoints of the members
    #[arg(long, value_delimiter = ',', default_value = "127.0.0.1:2379", value_name = "LIST")]
    pub endpoints: Vec<String>,
    /// DNS domain whose SRV records list the members; replaces --endpoints
    #[arg(long, value_name = "DOMAIN")]
    pub discovery_srv: Option<String>,
    /// Suffix of the service name in the SRV records
    #[arg(long, value_name = "NAME")]
    pub discovery_srv_name: Option<String>,
    /// Also use members that the SRV records list without TLS
    #[arg(long)]
    pub insecure_discovery: bool,
    /// CA bundle for verifying the members found through SRV records
    #[arg(long, value_name = "FILE")]
    pub trusted_ca_file: Option<PathBuf>,
    /// Delay before retrying a member after a failed connection
    #[arg(long, default_value = "1m0s", value_name = "DURATION", value_parser = parse_duration)]
    pub retry_delay: Duration,
}

#[derive(Debug, Subcommand)]
pub enum GrpcProxyCommand {
    /// Starts the proxy
    Start(Box<GrpcProxy>),
}

#[derive(Debug, Args)]
pub struct GrpcProxy {
    /// Address to listen on
    #[arg(long, default_value = "127.0.0.1:23790", value_name = "HOST:PORT")]
    pub listen_addr: String,
    /// DNS domain whose SRV records list the members; replaces --endpoints
    #[arg(long, value_name = "DOMAIN")]
    pub discovery_srv: Option<String>,
    /// Suffix of the service name in the SRV records
    #[arg(long, value_name = "NAME")]
    pub discovery_srv_name: Option<String>,
    /// Also use members that the SRV records list without TLS
    #[arg(long)]
    pub insecure_discovery: bool,
    /// Additional addresses that serve health and metrics, such as http://127.0.0.1:23791
    #[arg(long, value_delimiter = ',', value_name = "URLS")]
    pub metrics_addr: Vec<String>,
    /// Comma-separated client endpoints of the members
    #[arg(long, value_delimiter = ',', default_value = "127.0.0.1:2379", value_name = "LIST")]
    pub endpoints: Vec<String>,
    /// Interval for updating the endpoints from the cluster's member list; 0 means never
    #[arg(long, default_value = "0s", value_name = "DURATION", value_parser = parse_duration)]
    pub endpoints_auto_sync_interval: Duration,
    /// Address that this proxy advertises in member lists; if empty, clients see the cluster's members
    #[arg(long, default_value = "127.0.0.1:23790", value_name = "HOST:PORT")]
    pub advertise_client_url: String,
    /// Key prefix under which the proxies of a cluster register
    #[arg(long, default_value = "", value_name = "PREFIX")]
    pub resolver_prefix: String,
    /// TTL of this proxy's registration, in seconds
    #[arg(long, default_value_t = 0, value_name = "SECONDS")]
    pub resolver_ttl: i64,
    /// Prefix to add to every key in client requests
    #[arg(long, default_value = "", value_name = "PREFIX")]
    pub namespace: String,
    /// Has no effect
    #[arg(long)]
    pub enable_pprof: bool,
    /// Directory for generated certificates
    #[arg(long, default_value = "default.proxy", value_name = "DIR")]
    pub data_dir: PathBuf,
    /// Maximum size of a request to a member, in bytes
    #[arg(long, default_value_t = 1536 << 10, value_name = "BYTES")]
    pub max_send_bytes: usize,
    /// Maximum size of a member's response, in bytes
    #[arg(long, default_value_t = i32::MAX as usize, value_name = "BYTES")]
    pub max_recv_bytes: usize,
    /// Idle time before a keepalive ping to a member; 0 disables pings
    #[arg(long, default_value = "0s", value_name = "DURATION", value_parser = parse_duration)]
    pub dial_keepalive_time: Duration,
    /// Timeout for a keepalive ping to a member
    #[arg(long, default_value = "20s", value_name = "DURATION", value_parser = parse_duration)]
    pub dial_keepalive_timeout: Duration,
    /// Send keepalive pings to members even without active RPCs
    #[arg(long)]
    pub permit_without_stream: bool,

    /// Client certificate for connecting to members; must not have a common name (CN)
    #[arg(long, value_name = "FILE")]
    pub cert: Option<PathBuf>,
    /// Private key of --cert
    #[arg(long, value_name = "FILE")]
    pub key: Option<PathBuf>,
    /// CA bundle for verifying the members
    #[arg(long, value_name = "FILE")]
    pub cacert: Option<PathBuf>,
    /// Don't verify the members' certificates (for tests only)
    #[arg(long)]
    pub insecure_skip_tls_verify: bool,

    /// Server certificate; enables TLS for clients
    #[arg(long, value_name = "FILE")]
    pub cert_file: Option<PathBuf>,
    /// Private key of --cert-file
    #[arg(long, value_name = "FILE")]
    pub key_file: Option<PathBuf>,
    /// CA bundle for verifying clients; makes client certificates mandatory (mTLS)
    #[arg(long, value_name = "FILE")]
    pub trusted_ca_file: Option<PathBuf>,
    /// Generate a self-signed server certificate if --cert-file isn't given
    #[arg(long)]
    pub auto_tls: bool,
    /// Certificate revocation list (CRL) for client certificates
    #[arg(long, value_name = "FILE")]
    pub client_crl_file: Option<PathBuf>,
    /// Validity of a self-signed certificate, in years
    #[arg(long, default_value_t = 1, value_name = "YEARS")]
    pub self_signed_cert_validity: u32,
    /// Cipher suites for client connections, by IANA name
    #[arg(long, value_delimiter = ',', value_name = "LIST")]
    pub listen_cipher_suites: Vec<String>,
    /// Lowest TLS version for clients: TLS1.2 or TLS1.3
    #[arg(long, default_value = "TLS1.2", value_name = "VERSION")]
    pub tls_min_version: String,
    /// Highest TLS version for clients; if empty, the newest
    #[arg(long, default_value = "", value_name = "VERSION")]
    pub tls_max_version: String,

    /// Make all reads linearizable, so that clients never read older data after newer data
    #[arg(long)]
    pub experimental_serializable_ordering: bool,
    /// Has no effect, because this proxy has no cache
    #[arg(long, value_name = "PREFIX")]
    pub experimental_leasing_prefix: Option<String>,
    /// Log every RPC
    #[arg(long)]
    pub experimental_enable_grpc_logging: bool,
    /// Also log debug messages
    #[arg(long)]
    pub debug: bool,
    /// Maximum number of open streams per client connection
    #[arg(long, default_value_t = u32::MAX, value_name = "COUNT")]
    pub max_concurrent_streams: u32,
    /// Has no effect; clients may ping as often as they like
    #[arg(long, default_value = "5s", value_name = "DURATION", value_parser = parse_duration)]
    pub grpc_keepalive_min_time: Duration,
    /// Idle time before a keepalive ping to a client; 0 disables pings
    #[arg(long, default_value = "2h0m0s", value_name = "DURATION", value_parser = parse_duration)]
    pub grpc_keepalive_interval: Duration,
    /// Timeout for a keepalive ping to a client
    #[arg(long, default_value = "20s", value_name = "DURATION", value_parser = parse_duration)]
    pub grpc_keepalive_timeout: Duration,
}

/// Parses a listen address. As in Go, `:PORT` means all interfaces.
fn parse_listen_addr(text: &str) -> Result<String, Infallible> {
    Ok(if text.starts_with(':') { format!("0.0.0.0{text}") } else { text.to_owned() })
}

fn parse_duration(text: &str) -> Result<Duration, String> {
    value::duration(text).ok_or_else(|| "use a duration such as 1m or 500ms".to_owned())
}
