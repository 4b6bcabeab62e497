//! An etcd cluster and a Quorate cluster that are measured alternately.

use quorate_e2e::Error;
use quorate_e2e::binaries::Flavour;
use quorate_e2e::cluster::Cluster;

use crate::report::rows::Row;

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
        what: &'static str,
        unit: &'static str,
        step: impl AsyncFnMut(&mut Cluster) -> Result<f64, Error>,
    ) -> Result<Row, Error> {
        self.repeated(1, what, unit, step).await
    }

    /// Takes a measurement several times on each cluster. The order of the clusters alternates.
    pub async fn rounds(
        &mut self,
        what: &'static str,
        unit: &'static str,
        step: impl AsyncFnMut(&mut Cluster) -> Result<f64, Error>,
    ) -> Result<Row, Error> {
        self.repeated(self.rounds, what, unit, step).await
    }

    async fn repeated(
        &mut self,
        rounds: usize,
        what: &'static str,
        unit: &'static str,
        mut step: impl AsyncFnMut(&mut Cluster) -> Result<f64, Error>,
    ) -> Result<Row, Error> {
        let mut row = Row::new(what, unit);
        for round in 0..rounds {
            if round % 2 == 0 {
                row.upstream.push(step(&mut self.upstream).await?);
                row.quorate.push(step(&mut self.quorate).await?);
            } else {
                row.quorate.push(step(&mut self.quorate).await?);
                row.upstream.push(step(&mut self.upstream).await?);
            }
        }
        eprintln!("{what} ({unit}): upstream {:?}, quorate {:?}", row.upstream, row.quorate);
        Ok(row)
    }
}
