//! A cluster with client and peer mTLS under a single CA.

use std::path::Path;

use tempfile::TempDir;

use crate::Error;
use crate::binaries::Flavour;
use crate::certs::{Authority, Signed, Wanted};
use crate::client::ctl::Ctl;
use crate::cluster::Cluster;
use crate::member::Member;

/// A cluster that may be running or not, its CA, and a certificate for a client.
pub struct Secured {
    pub cluster: Cluster,
    pub authority: Authority,
    pub client: Signed,
    // Declared last, so that the cluster stops before this directory is removed.
    pub folder: TempDir,
}

impl Secured {
    /// Prepares members with these flags. Each member has its own certificate.
    pub fn prepare(flavour: Flavour, size: usize, flags: &[&str]) -> Result<Secured, Error> {
        let folder = tempfile::tempdir().map_err(Error::io("creating a temporary directory"))?;
        let mut authority = Authority::new(folder.path(), "ca")?;
        let client = authority.sign("client", &Wanted::local("a client"))?;
        let mut cluster = Cluster::builder(flavour, size).prepare_secured()?;
        for at in 0..size {
            let server = authority.sign(&format!("server{at}"), &Wanted::local("a server"))?;
            secure(cluster.member(at), &server, &authority.certificate());
            flags.iter().for_each(|flag| cluster.member(at).flag(*flag));
        }
        Ok(Secured { cluster, authority, client, folder })
    }

    /// Starts all members and waits until each is healthy.
    pub async fn start(&mut self) -> Result<(), Error> {
        self.cluster.launch_all().await
    }

    /// Returns etcdctl, which trusts the cluster's CA and uses this certificate.
    pub fn ctl(&self, flavour: Flavour, certificate: Option<&Signed>) -> Result<Ctl, Error> {
        ctl(flavour, &self.cluster, Some(&self.authority.certificate()), certificate)
    }
}

/// Makes a member use this certificate for clients and peers, and require certificates of this CA from both.
pub fn secure(member: &mut Member, own: &Signed, ca: &Path) {
    for prefix in ["", "peer-"] {
        for (flag, file) in [("cert-file", own.cert.as_path()), ("key-file", &own.key), ("trusted-ca-file", ca)] {
            member.flag(format!("--{prefix}{flag}={}", file.display()));
        }
        member.flag(format!("--{prefix}client-cert-auth"));
    }
}

/// Returns etcdctl, which trusts this CA and uses this certificate.
pub fn ctl(flavour: Flavour, cluster: &Cluster, ca: Option<&Path>, certificate: Option<&Signed>) -> Result<Ctl, Error> {
    let urls: Vec<String> = cluster.members().iter().map(|member| member.client_url()).collect();
    let mut ctl = Ctl::etcdctl(flavour, &urls)?.argument("--command-timeout=3s");
    if let Some(ca) = ca {
        ctl = ctl.argument(format!("--cacert={}", ca.display()));
    }
    if let Some(Signed { cert, key, .. }) = certificate {
        ctl = ctl.argument(format!("--cert={}", cert.display())).argument(format!("--key={}", key.display()));
    }
    Ok(ctl)
}
