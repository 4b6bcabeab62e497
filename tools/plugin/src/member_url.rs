//! Determines how etcdctl reaches a member from inside a member's pod.

use k8s_openapi::api::core::v1::Pod;
use quorate_operator::desired::pod::CONTAINER;

/// Returns the client URL that the member advertises.
pub fn from_pod(pod: &Pod) -> Option<String> {
    flag(pod, "advertise-client-urls")
}

/// Returns etcdctl's TLS flags, or none for a plaintext member. They come from the pod's command line, because the
/// EtcdCluster may have changed since the pod was created.
pub fn tls_flags(pod: &Pod) -> Vec<String> {
    let pairs = [("cert-file", "cert"), ("key-file", "key"), ("trusted-ca-file", "cacert")];
    pairs.iter().filter_map(|(theirs, ours)| Some(format!("--{ours}={}", flag(pod, theirs)?))).collect()
}

fn flag(pod: &Pod, name: &str) -> Option<String> {
    let container = pod.spec.as_ref()?.containers.iter().find(|container| container.name == CONTAINER)?;
    let arguments = container.args.as_ref()?;
    arguments
        .iter()
        .find_map(|argument| Some(argument.strip_prefix("--")?.strip_prefix(name)?.strip_prefix('=')?.to_owned()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn pod(arguments: &[&str]) -> Pod {
        serde_json::from_value(json!({"spec": {"containers": [
            {"name": "sidecar", "args": ["--cert-file=/other"]},
            {"name": "etcd", "args": arguments},
        ]}}))
        .unwrap()
    }

    #[test]
    fn tls_flags_use_server_certificate_not_peer_certificate() {
        let secured = pod(&[
            "--name=a",
            "--peer-cert-file=/p/tls.crt",
            "--advertise-client-urls=https://a.s-peers.db.svc:2379",
            "--cert-file=/s/tls.crt",
            "--key-file=/s/tls.key",
            "--trusted-ca-file=/s/ca.crt",
        ]);
        assert_eq!(from_pod(&secured).unwrap(), "https://a.s-peers.db.svc:2379");
        assert_eq!(tls_flags(&secured), ["--cert=/s/tls.crt", "--key=/s/tls.key", "--cacert=/s/ca.crt"]);
    }

    #[test]
    fn plaintext_member_needs_no_tls_flags() {
        let plain = pod(&["--advertise-client-urls=http://a.s-peers.db.svc:2379", "--peer-cert-file=/p/tls.crt"]);
        assert_eq!(tls_flags(&plain), [""; 0]);
    }
}
