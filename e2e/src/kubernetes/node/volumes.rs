//! A minimal dynamic provisioner of local PVs.
//!
//! A PV is a directory on the node that the scheduler chose for its first pod. It is owned by root, like a new disk,
//! and is deleted with its PVC unless the reclaim policy is `Retain`. Expansion changes only the recorded capacity.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;

use hyper::Method;
use serde_json::{Value, json};
use tokio::task::JoinHandle;

use crate::Error;
use crate::kubernetes::api::Api;

/// Names of the StorageClasses. The first is the default.
const CLASSES: [&str; 2] = ["local", "local-second"];
const PROVISIONER: &str = "quorate.test/local";
/// Directory of the PVs as seen inside a node. `Node::volumes` returns the host path.
pub(crate) const VOLUMES_DIR: &str = "/var/lib/volumes";
const POLL_INTERVAL: Duration = Duration::from_millis(500);

const PVCS: &str = "/api/v1/persistentvolumeclaims?resourceVersion=0";
const VOLUMES: &str = "/api/v1/persistentvolumes";

/// A provisioner that runs in the background until it is dropped.
#[derive(Debug)]
pub(crate) struct Provisioner {
    task: JoinHandle<()>,
}

impl Provisioner {
    /// Starts the provisioner. `nodes` has the name of each node and the directory of its volumes.
    pub(crate) async fn start(api: Api, nodes: Vec<(String, PathBuf)>, log: PathBuf) -> Result<Provisioner, Error> {
        for (name, is_default) in CLASSES.into_iter().zip(["true", "false"]) {
            let class = json!({"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass",
                "metadata": {"name": name, "annotations": {"storageclass.kubernetes.io/is-default-class": is_default}},
                "provisioner": PROVISIONER, "volumeBindingMode": "WaitForFirstConsumer", "allowVolumeExpansion": true});
            api.expect(Method::POST, "/apis/storage.k8s.io/v1/storageclasses", Some(&class)).await?;
        }
        let task = tokio::spawn(async move {
            loop {
                if let Err(error) = reconcile(&api, &nodes).await {
                    // The next iteration retries. If a test times out waiting for a PV, this log shows why.
                    log_error(&log, &error);
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        });
        Ok(Provisioner { task })
    }
}

impl Drop for Provisioner {
    fn drop(&mut self) {
        self.task.abort();
    }
}

fn log_error(log: &Path, error: &Error) {
    if let Ok(mut file) = std::fs::File::options().create(true).append(true).open(log) {
        let _ = writeln!(file, "{error:?}");
    }
}

async fn reconcile(api: &Api, nodes: &[(String, PathBuf)]) -> Result<(), Error> {
    let pvcs = api.expect(Method::GET, PVCS, None).await?;
    let volumes = api.expect(Method::GET, &format!("{VOLUMES}?resourceVersion=0"), None).await?;
    let volumes = items(&volumes);
    for pvc in items(&pvcs).iter().filter(|pvc| CLASSES.iter().any(|class| pvc["spec"]["storageClassName"] == *class)) {
        if pvc["spec"]["volumeName"].is_null() {
            provision(api, nodes, pvc).await?;
        } else if pvc["status"]["phase"] == "Bound" {
            expand(api, pvc).await?;
        }
    }
    let is_reclaimable = |volume: &&Value| {
        volume["status"]["phase"] == "Released" && volume["spec"]["persistentVolumeReclaimPolicy"] == "Delete"
    };
    for volume in volumes.iter().filter(is_reclaimable) {
        remove(api, nodes, volume).await?;
    }
    Ok(())
}

/// Creates the PV for a PVC once the scheduler has chosen a node.
async fn provision(api: &Api, nodes: &[(String, PathBuf)], pvc: &Value) -> Result<(), Error> {
    let chosen = &pvc["metadata"]["annotations"]["volume.kubernetes.io/selected-node"];
    let Some((node, dir)) = nodes.iter().find(|(name, _)| *chosen == name.as_str()) else { return Ok(()) };
    let metadata = &pvc["metadata"];
    let name = format!("pvc-{}", metadata["uid"].as_str().unwrap_or_default());
    let dir = dir.join(&name);
    std::fs::create_dir_all(&dir).map_err(Error::io(format!("creating {}", dir.display())))?;
    let here = json!([{"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [node]}]}]);
    let volume = json!({"apiVersion": "v1", "kind": "PersistentVolume",
        "metadata": {"name": name, "annotations": {"pv.kubernetes.io/provisioned-by": PROVISIONER}},
        "spec": {
            "capacity": {"storage": pvc["spec"]["resources"]["requests"]["storage"]},
            "accessModes": pvc["spec"]["accessModes"],
            "persistentVolumeReclaimPolicy": "Delete",
            "storageClassName": pvc["spec"]["storageClassName"],
            "claimRef": {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "namespace": metadata["namespace"],
                "name": metadata["name"], "uid": metadata["uid"]},
            "local": {"path": format!("{VOLUMES_DIR}/{name}")},
            "nodeAffinity": {"required": {"nodeSelectorTerms": here}}}});
    match api.call(Method::POST, VOLUMES, Some(&volume)).await? {
        (201 | 409, _) => Ok(()),
        (code, response) => {
            Err(Error::Unexpected { what: format!("creating {name}"), detail: format!("{code} {response}") })
        }
    }
}

/// Expands a PV to the size that its PVC requests.
async fn expand(api: &Api, pvc: &Value) -> Result<(), Error> {
    let wanted = &pvc["spec"]["resources"]["requests"]["storage"];
    if pvc["status"]["capacity"]["storage"] == *wanted {
        return Ok(());
    }
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let volume = format!("{VOLUMES}/{}", text(&pvc["spec"]["volumeName"]));
    let capacity = json!({"capacity": {"storage": wanted}});
    api.expect(Method::PATCH, &volume, Some(&json!({"spec": capacity}))).await?;
    let (namespace, name) = (text(&pvc["metadata"]["namespace"]), text(&pvc["metadata"]["name"]));
    let status = format!("/api/v1/namespaces/{namespace}/persistentvolumeclaims/{name}/status");
    api.expect(Method::PATCH, &status, Some(&json!({"status": capacity}))).await.map(drop)
}

async fn remove(api: &Api, nodes: &[(String, PathBuf)], volume: &Value) -> Result<(), Error> {
    if volume["metadata"]["annotations"]["pv.kubernetes.io/provisioned-by"] != PROVISIONER {
        return Ok(());
    }
    let name = volume["metadata"]["name"].as_str().unwrap_or_default();
    for dir in nodes.iter().map(|(_, dir)| dir.join(name)).filter(|dir| dir.is_dir()) {
        std::fs::remove_dir_all(&dir).map_err(Error::io(format!("removing {}", dir.display())))?;
    }
    api.call(Method::DELETE, &format!("{VOLUMES}/{name}"), None).await.map(drop)
}

fn items(list: &Value) -> &[Value] {
    list["items"].as_array().map_or(&[], Vec::as_slice)
}
