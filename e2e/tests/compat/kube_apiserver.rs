//! Runs a real kube-apiserver on a three-member cluster. It must store, list and watch thousands of objects. A leader
//! failover may only cause a delay.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::{StreamExt, TryStreamExt, stream};
use hyper::Method;
use quorate_e2e::Error;
use quorate_e2e::binaries::Flavour;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::kubernetes::{ApiServer, Watch};
use quorate_e2e::wait::{self, Check};
use serde_json::{Value, json};

const OBJECTS: usize = 5000;
const PAGE_SIZE: usize = 500;
/// Number of objects written during the leader failover.
const FAILOVER_OBJECTS: usize = 500;
const CONCURRENT_CALLS: usize = 16;
/// How long a watch may take to report all objects.
const WATCH_TIMEOUT: Duration = Duration::from_secs(60);
/// How long requests may fail after the leader is killed.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);

const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
const WIDGETS: &str = "/apis/e2e.quorate.test/v1/namespaces/default/widgets";

fn config_map(name: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name, "labels": {"set": "e2e"}},
        "data": {"name": name, "filler": "x".repeat(600)}})
}

fn widget_crd() -> Value {
    json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "widgets.e2e.quorate.test"},
        "spec": {"group": "e2e.quorate.test", "scope": "Namespaced",
            "names": {"plural": "widgets", "singular": "widget", "kind": "Widget"},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema":
                {"type": "object", "properties": {"size": {"type": "integer"}}}}}]}})
}

fn name_of(object: &Value) -> String {
    object["metadata"]["name"].as_str().unwrap().to_owned()
}

/// Creates the objects with retries. A conflict counts as success, because an attempt whose response was lost may have
/// created the object.
async fn create(api: &ApiServer, names: &[String]) {
    let one = |name: &String| {
        let object = config_map(name);
        async move {
            wait::until("the creation of an object", RECOVERY_TIMEOUT, async || {
                Ok(match api.call(Method::POST, CONFIG_MAPS, Some(&object)).await {
                    Ok((201 | 409, _)) => Check::Ready(()),
                    Ok((code, response)) => Check::Pending(format!("{code} {response}")),
                    Err(error) => Check::Pending(error.to_string()),
                })
            })
            .await
        }
    };
    let calls: Vec<_> = names.iter().map(one).collect();
    stream::iter(calls).buffer_unordered(CONCURRENT_CALLS).try_collect::<()>().await.unwrap();
}

/// Lists all objects in pages and returns their names in the listed order. Checks the number of remaining objects that
/// each page reports.
async fn list(api: &ApiServer, expected: usize) -> Vec<String> {
    let mut names: Vec<String> = Vec::new();
    let mut token = String::new();
    let mut version = None;
    loop {
        let path = format!("{CONFIG_MAPS}?limit={PAGE_SIZE}&continue={token}");
        let page = api.expect(Method::GET, &path, None).await.unwrap();
        names.extend(page["items"].as_array().unwrap().iter().map(name_of));
        let metadata = &page["metadata"];
        assert_eq!(*version.get_or_insert_with(|| metadata["resourceVersion"].clone()), metadata["resourceVersion"]);
        let left = expected - names.len();
        assert_eq!(metadata["remainingItemCount"].as_u64().unwrap_or(0) as usize, left, "after {} items", names.len());
        match metadata["continue"].as_str() {
            Some(next) if !next.is_empty() => token = next.to_owned(),
            _ => break,
        }
    }
    assert_eq!(names.len(), expected);
    assert!(names.is_sorted(), "a list is in the order of names");
    names
}

/// Reads a watch until it has reported each name as added, which must happen only once per name.
async fn wait_for_added(watch: &mut Watch, names: &[String]) {
    let mut missing: BTreeSet<&str> = names.iter().map(String::as_str).collect();
    let mut seen: BTreeMap<String, usize> = BTreeMap::new();
    let read = async {
        while !missing.is_empty() {
            let event = watch.next().await?.ok_or(Error::Unexpected {
                what: "the watch ended".into(),
                detail: format!("{} objects missing", missing.len()),
            })?;
            let name = name_of(&event["object"]);
            if event["type"] == "ADDED" {
                missing.remove(name.as_str());
                *seen.entry(name).or_default() += 1;
            }
        }
        Ok::<(), Error>(())
    };
    tokio::time::timeout(WATCH_TIMEOUT, read).await.unwrap().unwrap();
    assert!(seen.values().all(|times| *times == 1), "an object was added twice: {seen:?}");
}

async fn check_custom_resource(api: &ApiServer) {
    let crds = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
    api.expect(Method::POST, crds, Some(&widget_crd())).await.unwrap();
    let widget = json!({"apiVersion": "e2e.quorate.test/v1", "kind": "Widget", "metadata": {"name": "one"}, "size": 7});
    wait::until("the new kind to be served", RECOVERY_TIMEOUT, async || {
        Ok(match api.call(Method::POST, WIDGETS, Some(&widget)).await {
            Ok((201, _)) => Check::Ready(()),
            other => Check::Pending(format!("{other:?}")),
        })
    })
    .await
    .unwrap();
    let read = api.expect(Method::GET, &format!("{WIDGETS}/one"), None).await.unwrap();
    assert_eq!(read["size"], 7);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs tools, time"]
async fn kube_apiserver_survives_leader_failover() {
    let mut cluster = Cluster::builder(Flavour::under_test(), 3).start().await.unwrap();
    let dir = cluster.dir().to_owned();
    let mut api = ApiServer::start(&cluster.endpoints(), &dir, "kube-apiserver", &[]).await.unwrap();
    check_custom_resource(&api).await;

    // Count the ConfigMaps that the API server itself created in this namespace, because lists include them.
    let names: Vec<String> = (0..OBJECTS).map(|n| format!("object-{n:05}")).collect();
    let start = api.expect(Method::GET, &format!("{CONFIG_MAPS}?limit=1"), None).await.unwrap();
    let others = start["items"].as_array().unwrap().len()
        + start["metadata"]["remainingItemCount"].as_u64().unwrap_or(0) as usize;
    let from = start["metadata"]["resourceVersion"].as_str().unwrap();
    let mut watch = api.watch(&format!("{CONFIG_MAPS}?watch=1&resourceVersion={from}")).await.unwrap();
    create(&api, &names).await;
    wait_for_added(&mut watch, &names).await;
    list(&api, OBJECTS + others).await;

    // Without its watch cache, this API server reads every page and count from the cluster.
    let flags = ["--watch-cache=false"];
    let mut uncached = ApiServer::start(&cluster.endpoints(), &dir, "kube-apiserver-uncached", &flags).await.unwrap();
    let listed = list(&uncached, OBJECTS + others).await;
    uncached.check_running().unwrap();
    drop(uncached);

    // The leader is killed during writes and while a watch is open.
    let more: Vec<String> = (0..FAILOVER_OBJECTS).map(|n| format!("survivor-{n:05}")).collect();
    let leader = cluster.leader().await.unwrap();
    let (first, second) = more.split_at(FAILOVER_OBJECTS / 4);
    create(&api, first).await;
    let ((), ()) = tokio::join!(create(&api, second), async { cluster.member(leader).kill().unwrap() });
    wait_for_added(&mut watch, &more).await;
    api.ready().await.unwrap();
    let after = list(&api, OBJECTS + FAILOVER_OBJECTS + others).await;
    assert!(listed.iter().chain(&more).all(|name| after.binary_search(name).is_ok()), "an object is lost");

    // The killed member starts again and must have the same data as the others.
    cluster.launch(leader).unwrap();
    cluster.member(leader).ready().await.unwrap();
    api.check_running().unwrap();
    drop(api);
    cluster.check_hashes_match().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs tools, time"]
async fn kube_apiserver_keeps_watching_and_compacting_when_the_member_compacts_further() {
    let cluster = Cluster::builder(Flavour::Quorate, 1).flag("--quota-backend-bytes=16777216").start().await.unwrap();
    let flags = ["--etcd-compaction-interval=3s"];
    let mut api = ApiServer::start(&cluster.endpoints(), cluster.dir(), "kube-apiserver", &flags).await.unwrap();
    let mut watch = api.watch(&format!("{CONFIG_MAPS}?watch=1")).await.unwrap();
    let mut client = cluster.client().await.unwrap();
    let compactions = async |client: &mut etcd_client::Client| {
        client.get("compact_rev_key", None).await.unwrap().kvs().first().map_or(0, |pair| pair.version())
    };

    // Several quotas in each interval, so each revision is compacted before the API server gets to it.
    let (mut names, first) = (Vec::new(), compactions(&mut client).await);
    let mut revision = 0;
    while compactions(&mut client).await < first + 3 {
        for _ in 0..8 {
            revision = client.put("filler", vec![0; 1 << 20], None).await.unwrap().header().unwrap().revision();
        }
        names.push(format!("object-{revision}"));
        api.expect(Method::POST, CONFIG_MAPS, Some(&config_map(&names[names.len() - 1]))).await.unwrap();
    }
    wait_for_added(&mut watch, &names).await;
    // The member has space now, so only the API server can compact the last revision.
    wait::until("the API server's next compaction", WATCH_TIMEOUT, async || {
        let read = client.get("filler", Some(etcd_client::GetOptions::new().with_revision(revision))).await;
        let is_compacted = read.is_err_and(|error| error.to_string().contains("has been compacted"));
        Ok(if is_compacted { Check::Ready(()) } else { Check::Pending(format!("revision {revision} exists")) })
    })
    .await
    .unwrap();
    api.ready().await.unwrap();
}
