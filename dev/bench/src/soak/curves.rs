//! What a soak measures, and whether it levels off.

use std::fs;
use std::time::Duration;

use quorate_e2e::Error;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::resource_usage::ResourceUsage;

use super::churn::Outcomes;
use crate::driver::figures::allocated_bytes;
use crate::report::plot::Panel;
use crate::report::statistics::{median, percentile};
use crate::report::table::{COUNT, FLAVOURS, Metric, Table, column, higher, label, lower};

const MIB: f64 = (1 << 20) as f64;
/// Linear growth from zero adds 40% in the last quarter.
const MIN_GROWTH_PER_QUARTER: f64 = 1.03;

const CURVES: [Metric; 8] = [
    lower("anonymous memory", "MiB"),
    lower("disk", "MiB"),
    lower("files", COUNT),
    lower("descriptors", COUNT),
    lower("threads", COUNT),
    lower("p99 of writes", "ms"),
    higher("writes", "/s"),
    lower("failed requests", COUNT),
];

pub type Sample = [f64; CURVES.len()];

/// Takes the maximum of the members.
pub fn sample(cluster: &mut Cluster, outcomes: &Outcomes, interval: Duration) -> Result<Sample, Error> {
    let mut largest = Sample::default();
    for at in 0..cluster.members().len() {
        let pid = cluster.member(at).running()?.pid();
        let (usage, files) = (ResourceUsage::from_pid(pid)?, allocated_bytes(&cluster.member(at).data_dir())?);
        let descriptors =
            fs::read_dir(format!("/proc/{}/fd", pid.as_raw_nonzero())).map_err(Error::io("listing descriptors"))?;
        let values = [
            usage.anonymous_bytes as f64 / MIB,
            files.iter().sum::<u64>() as f64 / MIB,
            files.len() as f64,
            descriptors.count() as f64,
            usage.threads as f64,
            percentile(&outcomes.write_ms, 99),
            outcomes.write_ms.len() as f64 / interval.as_secs_f64(),
            outcomes.errors as f64,
        ];
        largest = std::array::from_fn(|curve| largest[curve].max(values[curve]));
    }
    Ok(largest)
}

/// `samples` has those of etcd, and then those of Quorate.
pub fn panels(samples: &[Vec<Sample>], interval: Duration) -> Vec<Panel> {
    let minutes = (1..).map(|number| (interval * number).as_secs_f64() / 60.0);
    let points =
        |server: usize, curve: usize| minutes.clone().zip(samples[server].iter().map(|sample| sample[curve])).collect();
    let panel = |(curve, metric): (usize, Metric)| Panel {
        title: metric.what.into(),
        unit: if metric.unit == COUNT { "count" } else { metric.unit }.into(),
        curves: [0, 1].map(|server| points(server, curve)),
    };
    CURVES.into_iter().enumerate().map(panel).collect()
}

/// Returns the samples of the last quarter. The caption names the curves that keep growing.
pub fn table(rate: u16, samples: &[Vec<Sample>]) -> Table {
    let (mut table, mut growing) = (Table::default(), Vec::new());
    for (curve, metric) in CURVES.into_iter().enumerate() {
        for (server, samples) in FLAVOURS.map(column).into_iter().zip(samples) {
            let values: Vec<f64> = samples.iter().map(|sample| sample[curve]).collect();
            let last = quarters(&values).last().unwrap_or_default();
            table.row(&format!("{rate} writes/s"), metric).extend(server, last.iter().copied());
            growing.extend(keeps_growing(&values).then(|| label(server, metric.what)));
        }
    }
    let growing = if growing.is_empty() { "none".to_owned() } else { format!("**{}**", growing.join(", ")) };
    table.caption = format!(
        "The largest of three members under Kubernetes-like churn, in the last quarter of the run. Curves that grow by \
         over 3 % in each of the last two quarters: {growing}."
    );
    table
}

fn quarters(values: &[f64]) -> impl Iterator<Item = &[f64]> {
    values.chunks(values.len().div_ceil(4))
}

fn keeps_growing(values: &[f64]) -> bool {
    // Caches fill during the first quarter.
    let medians: Vec<f64> = quarters(values).skip(1).map(|values| median(values.to_vec())).collect();
    medians.windows(2).all(|pair| pair[1] > pair[0] * MIN_GROWTH_PER_QUARTER)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_leak_is_reported_but_not_warm_up_or_compaction_cycles() {
        let curves: [fn(f64) -> f64; 4] = [|x| 100.0 + x / 3.0, |x| x.min(30.0), |x| x % 5.0, |_| 0.0];
        let grows = curves.map(|y| keeps_growing(&Vec::from_iter((0..60).map(|x| y(x.into())))));
        assert_eq!(grows, [true, false, false, false]);
    }
}
