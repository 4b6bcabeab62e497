//! Starts the servers that are compared.

use std::path::Path;

use quorate_e2e::Error;
use quorate_e2e::binaries::Flavour;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::tls_cluster::TlsCluster;
use rustix::process::Pid;
use tempfile::TempDir;

use super::floor::Floor;
use crate::driver::servers;

pub const FLOOR: &str = "floor";
pub const MEMBERS: usize = 3;

/// How clients and peers connect.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Transport {
    Plain,
    Tls,
}

pub enum Server {
    Cluster { cluster: Cluster, _certificates: Option<TempDir> },
    Floor(Floor),
}

impl Server {
    /// Starts all servers that support the transport, and returns them with their names.
    pub async fn start_all(
        transport: Transport,
        baseline: Option<&Path>,
    ) -> Result<Vec<(&'static str, Server)>, Error> {
        let mut servers = Vec::new();
        for (name, flavour, binary) in servers::list(baseline)? {
            servers.push((name, Server::start(flavour, &binary, transport).await?));
        }
        if transport == Transport::Plain {
            servers.push((FLOOR, Server::Floor(Floor::start().await?)));
        }
        Ok(servers)
    }

    async fn start(flavour: Flavour, binary: &Path, transport: Transport) -> Result<Server, Error> {
        let (mut cluster, certificates) = match transport {
            Transport::Plain => (Cluster::builder(flavour, MEMBERS).prepare()?, None),
            Transport::Tls => {
                let TlsCluster { cluster, dir, .. } = servers::prepare_tls(flavour, MEMBERS, &[])?;
                (cluster, Some(dir))
            }
        };
        (0..MEMBERS).for_each(|at| cluster.member(at).set_binary(binary));
        cluster.launch_all().await?;
        Ok(Server::Cluster { cluster, _certificates: certificates })
    }

    pub fn pids(&mut self) -> Result<Vec<Pid>, Error> {
        match self {
            Server::Cluster { cluster, .. } => (0..MEMBERS).map(|at| Ok(cluster.member(at).running()?.pid())).collect(),
            Server::Floor(floor) => Ok(floor.pids()),
        }
    }
}
