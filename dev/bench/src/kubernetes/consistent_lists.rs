//! Lists without a `resourceVersion`, which the API server serves from its cache once that has reached the store's
//! revision. Writes to any other resource put the cache behind.

use std::time::{Duration, Instant};

use clap::Args;
use hyper::Method;
use quorate_e2e::Error;
use quorate_e2e::binaries::{Flavour, tool};
use quorate_e2e::client::ctl::Ctl;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::kubernetes::ApiServer;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::json;
use tokio::time::sleep_until;

use crate::driver::counters::cpu_seconds;
use crate::driver::figures::costs;
use crate::report::statistics::percentile;
use crate::report::table::{FLAVOURS, Table, column, higher, lower};

const CONFIG_MAPS: &str = "/api/v1/namespaces/kube-system/configmaps";
const SECRETS: &str = "/api/v1/namespaces/kube-system/secrets";
const RANDOM_LISTS_PER_SECOND: u32 = 10;

/// Lists Secrets through kube-apiserver while a ConfigMap changes, and prints how long that takes.
#[derive(Args)]
pub struct Arguments {
    /// Duration of each measurement.
    #[arg(long, default_value_t = 20, value_parser = crate::amount::count::<u32>)]
    seconds: u32,
    /// Writes of the ConfigMap per second.
    #[arg(long, default_value_t = 200, value_parser = crate::amount::count::<u32>)]
    rate: u32,
}

pub async fn measure(arguments: &Arguments) -> Result<Vec<Table>, Error> {
    let version = Ctl::new(tool("kube-apiserver")?).run(&["--version"]).await?.success()?;
    let mut table = Table::new(format!(
        "Three members behind one kube-apiserver ({}), which has one of them or all as its endpoints. A client rewrites \
         a ConfigMap {} times a second. Another lists Secrets for {} s, first one list after another, and then \
         {RANDOM_LISTS_PER_SECOND} a second at random times.",
        version.trim(),
        arguments.rate,
        arguments.seconds
    ));
    for (group, endpoints) in [("one endpoint", 1), ("three endpoints", 3)] {
        for flavour in FLAVOURS {
            run(flavour, endpoints, arguments, group, &mut table).await?;
        }
    }
    Ok(vec![table])
}

async fn run(
    flavour: Flavour,
    endpoints: usize,
    arguments: &Arguments,
    group: &str,
    table: &mut Table,
) -> Result<(), Error> {
    let mut cluster = Cluster::builder(flavour, 3).start().await?;
    cluster.transfer_leadership(0).await?;
    let api = ApiServer::start(&cluster.endpoints()[..endpoints], cluster.dir(), "kube-apiserver", &[]).await?;
    let duration = Duration::from_secs(arguments.seconds.into());
    let measuring = async {
        let (started, mut lists) = (Instant::now(), 0);
        while started.elapsed() < duration {
            list_at(&api, Instant::now()).await?;
            lists += 1;
        }
        let rate = f64::from(lists) / started.elapsed().as_secs_f64();

        let mut cpu = || Ok::<_, Error>([cpu_seconds(api.pid())?, costs(&mut cluster)?.cpu_seconds]);
        let (before, started, mut random) = (cpu()?, Instant::now(), StdRng::seed_from_u64(0));
        let times = (0..RANDOM_LISTS_PER_SECOND * arguments.seconds).map(|_| duration.mul_f64(random.random()));
        let millis = futures::future::try_join_all(times.map(|time| list_at(&api, started + time))).await?;
        let (after, seconds) = (cpu()?, started.elapsed().as_secs_f64());
        let [api_server, members] = [0, 1].map(|at| 1000.0 * (after[at] - before[at]) / seconds);
        Ok([
            (higher("lists, one after another", "/s"), rate),
            (lower("at random times: mean", "ms"), millis.iter().sum::<f64>() / millis.len() as f64),
            (lower("at random times: p99", "ms"), percentile(&millis, 99)),
            (lower("at random times: the API server's CPU time", "ms/s"), api_server),
            (lower("at random times: the members' CPU time", "ms/s"), members),
        ])
    };
    let figures = tokio::select! {
        figures = measuring => figures,
        failed = rewrite(&api, arguments.rate) => failed.map(|never| match never {}),
    };
    table.record(group, column(flavour), figures?);
    Ok(())
}

/// Returns the latency in milliseconds.
async fn list_at(api: &ApiServer, time: Instant) -> Result<f64, Error> {
    if time > Instant::now() {
        sleep_until(time.into()).await;
    }
    let started = Instant::now();
    api.expect(Method::GET, SECRETS, None).await?;
    Ok(1000.0 * started.elapsed().as_secs_f64())
}

async fn rewrite(api: &ApiServer, rate: u32) -> Result<std::convert::Infallible, Error> {
    let object = |number: u64| json!({"metadata": {"name": "busy"}, "data": {"number": number.to_string()}});
    api.expect(Method::POST, CONFIG_MAPS, Some(&object(0))).await?;
    let (mut ticks, mut number) = (tokio::time::interval(Duration::from_secs(1) / rate), 0);
    loop {
        ticks.tick().await;
        number += 1;
        api.expect(Method::PUT, &format!("{CONFIG_MAPS}/busy"), Some(&object(number))).await?;
    }
}
