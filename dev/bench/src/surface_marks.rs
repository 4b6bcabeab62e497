//! Measures how puts are slowed by token authentication, by the JSON gateway, and by a flood of logins with wrong
//! passwords.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use clap::Args;
use etcd_client::{Client, ConnectOptions};
use quorate_e2e::Error;
use quorate_e2e::binaries::Flavour;
use quorate_e2e::client::gateway::Gateway;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::wait::{self, Check};

use crate::report::statistics::percentile;
use crate::report::table::{FLAVOURS, TIMES, Table, column, higher, lower, neutral};

const USER: &str = "root";
const PASSWORD: &str = "a root's password";
/// Interval between the puts whose latency is measured during a login flood.
const REQUEST_INTERVAL: Duration = Duration::from_millis(5);

/// Measures puts with and without a token, through gRPC and through the gateway, and during a flood of wrong passwords.
#[derive(Args)]
pub struct Arguments {
    /// Number of rounds. The table shows medians.
    #[arg(long, default_value_t = 10, value_parser = crate::amount::count::<usize>)]
    rounds: usize,
    /// Duration of each measurement in seconds.
    #[arg(long, default_value_t = 3, value_parser = crate::amount::count::<u64>)]
    seconds: u64,
    /// Number of clients that put as fast as the server responds, each on its own connection.
    #[arg(long, default_value_t = 32, value_parser = crate::amount::count::<usize>)]
    clients: usize,
    /// Number of callers that try wrong passwords.
    #[arg(long, default_value_t = 200)]
    logins: usize,
}

/// Two single-member clusters, without and with authentication.
struct Pair {
    without_auth: Cluster,
    with_auth: Cluster,
}

impl Pair {
    async fn start(flavour: Flavour) -> Result<Pair, Error> {
        let (without_auth, with_auth) = (Cluster::single(flavour).await?, Cluster::single(flavour).await?);
        let mut client = with_auth.client().await?;
        client.user_add(USER, PASSWORD, None).await.map_err(Error::client("adding a user"))?;
        client.user_grant_role(USER, USER).await.map_err(Error::client("granting a role"))?;
        client.auth_enable().await.map_err(Error::client("enabling authentication"))?;
        Ok(Pair { without_auth, with_auth })
    }

    async fn client(&self, with_token: bool) -> Result<Client, Error> {
        if !with_token {
            return self.without_auth.client().await;
        }
        let options = ConnectOptions::new().with_user(USER, PASSWORD);
        Client::connect(self.with_auth.endpoints(), Some(options))
            .await
            .map_err(Error::client("connecting with a user"))
    }
}

pub async fn measure(arguments: &Arguments) -> Result<Vec<Table>, Error> {
    let mut pairs = Vec::new();
    for flavour in FLAVOURS {
        pairs.push((column(flavour), Pair::start(flavour).await?));
    }
    let Arguments { rounds, seconds, clients, logins } = *arguments;
    let mut table = Table::new(format!(
        "One member, {clients} clients, in interleaved rounds of {seconds} s. In the flood, {logins} clients try wrong \
         passwords."
    ));
    for _ in 0..rounds {
        for (server, pair) in &pairs {
            let plain = puts_per_second(pair, false, arguments).await?;
            let token = puts_per_second(pair, true, arguments).await?;
            let gateway = posts_per_second(&pair.without_auth, arguments).await?;
            // Logs in before the flood, because logins don't succeed during it.
            let mut paced = pair.client(true).await?;
            let quiet_ms = p99_of_paced(&mut paced, arguments).await?;
            let flood = Flood::start(pair, logins).await?;
            let flooded_ms = p99_of_paced(&mut paced, arguments).await?;
            flood.finish(pair).await?;
            let (rate, p99) = (higher("puts", "/s"), lower("put p99", "ms"));
            let ratio = neutral("compared with plain gRPC", TIMES);
            table.record("plain gRPC", server, [(rate, plain)]);
            table.record("with a token", server, [(rate, token), (ratio, token / plain)]);
            table.record("through the gateway", server, [(rate, gateway), (ratio, gateway / plain)]);
            table.record("one client alone", server, [(p99, quiet_ms)]);
            let ratio = neutral("compared with alone", TIMES);
            table.record("during a flood of logins", server, [(p99, flooded_ms), (ratio, flooded_ms / quiet_ms)]);
        }
        pairs.reverse();
    }
    Ok(vec![table])
}

/// Returns the puts per second of clients that put as fast as the server responds.
async fn puts_per_second(pair: &Pair, with_token: bool, arguments: &Arguments) -> Result<f64, Error> {
    let mut clients = Vec::new();
    for number in 0..arguments.clients {
        clients.push((number, pair.client(with_token).await?));
    }
    let end = Instant::now() + Duration::from_secs(arguments.seconds);
    let puts = clients.into_iter().map(async |(number, mut client)| {
        let mut count = 0_u64;
        while Instant::now() < end {
            client
                .put(format!("key-{number}"), "a value of some length", None)
                .await
                .map_err(Error::client("a put"))?;
            count += 1;
        }
        Ok::<_, Error>(count)
    });
    let counts = futures::future::try_join_all(puts).await?;
    Ok(counts.iter().sum::<u64>() as f64 / arguments.seconds as f64)
}

/// Returns the puts per second through the JSON gateway, with keys and values of the same length as through gRPC.
async fn posts_per_second(cluster: &Cluster, arguments: &Arguments) -> Result<f64, Error> {
    let endpoint = cluster.members()[0].endpoint();
    let end = Instant::now() + Duration::from_secs(arguments.seconds);
    let posts = (0..arguments.clients).map(async |number| {
        let gateway = Gateway::new(&endpoint);
        // The key is in base64. Decoded, it is as long as the keys of the other puts.
        let key = format!("a2V5LTAw{:04}", number % 10_000);
        let body = format!(r#"{{"key":"{key}","value":"YSB2YWx1ZSBvZiBzb21lIGxlbmd0aA=="}}"#);
        let mut count = 0_u64;
        while Instant::now() < end {
            post(&gateway, body.clone()).await?;
            count += 1;
        }
        Ok::<_, Error>(count)
    });
    let counts = futures::future::try_join_all(posts).await?;
    Ok(counts.iter().sum::<u64>() as f64 / arguments.seconds as f64)
}

async fn post(gateway: &Gateway, body: String) -> Result<(), Error> {
    let response = gateway.send("POST", "/v3/kv/put", body).await?;
    if response.code == 200 {
        return Ok(());
    }
    Err(Error::Unexpected { what: "a put by the gateway".into(), detail: response.code.to_string() })
}

/// Returns the 99th percentile of latency in ms, for one client that puts at a steady pace.
async fn p99_of_paced(client: &mut Client, arguments: &Arguments) -> Result<f64, Error> {
    let end = Instant::now() + Duration::from_secs(arguments.seconds);
    let mut millis = Vec::new();
    while Instant::now() < end {
        let started = Instant::now();
        client.put("paced", "value", None).await.map_err(Error::client("a put"))?;
        millis.push(started.elapsed().as_secs_f64() * 1000.0);
        tokio::time::sleep(REQUEST_INTERVAL).await;
    }
    Ok(percentile(&millis, 99))
}

/// Callers that each try one wrong password after the other.
struct Flood {
    stop: Arc<AtomicBool>,
    callers: Vec<tokio::task::JoinHandle<()>>,
}

impl Flood {
    async fn start(pair: &Pair, callers: usize) -> Result<Flood, Error> {
        let stop = Arc::new(AtomicBool::new(false));
        let mut tasks = Vec::new();
        for caller in 0..callers {
            // Connect without credentials, so that the client library doesn't log in by itself. Each attempt is then
            // exactly one Authenticate RPC.
            let client = pair.with_auth.client().await?;
            let stop = stop.clone();
            tasks.push(tokio::spawn(async move {
                for attempt in 0.. {
                    if stop.load(Ordering::Relaxed) {
                        break;
                    }
                    let guess = format!("{caller}, {attempt}");
                    // Every attempt fails. Back off as client libraries do, with jitter so that the callers don't retry
                    // in lockstep.
                    if client.auth_client().authenticate(USER.to_owned(), guess).await.is_err() {
                        tokio::time::sleep(Duration::from_millis(rand::random_range(250..750))).await;
                    }
                }
            }));
        }
        Ok(Flood { stop, callers: tasks })
    }

    /// Stops the callers, and returns when the server accepts logins again.
    async fn finish(self, pair: &Pair) -> Result<(), Error> {
        self.stop.store(true, Ordering::Relaxed);
        for caller in self.callers {
            caller.abort();
            // An error only means that the task was cancelled.
            let _ = caller.await;
        }
        let done = wait::until("a login after the flood", Duration::from_secs(60), async || {
            Ok(Check::from_result(pair.client(true).await.map(drop)))
        });
        done.await
    }
}
