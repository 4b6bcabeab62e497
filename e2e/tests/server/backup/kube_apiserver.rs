//! A real kube-apiserver keeps running through each kind of recovery. Its cache and its watchers must not keep an
//! object that the recovery has lost.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::Duration;

use etcd_client::GetOptions;
use hyper::Method;
use quorate_e2e::Error;
use quorate_e2e::binaries::Flavour;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::kubernetes::ApiServer;
use quorate_e2e::wait::{self, Check};
use serde_json::{Value, json};

use super::cli::Fixture;
use super::undo::endpoints;

const SECRETS: &str = "/api/v1/namespaces/default/secrets";
const STORED_SECRETS: &str = "/registry/secrets/default/";
const AGREEMENT_TIMEOUT: Duration = Duration::from_secs(30);

type Names = BTreeSet<String>;

fn name(object: &Value) -> String {
    object["metadata"]["name"].as_str().unwrap().to_owned()
}

/// Lists from the API server's cache, and returns the version too.
async fn list_cached(api: &ApiServer) -> Result<(Names, Value), Error> {
    let mut list = api.expect(Method::GET, &format!("{SECRETS}?resourceVersion=0"), None).await?;
    Ok((list["items"].as_array().unwrap().iter().map(name).collect(), list["metadata"]["resourceVersion"].take()))
}

/// Follows the Secrets as an informer does: it resumes a watch that ends, and lists again only after an error event.
async fn follow(api: &ApiServer, known: &RefCell<Names>, version: &mut Value) -> Result<(), Error> {
    if version.is_null() {
        let listed = list_cached(api).await?;
        (*known.borrow_mut(), *version) = listed;
    }
    let mut watch = api.watch(&format!("{SECRETS}?watch=1&resourceVersion={}", version.as_str().unwrap())).await?;
    while let Some(mut event) = watch.next().await? {
        *version = event["object"]["metadata"]["resourceVersion"].take();
        match event["type"].as_str().unwrap() {
            "ERROR" => break,
            "DELETED" => known.borrow_mut().remove(&name(&event["object"])),
            _ => known.borrow_mut().insert(name(&event["object"])),
        };
    }
    Ok(())
}

struct ControlPlane<'a> {
    cluster: Cluster,
    fixture: Fixture,
    api: &'a ApiServer,
    informer: &'a RefCell<Names>,
}

impl ControlPlane<'_> {
    /// Returns the Secret's revision.
    async fn create(&self, name: &str) -> String {
        let secret = json!({"metadata": {"name": name}});
        let create = async || Ok(Check::from_result(self.api.expect(Method::POST, SECRETS, Some(&secret)).await));
        let created = wait::slowly_until("a new Secret", AGREEMENT_TIMEOUT, create).await.unwrap();
        created["metadata"]["resourceVersion"].as_str().unwrap().to_owned()
    }

    async fn assert_all_have(&self, expected: &str) {
        let mut client = self.cluster.members()[0].client().await.unwrap();
        let stored = client.get(STORED_SECRETS, Some(GetOptions::new().with_prefix())).await.unwrap();
        let stored: Names =
            stored.kvs().iter().map(|pair| pair.key_str().unwrap().replace(STORED_SECRETS, "")).collect();
        assert_eq!(stored, expected.split(' ').map(str::to_owned).collect());
        wait::slowly_until("the cache and the informer", AGREEMENT_TIMEOUT, async || {
            let seen = (list_cached(self.api).await.ok().map(|(names, _)| names), self.informer.borrow().clone());
            let agree = seen.0.as_ref() == Some(&stored) && seen.1 == stored;
            Ok(if agree { Check::Ready(()) } else { Check::Pending(format!("{seen:?}")) })
        })
        .await
        .unwrap();
    }

    async fn restore(&mut self, choice: &str) {
        self.cluster.kill_all().unwrap();
        for member in self.cluster.members() {
            let (dir, name, url) = (member.data_dir(), member.name(), member.peer_url());
            std::fs::remove_dir_all(&dir).unwrap();
            let line = format!(
                "restore {choice} --data-dir={} --name={name} --initial-advertise-peer-urls={url} --initial-cluster={} \
                 --initial-cluster-token=restored",
                dir.display(),
                self.cluster.initial_cluster()
            );
            self.fixture.succeeds(&line).await;
        }
        self.cluster.launch_all().await.unwrap();
    }

    async fn recover_three_times(&mut self) {
        self.create("backed-up").await;
        self.fixture.succeeds(&format!("take {}", endpoints(&self.cluster))).await;
        self.create("unrecorded").await;
        self.assert_all_have("backed-up unrecorded").await;
        self.restore("").await;
        self.assert_all_have("backed-up").await;

        let recorder = self.fixture.record(&format!("{} --interval-ms=100", endpoints(&self.cluster))).await;
        let (good, mistake) = (self.create("good").await, self.create("mistake").await);
        self.fixture.wait_for_verify(&format!("--at-revision={mistake}")).await;
        drop(recorder);
        self.assert_all_have("backed-up good mistake").await;
        self.restore(&format!("--at-revision={good}")).await;
        self.assert_all_have("backed-up good").await;

        self.cluster.member(0).terminate().await.unwrap();
        self.create("lost").await;
        let is_known = async || Ok(Check::from_result(self.informer.borrow().get("lost").map(drop).ok_or("unknown")));
        wait::until("the informer", AGREEMENT_TIMEOUT, is_known).await.unwrap();
        self.cluster.kill_all().unwrap();
        self.cluster.member(0).flag("--force-new-cluster");
        self.cluster.launch(0).unwrap();
        self.cluster.member(0).ready().await.unwrap();
        self.assert_all_have("backed-up good").await;
    }
}

#[tokio::test]
#[ignore = "needs tools, time"]
async fn kube_apiserver_follows_a_restore_a_point_in_time_restore_and_a_forced_recovery() {
    let cluster = Cluster::builder(Flavour::Quorate, 3).start().await.unwrap();
    let dir = tempfile::tempdir().unwrap();
    let mut api = ApiServer::start(&cluster.endpoints(), dir.path(), "kube-apiserver", &[]).await.unwrap();
    let (informer, mut version) = (RefCell::default(), Value::Null);
    let inform = async {
        loop {
            if follow(&api, &informer, &mut version).await.is_err() {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
    };
    let mut control_plane = ControlPlane { cluster, fixture: Fixture::new(), api: &api, informer: &informer };
    tokio::select! {
        () = inform => {}
        () = control_plane.recover_three_times() => {}
    }
    api.check_running().unwrap();
}
