//! The subcommands of `etcd`. Without one, the binary runs a member.

use std::error::Error;
use std::path::Path;
use std::sync::Arc;

use clap::{CommandFactory, Parser};
use futures::future::LocalBoxFuture;
use quorate_config::{self as config, Command, Config, Log, LogLevel, Sources};
use quorate_proxy::command::{GatewayCommand, GrpcProxyCommand};
use quorate_proxy::discovery::command::{DiscoveryCommand, Serve};
use quorate_proxy::{discovery, gateway, grpc};
use quorate_telemetry as telemetry;
use quorate_telemetry::metrics::Metrics;
use tokio_util::sync::CancellationToken;

use crate::{go_flags, node};

#[derive(Debug, Parser)]
#[command(name = "etcd", disable_help_subcommand = true)]
pub enum EtcdCommand {
    /// Forwards TCP connections to the members of a cluster
    #[command(subcommand)]
    Gateway(GatewayCommand),
    /// Runs a discovery service, where the members of new clusters find each other
    #[command(subcommand)]
    Discovery(DiscoveryCommand),
    /// Forwards clients' gRPC calls to the members of a cluster
    #[command(subcommand)]
    GrpcProxy(GrpcProxyCommand),
    /// Runs a Job of the Helm chart `etcd`
    #[command(subcommand)]
    StatefulsetJob(node::statefulset::Job),
}

impl EtcdCommand {
    pub fn log(&self) -> Log {
        let is_debugged = matches!(self, Self::GrpcProxy(GrpcProxyCommand::Start(arguments)) if arguments.debug);
        Log { level: if is_debugged { LogLevel::Debug } else { LogLevel::Info }, ..Log::default() }
    }
}

/// Parses the command line of a subcommand. Returns `None` if the first argument isn't a subcommand. The error has the
/// text to print and the exit status, also for `--help`.
pub fn read(arguments: &[String]) -> Option<Result<EtcdCommand, clap::Error>> {
    const SUBCOMMANDS: [&str; 4] = ["discovery", "gateway", "grpc-proxy", "statefulset-job"];
    let (first, rest) = arguments.split_first()?;
    if !SUBCOMMANDS.contains(&first.as_str()) {
        return None;
    }
    let definition = EtcdCommand::command();
    let rest = go_flags::prepare(definition.find_subcommand(first)?, rest);
    Some(EtcdCommand::try_parse_from(["etcd".to_owned(), first.clone()].into_iter().chain(rest)))
}

/// Runs the subcommand until `stop` is cancelled.
/// The future is boxed, so that it's compiled only in this crate, and not again in the binary.
pub fn run(command: EtcdCommand, stop: CancellationToken) -> LocalBoxFuture<'static, Result<(), Box<dyn Error>>> {
    Box::pin(async move {
        match command {
            EtcdCommand::Gateway(GatewayCommand::Start(arguments)) => {
                if let Some(ended) = stop.run_until_cancelled(gateway::run(arguments)).await {
                    ended?;
                }
            }
            EtcdCommand::Discovery(DiscoveryCommand::Serve(arguments)) => discover(arguments, stop).await?,
            EtcdCommand::GrpcProxy(GrpcProxyCommand::Start(arguments)) => grpc::start(*arguments, stop).await?,
            EtcdCommand::StatefulsetJob(job) => job.run().await?,
        }
        Ok(())
    })
}

/// Runs the discovery service. Without `--endpoints`, an embedded member stores the registrations, and the two stop
/// together.
async fn discover(arguments: Serve, stop: CancellationToken) -> Result<(), Box<dyn Error>> {
    let socket = arguments.data_dir.join("client.sock");
    if !arguments.endpoints.is_empty() {
        return Ok(discovery::serve(arguments, &socket, stop).await?);
    }
    let member = node::run(
        embedded_member_config(&arguments.data_dir, &socket)?,
        Arc::new(Metrics::new(false)),
        telemetry::Handle::default(),
        stop.child_token(),
    );
    let service = discovery::serve(arguments, &socket, stop.clone());
    tokio::pin!(member);
    tokio::select! {
        ended = &mut member => match ended? {
            node::ExitReason::Stopped => Ok(()),
            ended => Err(format!("the member that stores the registrations stopped: {ended:?}").into()),
        },
        served = service => {
            served?;
            stop.cancel();
            member.await?;
            Ok(())
        }
    }
}

/// Returns the configuration of the member that stores the registrations. It forms a cluster of its own, and listens
/// only on Unix sockets in its data directory.
fn embedded_member_config(data_dir: &Path, socket: &Path) -> Result<Config, Box<dyn Error>> {
    // Reject a regular member's data directory, because the discovery service would expose that data to its own
    // clients.
    let mark = data_dir.join("discovery");
    if data_dir.join("member").exists() && !mark.exists() {
        return Err(format!(
            "--data-dir={} belongs to a member: use another directory for the discovery service",
            data_dir.display()
        )
        .into());
    }
    std::fs::create_dir_all(data_dir)
        .and_then(|()| std::fs::write(mark, []))
        .map_err(|error| format!("--data-dir={}: {error}", data_dir.display()))?;
    let (client, peer) = (format!("unix://{}", socket.display()), format!("unix://{}/peer.sock", data_dir.display()));
    let sources = Sources {
        args: vec![
            "--name=discovery".to_owned(),
            format!("--data-dir={}", data_dir.display()),
            format!("--listen-client-urls={client}"),
            format!("--advertise-client-urls={client}"),
            format!("--listen-peer-urls={peer}"),
            "--initial-advertise-peer-urls=http://localhost:2380".to_owned(),
            "--initial-cluster=discovery=http://localhost:2380".to_owned(),
            "--auto-compaction-mode=periodic".to_owned(),
            "--auto-compaction-retention=1h".to_owned(),
        ],
        env: Vec::new(),
        read_file: Box::new(|path| std::fs::read(path)),
        default_host: Box::new(|| None),
        exists: Box::new(|path| path.exists()),
    };
    match Command::read(&sources) {
        Command::Serve { config, .. } => Ok(*config),
        Command::Refuse { error, .. } => Err(error.into()),
        Command::Print(config::Output { stderr, .. }) => Err(stderr.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn start(line: &str) -> Result<EtcdCommand, clap::Error> {
        read(&line.split(' ').map(str::to_owned).collect::<Vec<_>>()).unwrap()
    }

    #[test]
    fn flags_may_precede_subcommand() {
        for line in [
            "gateway start --endpoints=a:1,b:2 --insecure-discovery",
            "gateway --endpoints=a:1,b:2 --insecure-discovery start",
            "gateway --endpoints a:1,b:2, start --insecure-discovery=true",
            "gateway --insecure-discovery=1 --trusted-ca-file= --endpoints a:1,b:2 start",
            "gateway start --trusted-ca-file=a --endpoints=a:1 --endpoints=b:2 --insecure-discovery=0 --insecure-discovery --trusted-ca-file=",
        ] {
            let Ok(EtcdCommand::Gateway(GatewayCommand::Start(gateway))) = start(line) else { panic!("{line}") };
            assert_eq!(gateway.endpoints, ["a:1", "b:2"], "{line}");
            assert!(gateway.insecure_discovery && gateway.trusted_ca_file.is_none(), "{line}");
        }
        let Ok(EtcdCommand::Discovery(DiscoveryCommand::Serve(serve))) = start("discovery --max-size 3 serve") else {
            panic!()
        };
        assert_eq!(serve.max_size, 3);
    }

    #[test]
    fn gateway_listen_addr_without_host_binds_all_interfaces() {
        for (given, expected) in [(":1", "0.0.0.0:1"), ("a:1", "a:1")] {
            let line = format!("gateway start --listen-addr {given}");
            let Ok(EtcdCommand::Gateway(GatewayCommand::Start(gateway))) = start(&line) else { panic!("{line}") };
            assert_eq!(gateway.listen_addr, expected);
        }
    }

    #[test]
    fn empty_flag_value_overrides_default_or_counts_as_unset() {
        let line = ["grpc-proxy", "start", "--cert=", "--advertise-client-url=", "--listen-cipher-suites", "a, b"];
        let Some(Ok(EtcdCommand::GrpcProxy(GrpcProxyCommand::Start(proxy)))) = read(&line.map(str::to_owned)) else {
            panic!()
        };
        assert!(proxy.cert.is_none() && proxy.advertise_client_url.is_empty());
        assert_eq!(proxy.listen_cipher_suites, ["a", "b"]);
    }

    #[test]
    fn invalid_flags_are_reported_by_clap() {
        for (line, kind) in [
            ("gateway --nonsense start", clap::error::ErrorKind::UnknownArgument),
            ("gateway start --insecure-discovery=maybe", clap::error::ErrorKind::TooManyValues),
            ("gateway --retry-delay=soon start", clap::error::ErrorKind::ValueValidation),
        ] {
            assert_eq!(start(line).unwrap_err().kind(), kind, "{line}");
        }
    }
}
