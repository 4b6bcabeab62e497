//! `etcdctl check`

mod datascale;
mod load;
mod perf;

use std::time::Duration;

use bytes::Bytes;
use quorate_client::failure::{ExitKind, Failure};
use quorate_client::globals::Globals;
use quorate_client::key_range::KeyRange;
use quorate_client::output::write_line;
use quorate_client::{Client, Error, go};
use quorate_proto::etcdserverpb::{CompactionRequest, DefragmentRequest, DeleteRangeRequest, RangeRequest};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::Setup;

/// Timeout for each deletion, compaction and defragmentation.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(clap::Subcommand, Clone, Debug)]
pub(super) enum Check {
    Perf(perf::Perf),
    Datascale(datascale::Datascale),
}

impl Check {
    /// Runs the check. The first Ctrl-C stops the load and starts the cleanup; the second exits at once.
    pub(super) async fn run(self, setup: Setup) -> Result<(), Failure> {
        let interrupted = Notify::new();
        let check = async {
            match self {
                Check::Perf(perf) => perf.run(setup, &interrupted).await,
                Check::Datascale(datascale) => datascale.run(setup, &interrupted).await,
            }
        };
        tokio::select! {
            result = check => result,
            failure = second_interrupt(&interrupted) => Err(failure),
        }
    }
}

async fn second_interrupt(interrupted: &Notify) -> Failure {
    for _ in 0..2 {
        if let Err(error) = tokio::signal::ctrl_c().await {
            return Failure::error(format!("could not wait for signals: {error}"));
        }
        interrupted.notify_one();
    }
    Failure::silent(ExitKind::Error)
}

/// The value of `--load`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Workload {
    Small,
    Medium,
    Large,
    ExtraLarge,
}

impl Workload {
    fn parse(name: &str) -> Result<Self, Failure> {
        match name {
            "s" | "small" => Ok(Self::Small),
            "m" | "medium" => Ok(Self::Medium),
            "l" | "large" => Ok(Self::Large),
            "xl" | "xLarge" => Ok(Self::ExtraLarge),
            _ => Err(Failure::new(ExitKind::BadFeature, format!("unknown load option {name}"))),
        }
    }
}

/// Options for cleaning up the storage after the check.
#[derive(clap::Args, Clone, Copy, Debug)]
struct Cleanup {
    /// Compact storage with last revision after test is finished
    #[arg(long)]
    auto_compact: bool,
    /// Defragment storage after test is finished
    #[arg(long)]
    auto_defrag: bool,
}

impl Cleanup {
    async fn compact(self, client: &mut Client, revision: i64) -> Result<(), Failure> {
        if !self.auto_compact {
            return Ok(());
        }
        write_line(&format!("Compacting with revision {revision}"))?;
        let request = CompactionRequest { revision, physical: true };
        client.call_until(request, Instant::now() + CLEANUP_TIMEOUT).await?;
        write_line(&format!("Compacted with revision {revision}"))
    }

    async fn defragment(self, globals: &Globals) -> Result<(), Failure> {
        if !self.auto_defrag {
            return Ok(());
        }
        for endpoint in globals.endpoint_list() {
            let name = go::quote(endpoint.as_bytes());
            write_line(&format!("Defragmenting {name}"))?;
            let mut client = Client::open_endpoints(globals, &[endpoint]).await?;
            client.call_until(DefragmentRequest {}, Instant::now() + CLEANUP_TIMEOUT).await?;
            write_line(&format!("Defragmented {name}"))?;
        }
        Ok(())
    }
}

fn prefix_range(prefix: &str) -> KeyRange {
    KeyRange::with_prefix(Bytes::copy_from_slice(prefix.as_bytes()))
}

async fn has_keys(client: &mut Client, prefix: &str, deadline: Instant) -> Result<bool, Error> {
    let KeyRange { key, range_end } = prefix_range(prefix);
    let request = RangeRequest { key, range_end, limit: 1, ..RangeRequest::default() };
    Ok(!client.call_until(request, deadline).await?.kvs.is_empty())
}

/// Deletes all keys with the prefix. Returns the revision of the deletion.
async fn delete_all(client: &mut Client, prefix: &str, deadline: Instant) -> Result<i64, Error> {
    let KeyRange { key, range_end } = prefix_range(prefix);
    let response = client.call_until(DeleteRangeRequest { key, range_end, prev_kv: false }, deadline).await?;
    Ok(response.header.unwrap_or_default().revision)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn load_flag_accepts_short_and_long_names() {
        assert_eq!(Workload::parse("xLarge").unwrap(), Workload::parse("xl").unwrap());
        assert_eq!(Workload::parse("xlarge").unwrap_err().message(), "unknown load option xlarge");
    }
}
