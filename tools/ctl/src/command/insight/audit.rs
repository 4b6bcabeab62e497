//! `etcdctl audit`

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use std::time::Duration;

use bytes::Bytes;
use jiff::Timestamp;
use quorate_client::failure::Failure;
use quorate_client::output::audit::{KINDS, notes};
use quorate_format::go_value;
use quorate_proto::insight::AuditRequest;

use crate::command::Setup;

/// Added to `--command-timeout`, so that one hung member doesn't fail the search of the others.
const SEARCH_TIME: Duration = Duration::from_secs(5);

/// Shows who deleted or changed what, and when, on all members
#[derive(clap::Args, Clone, Debug)]
#[command(override_usage = "etcdctl audit [OPTIONS] [PREFIX]")]
pub(crate) struct Audit {
    /// Show only these kinds: read, write, delete, watch, lease, renewal, login, admin, maintenance, status
    #[arg(long, value_delimiter = ',')]
    kind: Vec<String>,
    /// Show only requests of this user or certificate CN
    #[arg(long)]
    by_user: Option<String>,
    /// Show only requests newer than a duration (1h, 7d) or a time (2026-01-02T15:04:05Z)
    #[arg(long)]
    since: Option<String>,
    /// Maximum number of requests, up to 10000
    #[arg(long, default_value_t = 50)]
    limit: u32,
    /// Accepted as in `get`; the argument is always a prefix
    #[arg(long = "prefix")]
    _is_prefix: bool,
    #[arg(hide = true)]
    args: Vec<OsString>,
}

impl Audit {
    pub(crate) async fn run(self, setup: Setup) -> Result<(), Failure> {
        let request = self.request()?;
        let (session, mut client) = setup.open().await?;
        let response = client.call_until(request, client.deadline() + SEARCH_TIME).await?;
        session.output.print(&response)?;
        if response.more {
            eprintln!("Older requests match too. Raise --limit, or narrow the search by prefix, --kind or --by-user.");
        } else if response.records.is_empty() {
            eprintln!("No request that you may see matches.");
        }
        for note in notes(&response) {
            eprintln!("{note}");
        }
        Ok(())
    }

    fn request(&self) -> Result<AuditRequest, Failure> {
        let prefix = match self.args.as_slice() {
            [] => Bytes::new(),
            [prefix] => Bytes::copy_from_slice(prefix.as_bytes()),
            _ => return Err(Failure::bad_args("audit command takes at most one argument, a prefix")),
        };
        if let Some(kind) = self.kind.iter().find(|kind| !KINDS.contains(&kind.as_str())) {
            return Err(Failure::bad_args(format!("unknown --kind {kind:?}: use {}", KINDS.join(", "))));
        }
        if !(1..=10_000).contains(&self.limit) {
            return Err(Failure::bad_args("--limit must be from 1 to 10000"));
        }
        let since = self.since.as_deref().map(|text| parse_since(text, Timestamp::now())).transpose()?;
        Ok(AuditRequest {
            prefix,
            user: self.by_user.clone().unwrap_or_default(),
            kinds: self.kind.clone(),
            since_unix_ms: since.map_or(0, Timestamp::as_millisecond),
            limit: self.limit,
            ..Default::default()
        })
    }
}

fn parse_since(text: &str, now: Timestamp) -> Result<Timestamp, Failure> {
    let time = parse_age(text).map_or_else(|| text.parse(), |age| now.checked_sub(age));
    time.ok().filter(|time| *time <= now).ok_or_else(|| {
        Failure::bad_args(format!(
            "invalid --since {text:?}: use a duration such as 30m or 7d, or a past time such as 2026-01-02T15:04:05Z"
        ))
    })
}

/// Parses a Go duration that may start with whole days, as in `1d12h`.
fn parse_age(text: &str) -> Option<Duration> {
    let Some((days, rest)) = text.split_once('d') else { return go_value::duration(text) };
    let hours = days.parse::<u32>().ok()?.checked_mul(24)?;
    go_value::duration(&format!("{hours}h{rest}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn since_is_a_duration_or_a_past_time() {
        let since = |text| parse_since(text, Timestamp::from_second(7200).unwrap()).ok().map(Timestamp::as_second);
        assert_eq!(["90m", "1970-01-01T01:30:00+01:00"].map(since), [Some(1800); 2]);
        assert_eq!(["", "5", "-1h", "1970-01-01T00:30:00", "1971-01-01T00:00:00Z"].map(since), [None; 5]);
        assert_eq!(["1d", "1d2h", "-1d", "d"].map(since), [Some(-79_200), Some(-86_400), None, None]);
    }

    #[test]
    fn client_and_server_know_the_same_kinds() {
        assert_eq!(KINDS, quorate_config::AuditLog::KINDS);
    }
}
