//! `etcdctl endpoint`

use futures::future::join_all;
use quorate_client::failure::{ExitKind, Failure};
use quorate_client::globals::Globals;
use quorate_client::go::{self, format_duration};
use quorate_client::output::{EndpointHashes, EndpointHealth, EndpointStatuses, Format, Health};
use quorate_client::{Client, Error};
use quorate_format::secret;
use quorate_proto::etcdserverpb::{AlarmType, HashKvRequest, MemberListRequest, RangeRequest, StatusRequest};
use tokio::time::Instant;

use super::alarm;
use crate::command::{Session, Setup};

/// Shows the health, status and KV hashes of endpoints
#[derive(clap::Args, Clone, Debug)]
pub(crate) struct Endpoint {
    /// Use all endpoints from the cluster member list
    #[arg(long, global = true)]
    cluster: bool,
    #[command(subcommand)]
    command: EndpointCommand,
}

#[derive(clap::Subcommand, Clone, Debug)]
enum EndpointCommand {
    /// Checks the healthiness of endpoints specified in `--endpoints` flag
    Health,
    /// Prints out the status of endpoints specified in `--endpoints` flag
    Status,
    /// Prints the KV history hash for each endpoint in --endpoints
    Hashkv {
        /// Maximum revision to hash; the latest by default
        #[arg(long, default_value = "0", hide_default_value = true, value_name = "REVISION",
              value_parser = go::parse_flag_int)]
        rev: i64,
    },
}

impl Endpoint {
    pub(crate) async fn run(self, setup: Setup) -> Result<(), Failure> {
        let session = setup.session().await?;
        let names = endpoint_names(&session.globals, self.cluster).await?;
        match self.command {
            EndpointCommand::Health => health(&session, &names).await,
            EndpointCommand::Status => status(&session, &names).await,
            EndpointCommand::Hashkv { rev } => hash_kv(&session, &names, rev).await,
        }
    }
}

/// Returns the endpoints in the flags. If `cluster` is set, returns the client URLs of all members instead.
pub(crate) async fn endpoint_names(globals: &Globals, cluster: bool) -> Result<Vec<String>, Failure> {
    if !cluster {
        return Ok(globals.endpoint_list());
    }
    let mut client = Client::open(globals).await.map_err(Failure::error)?;
    let list = client
        .call(MemberListRequest { linearizable: true })
        .await
        .map_err(|error| Failure::error(format!("failed to fetch endpoints from etcd cluster member list: {error}")))?;
    Ok(list.members.into_iter().flat_map(|member| member.client_ur_ls).collect())
}

/// Checks all endpoints concurrently. The results keep the order of the endpoints.
async fn health(session: &Session, names: &[String]) -> Result<(), Failure> {
    let results = join_all(names.iter().map(|name| check_health(&session.globals, name))).await;
    if session.output.format == Format::Simple {
        for Health { endpoint, error, .. } in results.iter().filter(|response| !response.error.is_empty()) {
            let endpoint = secret::address(endpoint);
            eprintln!("{endpoint} is unhealthy: failed to commit proposal: {error}");
        }
    }
    let unhealthy = results.iter().any(|response| !response.error.is_empty());
    session.output.print(&EndpointHealth(results))?;
    if unhealthy { Err(Failure::error("unhealthy cluster")) } else { Ok(()) }
}

async fn check_health(globals: &Globals, name: &str) -> Health {
    let endpoint = name.to_owned();
    let mut client = match Client::open_endpoints(globals, std::slice::from_ref(&endpoint)).await {
        Ok(client) => client,
        Err(error) => return Health { endpoint, healthy: false, took: String::new(), error: error.to_string() },
    };
    let start = Instant::now();
    // Every successful linearizable read proves that there is a quorum, whether or not the key exists.
    let read = client.call(RangeRequest { key: "health".into(), ..Default::default() }).await;
    let took = format_duration(start.elapsed());
    let error = match read {
        Ok(_) => health_error(&mut client).await,
        // As in etcd's etcdctl, "permission denied" counts as healthy, because it also needs a quorum.
        Err(Error::Status(status)) if status.message() == "etcdserver: permission denied" => {
            health_error(&mut client).await
        }
        Err(error) => error.to_string(),
    };
    Health { endpoint, healthy: error.is_empty(), took, error }
}

/// Returns the active alarms, or else the disk-full error from the member's status (a full disk raises no alarm).
/// Returns an empty string if the member is healthy.
async fn health_error(client: &mut Client) -> String {
    let alarms = describe_alarms(client).await;
    if !alarms.is_empty() {
        return alarms;
    }
    let errors = client.call(StatusRequest {}).await.map(|status| status.errors).unwrap_or_default();
    errors.into_iter().find(|error| error.contains("no space left on the disk")).unwrap_or_default()
}

/// Describes the active alarms. Returns an empty string if there are no alarms.
async fn describe_alarms(client: &mut Client) -> String {
    let Ok(response) = alarm::list(client).await else {
        return "Unable to fetch the alarm list".to_owned();
    };
    if response.alarms.is_empty() {
        return String::new();
    }
    let names = response.alarms.iter().map(|member| match member.alarm() {
        AlarmType::Nospace => "NOSPACE ",
        AlarmType::Corrupt => "CORRUPT ",
        AlarmType::None => "UNKNOWN ",
    });
    std::iter::once("Active Alarm(s): ").chain(names).collect()
}

async fn status(session: &Session, names: &[String]) -> Result<(), Failure> {
    let mut results = Vec::new();
    let mut failed = false;
    for name in names {
        let mut client = Client::open_endpoints(&session.globals, std::slice::from_ref(name)).await?;
        match client.call(StatusRequest {}).await {
            Ok(response) => results.push((name.clone(), response)),
            Err(error) => {
                eprintln!("Failed to get the status of endpoint {} ({error})", secret::address(name));
                failed = true;
            }
        }
    }
    session.output.print(&EndpointStatuses(results))?;
    if failed { Err(Failure::silent(ExitKind::Error)) } else { Ok(()) }
}

async fn hash_kv(session: &Session, names: &[String], revision: i64) -> Result<(), Failure> {
    let mut results = Vec::new();
    let mut last_error = None;
    for name in names {
        let mut client = Client::open_endpoints(&session.globals, std::slice::from_ref(name)).await?;
        match client.call(HashKvRequest { revision }).await {
            Ok(response) => results.push((name.clone(), response)),
            Err(error) => {
                eprintln!("Failed to get the hash of endpoint {} ({error})", secret::address(name));
                last_error = Some(error);
            }
        }
    }
    session.output.print(&EndpointHashes(results))?;
    last_error.map_or(Ok(()), |error| Err(error.into()))
}
