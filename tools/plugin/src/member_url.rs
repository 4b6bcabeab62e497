//! Determines how etcdctl reaches a member from inside a member's pod.

use k8s_openapi::api::core::v1::Pod;
use quorate_operator::desired::pod::CONTAINER;

/// Returns the client URL that the member advertises.
pub fn of(pod: &Pod) -> Option<String> {
    flag(pod, "advertise-client-urls")
}

/// Returns etcdctl's flags for the certificates in the member's own command line. The resource may have changed since the pod was created,
/// so it isn't used here. Returns no flags if the member serves plain text.
pub fn certificates(pod: &Pod) -> Vec<String> {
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
    fn certificates_are_those_that_clients_see_and_not_those_of_peers() {
        let secured = pod(&[
            "--name=a",
            "--peer-cert-file=/p/tls.crt",
            "--advertise-client-urls=https://a.s-peers.db.svc:2379",
            "--cert-file=/s/tls.crt",
            "--key-file=/s/tls.key",
            "--trusted-ca-file=/s/ca.crt",
        ]);
        assert_eq!(of(&secured).unwrap(), "https://a.s-peers.db.svc:2379");
        assert_eq!(certificates(&secured), ["--cert=/s/tls.crt", "--key=/s/tls.key", "--cacert=/s/ca.crt"]);
    }

    #[test]
    fn plain_text_needs_no_certificates() {
        let plain = pod(&["--advertise-client-urls=http://a.s-peers.db.svc:2379", "--peer-cert-file=/p/tls.crt"]);
        assert_eq!(certificates(&plain), [""; 0]);
    }
}
