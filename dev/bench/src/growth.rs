//! Measures how costs grow with the number of keys, on one etcd member and one Quorate member.
//!
//! For each number of keys, both members start without data, are filled, and are measured in turns.

use std::iter::successors;
use std::path::PathBuf;
use std::time::Instant;

use clap::Args;
use etcd_client::{Client, TxnOp, WatchOptions};
use quorate_e2e::Error;
use quorate_e2e::cluster::Cluster;

use crate::driver::figures::{self, QUOTA};
use crate::driver::fill;
use crate::driver::pair::ClusterPair;
use crate::report::plot::{self, Panel, Plot};
use crate::report::table::{FLAVOURS, Row, Table, column, lower};

/// Smallest number of keys.
const MIN_KEYS: u64 = 10_000;
const VALUE_BYTES: usize = 256;
/// Number of keys that are overwritten before a watch or a compaction is measured.
const CHANGES: usize = 10_000;
/// Number of keys for each lease, and the leases' time to live.
const KEYS_PER_LEASE: u64 = 10;
const LEASE_SECONDS: i64 = 6 * 3600;

const CAPTION: &str = "One member, 64-byte keys, 256-byte values. A start lasts until the member is healthy. A \
    snapshot is `etcdctl snapshot save`. A compaction removes one old version of 10,000 keys, and a watch replays as \
    many events. Lease checks are the idle CPU time with a lease per ten keys. Memory is resident: per key after \
    loading, and at rest after a restart, with the leases. The keys arrive in transactions of 128, after which etcd \
    needs more memory than after single puts.";

/// Fills one member of each server with 10,000 keys and more, and shows in a table and a plot which costs grow.
#[derive(Args)]
pub struct Arguments {
    /// Largest number of keys. Sizes start at 10,000 and grow tenfold.
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u64).range(MIN_KEYS..))]
    keys: u64,
    /// Number of times that each call is measured. Table and plot show medians.
    #[arg(long, default_value_t = 3, value_parser = crate::amount::count::<usize>)]
    rounds: usize,
    /// File for the plot, as SVG.
    #[arg(long, default_value = "bin/growth.svg")]
    plot: PathBuf,
}

pub async fn measure(arguments: &Arguments) -> Result<Vec<Table>, Error> {
    let (mut table, mut panels) = (Table::new(CAPTION), Vec::new());
    for keys in key_counts(arguments.keys) {
        eprintln!("{keys} keys:");
        for row in measure_size(keys, arguments.rounds).await? {
            add_points(&mut panels, keys, &row);
            table.add(Row { group: row.what, what: format!("{} keys", plot::short(keys as f64)), ..row });
        }
    }
    table.plot = Some(Plot { file: arguments.plot.clone(), across: "keys".into(), panels });
    Ok(vec![table])
}

/// Returns the numbers of keys that are measured.
fn key_counts(max: u64) -> impl Iterator<Item = u64> {
    successors(Some(MIN_KEYS), |keys| keys.checked_mul(10)).take_while(move |keys| *keys <= max)
}

/// Adds each server's median at this key count to the row's plot panel.
fn add_points(panels: &mut Vec<Panel>, keys: u64, row: &Row) {
    let known = panels.iter().position(|panel| panel.title == row.what);
    let at = known.unwrap_or_else(|| {
        panels.push(Panel { title: row.what.clone(), unit: row.unit.clone(), curves: [Vec::new(), Vec::new()] });
        panels.len() - 1
    });
    for (curve, flavour) in panels[at].curves.iter_mut().zip(FLAVOURS) {
        curve.push((keys as f64, row.median(column(flavour))));
    }
}

async fn measure_size(keys: u64, rounds: usize) -> Result<Vec<Row>, Error> {
    let mut pair = ClusterPair::start(1, QUOTA, rounds).await?;
    pair.once(lower("filling", "s"), async |cluster| fill_with(cluster, keys).await).await?;
    let memory = pair
        .once(lower("memory per key", "bytes"), async |cluster| {
            Ok(figures::costs(cluster)?.rss_bytes as f64 / keys as f64)
        })
        .await?;
    let count =
        pair.rounds(lower("a count", "ms"), async |cluster| Ok(1000.0 * figures::count(cluster, keys).await?)).await?;
    let watch = pair.rounds(lower("a watch", "ms"), async |cluster| watch(cluster, keys).await).await?;
    let compaction = pair.rounds(lower("a compaction", "ms"), async |cluster| compaction(cluster, keys).await).await?;
    let snapshot = pair
        .rounds(lower("a snapshot", "ms"), async |cluster| Ok(1000.0 * figures::save_snapshot(cluster).await?))
        .await?;
    let start =
        pair.rounds(lower("a start", "ms"), async |cluster| Ok(1000.0 * figures::restart(cluster).await?)).await?;
    pair.once(lower("granting leases", "s"), async |cluster| grant(cluster, keys / KEYS_PER_LEASE).await).await?;
    let checks = pair.once(lower("lease checks", "ms/s"), async |cluster| figures::idle_cpu(cluster).await).await?;
    let resting = pair.once(lower("memory at rest", "MiB"), async |cluster| figures::resident_mib(cluster)).await?;
    Ok(vec![start, snapshot, compaction, checks, watch, count, memory, resting])
}

/// Returns a 64-byte key in the style of Kubernetes.
fn key(number: usize) -> String {
    let random = (number as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 16;
    format!("/registry/pods/namespace-{:04}/deployment-{number:010}-{random:012x}", number / 10_000)
}

async fn fill_with(cluster: &mut Cluster, keys: u64) -> Result<f64, Error> {
    let start = Instant::now();
    let put = |number| TxnOp::put(key(number), fill::random(VALUE_BYTES), None);
    fill::put_small(&cluster.client().await?, keys as usize, put).await?;
    Ok(start.elapsed().as_secs_f64())
}

/// Changes [`CHANGES`] keys, which are spread evenly over all keys. Returns the revisions before and after.
async fn change(client: &mut Client, keys: u64) -> Result<(i64, i64), Error> {
    let before = revision(client).await?;
    let step = keys as usize / CHANGES;
    fill::put_small(client, CHANGES, |number| TxnOp::put(key(number * step), "changed", None)).await?;
    Ok((before, revision(client).await?))
}

async fn revision(client: &mut Client) -> Result<i64, Error> {
    let status = client.status().await.map_err(Error::client("status"))?;
    Ok(status.header().map_or(0, |header| header.revision()))
}

/// Overwrites keys, and returns the milliseconds that a new watch needs to replay the events.
async fn watch(cluster: &mut Cluster, keys: u64) -> Result<f64, Error> {
    let mut client = cluster.client().await?;
    let (before, after) = change(&mut client, keys).await?;
    let start = Instant::now();
    let options = WatchOptions::new().with_prefix().with_start_revision(before + 1);
    let mut stream = client.watch("/registry/", Some(options)).await.map_err(Error::client("a watch"))?;
    let mut received = 0;
    while received < CHANGES {
        let response = stream.message().await.map_err(Error::client("the events of a watch"))?;
        let response = response.filter(|response| !response.canceled()).ok_or_else(|| Error::Unexpected {
            what: "a watch ended".into(),
            detail: format!("after {received} of {CHANGES} events"),
        })?;
        received += response.events().len();
    }
    let elapsed = 1000.0 * start.elapsed().as_secs_f64();
    // Compact, so that the next measurement starts without old revisions.
    figures::compact(&cluster.members()[0].endpoint(), after).await?;
    Ok(elapsed)
}

/// Changes keys and returns the milliseconds in which a compaction removes their old versions.
async fn compaction(cluster: &mut Cluster, keys: u64) -> Result<f64, Error> {
    let (_, after) = change(&mut cluster.client().await?, keys).await?;
    let start = Instant::now();
    figures::compact(&cluster.members()[0].endpoint(), after).await?;
    Ok(1000.0 * start.elapsed().as_secs_f64())
}

async fn grant(cluster: &mut Cluster, leases: u64) -> Result<f64, Error> {
    let clients = fill::connections(&cluster.members()[0].endpoint()).await?;
    let start = Instant::now();
    fill::grant(&clients, 1..leases as i64 + 1, LEASE_SECONDS).await?;
    Ok(start.elapsed().as_secs_f64())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn curves_have_point_per_key_count() {
        let mut panels = Vec::new();
        for keys in key_counts(100_000) {
            let mut row = Row::new(lower("a start", "ms"));
            row.extend(column(FLAVOURS[0]), [keys as f64 / 1e4]);
            row.extend(column(FLAVOURS[1]), [1.0, 2.0, 9.0]);
            add_points(&mut panels, keys, &row);
        }
        assert_eq!(panels.len(), 1);
        assert_eq!(panels[0].curves, [[(1e4, 1.0), (1e5, 10.0)], [(1e4, 2.0), (1e5, 2.0)]]);
    }

    #[test]
    fn keys_have_64_bytes_and_are_in_order() {
        let keys = [0, 9_999, 10_000, 9_999_999].map(key);
        assert!(keys.iter().all(|key| key.len() == 64), "{keys:?}");
        assert!(keys.is_sorted());
    }
}
