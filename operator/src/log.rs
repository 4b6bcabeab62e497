//! Logging to stderr, with passwords in URLs redacted.

use clap::ValueEnum;
use quorate_format::secret::Lines;
use tracing_subscriber::EnvFilter;

/// Minimum log level.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Level {
    Error,
    Warn,
    Info,
    Debug,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// One JSON object per line.
    Json,
    /// Human-readable lines.
    Text,
}

impl Level {
    /// Returns the `EnvFilter` directives. Dependencies stay at info, because their debug output is per-connection
    /// noise.
    fn directives(self) -> &'static str {
        match self {
            Self::Error => "error",
            Self::Warn => "warn",
            Self::Info => "info",
            Self::Debug => "info,quorate_operator=debug",
        }
    }
}

/// Installs the global tracing subscriber. Panics if called twice.
pub fn init(level: Level, format: Format) {
    let filter = EnvFilter::new(level.directives());
    let log = tracing_subscriber::fmt().with_env_filter(filter).with_writer(|| Lines(std::io::stderr()));
    match format {
        Format::Json => log.json().flatten_event(true).init(),
        Format::Text => log.with_ansi(false).with_target(false).init(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_level_has_valid_filter_directives() {
        for level in Level::value_variants() {
            assert!(EnvFilter::try_new(level.directives()).is_ok(), "{level:?}");
        }
    }
}
