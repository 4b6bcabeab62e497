//! Tests user and role names that aren't UTF-8, which etcd 3.5 and 3.6 accept.

use prost::bytes::Bytes;
use quorate_e2e::binaries::Flavour::{Quorate, Upstream};
use quorate_e2e::client::ctl::Ctl;
use quorate_proto::etcdserverpb as pb;
use tonic::Code;
use tonic::client::Grpc;
use tonic_prost::ProstCodec;

use super::differential::client::{Client, PASSWORD, rpc};
use super::differential::rows;
use super::{Mixed, retry};

const ETCD: usize = 0;
/// In Latin-1.
const USER: &[u8] = b"m\xfcller";
const ROLE: &[u8] = b"gr\xfcn";
const NOT_FOUND: &str = "etcdserver: user name not found";

/// Has the encoding of the requests that consist of one or two strings.
#[derive(prost::Message)]
struct Strings {
    #[prost(bytes = "bytes", tag = "1")]
    first: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    second: Bytes,
}

async fn call<R: prost::Message + Default + 'static>(client: &Client, method: &str, first: &[u8], second: &[u8]) -> R {
    let (channel, request) = client.prepare(Strings { first: first.to_vec().into(), second: second.to_vec().into() });
    let (mut grpc, path) = (Grpc::new(channel), format!("/etcdserverpb.Auth/{method}").parse().unwrap());
    grpc.ready().await.unwrap();
    grpc.unary(request, path, ProstCodec::default()).await.unwrap().into_inner()
}

async fn assert_same_rows(mixed: &Mixed) {
    let root = Client::new(mixed, ETCD).logged_in("root").await;
    for at in 1..3 {
        retry("equal rows", async || match (rows(mixed, &root, ETCD).await?, rows(mixed, &root, at).await?) {
            (expected, found) if expected == found => Ok(()),
            (expected, found) => Err(format!("{:?}", expected.symmetric_difference(&found))),
        })
        .await;
    }
}

async fn assert_revert_is_refused(mixed: &Mixed, release: &str, reason: &str) {
    let data_dir = format!("--data-dir={}", mixed.member(2).data_dir().display());
    let output = Ctl::etcdutl(Quorate).unwrap().run(&["takeover", "revert", &data_dir, "--to", release]).await.unwrap();
    assert!(output.code != 0 && output.stderr.contains(reason), "{output:?}");
}

#[tokio::test]
#[ignore = "needs tools"]
async fn names_that_are_not_utf8_have_the_same_effect_as_in_etcd() {
    for release in ["3.5", "3.6"] {
        let mut mixed = Mixed::start(release, 3, &["--bcrypt-cost=4"]).await;
        mixed.switch(&[1], Quorate).await;
        let etcd = Client::new(&mixed, ETCD);
        call::<()>(&etcd, "UserAdd", USER, PASSWORD.as_bytes()).await;
        call::<()>(&etcd, "RoleAdd", ROLE, b"").await;
        for role in [ROLE, b"root"] {
            call::<()>(&etcd, "UserGrantRole", USER, role).await;
        }
        // One member has applied the names, and the other imports them.
        mixed.switch(&[2], Quorate).await;
        for line in ["user add root:secret", "auth enable"] {
            mixed.etcdctl(ETCD, line).await.success().unwrap();
        }
        let mut user = etcd.clone();
        user.token =
            Some(call::<pb::AuthenticateResponse>(&etcd, "Authenticate", USER, PASSWORD.as_bytes()).await.token);
        let put = pb::PutRequest { key: "key".into(), ..Default::default() };
        rpc!(user, Kv.put, put.clone()).unwrap();

        // Quorate can't propose these names.
        let root = Client::new(&mixed, 1).logged_in("root").await;
        let name = rpc!(root, Auth.user_list, pb::AuthUserListRequest {}).unwrap().users.remove(0);
        let delete = pb::AuthUserDeleteRequest { name };
        assert_eq!(rpc!(root, Auth.user_delete, delete.clone()).unwrap_err().code(), Code::FailedPrecondition);
        assert_eq!(rpc!(user.at(&mixed, 1), Kv.put, put).unwrap_err().code(), Code::FailedPrecondition);
        // To etcd, the escaped name is another one.
        assert_eq!(rpc!(root.at(&mixed, ETCD), Auth.user_delete, delete.clone()).unwrap_err().message(), NOT_FOUND);
        let add = pb::AuthRoleAddRequest { name: delete.name.clone() };
        rpc!(root.at(&mixed, ETCD), Auth.role_add, add).unwrap();
        let status = mixed.etcdctl(1, "--user=root:secret takeover status").await.success().unwrap();
        assert!(
            [r#"user name "m\xfcller""#, r#"role name "gr\xfcn""#].iter().all(|name| status.contains(name)),
            "{status}"
        );
        assert_same_rows(&mixed).await;

        mixed.terminate(1).await;
        mixed.swap(1, Upstream).await;
        assert_same_rows(&mixed).await;

        mixed.switch(&[0, 1], Quorate).await;
        retry("the finalization", async || mixed.etcdctl(1, "--user=root:secret takeover finalize").await.success())
            .await;
        mixed.terminate(2).await;
        assert_revert_is_refused(&mixed, "3.7", r#"a user has the role "gr\xfcn""#).await;
        mixed.launch(&[2]).await;
        rpc!(Client::new(&mixed, 1).logged_in("root").await, Auth.user_delete, delete).unwrap();
    }
}
