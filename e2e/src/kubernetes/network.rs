//! Addresses and names in the test Kubernetes cluster. Each cluster has its own network namespace, so all can use the
//! same addresses.

use std::borrow::Borrow;

/// Name of the bridge that connects the nodes.
pub(super) const BRIDGE: &str = "nodes";
/// Domain at the end of all Service names.
pub(super) const DOMAIN: &str = "cluster.local";
/// Port of the API server.
pub(super) const API_PORT: u16 = 6443;

/// IP versions of the nodes, pods and Services.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum IpStack {
    #[default]
    V4,
    V6,
    /// Nodes and pods have an address of each version. Services have an IPv4 address unless they request dual-stack.
    Dual,
}

impl IpStack {
    pub(super) fn versions(self) -> &'static [IpFamily] {
        match self {
            IpStack::V4 => &[IpFamily::V4],
            IpStack::V6 => &[IpFamily::V6],
            IpStack::Dual => &[IpFamily::V4, IpFamily::V6],
        }
    }

    /// Returns the IP family that the API server and the DNS server use.
    pub(super) fn primary(self) -> IpFamily {
        if self == IpStack::V6 { IpFamily::V6 } else { IpFamily::V4 }
    }

    /// Returns a value for each IP version, separated by commas.
    pub(super) fn list<T: Borrow<str>>(self, value: impl Fn(IpFamily) -> T) -> String {
        self.versions().iter().map(|version| value(*version)).collect::<Vec<_>>().join(",")
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum IpFamily {
    V4,
    V6,
}

impl IpFamily {
    fn choose(self, v4: &'static str, v6: &'static str) -> &'static str {
        match self {
            IpFamily::V4 => v4,
            IpFamily::V6 => v6,
        }
    }

    /// Returns the address of the API server. It is also the gateway of the nodes.
    pub(super) fn control_plane(self) -> &'static str {
        self.choose("10.200.0.1", "fd00:200::1")
    }

    /// Returns the URL of the API server.
    pub(super) fn api_url(self) -> String {
        format!("https://{}:{API_PORT}", host(self.control_plane()))
    }

    /// Returns the address range of Services.
    pub(super) fn service_cidr(self) -> &'static str {
        self.choose("10.96.0.0/24", "fd00:96::/112")
    }

    /// Returns the address of the API server's Service: the first one in the range of Services.
    pub(super) fn api_service(self) -> &'static str {
        self.choose("10.96.0.1", "fd00:96::1")
    }

    /// Returns the address of the DNS server's Service.
    pub(super) fn dns_service(self) -> &'static str {
        self.choose("10.96.0.10", "fd00:96::a")
    }

    /// Returns the address range of all pods.
    pub(super) fn pod_cidr(self) -> &'static str {
        self.choose("10.244.0.0/16", "fd00:244::/48")
    }

    /// Returns the address range for the pods of node `number`.
    pub(super) fn node_pod_cidr(self, number: usize) -> String {
        match self {
            IpFamily::V4 => format!("10.244.{number}.0/24"),
            IpFamily::V6 => format!("fd00:244:0:{number}::/64"),
        }
    }

    /// Returns the destination CIDR of the default route.
    pub(super) fn default_route(self) -> &'static str {
        self.choose("0.0.0.0/0", "::/0")
    }

    /// Returns the address of node `number`.
    pub(super) fn node(self, number: usize) -> String {
        match self {
            IpFamily::V4 => format!("10.200.0.{}", 10 + number),
            IpFamily::V6 => format!("fd00:200::{:x}", 10 + number),
        }
    }

    /// Returns a shell command that adds the route to the pods of node `number`.
    pub(super) fn route_to_pods(self, number: usize) -> String {
        self.add_route(&format!("{} via {}", self.node_pod_cidr(number), self.node(number)))
    }

    pub(super) fn iptables(self) -> &'static str {
        self.choose("iptables", "ip6tables")
    }

    /// Returns a shell command that adds an address in the node network. `nodad` skips IPv6 duplicate address
    /// detection, which would delay its use by a second.
    pub(super) fn add_address(self, address: &str, device: &str) -> String {
        let (length, options) = (self.choose("24", "64"), self.choose("", "nodad"));
        format!("ip address add {address}/{length} dev {device} {options}\n")
    }

    /// Returns a shell command that adds a route, or replaces it.
    pub(super) fn add_route(self, route: &str) -> String {
        format!("ip {} route replace {route}\n", self.choose("-4", "-6"))
    }

    /// Returns a shell command that enables IP forwarding. It also disables IPv6 duplicate address detection, so that
    /// new pods can use their gateways at once.
    pub(super) fn forward(self) -> &'static str {
        self.choose(
            "echo 1 >/proc/sys/net/ipv4/ip_forward\n",
            "echo 1 >/proc/sys/net/ipv6/conf/all/forwarding\necho 0 >/proc/sys/net/ipv6/conf/default/accept_dad\n",
        )
    }
}

/// Formats an IP address as a URL host, with brackets for IPv6.
pub(super) fn host(address: &str) -> String {
    if address.contains(':') { format!("[{address}]") } else { address.to_owned() }
}
