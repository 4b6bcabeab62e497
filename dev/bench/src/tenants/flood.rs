//! A quiet tenant's latency, alone and while etcd's load generator floods the cluster as another tenant.

use std::cell::Cell;
use std::process::Command;
use std::time::Duration;

use clap::Args;
use etcd_client::{Client, ConnectOptions, Permission, ResponseHeader};
use quorate_e2e::Error;
use quorate_e2e::binaries::{Flavour, tool};
use quorate_e2e::cluster::Cluster;
use quorate_e2e::process::Process;
use quorate_proto::policy::change::Change;
use quorate_proto::policy::policy_client::PolicyClient;
use quorate_proto::policy::{self, Quota, UpdateRequest, UserLimit};

use super::{Arguments, endpoint, failed};
use crate::driver::fill::fill;
use crate::driver::open_loop::at_fixed_rate;
use crate::report::statistics::percentile;
use crate::report::table::{COUNT, FLAVOURS, Metric, Table, column, lower, neutral};

const PASSWORD: &str = "password";
/// The load generator's puts go to one key that consists of zero bytes.
const FLOODED_PREFIX: &str = "\0";
const QUIET_KEY: &str = "quiet/key";
/// Puts per second of the quiet tenant. It sends as many linearizable reads.
const QUIET_RATE: u32 = 200;
/// Time for the flood to start and use up its burst, and for the members to finish its last requests.
const SETTLE_TIME: Duration = Duration::from_secs(1);

#[derive(Args)]
pub struct Flood {
    /// MiB of values in each of the flood's ranges.
    #[arg(long, default_value_t = 4, value_parser = crate::amount::count::<usize>)]
    range_mib: usize,
    /// The flooding tenant's read limit on each Quorate member.
    #[arg(long, default_value_t = 1)]
    reads_per_second: u32,
    /// The flooding tenant's write limit on each Quorate member.
    #[arg(long, default_value_t = 100)]
    writes_per_second: u32,
    /// Niceness of the flood's processes. They share the CPUs with the members, which no limit can prevent.
    #[arg(long, default_value_t = 19, value_parser = clap::value_parser!(u8).range(..20))]
    nice: u8,
}

struct Server {
    flavour: Flavour,
    cluster: Cluster,
    quiet: Client,
}

pub async fn measure(arguments: &Arguments) -> Result<Table, Error> {
    let mut servers = Vec::new();
    for flavour in FLAVOURS {
        servers.push(start(flavour, &arguments.flood).await?);
    }
    let mut table = Table::new(format!(
        "The quiet tenant on three members, in interleaved rounds. The flood runs at niceness {}.",
        arguments.flood.nice
    ));
    for _ in 0..arguments.rounds {
        for Server { flavour, cluster, quiet } in &servers {
            table.record("alone", column(*flavour), sample(quiet, arguments.duration()).await?);
            let mut generators = arguments.flood.start(cluster)?;
            table.record("during the flood", column(*flavour), sample(quiet, arguments.duration()).await?);
            generators.iter_mut().try_for_each(Process::check_running)?;
        }
        servers.reverse();
    }
    Ok(table)
}

async fn start(flavour: Flavour, flood: &Flood) -> Result<Server, Error> {
    let cluster = Cluster::builder(flavour, 3).flag("--bcrypt-cost=4").start().await?;
    let mut client = cluster.client().await?;
    fill(&client, flood.range_mib).await?;
    if flavour == Flavour::Quorate {
        let mut client = PolicyClient::new(endpoint(&cluster)?.connect_lazy());
        client.update(flood.limits()).await.map_err(failed("setting limits"))?;
    }
    add_tenants(&mut client).await.map_err(Error::client("adding tenants"))?;
    let quiet = Client::connect(cluster.endpoints(), Some(ConnectOptions::new().with_user("quiet", PASSWORD))).await;
    let quiet = quiet.map_err(Error::client("logging in"))?;
    Ok(Server { flavour, cluster, quiet })
}

async fn add_tenants(client: &mut Client) -> Result<(), etcd_client::Error> {
    for user in ["root", "quiet", "flooder"] {
        client.role_add(user).await?;
        client.user_add(user, PASSWORD, None).await?;
        client.user_grant_role(user, user).await?;
    }
    for (role, prefix) in [("quiet", "quiet/"), ("flooder", "fill/"), ("flooder", FLOODED_PREFIX)] {
        client.role_grant_permission(role, Permission::read_write(prefix).with_prefix()).await?;
    }
    client.auth_enable().await.map(drop)
}

impl Flood {
    fn limits(&self) -> UpdateRequest {
        let Self { reads_per_second, writes_per_second, .. } = *self;
        let limit = UserLimit { user: "flooder".into(), reads_per_second, writes_per_second, max_expensive_ranges: 1 };
        let quota = Quota { prefix: FLOODED_PREFIX.into(), max_history_bytes: Some(64 << 20), ..Quota::default() };
        let changes = [Change::SetUserLimit(limit), Change::SetQuota(quota)];
        UpdateRequest { changes: changes.map(|change| policy::Change { change: Some(change) }).into() }
    }

    /// Starts the load generators, which run until they are dropped.
    fn start(&self, cluster: &Cluster) -> Result<[Process; 2], Error> {
        let start = |name: &str, arguments: &[&str]| {
            let mut command = Command::new("nice");
            command.arg(format!("-n{}", self.nice)).arg(tool("benchmark")?).arg(name).args(arguments);
            command.args(["--conns=4", "--total=1000000000", &format!("--user=flooder:{PASSWORD}")]);
            command.arg(format!("--endpoints={}", cluster.endpoints().join(",")));
            Process::start(name, command, &cluster.dir().join(format!("{name}.log")))
        };
        Ok([start("put", &["--clients=200", "--val-size=1024"])?, start("range", &["--clients=16", "fill/", "fill0"])?])
    }
}

async fn sample(quiet: &Client, duration: Duration) -> Result<[(Metric<'static>, f64); 4], Error> {
    tokio::time::sleep(SETTLE_TIME).await;
    let refusals = &Cell::new(0);
    let send = |is_put: bool| {
        at_fixed_rate(QUIET_RATE, tokio::time::sleep(duration), move |_| async move {
            let result = match is_put {
                true => quiet.kv_client().put(QUIET_KEY, "value", None).await.map(drop),
                false => quiet.kv_client().get(QUIET_KEY, None).await.map(drop),
            };
            refusals.set(refusals.get() + u64::from(result.is_err()));
            result.map_err(Error::client("a request of the quiet tenant"))
        })
    };
    let before = revision(quiet).await?;
    let (((), puts), ((), reads)) = tokio::join!(send(true), send(false));
    Ok([
        (lower("put p99", "ms"), percentile(&puts.millis, 99)),
        (lower("read p99", "ms"), percentile(&reads.millis, 99)),
        (lower("refusals", COUNT), refusals.get() as f64),
        (neutral("writes of both tenants", "/s"), (revision(quiet).await? - before) as f64 / puts.seconds),
    ])
}

async fn revision(quiet: &Client) -> Result<i64, Error> {
    let response = quiet.kv_client().get(QUIET_KEY, None).await.map_err(Error::client("reading the revision"))?;
    Ok(response.header().map(ResponseHeader::revision).unwrap_or_default())
}
