//! A cluster with client and peer mTLS under a single CA.

use std::path::Path;

use tempfile::TempDir;

use crate::Error;
use crate::binaries::Flavour;
use crate::certs::{CertSpec, IssuedCert, TestCa};
use crate::client::ctl::Ctl;
use crate::cluster::Cluster;
use crate::member::Member;

/// A cluster that may be running or not, its CA, and a certificate for a client.
pub struct TlsCluster {
    pub cluster: Cluster,
    pub ca: TestCa,
    pub client: IssuedCert,
    // Declared last, so that the cluster stops before this directory is removed.
    pub dir: TempDir,
}

impl TlsCluster {
    /// Prepares members with these flags. Each member has its own certificate.
    pub fn prepare(flavour: Flavour, size: usize, flags: &[&str]) -> Result<TlsCluster, Error> {
        let dir = tempfile::tempdir().map_err(Error::io("creating a temporary directory"))?;
        let mut ca = TestCa::new(dir.path(), "ca")?;
        let client = ca.sign("client", &CertSpec::local("a client"))?;
        let mut cluster = Cluster::builder(flavour, size).prepare_secured()?;
        for at in 0..size {
            let server = ca.sign(&format!("server{at}"), &CertSpec::local("a server"))?;
            enable_mtls(cluster.member(at), &server, &ca.certificate());
            flags.iter().for_each(|flag| cluster.member(at).flag(*flag));
        }
        Ok(TlsCluster { cluster, ca, client, dir })
    }

    /// Starts all members and waits until each is healthy.
    pub async fn start(&mut self) -> Result<(), Error> {
        self.cluster.launch_all().await
    }

    /// Returns etcdctl, which trusts the cluster's CA and uses this certificate.
    pub fn ctl(&self, flavour: Flavour, certificate: Option<&IssuedCert>) -> Result<Ctl, Error> {
        ctl(flavour, &self.cluster, Some(&self.ca.certificate()), certificate)
    }
}

/// Makes a member use this certificate for clients and peers, and require certificates of this CA from both.
pub fn enable_mtls(member: &mut Member, own: &IssuedCert, ca: &Path) {
    for prefix in ["", "peer-"] {
        for (flag, file) in [("cert-file", own.cert.as_path()), ("key-file", &own.key), ("trusted-ca-file", ca)] {
            member.flag(format!("--{prefix}{flag}={}", file.display()));
        }
        member.flag(format!("--{prefix}client-cert-auth"));
    }
}

/// Returns etcdctl, which trusts this CA and uses this certificate.
pub fn ctl(
    flavour: Flavour,
    cluster: &Cluster,
    ca: Option<&Path>,
    certificate: Option<&IssuedCert>,
) -> Result<Ctl, Error> {
    let urls: Vec<String> = cluster.members().iter().map(|member| member.client_url()).collect();
    let mut ctl = Ctl::etcdctl(flavour, &urls)?.argument("--command-timeout=3s");
    if let Some(ca) = ca {
        ctl = ctl.argument(format!("--cacert={}", ca.display()));
    }
    if let Some(IssuedCert { cert, key, .. }) = certificate {
        ctl = ctl.argument(format!("--cert={}", cert.display())).argument(format!("--key={}", key.display()));
    }
    Ok(ctl)
}
