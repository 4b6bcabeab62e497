//! Connects to the API server, and translates its errors.

use std::fmt::Debug;

use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::api::{Api, DeleteParams, ListParams, Patch, PatchParams, PostParams};
use kube::config::{Config, KubeConfigOptions, Kubeconfig};
use kube::{Client, Resource, ResourceExt};
use quorate_operator::crd::label;
use quorate_operator::crd::v1alpha1::EtcdCluster;
use quorate_operator::observe::decode::Decoded;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::Error;
use crate::arguments::KubeFlags;

/// The plugin's name in `managedFields`. Flux undoes the changes of every manager whose name begins with `kubectl`.
const FIELD_MANAGER: &str = "quorate-plugin";

/// A Kubernetes client bound to one namespace.
#[derive(Clone)]
pub struct KubeClient {
    pub client: Client,
    pub namespace: String,
    url: String,
}

/// A namespaced kind.
pub trait Kind: Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + Debug + DeserializeOwned {}
impl<K> Kind for K where K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + Debug + DeserializeOwned
{}

impl KubeClient {
    /// Connects with the same configuration as kubectl. In a pod without a kubeconfig, uses the pod's service account.
    pub async fn open(flags: &KubeFlags) -> Result<Self, Error> {
        let options = KubeConfigOptions { context: flags.context.clone(), ..KubeConfigOptions::default() };
        let config = match &flags.kubeconfig {
            Some(file) => {
                let file = Kubeconfig::read_from(file).map_err(|error| Error::Configuration(error.into()))?;
                Config::from_custom_kubeconfig(file, &options)
                    .await
                    .map_err(|error| Error::Configuration(error.into()))?
            }
            None if flags.context.is_some() => {
                Config::from_kubeconfig(&options).await.map_err(|error| Error::Configuration(error.into()))?
            }
            None => Config::infer().await.map_err(|error| Error::Configuration(error.into()))?,
        };
        let namespace = flags.namespace.clone().unwrap_or_else(|| config.default_namespace.clone());
        let url = config.cluster_url.to_string();
        let client = Client::try_from(config).map_err(|error| Error::Configuration(error.into()))?;
        Ok(Self { client, namespace, url })
    }

    pub fn api<K: Kind>(&self) -> Api<K> {
        Api::namespaced(self.client.clone(), &self.namespace)
    }

    /// Returns the cluster of this name. If it doesn't exist, the error lists the clusters that do.
    pub async fn cluster(&self, name: &str) -> Result<EtcdCluster, Error> {
        let clusters = self.api::<Decoded<EtcdCluster>>();
        if let Some(found) =
            clusters.get_opt(name).await.map_err(|error| self.api_error::<EtcdCluster>("get", error))?
        {
            return found
                .0
                .map_err(|bad| Error::precondition(format!("EtcdCluster {name} can't be decoded"), bad.message()));
        }
        let existing = match clusters.list(&ListParams::default()).await {
            Ok(list) => list.items.iter().map(ResourceExt::name_any).collect(),
            Err(kube::Error::Api(status)) if status.is_not_found() => return Err(Error::NotInstalled),
            Err(_) => Vec::new(),
        };
        // Best effort: search other namespaces too, which RBAC often forbids.
        let all: Api<Decoded<EtcdCluster>> = Api::all(self.client.clone());
        let elsewhere = match all.list(&ListParams::default().fields(&format!("metadata.name={name}"))).await {
            Ok(list) => list.items.iter().filter_map(ResourceExt::namespace).collect(),
            Err(_) => Vec::new(),
        };
        // Also best effort: list PVCs retained from a deleted cluster.
        let retained_pvcs = self.list_for_cluster::<PersistentVolumeClaim>(name).await.unwrap_or_default();
        let retained_pvcs = retained_pvcs.iter().map(ResourceExt::name_any).collect();
        Err(Error::NoCluster {
            name: name.to_owned(),
            namespace: self.namespace.clone(),
            existing,
            elsewhere,
            retained_pvcs,
        })
    }

    /// Changes the EtcdCluster resource by a merge patch.
    pub async fn patch(&self, name: &str, patch: Value) -> Result<EtcdCluster, Error> {
        self.patch_object(name, patch).await
    }

    pub async fn patch_object<K: Kind>(&self, name: &str, patch: Value) -> Result<K, Error> {
        let parameters = PatchParams { field_manager: Some(FIELD_MANAGER.to_owned()), ..PatchParams::default() };
        let patched = self.api::<K>().patch(name, &parameters, &Patch::Merge(patch)).await;
        patched.map_err(|error| self.api_error::<K>("patch", error))
    }

    /// Creates an object in the namespace.
    pub async fn create<K: Kind + Serialize>(&self, object: &K) -> Result<K, Error> {
        let parameters = PostParams { field_manager: Some(FIELD_MANAGER.to_owned()), ..PostParams::default() };
        let created = self.api::<K>().create(&parameters, object).await;
        created.map_err(|error| self.api_error::<K>("create", error))
    }

    pub async fn delete<K: Kind>(&self, name: &str) -> Result<(), Error> {
        let deleted = self.api::<K>().delete(name, &DeleteParams::background()).await;
        deleted.map(drop).map_err(|error| self.api_error::<K>("delete", error))
    }

    /// Lists the objects of one kind, without those that can't be decoded.
    pub async fn list<K: Kind + Serialize>(&self, parameters: &ListParams) -> Result<Vec<K>, Error> {
        let list =
            self.api::<Decoded<K>>().list(parameters).await.map_err(|error| self.api_error::<K>("list", error))?;
        Ok(list.items.into_iter().filter_map(|item| item.0.ok()).collect())
    }

    /// Returns the objects of one kind that belong to a cluster.
    pub async fn list_for_cluster<K: Kind + Serialize>(&self, cluster: &str) -> Result<Vec<K>, Error> {
        self.list(&ListParams::default().labels(&format!("{}={cluster}", label::CLUSTER))).await
    }

    /// Converts a failed request into a user-facing error.
    pub fn api_error<K: Kind>(&self, verb: &'static str, error: kube::Error) -> Error {
        let (plural, group) = (K::plural(&()), K::group(&()));
        let resource = if group.is_empty() { plural.into_owned() } else { format!("{plural}.{group}") };
        self.subresource_error(verb, resource, error)
    }

    /// Like [`Self::api_error`], for a subresource such as `pods/exec`.
    pub fn subresource_error(&self, verb: &'static str, resource: impl Into<String>, error: kube::Error) -> Error {
        let resource = resource.into();
        match error {
            kube::Error::Api(status) => match status.code {
                401 => Error::Credentials { url: self.url.clone(), message: status.message },
                403 => Error::Forbidden { verb, resource, namespace: self.namespace.clone() },
                _ => Error::Refused { verb, resource, message: status.message },
            },
            kube::Error::Auth(error) => Error::Credentials { url: self.url.clone(), message: error.to_string() },
            kube::Error::UpgradeConnection(kube::client::UpgradeConnectionError::ProtocolSwitch(status))
                if status.as_u16() == 403 =>
            {
                Error::Forbidden { verb, resource, namespace: self.namespace.clone() }
            }
            kube::Error::Service(source) => Error::Unreachable { url: self.url.clone(), source },
            source => Error::Unreachable { url: self.url.clone(), source: source.into() },
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_operator::crd::v1alpha1::EtcdBackup;
    use serde_json::json;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    /// Kubernetes records the field manager in `metadata.managedFields`.
    #[tokio::test]
    async fn writes_set_field_manager_and_map_403_to_forbidden() {
        let server = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", server.local_addr().unwrap());
        let mut config = Config::new(url.parse().unwrap());
        config.root_cert = Some(Vec::new());
        let access = KubeClient { client: Client::try_from(config).unwrap(), namespace: "db".to_owned(), url };
        let spec = json!({"clusterName": "a", "store": {"s3": {"bucket": "b"}}});
        let backup = EtcdBackup::new("now", serde_json::from_value(spec).unwrap());
        let refusal = json!({"kind": "Status", "status": "Failure", "code": 403, "message": "no"}).to_string();
        let head = format!("HTTP/1.1 403 Forbidden\r\nconnection: close\r\ncontent-length: {}", refusal.len());
        let serve = async {
            let mut lines = Vec::new();
            for _ in 0..2 {
                let (mut connection, _) = server.accept().await.unwrap();
                let mut request = String::new();
                // Read until the JSON body arrives. The headers contain no braces.
                while !request.contains('}') {
                    let mut part = vec![0; 4096];
                    let length = connection.read(&mut part).await.unwrap();
                    assert!(length > 0, "{request}");
                    request += &String::from_utf8_lossy(&part[..length]);
                }
                connection.write_all(format!("{head}\r\n\r\n{refusal}").as_bytes()).await.unwrap();
                lines.push(request.lines().next().unwrap_or_default().to_owned());
            }
            lines
        };
        let send = async { (access.create(&backup).await, access.patch("a", json!({})).await) };
        let ((created, patched), lines) = tokio::join!(send, serve);
        assert!(lines.iter().all(|line| line.contains("fieldManager=quorate-plugin")), "{lines:?}");
        assert!(matches!(created, Err(Error::Forbidden { verb: "create", .. })), "{created:?}");
        assert!(matches!(patched, Err(Error::Forbidden { verb: "patch", .. })), "{patched:?}");
    }
}
