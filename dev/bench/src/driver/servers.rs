//! The binaries that a benchmark compares.

use std::path::{Path, PathBuf};

use quorate_e2e::Error;
use quorate_e2e::binaries::Flavour;

pub const ETCD: &str = "etcd";
pub const QUORATE: &str = "Quorate";
pub const BASELINE: &str = "baseline";

/// Returns the name, flavour and binary of etcd, of Quorate, and of the Quorate build in the directory `baseline`.
pub fn list(baseline: Option<&Path>) -> Result<Vec<(&'static str, Flavour, PathBuf)>, Error> {
    let baseline = baseline.map(|dir| dir.join("etcd").canonicalize()).transpose();
    let baseline = baseline.map_err(Error::io("--baseline must be a directory that contains `etcd`"))?;
    let mut servers = vec![
        (ETCD, Flavour::Upstream, Flavour::Upstream.etcd()?),
        (QUORATE, Flavour::Quorate, Flavour::Quorate.etcd()?),
    ];
    servers.extend(baseline.map(|binary| (BASELINE, Flavour::Quorate, binary)));
    Ok(servers)
}
