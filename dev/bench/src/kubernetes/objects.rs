//! Objects of a Kubernetes cluster, and their paths. Nothing runs: the API server only stores them.

use serde_json::{Value, json};

pub const PODS_PER_NODE: usize = 30;
/// Number of pods in an EndpointSlice. It is the default of Kubernetes.
pub const PODS_PER_SLICE: usize = 100;
/// Length of an annotation that gives a pod its usual size.
const FILLER_BYTES: usize = 1500;

pub const NODES: &str = "/api/v1/nodes";
pub const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
pub const PODS: &str = "/api/v1/namespaces/default/pods";
pub const SLICES: &str = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices";
pub const EVENTS: &str = "/api/v1/namespaces/default/events";

pub fn node_name(number: usize) -> String {
    format!("node-{number:05}")
}

pub fn pod_name(number: usize) -> String {
    format!("deployment-{:04}-{number:06}", number / PODS_PER_SLICE)
}

pub fn slice_name(number: usize) -> String {
    format!("service-{number:05}")
}

pub fn node(number: usize) -> Value {
    let name = node_name(number);
    let conditions = ["MemoryPressure", "DiskPressure", "PIDPressure", "Ready"].map(|kind| {
        let status = if kind == "Ready" { "True" } else { "False" };
        json!({"type": kind, "status": status, "reason": "KubeletReports", "message": "the kubelet has reported it"})
    });
    let images: Vec<Value> = (0..20)
        .map(|image| json!({"names": [format!("registry.example/team/image-{image}:v1")], "sizeBytes": 100_000_000}))
        .collect();
    json!({"apiVersion": "v1", "kind": "Node",
        "metadata": {"name": name, "labels": {"kubernetes.io/hostname": name, "kubernetes.io/os": "linux"}},
        "status": {"capacity": {"cpu": "32", "memory": "128Gi", "pods": "110"}, "conditions": conditions,
            "images": images}})
}

/// Returns a node's Lease. `version` is the stored `resourceVersion`, or empty for a new Lease. `renewal` must differ
/// each time, because the API server skips no-op updates.
pub fn lease(node: usize, version: &str, renewal: usize) -> Value {
    let name = node_name(node);
    json!({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease",
        "metadata": {"name": name, "resourceVersion": version},
        "spec": {"holderIdentity": name, "leaseDurationSeconds": 40,
            "renewTime": format!("2030-01-01T00:00:00.{:06}Z", renewal % 1_000_000)}})
}

/// Returns a pod that is already bound to a node.
pub fn pod(number: usize, node: usize) -> Value {
    let application = format!("deployment-{:04}", number / PODS_PER_SLICE);
    let container = json!({"name": "main", "image": "registry.example/team/image-1:v1",
        "env": [{"name": "LOG_LEVEL", "value": "info"}, {"name": "APPLICATION", "value": application}],
        "resources": {"requests": {"cpu": "100m", "memory": "128Mi"}},
        "ports": [{"name": "http", "containerPort": 8080}],
        "readinessProbe": {"httpGet": {"path": "/healthz", "port": 8080}}});
    json!({"apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": pod_name(number), "labels": {"app": application},
            "annotations": {"quorate.test/settings": "x".repeat(FILLER_BYTES)}},
        "spec": {"nodeName": node_name(node), "automountServiceAccountToken": false, "containers": [container]}})
}

/// Returns the EndpointSlice of [`PODS_PER_SLICE`] pods. The pod `without` isn't ready.
pub fn slice(number: usize, without: Option<usize>) -> Value {
    let endpoints: Vec<Value> = (number * PODS_PER_SLICE..(number + 1) * PODS_PER_SLICE)
        .map(|pod| {
            json!({"addresses": [address(pod)], "conditions": {"ready": without != Some(pod)},
                "nodeName": node_name(pod / PODS_PER_NODE),
                "targetRef": {"kind": "Pod", "namespace": "default", "name": pod_name(pod)}})
        })
        .collect();
    json!({"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice",
        "metadata": {"name": slice_name(number), "labels": {"kubernetes.io/service-name": slice_name(number)}},
        "addressType": "IPv4", "endpoints": endpoints, "ports": [{"name": "http", "port": 8080, "protocol": "TCP"}]})
}

/// Returns an event about a pod.
pub fn event(number: usize, pod: usize) -> Value {
    json!({"apiVersion": "v1", "kind": "Event", "metadata": {"name": format!("event-{number:08}")},
        "involvedObject": {"apiVersion": "v1", "kind": "Pod", "namespace": "default", "name": pod_name(pod)},
        "type": "Normal", "reason": "Started", "message": "Container main has started",
        "source": {"component": "kubelet", "host": node_name(pod / PODS_PER_NODE)}, "count": 1})
}

fn address(pod: usize) -> String {
    format!("10.{}.{}.{}", pod >> 16 & 255, pod >> 8 & 255, pod & 255)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoint_slice_lists_pods_of_one_deployment() {
        let slice = slice(1499, Some(149_901));
        let endpoints = slice["endpoints"].as_array().unwrap();
        assert_eq!(endpoints.len(), PODS_PER_SLICE);
        assert_eq!(endpoints[99]["addresses"][0], "10.2.73.239");
        assert_eq!(endpoints[99]["targetRef"]["name"], pod(149_999, 4999)["metadata"]["name"]);
        let ready: Vec<bool> = endpoints.iter().map(|one| one["conditions"]["ready"].as_bool().unwrap()).collect();
        assert_eq!(ready.iter().position(|ready| !ready), Some(1));
    }

    #[test]
    fn each_renewal_changes_lease_object() {
        assert_ne!(lease(1, "7", 1), lease(1, "7", 2));
    }
}
