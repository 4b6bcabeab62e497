//! Log messages about the configuration. They are deferred until logging is initialized, which itself depends on the
//! configuration.

use quorate_format::secret;

use super::flag::table::{self, Effect};

/// A deferred log message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Notice {
    /// A configuration file was read. It replaces all flags and variables.
    FileLoaded {
        path: String,
    },
    /// The configuration file has no settings. This may be a mistake, because a failed export leaves an empty file.
    FileEmpty {
        path: String,
    },
    /// The configuration file has an unknown key.
    FileKeyIgnored {
        key: String,
    },
    /// YAML parsed an unquoted value as an anchor or a comment, which left its key empty.
    FileValueLost {
        line: usize,
    },
    EnvUsed {
        name: String,
        value: String,
    },
    EnvUnknown {
        text: String,
    },
    /// `ETCD_VERSION` is set. Container images set it to the release that they contain, so it doesn't mean the flag
    /// `--version`.
    EnvVersionDropped {
        value: String,
    },
    /// An old flag without any effect was ignored.
    Ignored {
        flag: String,
    },
    /// The value of a removed flag was used for its successor.
    Renamed {
        flag: String,
        successor: String,
    },
    /// A removed flag was ignored because its successor is set too.
    Shadowed {
        flag: String,
        successor: String,
    },
    /// A flag or gate is known but has no effect in this server.
    NoEffect {
        flag: String,
        reason: &'static str,
    },
    DefaultName {
        name: String,
    },
    DefaultDataDir {
        path: String,
    },
    /// Existing data was found in the directory that etcd derives from a numeric `name`, such as `1.1.etcd` for `1.10`.
    CoercedDataDir {
        path: String,
        default: String,
    },
    /// The data directory is empty, but another one nearby has data.
    DataElsewhere {
        path: String,
    },
    DefaultHost {
        host: String,
    },
    /// A value was out of bounds and was replaced.
    Replaced {
        flag: &'static str,
        given: String,
        used: String,
    },
    /// gRPC and HTTP share a listener.
    SharedPort,
    /// `--max-request-bytes` is larger than etcd recommends.
    LargeRequests {
        bytes: u64,
        recommended: u64,
    },
    /// `--quota-backend-bytes` is larger than etcd recommends.
    LargeQuota {
        bytes: u64,
        recommended: u64,
    },
    QuotaDisabled {
        bytes: i64,
    },
}

/// Suffix of etcd's warning for flags that were renamed in 3.6.
const DECOMMISSIONED: &str = " in 3.6 and will be decommissioned in 3.7";

/// Logs that a flag was renamed, with the wording of etcd 3.6.
fn log_renamed(flag: &str, successor: &str) {
    let end = if flag.starts_with("experimental-") { DECOMMISSIONED } else { "" };
    let value = if successor.starts_with("feature-gates=") { "=true" } else { "" };
    let note = "flag has a new name; please use the successor";
    tracing::warn!(flag, successor, note, "--{flag} is deprecated{end}. Use '--{successor}{value}' instead.");
}

/// Logs that a flag has no effect.
fn log_without_effect(flag: &str, reason: &str) {
    let note = "flag has no effect in this server";
    match table::find(flag).map(|flag| flag.effect) {
        Some(Effect::Deprecated { warning, .. }) => tracing::warn!(flag, reason, note, "{warning}"),
        _ => tracing::warn!(flag, reason, "{note}"),
    }
}

fn log_data_elsewhere(path: &str) {
    tracing::warn!(path, "starting with an empty data directory, although another one has data; check --data-dir");
}

fn log_lost_value(line: usize) {
    tracing::warn!(
        line,
        "a key of the configuration file has its default, because YAML ignores a value that begins with & or #: put it \
         in quotes"
    );
}

impl Notice {
    pub fn log(&self) {
        match self {
            Self::FileLoaded { path } => tracing::info!(
                path,
                "loaded server configuration, other configuration command line flags and environment variables will be \
                 ignored if provided"
            ),
            Self::FileEmpty { path } => {
                tracing::warn!(path, "the configuration file has no settings, so all of them have their defaults")
            }
            Self::FileKeyIgnored { key } => tracing::warn!(key, "ignored an unknown key of the configuration file"),
            Self::FileValueLost { line } => log_lost_value(*line),
            Self::EnvUsed { name, value } => tracing::info!(
                "variable-name" = name,
                "variable-value" = secret::setting(name, value),
                "recognized and used environment variable"
            ),
            Self::EnvUnknown { text } => {
                let (name, value) = text.split_once('=').unwrap_or((text, ""));
                let text = format!("{name}={}", secret::setting(name, value));
                tracing::warn!("environment-variable" = text, "unrecognized environment variable")
            }
            Self::EnvVersionDropped { value } => {
                tracing::warn!(key = "ETCD_VERSION", value, "cannot set special environment variable")
            }
            Self::Ignored { flag } => {
                let note = "flag is no longer supported, so it was ignored";
                tracing::warn!("flag-name" = flag, note, "flag is no longer supported - ignoring")
            }
            Self::Renamed { flag, successor } => log_renamed(flag, successor),
            Self::Shadowed { flag, successor } => {
                tracing::warn!(flag, successor, "flag was ignored because its successor is set too")
            }
            Self::NoEffect { flag, reason } => log_without_effect(flag, reason),
            Self::DefaultName { name } => tracing::warn!(
                name,
                note = "members should not share the default name; please set a value for --name",
                "it isn't recommended to use default name, please set a value for --name. Note that etcd might run \
                 into issue when multiple members have the same default name"
            ),
            Self::DefaultDataDir { path } => {
                tracing::warn!("data-dir" = path, "'data-dir' was empty; using default")
            }
            Self::CoercedDataDir { path, default } => tracing::warn!(
                "data-dir" = path,
                "default-data-dir" = default,
                "'data-dir' was empty; using the directory with this member's data, which is named after 'name' as a \
                 number. Rename it to the default, or set 'data-dir'"
            ),
            Self::DataElsewhere { path } => log_data_elsewhere(path),
            Self::DefaultHost { host } => tracing::info!(host, "detected default host for advertise"),
            Self::Replaced { flag, given, used } => {
                tracing::warn!(flag, given, used, "flag value is out of range; using a fallback")
            }
            Self::SharedPort => {
                tracing::warn!("Running http and grpc server on single port. This is not recommended for production.")
            }
            Self::LargeRequests { bytes, recommended } => tracing::warn!(
                "max-request-bytes" = bytes,
                "recommended-request-bytes" = recommended,
                "exceeded recommended request limit"
            ),
            Self::LargeQuota { bytes, recommended } => tracing::warn!(
                "quota-size-bytes" = bytes,
                "quota-maximum-size-bytes" = recommended,
                "quota exceeds the maximum value"
            ),
            Self::QuotaDisabled { bytes } => {
                tracing::info!("quota-size-bytes" = bytes, "disabled backend quota")
            }
        }
    }
}
