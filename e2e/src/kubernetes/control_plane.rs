//! The API server, the controllers and the scheduler of the test Kubernetes cluster.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use super::api::Api;
use super::credentials::{Credentials, User};
use super::network::{self, IpFamily};
use super::sandbox::Sandbox;
use crate::Error;
use crate::binaries::tool;
use crate::process::Process;

/// Timeout for `/readyz` to succeed. kube-apiserver writes a few hundred objects at startup.
const READY_TIMEOUT: Duration = Duration::from_secs(120);
/// Seconds without a heartbeat after which a node is marked NotReady. The default of 50 s is too long for tests. The
/// tests' kubelets renew their leases every [`super::node::settings::LEASE_S`] / 4 seconds.
const NODE_GRACE_PERIOD_S: u32 = 12;
/// Seconds after which pods are evicted from a lost node, unless they have their own toleration. The default is 300 s.
const TOLERATION_S: u32 = 10;
/// Controllers of kube-controller-manager that no test needs. Each costs CPU time for its service account and watches.
const UNUSED_CONTROLLERS: [&str; 16] = [
    "certificatesigningrequest-approving",
    "certificatesigningrequest-cleaner",
    "device-taint-eviction",
    "endpoints",
    "endpointslice-mirroring",
    "ephemeral-volume",
    "horizontal-pod-autoscaler",
    "legacy-serviceaccount-token-cleaner",
    "persistentvolume-attach-detach",
    "podcertificaterequest-cleaner",
    "replicationcontroller",
    "resourceclaim",
    "storage-version-migrator",
    "ttl",
    "validatingadmissionpolicy-status",
    "volumeattributesclass-protection",
];

/// Running processes of the control plane.
#[derive(Debug)]
pub struct ControlPlane {
    processes: Vec<Process>,
    api: Api,
    logs: PathBuf,
    /// Endpoints of the datastore.
    endpoints: Vec<String>,
}

impl ControlPlane {
    /// Starts the API server and waits until it is ready.
    pub(super) async fn start(
        sandbox: &Sandbox,
        credentials: &Credentials,
        endpoints: &[String],
        dir: &Path,
        logs: &Path,
    ) -> Result<ControlPlane, Error> {
        let server = Process::start(
            "kube-apiserver",
            api_server(sandbox, credentials, endpoints)?,
            &logs.join("kube-apiserver.log"),
        )?;
        let (proxy, api) = Api::start(sandbox, &credentials.kubeconfig(&User::Admin), dir, logs)?;
        let (logs, endpoints) = (logs.to_owned(), endpoints.to_vec());
        let mut control_plane = ControlPlane { processes: vec![server, proxy], api, logs, endpoints };
        control_plane.ready().await?;
        Ok(control_plane)
    }

    async fn ready(&mut self) -> Result<(), Error> {
        let (api, what) = (self.api.clone(), "readiness of kube-apiserver");
        api.until_while(what, READY_TIMEOUT, "/readyz", |_| true, || self.check_running()).await.map(drop)
    }

    /// Simulates a control plane reboot: kills the API server and the controller manager, and restarts them after
    /// `downtime`.
    ///
    /// The controller manager is restarted too, because it recovers badly from an API server outage. If it has just
    /// started, it exits. Otherwise it backs off for up to 1000 s, during which new pods get no EndpointSlice or DNS
    /// name.
    pub(super) async fn interrupt(
        &mut self,
        sandbox: &Sandbox,
        credentials: &Credentials,
        downtime: Duration,
    ) -> Result<(), Error> {
        self.kill("kube-controller-manager")?;
        self.kill("kube-apiserver")?;
        tokio::time::sleep(downtime).await;
        self.start_one("kube-apiserver", api_server(sandbox, credentials, &self.endpoints)?)?;
        self.ready().await?;
        self.start_one("kube-controller-manager", controllers(sandbox, credentials)?)
    }

    fn kill(&mut self, name: &str) -> Result<(), Error> {
        self.processes.extract_if(.., |process| process.name() == name).try_for_each(Process::kill)
    }

    /// Starts the controllers and the scheduler.
    pub(super) fn start_controllers(&mut self, sandbox: &Sandbox, credentials: &Credentials) -> Result<(), Error> {
        self.start_one("kube-controller-manager", controllers(sandbox, credentials)?)?;
        let mut scheduler = sandbox.command(tool("kube-scheduler")?);
        scheduler.arg("--kubeconfig").arg(credentials.kubeconfig(&User::Scheduler));
        scheduler.args(["--leader-elect=false", "--secure-port=0"]);
        self.start_one("kube-scheduler", scheduler)
    }

    /// Starts a kube-proxy, so that commands in the control plane's network can reach Services, as pods can.
    pub(super) fn start_proxy(&mut self, command: Command) -> Result<(), Error> {
        self.start_one("kube-proxy", command)
    }

    fn start_one(&mut self, name: &str, command: Command) -> Result<(), Error> {
        let log = self.logs.join(format!("{name}.log"));
        self.processes.push(Process::start(name, command, &log)?);
        Ok(())
    }

    /// Returns the client for the API server.
    pub fn api(&self) -> &Api {
        &self.api
    }

    /// Returns an error if a process has exited.
    pub fn check_running(&mut self) -> Result<(), Error> {
        self.processes.iter_mut().try_for_each(Process::check_running)
    }
}

fn api_server(sandbox: &Sandbox, credentials: &Credentials, endpoints: &[String]) -> Result<Command, Error> {
    let (own, services) = (credentials.stack.primary().control_plane(), credentials.stack.list(IpFamily::service_cidr));
    let mut command = sandbox.command(tool("kube-apiserver")?);
    command
        .arg(format!("--etcd-servers={}", endpoints.join(",")))
        .arg(format!("--bind-address={own}"))
        .arg(format!("--advertise-address={own}"))
        .arg(format!("--secure-port={}", network::API_PORT))
        .arg(format!("--service-cluster-ip-range={services}"))
        .arg(format!("--service-account-issuer=https://kubernetes.default.svc.{}", network::DOMAIN))
        .arg("--tls-cert-file")
        .arg(&credentials.api_server.cert)
        .arg("--tls-private-key-file")
        .arg(&credentials.api_server.key)
        .arg("--token-auth-file")
        .arg(&credentials.tokens)
        .arg("--service-account-key-file")
        .arg(&credentials.service_account_key)
        .arg("--service-account-signing-key-file")
        .arg(&credentials.service_account_key)
        .args(["--authorization-mode=Node,RBAC", "--enable-admission-plugins=NodeRestriction"])
        .arg("--allow-privileged")
        // Compression and periodic scans of the datastore only cost CPU time here.
        .arg("--feature-gates=APIResponseCompression=false,SizeBasedListCostEstimate=false")
        .arg("--etcd-count-metric-poll-period=0")
        // By default, `exec` and `logs` would resolve the names of nodes, which no DNS server knows.
        .arg("--kubelet-preferred-address-types=InternalIP")
        .arg(format!("--default-not-ready-toleration-seconds={TOLERATION_S}"))
        .arg(format!("--default-unreachable-toleration-seconds={TOLERATION_S}"));
    Ok(command)
}

fn controllers(sandbox: &Sandbox, credentials: &Credentials) -> Result<Command, Error> {
    let services = credentials.stack.list(IpFamily::service_cidr);
    let mut command = sandbox.command(tool("kube-controller-manager")?);
    command
        .arg("--kubeconfig")
        .arg(credentials.kubeconfig(&User::Controllers))
        .arg("--root-ca-file")
        .arg(&credentials.ca)
        .arg("--service-account-private-key-file")
        .arg(&credentials.service_account_key)
        .arg(format!("--service-cluster-ip-range={services}"))
        .arg(format!("--node-monitor-grace-period={NODE_GRACE_PERIOD_S}s"))
        .args(["--node-monitor-period=1s", "--use-service-account-credentials", "--leader-elect=false"])
        .arg(format!("--controllers=*{}", UNUSED_CONTROLLERS.map(|name| format!(",-{name}-controller")).concat()))
        .arg("--secure-port=0")
        // After a conflict, a PVC stays unbound until the next sync. The default period is 15 s.
        .arg("--pvclaimbinder-sync-period=2s")
        // Tests create many objects in a short time. The default limits would slow them down.
        .args(["--kube-api-qps=200", "--kube-api-burst=400"]);
    Ok(command)
}
