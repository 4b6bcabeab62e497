//! A Kubernetes cluster with the operator. The operator runs in pods, as in production, or as a local process that a
//! test can kill at any time. Several such processes can share a Kubernetes cluster if each watches one namespace.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use etcd_client::{Certificate, ConnectOptions, Identity, TlsOptions};
use hyper::Method;
use serde_json::{Value, json};

use tokio::task::JoinHandle;

use super::api::{Api, is_true, object_path};
use super::network::host;
use super::{Datastore, Image, Kubernetes, NetnsRuntime};
use crate::Error;
use crate::binaries::{self, Flavour};
use crate::client::ctl::Output;
use crate::history::Dialer;
use crate::process::Process;
use crate::resource_usage::ResourceUsage;
use crate::wait::{self, Check};

/// Timeout for adding or removing members on a busy machine.
pub const CONVERGE_TIMEOUT: Duration = Duration::from_secs(150);
const DEFAULT_NAMESPACE: &str = "default";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const SECRET_RELOAD_INTERVAL: Duration = Duration::from_secs(2);

/// A task that is aborted when this value is dropped.
pub struct AbortOnDrop(JoinHandle<()>);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Returns mTLS connection options from the current client Secret.
async fn options(api: &Api, namespace: &str, name: &str) -> Result<ConnectOptions, Error> {
    let secret = api.expect(Method::GET, &object_path(namespace, &format!("secrets/{name}-client-tls")), None).await?;
    let file = |key: &str| STANDARD.decode(secret["data"][key].as_str().unwrap_or_default()).unwrap_or_default();
    let tls = TlsOptions::new()
        .ca_certificate(Certificate::from_pem(file("ca.crt")))
        .identity(Identity::from_pem(file("tls.crt"), file("tls.key")))
        .domain_name(format!("{name}-client.{namespace}.svc"));
    Ok(ConnectOptions::new().with_connect_timeout(REQUEST_TIMEOUT).with_timeout(REQUEST_TIMEOUT).with_tls(tls))
}

/// The operator and its Kubernetes cluster. The methods refer to objects in `namespace`.
pub struct OperatorEnv {
    // Declared first, so that the operator is killed before the Kubernetes cluster.
    operator: OperatorMode,
    pub kubernetes: Arc<Kubernetes>,
    pub namespace: &'static str,
    image: Image,
}

enum OperatorMode {
    Process(Option<Process>),
    /// Pods that helm has installed.
    Pods,
}

const OPERATOR: [&str; 2] = ["--namespace=quorate-system", "--selector=app.kubernetes.io/name=quorate-operator"];

impl OperatorEnv {
    /// Starts a Kubernetes cluster and installs the operator with helm, as users do. Members run the server of this
    /// flavour.
    pub async fn install(nodes: usize, flavour: Flavour, datastore: Datastore) -> Result<OperatorEnv, Error> {
        let image = Image::server(flavour);
        let builder = Kubernetes::builder().nodes(nodes).datastore(datastore);
        let kubernetes = builder.image(image).image(Image::Operator).start().await?;
        let chart = binaries::repository().join("charts/quorate-operator").display().to_string();
        let member = match flavour {
            Flavour::Quorate => String::new(),
            Flavour::Upstream => image.name(),
        };
        let install = ["install", "quorate-operator", &chart, "--namespace=quorate-system", "--create-namespace"];
        let values = [&format!("--set=registry.mirror=ghcr.io,memberImage={member}"), "--wait", "--timeout=3m"];
        kubernetes.helm(&[&install[..], &values].concat()).await?.success()?;
        Ok(OperatorEnv {
            operator: OperatorMode::Pods,
            kubernetes: Arc::new(kubernetes),
            namespace: DEFAULT_NAMESPACE,
            image,
        })
    }

    /// Starts a Kubernetes cluster with this number of nodes, and the operator as a process.
    pub async fn start(nodes: usize) -> Result<OperatorEnv, Error> {
        OperatorEnv::with_images(nodes, &[]).await
    }

    /// Does the same as [`OperatorEnv::start`], and loads additional images onto the nodes.
    pub async fn with_images(nodes: usize, images: &[Image]) -> Result<OperatorEnv, Error> {
        OperatorEnv::in_namespace(&start_kubernetes(nodes, images).await?, DEFAULT_NAMESPACE)
    }

    /// Starts an operator process for an existing namespace. The operator of `default` watches all namespaces, so it
    /// must be the only one.
    pub fn in_namespace(kubernetes: &Arc<Kubernetes>, namespace: &'static str) -> Result<OperatorEnv, Error> {
        let (kubernetes, image) = (Arc::clone(kubernetes), Image::server(Flavour::under_test()));
        let mut operated = OperatorEnv { operator: OperatorMode::Process(None), kubernetes, namespace, image };
        operated.launch()?;
        Ok(operated)
    }

    /// Starts the operator's process again. Does nothing if the operator runs in pods, which Kubernetes restarts.
    pub fn launch(&mut self) -> Result<(), Error> {
        self.launch_with(&self.image.name())
    }

    /// Like [`OperatorEnv::launch`], but with another default image for members.
    pub fn launch_with(&mut self, image: &str) -> Result<(), Error> {
        let OperatorMode::Process(operator) = &mut self.operator else { return Ok(()) };
        let mut command = self.kubernetes.command(&binaries::operator()?);
        command.args(["run", "--image", image, "--worker-image", &Image::Operator.name()]);
        if self.namespace != DEFAULT_NAMESPACE {
            // The operators share a network, so they can't all use the default port.
            command.args(["--namespace", self.namespace, "--listen-address=127.0.0.1:0"]);
        }
        let log = self.kubernetes.dir().join(format!("logs/operator-{}.log", self.namespace));
        *operator = Some(Process::start("operator", command, &log)?);
        Ok(())
    }

    /// Starts an additional operator. It takes part in leader election, and serves health and metrics at this port in
    /// the control plane's network.
    pub fn replica(&self, name: &str, port: u16) -> Result<Process, Error> {
        let mut command = self.kubernetes.command(&binaries::operator()?);
        command.args(["run", "--image", &self.image.name(), "--lease-namespace", "default", "--identity", name]);
        command.args(["--worker-image", &Image::Operator.name()]).arg(format!("--listen-address=127.0.0.1:{port}"));
        Process::start(name, command, &self.kubernetes.dir().join(format!("logs/{name}.log")))
    }

    /// Kills the operator with SIGKILL.
    pub async fn kill(&mut self) -> Result<(), Error> {
        match &mut self.operator {
            OperatorMode::Process(operator) => operator.take().map_or(Ok(()), Process::kill),
            OperatorMode::Pods => {
                let now = ["delete", "pods", "--grace-period=0", "--force", "--wait=false"];
                self.kubernetes.kubectl(&[&now[..], &OPERATOR].concat()).await?.success().map(drop)
            }
        }
    }

    /// Kills the operator and deletes the namespace's pods, so that they take no CPU time from other tests. The
    /// namespace stays, because its deletion is slow and waits for the operator's finalizers.
    pub async fn stop(mut self) -> Result<(), Error> {
        self.kill().await?;
        let delete = ["delete", "deployments,replicasets,jobs,pods", "--all", "--now", "--wait=false"];
        self.kubectl(&delete).await?.success().map(drop)
    }

    /// Returns the Kubernetes cluster for fault injection, or `None` if it is shared.
    pub fn kubernetes_mut(&mut self) -> Option<&mut Kubernetes> {
        Arc::get_mut(&mut self.kubernetes)
    }

    /// Returns the API path of an object or list, such as `etcdclusters/sample` or `pods`.
    pub fn path(&self, object: &str) -> String {
        object_path(self.namespace, object)
    }

    /// Like [`Kubernetes::kubectl`], but in the namespace.
    pub async fn kubectl(&self, arguments: &[&str]) -> Result<Output, Error> {
        self.kubernetes.kubectl(&[&["--namespace", self.namespace][..], arguments].concat()).await
    }

    /// Like [`Kubernetes::apply`], but in the namespace.
    pub async fn apply(&self, manifest: &str) -> Result<String, Error> {
        self.kubernetes.apply_with(&["--namespace", self.namespace], manifest).await
    }

    /// Returns the CPU time and memory that the operator's process has used.
    pub fn resource_usage(&self) -> Result<ResourceUsage, Error> {
        match &self.operator {
            OperatorMode::Process(Some(operator)) => ResourceUsage::from_pid(operator.pid()),
            OperatorMode::Process(None) | OperatorMode::Pods => Ok(ResourceUsage::default()),
        }
    }

    pub async fn cluster(&self, name: &str) -> Result<Value, Error> {
        self.kubernetes.api().expect(Method::GET, &self.path(&format!("etcdclusters/{name}")), None).await
    }

    /// Changes the cluster's spec with a merge patch.
    pub async fn patch_spec(&self, name: &str, spec: Value) -> Result<(), Error> {
        let body = json!({"spec": spec});
        self.kubernetes
            .api()
            .expect(Method::PATCH, &self.path(&format!("etcdclusters/{name}")), Some(&body))
            .await
            .map(drop)
    }

    /// Waits until the cluster's status describes the current spec and `predicate` accepts it.
    pub async fn until(&mut self, name: &str, what: &str, predicate: impl Fn(&Value) -> bool) -> Result<Value, Error> {
        self.until_within(name, what, CONVERGE_TIMEOUT, predicate).await
    }

    /// Like [`OperatorEnv::until`], but with another timeout.
    pub async fn until_within(
        &mut self,
        name: &str,
        what: &str,
        timeout: Duration,
        predicate: impl Fn(&Value) -> bool,
    ) -> Result<Value, Error> {
        let path = self.path(&format!("etcdclusters/{name}"));
        let predicate = |cluster: &Value| {
            let status = &cluster["status"];
            status["observedGeneration"] == cluster["metadata"]["generation"] && predicate(status)
        };
        let check_running = || match &mut self.operator {
            OperatorMode::Process(Some(operator)) => operator.check_running(),
            OperatorMode::Process(None) | OperatorMode::Pods => Ok(()),
        };
        self.kubernetes.api().until_while(what, timeout, &path, predicate, check_running).await
    }

    /// Waits until all `replicas` members are ready and the operator has nothing left to do.
    pub async fn wait_running(&mut self, name: &str, replicas: usize) -> Result<Value, Error> {
        let ready = format!("{replicas}/{replicas}");
        let is_done = |status: &Value| {
            let conditions = status["conditions"].as_array().into_iter().flatten();
            let mut available = conditions.filter(|condition| condition["type"] == "Available");
            status["ready"] == ready.as_str()
                && status["phase"] == "Running"
                && available.any(|condition| condition["status"] == "True")
                && status["members"].as_array().is_some_and(|members| members.len() == replicas)
        };
        self.until(name, &format!("{replicas} members of {name}"), is_done).await
    }

    /// Returns an mTLS dialer for the client Service, for use in the control plane's network.
    pub async fn dial(&self, name: &str) -> Result<Dialer, Error> {
        dial(&self.kubernetes, self.namespace, name).await
    }

    /// Returns a plaintext dialer for the client Service.
    pub async fn plain_dial(&self, name: &str) -> Result<Dialer, Error> {
        Ok(Dialer::from(&[format!("http://{}", address(self.kubernetes.api(), self.namespace, name).await?)]))
    }

    /// Like [`OperatorEnv::dial`], but reloads the Secret every few seconds, as an application with a mounted Secret
    /// would, until the returned task is dropped.
    pub async fn dial_with_reload(&self, name: &str) -> Result<(Dialer, AbortOnDrop), Error> {
        let dial = self.dial(name).await?;
        let (api, name, followed) = (self.kubernetes.api().clone(), name.to_owned(), dial.clone());
        let namespace = self.namespace;
        let task = tokio::spawn(async move {
            loop {
                tokio::time::sleep(SECRET_RELOAD_INTERVAL).await;
                // If the API server doesn't respond, clients keep the options that were read before.
                if let Ok(options) = options(&api, namespace, &name).await {
                    followed.set_options(options);
                }
            }
        });
        Ok((dial, AbortOnDrop(task)))
    }

    /// Starts a tokio runtime in the control plane's network namespace.
    pub fn netns_runtime(&self) -> Result<NetnsRuntime, Error> {
        self.kubernetes.netns_runtime()
    }

    /// Waits until an object has been deleted.
    pub async fn wait_deleted(&self, path: &str) -> Result<(), Error> {
        wait::slowly_until(&format!("the deletion of {path}"), CONVERGE_TIMEOUT, async || {
            let (code, object) = self.kubernetes.api().call(Method::GET, path, None).await?;
            Ok(if code == 404 { Check::Ready(()) } else { Check::Pending(object.to_string()) })
        })
        .await
    }
}

/// Returns a dialer for a cluster's client Service, with the certificate that the operator has issued for its clients.
pub async fn dial(kubernetes: &Kubernetes, namespace: &str, name: &str) -> Result<Dialer, Error> {
    let endpoint = format!("https://{}", address(kubernetes.api(), namespace, name).await?);
    Ok(Dialer::new(vec![endpoint], options(kubernetes.api(), namespace, name).await?))
}

/// Returns the address of a cluster's client Service.
async fn address(api: &Api, namespace: &str, name: &str) -> Result<String, Error> {
    let path = format!("/api/v1/namespaces/{namespace}/services/{name}-client");
    let service = api.expect(Method::GET, &path, None).await?;
    Ok(format!("{}:2379", host(service["spec"]["clusterIP"].as_str().unwrap_or_default())))
}

/// Starts a Kubernetes cluster with the CRDs, but no operator. Its nodes have the images of the server and the
/// operator, and `images`.
pub async fn start_kubernetes(nodes: usize, images: &[Image]) -> Result<Arc<Kubernetes>, Error> {
    let builder = Kubernetes::builder().nodes(nodes);
    start_with_crds(images.iter().fold(builder, |builder, image| builder.image(*image))).await
}

/// Like [`start_kubernetes`], with other settings.
pub async fn start_with_crds(builder: super::full_cluster::Builder) -> Result<Arc<Kubernetes>, Error> {
    let kubernetes = builder.image(Image::server(Flavour::under_test())).image(Image::Operator).start().await?;
    let dir = binaries::repository().join("crds").display().to_string();
    kubernetes.kubectl(&["apply", "--server-side", "--filename", &dir]).await?.success()?;
    for kind in ["etcdclusters", "etcdmembers", "etcdbackups", "etcdbackupschedules", "etcdrestores", "etcdusers"] {
        let path = format!("/apis/apiextensions.k8s.io/v1/customresourcedefinitions/{kind}.quorate.io");
        kubernetes.api().until(kind, CONVERGE_TIMEOUT, &path, |crd| is_true(crd, "Established")).await?;
    }
    Ok(Arc::new(kubernetes))
}
