//! etcdctl's global flags.

use std::time::Duration;

use clap::ArgAction;

use crate::{
    failure::Failure,
    go,
    output::{Format, Output, Style},
};

/// An effectively infinite timeout. It is finite so that adding it to an `Instant` can't overflow.
pub const NO_TIMEOUT: Duration = Duration::from_secs(365 * 24 * 3600);

/// The flags of every command.
#[derive(clap::Args, Clone, Debug)]
#[command(next_help_heading = "Global options")]
pub struct Globals {
    /// Endpoints of the cluster, separated by commas
    #[arg(
        long,
        global = true,
        hide = true,
        value_delimiter = ',',
        default_value = "127.0.0.1:2379",
        value_name = "LIST"
    )]
    pub endpoints: Vec<String>,

    /// Timeout for connecting to one endpoint; 0 means no limit
    #[arg(long, global = true, hide = true, default_value = "2s", value_name = "DURATION", value_parser = go::parse_duration)]
    pub dial_timeout: Duration,

    /// Timeout for short-running commands
    #[arg(long, global = true, hide = true, default_value = "5s", value_name = "DURATION", value_parser = go::parse_duration)]
    pub command_timeout: Duration,

    /// Time without traffic after which a keepalive ping is sent
    #[arg(long, global = true, hide = true, default_value = "2s", value_name = "DURATION", value_parser = go::parse_duration)]
    pub keepalive_time: Duration,

    /// Time to wait for the response to a keepalive ping before the connection is closed
    #[arg(long, global = true, hide = true, default_value = "6s", value_name = "DURATION", value_parser = go::parse_duration)]
    pub keepalive_timeout: Duration,

    /// Connect without TLS to endpoints without a scheme
    #[arg(long, global = true, hide = true, action = ArgAction::Set, default_value = "true", num_args = 0..=1,
          require_equals = true, default_missing_value = "true", value_name = "BOOL", value_parser = go::parse_bool)]
    pub insecure_transport: bool,

    /// Accept any server certificate; only for tests
    #[arg(long, global = true, hide = true)]
    pub insecure_skip_tls_verify: bool,

    /// Accept discovered endpoints without TLS
    #[arg(long, global = true, hide = true, action = ArgAction::Set, default_value = "true", num_args = 0..=1,
          require_equals = true, default_missing_value = "true", value_name = "BOOL", value_parser = go::parse_bool)]
    pub insecure_discovery: bool,

    /// Client certificate for mTLS
    #[arg(long, global = true, hide = true, value_name = "FILE")]
    pub cert: Option<String>,

    /// Private key of --cert
    #[arg(long, global = true, hide = true, value_name = "FILE")]
    pub key: Option<String>,

    /// CA certificates to verify the servers with
    #[arg(long, global = true, hide = true, value_name = "FILE")]
    pub cacert: Option<String>,

    /// User name, with an optional password; etcdctl prompts for a missing password
    #[arg(long, global = true, hide = true, default_value = "", value_name = "NAME[:PASSWORD]")]
    pub user: String,

    /// Password of --user
    #[arg(long, global = true, hide = true, default_value = "", value_name = "TEXT")]
    pub password: String,

    /// Token to authenticate with, instead of a user
    #[arg(long, global = true, hide = true, default_value = "", value_name = "TOKEN")]
    pub auth_jwt_token: String,

    /// Domain whose SRV records contain the endpoints
    #[arg(long, short = 'd', global = true, hide = true, default_value = "", value_name = "DOMAIN")]
    pub discovery_srv: String,

    /// Suffix of the SRV record's service name
    #[arg(long, global = true, hide = true, default_value = "", value_name = "NAME")]
    pub discovery_srv_name: String,

    /// Output format: simple, fields, json, protobuf or table
    #[arg(long, short = 'w', global = true, hide = true, default_value = "simple", value_name = "FORMAT")]
    pub write_out: String,

    /// Print IDs and byte strings in hexadecimal
    #[arg(long, global = true, hide = true)]
    pub hex: bool,

    /// Print the settings in use to standard error
    #[arg(long, global = true, hide = true)]
    pub debug: bool,

    /// Maximum size of a request in bytes; 0 means 2 MiB
    #[arg(long, global = true, hide = true, default_value = "0", value_name = "BYTES", value_parser = go::parse_flag_int)]
    pub max_request_bytes: i64,

    /// Maximum size of a response in bytes; 0 means 2 GiB
    #[arg(long, global = true, hide = true, default_value = "0", value_name = "BYTES", value_parser = go::parse_flag_int)]
    pub max_recv_bytes: i64,

    /// Whether the user has set `command_timeout`.
    #[arg(skip)]
    pub command_timeout_given: bool,
}

impl Default for Globals {
    /// Returns the flags' default values.
    fn default() -> Self {
        #[derive(clap::Parser)]
        struct Flags {
            #[command(flatten)]
            globals: Globals,
        }

        <Flags as clap::Parser>::parse_from(["etcdctl"]).globals
    }
}

impl Globals {
    /// Returns the printer selected by `--write-out` and `--hex`.
    pub fn output(&self) -> Result<Output, Failure> {
        let style = Style { hex: self.hex, value_only: false };
        Ok(Output { format: Format::parse(&self.write_out)?, style })
    }

    /// Returns the timeout for connecting.
    pub fn connect_timeout(&self) -> Duration {
        if self.dial_timeout.is_zero() { NO_TIMEOUT } else { self.dial_timeout }
    }

    /// Returns the endpoints without surrounding spaces. If the flag is empty, the list is empty.
    pub fn endpoint_list(&self) -> Vec<String> {
        match self.endpoints.as_slice() {
            [only] if only.is_empty() => Vec::new(),
            all => all.iter().map(|endpoint| endpoint.trim().to_owned()).collect(),
        }
    }
}
