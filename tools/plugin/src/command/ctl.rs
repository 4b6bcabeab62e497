//! `ctl`: runs etcdctl in the pod of a member, with the endpoints of all members and the member's certificates. If
//! authentication is enabled and `--user` isn't given, it runs locally as `root`.

use std::process::Stdio;

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use quorate_operator::observe::pod;

use crate::as_root::{self, RootConnection};
use crate::kube_client::KubeClient;
use crate::{Error, exec, member_url};

/// Commands of etcdctl that can read values or passwords from the standard input.
const STDIN_COMMANDS: [&str; 4] = ["put", "txn", "user", "watch"];

pub async fn run(access: &KubeClient, name: &str, arguments: Vec<String>) -> Result<(), Error> {
    let cluster = access.cluster(name).await?;
    let pods: Vec<Pod> = access.list_for_cluster::<Pod>(name).await?.into_iter().filter(pod::is_ready).collect();
    let Some(pod) = pods.first() else {
        let hint = format!("`kubectl quorate status {name}` says why");
        return Err(Error::precondition(format!("no member of {name} serves"), hint));
    };
    let code = if as_root::is_needed(&cluster) && !has_flag(&arguments, "--user") {
        let connection = RootConnection::open(access, &cluster, &pods).await?;
        let flags = connection.flags(&connection.endpoints());
        let result = connection.etcdctl(access, with_defaults(flags, arguments), Stdio::inherit).await?;
        result.status.code().and_then(|code| u8::try_from(code).ok()).unwrap_or(1)
    } else {
        let uses_stdin = arguments.iter().any(|word| STDIN_COMMANDS.contains(&word.as_str()));
        exec::attach(access, &pod.name_any(), with_defaults(flags(pod, &pods), arguments), uses_stdin).await?
    };
    if code == 0 { Ok(()) } else { Err(Error::Exit(code)) }
}

/// Returns the flags for the etcdctl in a pod.
fn flags(pod: &Pod, pods: &[Pod]) -> Vec<String> {
    let endpoints: Vec<String> = pods.iter().filter_map(member_url::from_pod).collect();
    member_url::tls_flags(pod).into_iter().chain([format!("--endpoints={}", endpoints.join(","))]).collect()
}

/// Prepends the default flags that the user hasn't overridden.
fn with_defaults(mut flags: Vec<String>, given: Vec<String>) -> Vec<String> {
    flags.retain(|flag| !has_flag(&given, flag.split('=').next().unwrap_or(flag)));
    [flags, given].concat()
}

fn has_flag(arguments: &[String], name: &str) -> bool {
    arguments.iter().any(|word| word.split('=').next() == Some(name))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn user_flags_override_default_endpoints_and_certificates() {
        let pod = |name: &str| -> Pod {
            let url = format!("--advertise-client-urls=https://{name}:2379");
            let container = json!({"name": "etcd", "args": [url, "--cert-file=/s/tls.crt"]});
            serde_json::from_value(json!({"spec": {"containers": [container]}})).unwrap()
        };
        let pods = [pod("a"), pod("b")];
        let flags = |given: &[&str]| -> Vec<String> {
            let all = with_defaults(flags(&pods[0], &pods), given.iter().map(|word| (*word).to_owned()).collect());
            let (added, own) = all.split_at(all.len() - given.len());
            assert_eq!(own, given);
            added.to_vec()
        };
        assert_eq!(flags(&["get", "x"]), ["--cert=/s/tls.crt", "--endpoints=https://a:2379,https://b:2379"]);
        assert_eq!(flags(&["--endpoints", "https://b:2379", "snapshot", "status"]), ["--cert=/s/tls.crt"]);
        assert_eq!(flags(&["--endpoints=https://b:2379", "--cert=/x", "get"]), [""; 0]);
    }
}
