//! The network between peers: its addresses, proxies and faults. Clients aren't affected.

use std::net::{Ipv4Addr, SocketAddr};

use tokio::sync::mpsc;

use super::{Machines, PEER_PORT, enter, run};
use crate::Error;
use crate::environment::link::Link;

const PEERS: &str = "10.201.1.0/24";

impl Machines {
    pub fn peer_address(&self, at: usize) -> Ipv4Addr {
        self.machines[at].peer_address
    }

    /// Gives the machine a new peer address, as a rescheduled pod gets. Packets to the old one are lost.
    pub async fn change_peer_address(&mut self, at: usize) -> Result<(), Error> {
        let old = self.peer_address(at);
        let new = Ipv4Addr::from_bits(old.to_bits() + 10);
        self.machines[at].peer_address = new;
        self.run(at, &format!("ip address delete {old}/24 dev eth0; ip address add {new}/24 dev eth0")).await
    }

    /// Forwards `port` to the peer port with NAT, as a container runtime does.
    pub async fn forward_port(&self, at: usize, port: u16) -> Result<(), Error> {
        self.translate(at, port, &format!(":{PEER_PORT}")).await
    }

    /// Forwards `port` to the peer port through a TCP proxy on the machine.
    pub async fn start_proxy(&mut self, at: usize, port: u16) -> Result<(), Error> {
        let (machine, (sender, mut receiver)) = (self.machines[at].sandbox.pid(), mpsc::channel(1));
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(Error::io("starting a runtime"))?;
        let start = async move {
            enter(machine)?;
            Link::start(SocketAddr::from((Ipv4Addr::LOCALHOST, PEER_PORT))).await
        };
        // A socket belongs to the network namespace of the thread that creates it.
        std::thread::spawn(move || {
            runtime.block_on(async {
                if sender.send(start.await).await.is_ok() {
                    sender.closed().await;
                }
            });
        });
        let exited = || Error::Unexpected { what: "starting a proxy".into(), detail: "its thread exited".into() };
        let link = receiver.recv().await.ok_or_else(exited)??;
        self.translate(at, port, &link.address().to_string()).await?;
        self.machines[at].proxy = Some((link, receiver));
        Ok(())
    }

    pub fn proxy(&self, at: usize) -> Option<&Link> {
        self.machines[at].proxy.as_ref().map(|(link, _)| link)
    }

    async fn translate(&self, at: usize, port: u16, to: &str) -> Result<(), Error> {
        let rule = format!("-p tcp --dport {port} -m addrtype --dst-type LOCAL --jump DNAT --to-destination {to}");
        let script = format!(
            "echo 1 >/proc/sys/net/ipv4/conf/all/route_localnet
            for chain in PREROUTING OUTPUT; do iptables --table nat --append $chain {rule}; done"
        );
        self.run(at, &script).await
    }

    /// Drops all later packets from machine `from` to machine `to`.
    pub async fn drop_packets(&self, from: usize, to: usize) -> Result<(), Error> {
        self.run(to, &format!("iptables --append INPUT --source {} --jump DROP", self.peer_address(from))).await
    }

    /// Undoes [`Machines::drop_packets`] for all packets to this machine.
    pub async fn accept_packets(&self, to: usize) -> Result<(), Error> {
        self.run(to, "iptables --flush INPUT").await
    }

    /// Silently drops the machine's connections once they have been idle for this long, as a stateful firewall does.
    /// Call it before the member starts. `None` removes the firewall.
    pub async fn drop_idle_connections(&self, at: usize, after_seconds: Option<u32>) -> Result<(), Error> {
        let Some(seconds) = after_seconds else { return self.run(at, "iptables --table mangle --flush").await };
        let script = format!(
            "for chain in INPUT OUTPUT; do
              iptables --table mangle --append $chain --source {PEERS} -m conntrack --ctstate INVALID --jump DROP
            done
            cd /proc/sys/net/netfilter
            echo {seconds} >nf_conntrack_tcp_timeout_established
            echo 0 >nf_conntrack_tcp_loose
            echo 1 >nf_conntrack_tcp_be_liberal"
        );
        self.run(at, &script).await
    }

    /// Limits what the machine sends to all its peers together. `None` removes the limit.
    pub async fn limit_bandwidth(&self, at: usize, mbit_per_second: Option<u32>) -> Result<(), Error> {
        let Some(rate) = mbit_per_second else { return self.run(at, "tc qdisc delete dev eth0 root").await };
        // 100 ms of traffic.
        let queue_bytes = rate * 12_500;
        let script = format!(
            "tc qdisc add dev eth0 root handle 1: htb
            tc class add dev eth0 parent 1: classid 1:1 htb rate {rate}mbit
            tc qdisc add dev eth0 parent 1:1 bfifo limit {queue_bytes}
            tc filter add dev eth0 parent 1: protocol ip u32 match ip dst {PEERS} flowid 1:1"
        );
        self.run(at, &script).await
    }

    async fn run(&self, at: usize, script: &str) -> Result<(), Error> {
        run(&self.machines[at].sandbox, script).await
    }
}
