//! Members with a memory limit, in a StatefulSet on their own Kubernetes cluster.

use std::cell::RefCell;
use std::net::SocketAddr;
use std::time::Duration;

use etcd_client::Client;
use futures::future::join_all;
use hyper::Method;
use quorate_e2e::Error;
use quorate_e2e::binaries::Flavour;
use quorate_e2e::client::health;
use quorate_e2e::kubernetes::api::is_true;
use quorate_e2e::kubernetes::{Image, Kubernetes, NetnsRuntime, stateful_set};
use quorate_e2e::wait::{self, Check};
use serde_json::Value;
use tokio::time::sleep;

use super::outcome::Outcome;
use crate::driver::metrics::sum;

const READY_TIMEOUT: Duration = Duration::from_secs(180);
const SAMPLE_INTERVAL: Duration = Duration::from_millis(500);

pub struct Pods {
    members: Vec<Member>,
    inside: NetnsRuntime,
    pub kubernetes: Kubernetes,
}

struct Member {
    path: String,
    address: SocketAddr,
    client: Client,
    initial_restarts: Value,
    initial_term: u64,
}

impl Pods {
    pub async fn start(flavour: Flavour, replicas: usize, limit_mib: usize) -> Result<Pods, Error> {
        let kubernetes = Kubernetes::builder().image(Image::server(flavour)).start().await?;
        kubernetes.apply(&stateful_set::manifest("store", flavour, replicas, Some(limit_mib))).await?;
        let inside = kubernetes.netns_runtime()?;
        let mut members = Vec::new();
        for at in 0..replicas {
            let path = format!("/api/v1/namespaces/default/pods/store-{at}");
            let pod = kubernetes.api().until("a ready pod", READY_TIMEOUT, &path, |pod| is_true(pod, "Ready")).await?;
            let Ok(ip) = pod["status"]["podIP"].as_str().unwrap_or_default().parse() else {
                return Err(Error::Unexpected { what: "a pod without an address".into(), detail: pod.to_string() });
            };
            let address = SocketAddr::new(ip, 2379);
            let client = connect(&inside, address).await?;
            let initial_restarts = container(&pod)["restartCount"].clone();
            members.push(Member { path, address, client, initial_restarts, initial_term: 0 });
        }
        // A member that starts late can cause an election, so all must be ready first.
        for member in &mut members {
            member.initial_term = member.client.status().await.map_err(Error::client("a status"))?.raft_term();
        }
        Ok(Pods { members, inside, kubernetes })
    }

    /// Assigns numbers to the members in turn. The endpoint is valid only on a [`NetnsRuntime`].
    pub fn endpoint(&self, number: usize) -> String {
        self.members[number % self.members.len()].address.to_string()
    }

    /// Opens a new connection to each member, and waits until the member has applied all earlier writes.
    pub async fn connect(&self) -> Result<Vec<Client>, Error> {
        let mut clients = Vec::new();
        for member in &self.members {
            clients.push(connect(&self.inside, member.address).await?);
        }
        Ok(clients)
    }

    pub async fn wait_for_exit(&self, outcome: &RefCell<Outcome>) {
        let (mut exits, mut oom_kills) = (0, 0);
        while exits == 0 {
            sleep(2 * SAMPLE_INTERVAL).await;
            for member in &self.members {
                match self.kubernetes.api().expect(Method::GET, &member.path, None).await {
                    Ok(pod) => {
                        let Some(exit) = termination(container(&pod), &member.initial_restarts) else { continue };
                        eprintln!("a member has exited: {exit}");
                        exits += 1;
                        // containerd can miss the OOM event. Nothing else sends SIGKILL to these pods.
                        oom_kills += usize::from(exit["reason"] == "OOMKilled" || exit["exitCode"] == 137);
                    }
                    Err(error) => eprintln!("reading a pod: {}", error.with_causes()),
                }
            }
        }
        outcome.borrow_mut().exits = exits;
        outcome.borrow_mut().oom_kills = oom_kills;
    }

    /// Records memory and elections. Never returns.
    pub async fn sample(&self, outcome: &RefCell<Outcome>) {
        join_all(self.members.iter().map(|member| self.sample_member(member, outcome))).await;
    }

    async fn sample_member(&self, member: &Member, outcome: &RefCell<Outcome>) {
        let mut client = member.client.clone();
        loop {
            if let Ok(Ok((200, text))) = self.inside.run(health::get(member.address, "/metrics")).await {
                let bytes = sum(text.lines().filter(|line| line.starts_with("process_resident_memory_bytes ")));
                let peak = outcome.borrow().peak_resident_mib.unwrap_or_default();
                outcome.borrow_mut().peak_resident_mib = Some(peak.max(bytes / 1024.0 / 1024.0));
            }
            if let Ok(status) = client.status().await {
                let elections = status.raft_term().saturating_sub(member.initial_term);
                if elections > outcome.borrow().elections {
                    eprintln!("an election has started term {}", status.raft_term());
                    outcome.borrow_mut().elections = elections;
                }
            }
            sleep(SAMPLE_INTERVAL).await;
        }
    }
}

/// Returns a client without a timeout. Any thread can use it: its channel's task opens the sockets, and runs `inside`.
async fn connect(inside: &NetnsRuntime, address: SocketAddr) -> Result<Client, Error> {
    let connecting = Client::connect([address.to_string()], None);
    let mut client = inside.run(connecting).await?.map_err(Error::client("connecting"))?;
    wait::slowly_until("a linearizable read", READY_TIMEOUT, async || {
        Ok(Check::from_result(client.get("ready", None).await))
    })
    .await?;
    Ok(client)
}

fn container(pod: &Value) -> &Value {
    &pod["status"]["containerStatuses"][0]
}

/// Returns how the container has terminated, unless it has been running since it had `restarts` restarts.
fn termination<'a>(container: &'a Value, restarts: &Value) -> Option<&'a Value> {
    if container["state"]["running"].is_object() && container["restartCount"] == *restarts {
        return None;
    }
    container["state"].get("terminated").or(container["lastState"].get("terminated"))
}
