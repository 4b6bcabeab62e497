//! An expired certificate opens no connection, but members keep working on those that they have.

use std::sync::Arc;
use std::time::Duration;

use quorate_e2e::binaries::Flavour;
use quorate_e2e::certs::CertSpec;
use quorate_e2e::tls_cluster::TlsCluster;
use quorate_e2e::wait::{self, Check};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, HandshakeKind, RootCertStore};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::api::tls::client_options;

const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

#[tokio::test]
async fn client_with_session_cache_presents_its_certificate_on_every_connection() {
    let mut secured = TlsCluster::prepare(Flavour::Quorate, 1, &[]).unwrap();
    secured.start().await.unwrap();
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(secured.ca.certificate()).unwrap()).unwrap();
    for version in rustls::ALL_VERSIONS {
        let chain = vec![CertificateDer::from_pem_file(&secured.client.cert).unwrap()];
        let config = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()))
            .with_protocol_versions(&[version])
            .unwrap()
            .with_root_certificates(roots.clone())
            .with_client_auth_cert(chain, PrivateKeyDer::from_pem_file(&secured.client.key).unwrap());
        let connector = TlsConnector::from(Arc::new(config.unwrap()));
        for _ in 0..2 {
            let socket = TcpStream::connect(secured.cluster.endpoints().remove(0)).await.unwrap();
            let mut stream = connector.connect("localhost".try_into().unwrap(), socket).await.unwrap();
            // Session tickets arrive before the response.
            stream.write_all(b"GET /version HTTP/1.1\r\nHost: localhost\r\n\r\n").await.unwrap();
            stream.read_u8().await.unwrap();
            assert_ne!(stream.get_ref().1.handshake_kind(), Some(HandshakeKind::Resumed), "{version:?}");
        }
    }
}

#[tokio::test]
async fn members_fail_over_with_expired_peer_certificates() {
    let mut secured = TlsCluster::prepare(Flavour::Quorate, 3, &[]).unwrap();
    let (peer, options) = (secured.ca.sign("peer", &CertSpec::local("a peer")).unwrap(), client_options(&secured));
    let cluster = &mut secured.cluster;
    for at in 0..3 {
        cluster.member(at).flag(format!("--peer-cert-file={}", peer.cert.display()));
        cluster.member(at).flag(format!("--peer-key-file={}", peer.key.display()));
        cluster.member(at).set_client_tls(options.clone());
    }
    cluster.launch_all().await.unwrap();
    let connected = wait::until("connections between all members", WAIT_TIMEOUT, async || {
        let counts =
            [0, 1, 2].map(|at| cluster.member(at).running().unwrap().log().matches("established standby").count());
        Ok(if counts.iter().all(|count| *count >= 2) {
            Check::Ready(())
        } else {
            Check::Pending(format!("{counts:?}"))
        })
    })
    .await;
    secured.ca.sign("peer", &CertSpec { expired: true, ..CertSpec::local("a peer") }).unwrap();

    // The first leader must survive, because its connections differ from a follower's.
    let second = (cluster.leader().await.unwrap() + 1) % 3;
    cluster.transfer_leadership(second).await.unwrap();
    cluster.member(second).kill().unwrap();
    for member in cluster.members().iter().filter(|member| member.is_started()) {
        let mut client = member.client().await.unwrap();
        let put = async || Ok(Check::from_result(client.put("key", "value", None).await));
        wait::until("a write after the failover", WAIT_TIMEOUT, put).await.unwrap();
        let get = async || Ok(Check::from_result(client.get("key", None).await));
        wait::until("a read after the failover", WAIT_TIMEOUT, get).await.unwrap();
    }
    connected.unwrap();
}
