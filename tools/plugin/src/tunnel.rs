//! Port-forwards from local Unix sockets to the members' client ports.
//!
//! Each socket file is named after the cluster's Service, because etcd clients use the file name as the TLS server
//! name.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use kube::api::Api;
use quorate_backoff::Backoff;
use tokio::io::copy_bidirectional;
use tokio::net::{UnixListener, UnixStream};

use crate::{Error, member_url};

/// Backoff after a failed `accept`, for example with EMFILE.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(200));

/// A socket for one member.
pub struct Tunnel {
    listener: UnixListener,
    path: PathBuf,
    pod: String,
    port: u16,
    is_tls: bool,
}

impl Tunnel {
    /// Creates `dir` and binds a socket in it for this pod's member. Returns `None` if the pod advertises no client
    /// URL. Keep `dir` short: socket paths are limited to 107 bytes.
    pub fn open(dir: &Path, host: &str, pod: &Pod) -> Result<Option<Self>, Error> {
        let Some((is_tls, port)) = member_url::from_pod(pod).and_then(|url| parse_url(&url)) else { return Ok(None) };
        let pod = pod.name_any();
        let path = dir.join(host);
        let opened = std::fs::create_dir(dir).and_then(|()| UnixListener::bind(&path));
        let listener = opened.map_err(|source| Error::Preparation { what: format!("the tunnel to {pod}"), source })?;
        Ok(Some(Self { listener, path, pod, port, is_tls }))
    }

    /// Returns the endpoint for etcd's clients.
    pub fn endpoint(&self) -> String {
        format!("{}://{}", if self.is_tls { "unixs" } else { "unix" }, self.path.display())
    }

    pub fn pod(&self) -> &str {
        &self.pod
    }

    pub fn is_tls(&self) -> bool {
        self.is_tls
    }

    /// Forwards connections until the future is dropped.
    pub async fn serve(&self, pods: &Api<Pod>) {
        let mut backoff = BACKOFF;
        loop {
            match self.listener.accept().await {
                Ok((client, _)) => drop(tokio::spawn(connect(client, pods.clone(), self.pod.clone(), self.port))),
                Err(_) => backoff.wait().await,
            }
        }
    }
}

/// Forwards one connection to a pod. On failure it is closed, and the client reconnects.
async fn connect(mut client: UnixStream, pods: Api<Pod>, pod: String, port: u16) -> io::Result<()> {
    let mut forwarder = pods.portforward(&pod, &[port]).await.map_err(io::Error::other)?;
    if let Some(mut member) = forwarder.take_stream(port) {
        copy_bidirectional(&mut client, &mut member).await?;
    }
    Ok(())
}

/// Returns whether a URL uses TLS, and its port.
fn parse_url(url: &str) -> Option<(bool, u16)> {
    let (scheme, address) = url.split_once("://")?;
    Some((scheme == "https", address.rsplit_once(':')?.1.trim_end_matches('/').parse().ok()?))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn long_cluster_name_fits_in_socket_path() {
        let pod = serde_json::from_value(json!({
            "metadata": { "name": "a-cluster-with-a-rather-long-name-x7k2p" },
            "spec": { "containers": [{ "name": "etcd", "args": ["--advertise-client-urls=https://a:2379"] }] },
        }));
        let dir = tempfile::tempdir().unwrap();
        let host = "a-cluster-with-a-rather-long-name-client.a-namespace-with-a-long-name.svc";
        let tunnel = Tunnel::open(&dir.path().join("0"), host, &pod.unwrap()).unwrap().unwrap();
        assert!(tunnel.is_tls() && tunnel.endpoint().ends_with(host));
    }

    #[test]
    fn tls_and_port_are_parsed_from_client_url() {
        assert_eq!(parse_url("https://a.s-peers.db.svc:2379"), Some((true, 2379)));
        assert_eq!(parse_url("http://[::1]:1/"), Some((false, 1)));
        assert_eq!(parse_url("https://a"), None);
    }
}
