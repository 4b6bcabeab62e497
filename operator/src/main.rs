//! The `quorate-operator` binary.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, Subcommand};
use quorate_operator::desired::platform::{AssignsIds, Platform, default_image, proxy};
use quorate_operator::{act, crd, log, run, watch};

#[derive(Parser)]
#[command(version, about = "Runs etcd clusters on Kubernetes, from EtcdCluster resources")]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Runs the operator.
    Run(Box<Run>),
    /// Prints the CRDs, for `kubectl apply --server-side -f -`.
    Crds {
        /// Writes one file per CRD to this directory instead.
        #[arg(long = "dir", alias = "folder", value_name = "DIR")]
        dir: Option<PathBuf>,
    },
    /// Prints the CRD field reference as Markdown.
    Reference,
    /// Prints the JSON schema for the values of the chart `etcd-cluster`.
    ValuesSchema,
}

#[derive(clap::Args)]
struct Run {
    /// Watches only this namespace. Watches all namespaces if not given.
    #[arg(long, env = "QUORATE_NAMESPACE", value_name = "NAMESPACE")]
    namespace: Option<String>,
    /// Container image for members whose EtcdCluster doesn't name an image. Defaults to this release in --registry.
    #[arg(long, env = "QUORATE_IMAGE", value_name = "IMAGE")]
    image: Option<String>,
    /// Container image for pods that take, record or restore backups. It must contain `quorate-backup`, as this
    /// operator's own image does. Defaults to that image in --registry.
    #[arg(long, env = "QUORATE_WORKER_IMAGE", value_name = "IMAGE")]
    worker_image: Option<String>,
    /// Registry to which `make images` has pushed the images, such as `registry.example/team`. Required, unless both
    /// --image and --worker-image are given.
    #[arg(long, env = "QUORATE_REGISTRY", value_name = "REGISTRY")]
    registry: Option<String>,
    /// Default image pull secrets, for pods whose resource sets none. They must exist in every namespace with a
    /// cluster.
    #[arg(long, env = "QUORATE_PULL_SECRETS", value_name = "NAMES", value_delimiter = ',')]
    pull_secrets: Vec<String>,
    /// Proxy that backup pods use for `https://` stores. OpenShift sets the proxy variables for its operators.
    #[arg(long, env = "HTTPS_PROXY", value_name = "URL")]
    https_proxy: Option<String>,
    /// Proxy that backup pods use for `http://` stores.
    #[arg(long, env = "HTTP_PROXY", value_name = "URL")]
    http_proxy: Option<String>,
    /// Comma-separated hosts, domains and CIDR ranges that backup pods reach directly. In-cluster Services always
    /// bypass the proxy.
    #[arg(long, env = "NO_PROXY", value_name = "HOSTS")]
    no_proxy: Option<String>,
    /// Omits UIDs and GIDs from all pods, because the platform assigns them. `auto` detects OpenShift.
    #[arg(
        long,
        env = "QUORATE_PLATFORM_ASSIGNS_IDS",
        value_name = "WHEN",
        value_enum,
        default_value = "auto",
        default_missing_value = "true",
        num_args = 0..=1,
        require_equals = true
    )]
    platform_assigns_ids: AssignsIds,
    /// Maximum number of clusters in a rolling update at once after the operator's default image or pod spec changes. 0
    /// pauses these updates.
    #[arg(long, env = "QUORATE_UPDATES_AT_ONCE", value_name = "NUMBER", default_value_t = 5)]
    updates_at_once: usize,
    /// Creates a PodMonitor for every cluster, if the Prometheus operator is installed. If false, only for clusters
    /// with `spec.monitoring.podMonitor`.
    #[arg(long, env = "QUORATE_POD_MONITORS", value_name = "BOOL", default_value_t = true, action = clap::ArgAction::Set)]
    pod_monitors: bool,
    /// Labels of the PodMonitors whose cluster gives none, to match Prometheus's `podMonitorSelector`.
    #[arg(long, env = "QUORATE_POD_MONITOR_LABELS", value_name = "KEY=VALUE", value_delimiter = ',', value_parser = label)]
    pod_monitor_labels: Vec<(String, String)>,
    /// Minimum log level.
    #[arg(long, env = "QUORATE_LOG_LEVEL", value_name = "LEVEL", value_enum, default_value = "info")]
    log_level: log::Level,
    /// Log format.
    #[arg(long, env = "QUORATE_LOG_FORMAT", value_name = "FORMAT", value_enum, default_value = "json")]
    log_format: log::Format,
    /// Address on which the operator serves /livez, /readyz and /metrics over plain HTTP.
    #[arg(long, env = "QUORATE_LISTEN_ADDRESS", value_name = "ADDRESS", default_value = "0.0.0.0:8080")]
    listen_address: SocketAddr,
    /// Namespace of the Lease for leader election among replicas. If not given, leader election is off.
    #[arg(long, env = "QUORATE_LEASE_NAMESPACE", value_name = "NAMESPACE")]
    lease_namespace: Option<String>,
    /// Unique name of this replica. Defaults to the host name.
    #[arg(long, env = "POD_NAME", value_name = "NAME")]
    identity: Option<String>,
}

fn label(text: &str) -> Result<(String, String), &'static str> {
    text.split_once('=').map(|(key, value)| (key.to_owned(), value.to_owned())).ok_or("write a label as KEY=VALUE")
}

fn main() -> ExitCode {
    quorate_tls::disable_nss_modules();
    let done = match Arguments::parse().command {
        Command::Crds { dir } => crds(dir),
        Command::Reference => {
            print!("{}", crd::reference::markdown());
            Ok(())
        }
        Command::ValuesSchema => {
            println!("{:#}", crd::values::schema());
            Ok(())
        }
        Command::Run(arguments) => run(*arguments),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("quorate-operator: {}", act::format_error(error.as_ref()));
            ExitCode::FAILURE
        }
    }
}

fn crds(dir: Option<PathBuf>) -> Result<(), Box<dyn std::error::Error>> {
    for (file, resource) in crd::v1alpha1::definitions() {
        let text = crd::yaml(&resource)?;
        match &dir {
            Some(dir) => std::fs::write(dir.join(file), text)?,
            None => print!("---\n{text}"),
        }
    }
    Ok(())
}

fn run(arguments: Run) -> Result<(), Box<dyn std::error::Error>> {
    log::init(arguments.log_level, arguments.log_format);
    let host = || std::fs::read_to_string("/proc/sys/kernel/hostname").map(|name| name.trim().to_owned());
    let identity = arguments.identity.map_or_else(host, Ok)?;
    let image = |given, name| {
        default_image(given, name, arguments.registry.as_deref()).ok_or(
            "this project publishes no images: set --registry to the registry with yours, or both --image and \
             --worker-image. See docs/operator/install.md#images",
        )
    };
    let settings = run::Settings {
        watch: watch::Settings {
            namespace: arguments.namespace,
            image: image(arguments.image, "quorate")?,
            worker_image: image(arguments.worker_image, "quorate-operator")?,
            platform: Platform {
                assigns_ids: arguments.platform_assigns_ids.explicit(),
                pull_secrets: arguments.pull_secrets,
                proxy: proxy(arguments.https_proxy, arguments.http_proxy, arguments.no_proxy),
                pod_monitor_labels: arguments.pod_monitors.then(|| arguments.pod_monitor_labels.into_iter().collect()),
            },
            updates_at_once: arguments.updates_at_once,
            identity,
        },
        listen_address: arguments.listen_address,
        lease_namespace: arguments.lease_namespace,
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    Ok(runtime.block_on(run::run(settings))?)
}
