//! Ages clusters under [`churn`], and reports the [`curves`] that keep growing.
//!
//! All clusters run at once, so that an hour of aging takes an hour. Their latencies are therefore only good for trends.

mod churn;
mod curves;

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use futures::future::try_join_all;
use quorate_e2e::Error;
use quorate_e2e::binaries::Flavour;
use quorate_e2e::cluster::Cluster;

use self::churn::Churn;
use self::curves::Sample;
use crate::report::plot::Plot;
use crate::report::table::{FLAVOURS, Table};

const SAMPLES: u32 = 60;
/// In an hour, this is kube-apiserver's interval of 5 minutes.
const SAMPLES_PER_COMPACTION: u32 = 5;

/// Ages three members of each server under Kubernetes-like churn, and plots what they use over time.
#[derive(Args)]
pub struct Arguments {
    #[arg(long, default_value_t = 60, value_parser = crate::amount::count::<u32>)]
    minutes: u32,
    /// Writes per second. Each rate gets its own clusters.
    #[arg(long, value_delimiter = ',', default_value = "200,1", value_parser = crate::amount::count::<u16>)]
    rates: Vec<u16>,
    /// Directory for the plots, which are named soak-RATE.svg.
    #[arg(long, default_value = "bin")]
    plots: PathBuf,
}

pub async fn measure(arguments: &Arguments) -> Result<Vec<Table>, Error> {
    std::fs::create_dir_all(&arguments.plots).map_err(Error::io("creating the directory of --plots"))?;
    let interval = Duration::from_secs(60) * arguments.minutes / SAMPLES;
    let both = |rate: &u16| try_join_all(FLAVOURS.map(|flavour| age(flavour, *rate, interval)));
    let mut tables = Vec::new();
    for (rate, samples) in arguments.rates.iter().zip(try_join_all(arguments.rates.iter().map(both)).await?) {
        let (panels, file) = (curves::panels(&samples, interval), arguments.plots.join(format!("soak-{rate}.svg")));
        let table = curves::table(*rate, &samples);
        tables.push(Table { plot: Some(Plot { file, across: "minutes".into(), panels }), ..table });
    }
    Ok(tables)
}

async fn age(flavour: Flavour, rate: u16, interval: Duration) -> Result<Vec<Sample>, Error> {
    let mut cluster = Cluster::builder(flavour, 3).start().await?;
    let churn = Churn::fill(cluster.endpoints()).await?;
    let sampling = async {
        let mut samples = Vec::new();
        for _ in 0..SAMPLES {
            tokio::time::sleep(interval).await;
            samples.push(curves::sample(&mut cluster, &churn.take_outcomes(), interval)?);
        }
        Ok(samples)
    };
    tokio::select! {
        samples = sampling => samples,
        never = churn.run(rate, interval * SAMPLES_PER_COMPACTION) => match never {},
    }
}
