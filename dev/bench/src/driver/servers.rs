//! The servers that a benchmark compares.

use std::path::{Path, PathBuf};

use etcd_client::{Certificate, Identity, TlsOptions};
use quorate_e2e::Error;
use quorate_e2e::binaries::Flavour;
use quorate_e2e::tls_cluster::TlsCluster;

use crate::report::publish::read;
use crate::report::table::{ETCD, QUORATE};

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

/// Prepares a cluster with mTLS, whose members return clients that have the certificate.
pub fn prepare_tls(flavour: Flavour, members: usize, flags: &[&str]) -> Result<TlsCluster, Error> {
    let mut tls = TlsCluster::prepare(flavour, members, flags)?;
    let options = TlsOptions::new()
        .ca_certificate(Certificate::from_pem(read(&tls.ca.certificate())?))
        .identity(Identity::from_pem(read(&tls.client.cert)?, read(&tls.client.key)?));
    (0..members).for_each(|at| tls.cluster.member(at).set_client_tls(options.clone()));
    Ok(tls)
}
