//! Adds a shadow, swaps the members, goes back, swaps again and finalizes, all under a real kube-apiserver.

use std::cell::Cell;
use std::time::Duration;

use hyper::Method;
use quorate_e2e::binaries::Flavour;
use quorate_e2e::kubernetes::ApiServer;
use quorate_proto::takeover::Stage;
use serde_json::json;

use super::{Mixed, retry};

const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
const SHADOW: usize = 3;
const THINK_TIME: Duration = Duration::from_millis(50);

#[tokio::test]
#[ignore = "needs tools, time"]
async fn kube_apiserver_serves_throughout_rolling_swap() {
    let mut mixed = Mixed::start("3.6", 3, &["--feature-gates=InitialCorruptCheck=true"]).await;
    let endpoints = &mixed.cluster.endpoints()[..3];
    let mut api = ApiServer::start(endpoints, mixed.cluster.dir(), "kube-apiserver", &[]).await.unwrap();
    let created = Cell::new(0);
    let swap = async {
        mixed.add_learner(SHADOW, Flavour::Quorate).await;
        assert_serves(&api, &created).await;
        mixed.wait_for_shadow(SHADOW).await;
        mixed.remove(SHADOW).await;
        for flavour in [Flavour::Quorate, Flavour::Upstream, Flavour::Quorate] {
            for at in 0..3 {
                mixed.terminate(at).await;
                assert_serves(&api, &created).await;
                mixed.swap(at, flavour).await;
                assert_serves(&api, &created).await;
                mixed.assert_agreement().await;
            }
        }
        mixed.wait_for_stage(Stage::Ready).await;
        mixed.etcdctl(0, "takeover finalize").await.success().unwrap();
        mixed.wait_for_stage(Stage::Native).await;
        assert_serves(&api, &created).await;
    };
    tokio::select! {
        () = swap => {}
        () = create_forever(&api, &created) => {}
    }
    api.ready().await.unwrap();
    mixed.assert_agreement().await;
}

fn name(number: usize) -> String {
    format!("object-{number:05}")
}

async fn create_forever(api: &ApiServer, created: &Cell<usize>) {
    loop {
        let object = json!({"metadata": {"name": name(created.get()), "labels": {"set": "swap"}}});
        // As in a restart of etcd, a write in flight may fail. After a conflict, an earlier attempt has succeeded.
        match api.call(Method::POST, CONFIG_MAPS, Some(&object)).await {
            Ok((201 | 409, _)) => created.set(created.get() + 1),
            failure => println!("{failure:?}"),
        }
        tokio::time::sleep(THINK_TIME).await;
    }
}

/// Waits for new objects in the API server's cache, which a watch fills. Asserts that no earlier one is missing.
async fn assert_serves(api: &ApiServer, created: &Cell<usize>) {
    let target = created.get() + 5;
    retry("new objects", async || (created.get() >= target).then_some(()).ok_or(created.get())).await;
    let path = format!("{CONFIG_MAPS}?resourceVersion=0&labelSelector=set%3Dswap");
    let mut names = retry("the newest object in the cache", async || {
        let list = api.expect(Method::GET, &path, None).await.map_err(|error| error.to_string())?;
        let items = list["items"].as_array().unwrap().iter();
        let names: Vec<_> = items.map(|item| item["metadata"]["name"].as_str().unwrap().to_owned()).collect();
        if names.contains(&name(target - 1)) { Ok(names) } else { Err(format!("{} of {target}", names.len())) }
    })
    .await;
    names.sort();
    assert_eq!(names, (0..names.len()).map(name).collect::<Vec<_>>());
}
