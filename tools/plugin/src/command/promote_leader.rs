//! `promote-leader`: leadership transfer (leader transfer) with `etcdctl move-leader`.

use std::process::Stdio;
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use quorate_operator::crd::status::{MemberStatus, Role};
use quorate_operator::crd::v1alpha1::EtcdClusterStatus;
use serde_json::Value;
use tokio::time::Instant;

use super::stdout;
use crate::as_root::{self, RootConnection};
use crate::exec::{self, CommandOutput};
use crate::kube_client::KubeClient;
use crate::{Error, member_url};

const ETCDCTL_TIMEOUT: Duration = Duration::from_secs(30);
/// How long to wait for the transferee to report itself as leader.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Runs etcdctl for one member: in its pod, or locally if authentication is enabled.
struct Etcdctl<'a> {
    access: &'a KubeClient,
    as_root: Option<RootConnection>,
}

impl Etcdctl<'_> {
    /// Returns the command's output.
    async fn run(&self, pod: &Pod, command: &[&str]) -> Result<String, Error> {
        let shown = format!("etcdctl {}", command.join(" "));
        let failed =
            |message: &str| Error::Command { pod: pod.name_any(), command: shown.clone(), message: message.to_owned() };
        let running = self.collect(pod, command.iter().map(|word| (*word).to_owned()).collect());
        let timed_out = |_| failed(&format!("no response in {} s", ETCDCTL_TIMEOUT.as_secs()));
        let CommandOutput { stdout, stderr, is_success } =
            tokio::time::timeout(ETCDCTL_TIMEOUT, running).await.map_err(timed_out)??;
        if is_success {
            return Ok(stdout);
        }
        Err(failed(if stderr.trim().is_empty() { stdout.trim() } else { stderr.trim() }))
    }

    async fn collect(&self, pod: &Pod, command: Vec<String>) -> Result<CommandOutput, Error> {
        let name = pod.name_any();
        let Some(connection) = &self.as_root else {
            let url = member_url::from_pod(pod).ok_or_else(|| no_pod(&name))?;
            let arguments = [member_url::tls_flags(pod), vec![format!("--endpoints={url}")], command];
            return exec::etcdctl(self.access, &name, arguments.concat()).await;
        };
        let flags = connection.flags(&[connection.endpoint(&name).ok_or_else(|| no_pod(&name))?]);
        let result = connection.etcdctl(self.access, [flags, command].concat(), Stdio::piped).await?;
        let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
        Ok(CommandOutput {
            stdout: text(&result.stdout),
            stderr: text(&result.stderr),
            is_success: result.status.success(),
        })
    }
}

pub async fn run(access: &KubeClient, name: &str, member: &str) -> Result<(), Error> {
    let cluster = access.cluster(name).await?;
    let needs_root = as_root::is_needed(&cluster);
    let transferee = transferee(&cluster.status.clone().unwrap_or_default(), name, member)?;
    let pods = access.list_for_cluster::<Pod>(name).await?;
    let pod = pods.iter().find(|pod| pod.name_any() == member).ok_or_else(|| no_pod(member))?;
    let as_root = if needs_root { Some(RootConnection::open(access, &cluster, &pods).await?) } else { None };
    let etcdctl = Etcdctl { access, as_root };
    let before = leader(&etcdctl, pod).await?;
    if before == transferee {
        return stdout::line(&format!("{member} leads already"));
    }
    let from = pod_by_member_id(&etcdctl, &pods, before).await?;
    etcdctl.run(from, &["move-leader", &format!("{transferee:x}")]).await?;

    let started = Instant::now();
    loop {
        let leader = leader(&etcdctl, pod).await?;
        if leader == transferee {
            return stdout::line(&format!("{member} leads; it was {} before", from.name_any()));
        }
        if started.elapsed() > TRANSFER_TIMEOUT {
            let what = format!("leadership was moved to {member}, but member {leader:x} leads");
            return Err(Error::precondition(
                what,
                format!("`kubectl quorate status {name}` shows whether {member} keeps up"),
            ));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns the ID of the member, if it can become the leader.
fn transferee(status: &EtcdClusterStatus, cluster: &str, member: &str) -> Result<u64, Error> {
    let names = || status.members.iter().map(|member| member.name.clone()).collect();
    let missing = || Error::NoMember { name: member.to_owned(), cluster: cluster.to_owned(), existing: names() };
    let found: &MemberStatus = status.members.iter().find(|one| one.name == member).ok_or_else(missing)?;
    let ineligible = |why: &str, hint: &str| Error::precondition(format!("{member} can't lead: {why}"), hint);
    let id = found.id.as_ref().and_then(|id| u64::from_str_radix(id, 16).ok());
    let id = id.ok_or_else(|| ineligible("the cluster doesn't know it yet", "wait until it has joined"))?;
    if found.role == Some(Role::Learner) {
        return Err(ineligible("it is a learner", "wait until it is promoted to voter"));
    }
    if !found.ready {
        return Err(ineligible("it doesn't serve", "choose a member that is ready"));
    }
    Ok(id)
}

fn no_pod(member: &str) -> Error {
    Error::precondition(format!("{member} has no running pod"), "choose a member that is ready")
}

/// Returns the ID of the leader that this member follows.
async fn leader(etcdctl: &Etcdctl<'_>, pod: &Pod) -> Result<u64, Error> {
    Ok(status(etcdctl, pod).await?.1)
}

/// Returns the IDs of the member and of its leader.
async fn status(etcdctl: &Etcdctl<'_>, pod: &Pod) -> Result<(u64, u64), Error> {
    let out = etcdctl.run(pod, &["endpoint", "status", "--write-out=json"]).await?;
    parse(&out).ok_or_else(|| Error::Command {
        pod: pod.name_any(),
        command: "etcdctl endpoint status".to_owned(),
        message: format!("its output has no status with a leader: {}", out.trim()),
    })
}

fn parse(out: &str) -> Option<(u64, u64)> {
    let statuses: Value = serde_json::from_str(out).ok()?;
    let status = &statuses.get(0)?["Status"];
    let id = status["header"]["member_id"].as_u64()?;
    Some((id, status["leader"].as_u64().filter(|leader| *leader != 0)?))
}

/// Returns the pod of the member with this ID. Queries each member, because the operator's status may be a minute old.
async fn pod_by_member_id<'a>(etcdctl: &Etcdctl<'_>, pods: &'a [Pod], id: u64) -> Result<&'a Pod, Error> {
    for pod in pods {
        if status(etcdctl, pod).await.is_ok_and(|(own, _)| own == id) {
            return Ok(pod);
        }
    }
    Err(Error::precondition(
        format!("no pod responds as the leader, member {id:x}"),
        "see whether all members are ready",
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status() -> EtcdClusterStatus {
        let member = |name: &str, id: Option<&str>, role, ready| MemberStatus {
            name: name.to_owned(),
            id: id.map(str::to_owned),
            role,
            ready,
            ..MemberStatus::default()
        };
        let mut status = EtcdClusterStatus::default();
        status.members = vec![
            member("s-a", Some("8e9e05c52164694d"), Some(Role::Leader), true),
            member("s-b", Some("ff"), Some(Role::Follower), true),
            member("s-c", Some("3"), Some(Role::Learner), true),
            member("s-d", Some("4"), Some(Role::Follower), false),
            member("s-e", None, None, false),
        ];
        status
    }

    #[test]
    fn transferee_must_be_ready_voter() {
        for (member, wanted) in [
            ("s-b", Ok(255)),
            ("s-a", Ok(0x8e9e_05c5_2164_694d)),
            ("s-c", Err("s-c can't lead: it is a learner\n  wait until it is promoted to voter")),
            ("s-d", Err("s-d can't lead: it doesn't serve\n  choose a member that is ready")),
            ("s-e", Err("s-e can't lead: the cluster doesn't know it yet\n  wait until it has joined")),
            ("b", Err("s has no member b\n  there are: s-a, s-b, s-c, s-d, s-e")),
        ] {
            let found = transferee(&status(), "s", member).map_err(|error| error.with_hint());
            assert_eq!(found, wanted.map_err(str::to_owned));
        }
    }

    #[test]
    fn parses_member_and_leader_ids_from_endpoint_status() {
        let out = r#"[{"Endpoint":"https://a:2379","Status":{"header":{"cluster_id":1,"member_id":10276657743932975437},
            "version":"3.7.3","leader":255}}]"#;
        assert_eq!(parse(out), Some((10_276_657_743_932_975_437, 255)));
        assert_eq!(parse("[]"), None);
        assert_eq!(parse(&out.replace("\"leader\":255", "\"leader\":0")), None);
    }
}
