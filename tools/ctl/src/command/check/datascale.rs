//! `etcdctl check datascale`

use std::time::Duration;

use indicatif::ProgressBar;
use quorate_client::failure::{ExitKind, Failure};
use quorate_client::globals::Globals;
use quorate_client::output::write_line;
use quorate_client::{self as client, go};
use tokio::sync::{Notify, mpsc};
use tokio::time::Instant;

use super::load::{self, PutSpec};
use super::{Cleanup, Setup, Workload, delete_all, has_keys};

const KEY_BYTES: usize = 512;
const VALUE_BYTES: usize = 512;
const METRIC: &str = "process_resident_memory_bytes";
/// Effectively no timeout: a large workload can take arbitrarily long.
const UNBOUNDED_TIMEOUT: Duration = Duration::from_secs(365 * 86_400);

/// Check the memory usage of holding data for different workloads on a given server endpoint
///
/// If several endpoints are given, the memory of the first is measured.
#[derive(clap::Args, Clone, Debug)]
pub(in crate::command) struct Datascale {
    /// Workload, which sets the number of clients and writes: s(small), m(medium), l(large) or xl(xLarge)
    #[arg(long, default_value = "s", value_name = "LOAD")]
    load: String,
    /// The prefix for writing the datascale check's keys
    #[arg(long, default_value = "/etcdctl-check-datascale/", value_name = "PREFIX")]
    prefix: String,
    #[command(flatten)]
    cleanup: Cleanup,
}

impl Workload {
    /// Returns the number of puts, and the number of clients.
    fn datascale(self) -> (u64, usize) {
        match self {
            Self::Small => (10_000, 50),
            Self::Medium => (100_000, 200),
            Self::Large => (1_000_000, 500),
            Self::ExtraLarge => (3_000_000, 1000),
        }
    }
}

impl Datascale {
    pub(super) async fn run(self, setup: Setup, interrupted: &Notify) -> Result<(), Failure> {
        let Self { load, prefix, cleanup } = &self;
        let (puts, client_count) = Workload::parse(load)?.datascale();
        let (session, mut client) = setup.open().await?;
        let clients = load::open_clients(&session.globals, client_count).await?;
        if has_keys(&mut client, prefix, Instant::now() + UNBOUNDED_TIMEOUT).await? {
            let quoted = go::quote(prefix.as_bytes());
            let text = format!("prefix {quoted} has keys. Delete with etcdctl del --prefix {prefix} first");
            return Err(Failure::new(ExitKind::InvalidInput, text));
        }
        let before = resident_bytes(&session.globals, "before").await?;
        write_line(&format!(
            "Start data scale check for work load [{puts} key-value pairs, {} bytes per key-value, {client_count} \
             concurrent clients].",
            KEY_BYTES + VALUE_BYTES
        ))?;
        let spec = PutSpec { prefix, key_bytes: KEY_BYTES, value_bytes: VALUE_BYTES };
        let bar = ProgressBar::new(puts);
        let supply = async |permits: mpsc::Sender<()>| {
            let all = async {
                for _ in 0..puts {
                    if permits.send(()).await.is_err() {
                        return;
                    }
                }
            };
            tokio::select! {
                () = all => {}
                () = interrupted.notified() => {}
            }
        };
        let stats = load::run(clients, spec, supply, &bar).await;
        bar.finish_and_clear();
        let after = resident_bytes(&session.globals, "after").await;
        let revision = delete_all(&mut client, prefix, Instant::now() + UNBOUNDED_TIMEOUT).await?;
        let after = after?;
        cleanup.compact(&mut client, revision).await?;
        cleanup.defragment(&session.globals).await?;
        if !stats.errors.is_empty() {
            write_line("FAIL: too many errors")?;
            for (error, count) in &stats.errors {
                write_line(&format!("FAIL: ERROR({error}) -> {count}"))?;
            }
            return Err(Failure::silent(ExitKind::Error));
        }
        let used_mib = (after - before) / (1024.0 * 1024.0);
        write_line(&format!("PASS: Approximate system memory used : {used_mib:.2} MB."))
    }
}

/// Returns the resident memory of the first endpoint's process.
async fn resident_bytes(globals: &Globals, when: &str) -> Result<f64, Failure> {
    let endpoint = globals.endpoint_list().into_iter().next().unwrap_or_default();
    let bytes = match client::scrape_metrics(globals, &endpoint).await {
        Ok(metrics) => parse_resident_bytes(&metrics),
        Err(error) => Err(format!("fetch error: {error}")),
    };
    match bytes {
        Ok(bytes) if bytes != 0.0 => return Ok(bytes),
        Ok(_) => {}
        Err(reason) => write_line(&reason)?,
    }
    write_line(&format!("FAIL: Could not read {METRIC} {when} the put operations."))?;
    Err(Failure::silent(ExitKind::Error))
}

fn parse_resident_bytes(metrics: &str) -> Result<f64, String> {
    let value = metrics.lines().find_map(|line| line.strip_prefix(METRIC)).map(str::trim).unwrap_or_default();
    if value.is_empty() {
        return Err(format!("could not find: {METRIC}"));
    }
    value.parse().map_err(|error| format!("parse error: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resident_memory_is_parsed_from_metrics() {
        let metrics = "# HELP process_resident_memory_bytes Resident\nprocess_resident_memory_bytes 2.5e+07\n";
        assert_eq!(parse_resident_bytes(metrics), Ok(2.5e7));
        assert_eq!(parse_resident_bytes("x 1\n").unwrap_err(), "could not find: process_resident_memory_bytes");
        assert!(parse_resident_bytes("process_resident_memory_bytes x\n").unwrap_err().starts_with("parse error"));
    }
}
