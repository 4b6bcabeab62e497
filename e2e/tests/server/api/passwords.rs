//! Tests password authentication under many concurrent logins.

use futures::future::join_all;
use quorate_e2e::binaries::Flavour;
use quorate_e2e::cluster::Cluster;
use quorate_proto::etcdserverpb::AuthenticateRequest;
use quorate_proto::etcdserverpb::auth_client::AuthClient;
use tonic::Status;
use tonic::transport::{Channel, Endpoint};

const LOGINS: usize = 200;

async fn log_in(mut client: AuthClient<Channel>, name: &str, password: String) -> Result<String, Status> {
    let request = AuthenticateRequest { name: name.to_owned(), password };
    client.authenticate(request).await.map(|response| response.into_inner().token)
}

#[tokio::test]
#[ignore = "needs time"]
async fn wrong_password_flood_does_not_block_other_users() {
    let mut cluster = Cluster::single(Flavour::under_test()).await.unwrap();
    let mut admin = cluster.client().await.unwrap();
    for name in ["root", "app"] {
        admin.user_add(name, "right", None).await.unwrap();
    }
    admin.user_grant_role("root", "root").await.unwrap();
    admin.auth_enable().await.unwrap();
    let channel = Endpoint::from_shared(format!("http://{}", cluster.endpoints()[0])).unwrap().connect().await.unwrap();
    let client = AuthClient::new(channel);

    let flood = async {
        loop {
            let wrong =
                join_all((0..LOGINS).map(|number| log_in(client.clone(), "root", format!("wrong {number}")))).await;
            assert!(wrong.iter().all(Result::is_err));
        }
    };
    let logins = join_all((0..LOGINS).map(|_| log_in(client.clone(), "app", "right".to_owned())));
    let tokens = tokio::select! {
        never = flood => never,
        tokens = logins => tokens,
    };
    let refused: Vec<_> = tokens.iter().filter_map(|token| token.as_ref().err()).collect();
    assert!(refused.is_empty(), "{} of {LOGINS}: {:?}", refused.len(), refused[0]);
    cluster.member(0).running().unwrap().check_running().unwrap();
}
