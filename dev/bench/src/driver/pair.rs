//! An etcd cluster and a Quorate cluster that are measured alternately.

use quorate_e2e::Error;
use quorate_e2e::binaries::Flavour;
use quorate_e2e::cluster::Cluster;

use crate::report::table::{ETCD, Metric, QUORATE, Row};

pub struct ClusterPair {
    upstream: Cluster,
    quorate: Cluster,
    rounds: usize,
}

impl ClusterPair {
    /// Starts both clusters. [`ClusterPair::rounds()`] will measure a figure `rounds` times.
    pub async fn start(members: usize, flag: &str, rounds: usize) -> Result<ClusterPair, Error> {
        let start = |flavour| Cluster::builder(flavour, members).flag(flag).start();
        Ok(ClusterPair { upstream: start(Flavour::Upstream).await?, quorate: start(Flavour::Quorate).await?, rounds })
    }

    /// Takes a measurement once on each cluster.
    pub async fn once(
        &mut self,
        metric: Metric<'_>,
        step: impl AsyncFnMut(&mut Cluster) -> Result<f64, Error>,
    ) -> Result<Row, Error> {
        self.repeated(1, metric, step).await
    }

    /// Takes a measurement several times on each cluster. The order of the clusters alternates.
    pub async fn rounds(
        &mut self,
        metric: Metric<'_>,
        step: impl AsyncFnMut(&mut Cluster) -> Result<f64, Error>,
    ) -> Result<Row, Error> {
        self.repeated(self.rounds, metric, step).await
    }

    async fn repeated(
        &mut self,
        rounds: usize,
        metric: Metric<'_>,
        mut step: impl AsyncFnMut(&mut Cluster) -> Result<f64, Error>,
    ) -> Result<Row, Error> {
        let mut row = Row::new(metric);
        let mut order = [(ETCD, &mut self.upstream), (QUORATE, &mut self.quorate)];
        for _ in 0..rounds {
            for (server, cluster) in &mut order {
                row.extend(server, [step(cluster).await?]);
            }
            order.reverse();
        }
        eprintln!("{} ({}): {:.3?}", metric.what, metric.unit, row.samples);
        Ok(row)
    }
}
