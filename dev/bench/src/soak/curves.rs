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

const MIB: f64 = (1 << 20) as f64;
/// Linear growth from zero adds 40% in the last quarter.
const MIN_GROWTH_PER_QUARTER: f64 = 1.03;

/// The title and unit of each curve.
const CURVES: [(&str, &str); 8] = [
    ("anonymous memory", "MiB"),
    ("disk", "MiB"),
    ("files", "count"),
    ("descriptors", "count"),
    ("threads", "count"),
    ("p99 of writes", "ms"),
    ("writes", "/s"),
    ("failed requests", "count"),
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
    let panel = |(curve, (title, unit))| Panel { title, unit, curves: [0, 1].map(|server| points(server, curve)) };
    CURVES.into_iter().enumerate().map(panel).collect()
}

pub fn table(panels: &[Panel]) -> String {
    let mut text = "| median of each quarter | unit | etcd | Quorate |\n|---|---|---|---|\n".to_owned();
    for Panel { title, unit, curves } in panels {
        let [etcd, quorate] = curves.each_ref().map(|curve| describe(curve));
        text += &format!("| {title} | {unit} | {etcd} | {quorate} |\n");
    }
    text
}

fn describe(curve: &[(f64, f64)]) -> String {
    let quarters: Vec<_> =
        curve.chunks(curve.len().div_ceil(4)).map(|points| median(points.iter().map(|(_, y)| *y).collect())).collect();
    // Caches fill during the first quarter.
    let grows = quarters[1..].windows(2).all(|pair| pair[1] > pair[0] * MIN_GROWTH_PER_QUARTER);
    let values: Vec<_> = quarters.iter().map(|value| format!("{value:.0}")).collect();
    values.join(", ") + if grows { ": **keeps growing**" } else { "" }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_leak_is_reported_but_not_warm_up_or_compaction_cycles() {
        let curves: [fn(f64) -> f64; 4] = [|x| 100.0 + x / 3.0, |x| x.min(30.0), |x| x % 5.0, |_| 0.0];
        let grows =
            curves.map(|y| describe(&Vec::from_iter((0..60).map(|x| (x.into(), y(x.into()))))).contains("growing"));
        assert_eq!(grows, [true, false, false, false]);
    }
}
