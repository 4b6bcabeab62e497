//! JWT interoperability: Quorate and etcd must accept each other's tokens, and reject expired or unsigned tokens.

use std::time::Duration;

use quorate_e2e::binaries::Flavour;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::wait::{self, Check};
use quorate_proto::etcdserverpb as pb;

use super::format_result;
use super::raw_client::{RawClient, framed};

const FLAVOURS: [Flavour; 2] = [Flavour::Upstream, Flavour::Quorate];
const WAIT_TIMEOUT: Duration = Duration::from_secs(10);

struct Server {
    _cluster: Cluster,
    wire: RawClient,
    /// Root's token.
    token: String,
}

async fn start_server(flavour: Flavour, key: &str, ttl: &str) -> Server {
    let tokens = format!("--auth-token=jwt,sign-method=ES512,priv-key={key},ttl={ttl}");
    let cluster = Cluster::builder(flavour, 1).flag("--bcrypt-cost=4").flag(tokens).start().await.unwrap();
    let wire = RawClient::new(&cluster.endpoints()[0]);
    let (root, password) = ("root".to_owned(), "r".to_owned());
    let user = pb::AuthUserAddRequest { name: root.clone(), password: password.clone(), ..Default::default() };
    wire.call("etcdserverpb.Auth/UserAdd", &[], framed(&user)).await.unwrap();
    let role = pb::AuthUserGrantRoleRequest { user: root.clone(), role: root.clone() };
    wire.call("etcdserverpb.Auth/UserGrantRole", &[], framed(&role)).await.unwrap();
    wire.call("etcdserverpb.Auth/AuthEnable", &[], framed(&pb::AuthEnableRequest {})).await.unwrap();
    let login = pb::AuthenticateRequest { name: root, password };
    let login: pb::AuthenticateResponse = wire.unary("etcdserverpb.Auth/Authenticate", &[], &login).await;
    Server { _cluster: cluster, wire, token: login.token }
}

impl Server {
    async fn range_with_token(&self, token: &str) -> String {
        let request = framed(&pb::RangeRequest { key: "k".into(), ..Default::default() });
        format_result(self.wire.call("etcdserverpb.KV/Range", &[("token", token.as_bytes())], request).await)
    }
}

#[tokio::test]
async fn jwts_are_interchangeable_with_etcd_until_expiry() {
    let dir = tempfile::tempdir().unwrap();
    let key = dir.path().join("key.pem");
    let pair = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P521_SHA512).unwrap();
    std::fs::write(&key, pair.serialize_pem()).unwrap();
    let key = key.to_str().unwrap();
    let [theirs, ours] = [start_server(FLAVOURS[0], key, "1h").await, start_server(FLAVOURS[1], key, "1h").await];
    for server in [&theirs, &ours] {
        for token in [&theirs.token, &ours.token] {
            assert_eq!(server.range_with_token(token).await, "ok", "{token}");
        }
        let (unsigned, _) = theirs.token.rsplit_once('.').unwrap();
        assert_eq!(server.range_with_token(unsigned).await, "Unauthenticated: etcdserver: invalid auth token");
    }
    for flavour in FLAVOURS {
        let server = start_server(flavour, key, "1s").await;
        let refused = wait::until("the token to expire", WAIT_TIMEOUT, async || {
            let response = server.range_with_token(&server.token).await;
            Ok(if response == "ok" { Check::Pending(response) } else { Check::Ready(response) })
        });
        assert_eq!(refused.await.unwrap(), "Unauthenticated: etcdserver: invalid auth token", "{flavour}");
    }
}
