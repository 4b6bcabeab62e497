//! Interprets the state of a member's pod.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{ContainerStateTerminated, ContainerStatus, Pod, PodCondition};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use quorate_backup_report::shortage;
use quorate_format::secret;

use super::job;
use crate::crd::label;
use crate::desired::backup::worker;
use crate::desired::pod::CONTAINER;

/// A node counts as dead if a pod on it is still terminating this long after its grace period.
const DEAD_NODE_TIMEOUT: SignedDuration = SignedDuration::from_secs(30);

/// Time allowed for running members to elect a leader.
const ELECTION_GRACE_PERIOD: SignedDuration = SignedDuration::from_secs(30);

/// A server that exited within this time of its start is probably crash-looping.
const MIN_UPTIME: SignedDuration = SignedDuration::from_secs(60);

/// Exit codes above this one mean that a signal has killed the process.
const SIGNAL_BASE: i32 = 128;

/// Limit on the length of a server's quoted message, in characters.
const MAX_LINE_CHARS: usize = 300;

pub fn is_terminating(pod: &Pod) -> bool {
    pod.metadata.deletion_timestamp.is_some()
}

/// Returns whether the pod is in a terminal phase, for example after an eviction or a node shutdown.
pub fn has_terminated(pod: &Pod) -> bool {
    let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref());
    matches!(phase, Some("Failed" | "Succeeded"))
}

/// Returns whether the pod is still terminating long after its grace period, which indicates a dead node.
pub fn is_on_dead_node(pod: &Pod, now: Timestamp) -> bool {
    let Some(deleted) = &pod.metadata.deletion_timestamp else { return false };
    // Kubernetes sets `deletionTimestamp` to the end of the grace period.
    now.duration_since(deleted.0) > DEAD_NODE_TIMEOUT
}

/// Returns whether the Services send clients to the pod.
pub fn is_ready(pod: &Pod) -> bool {
    !is_terminating(pod) && condition(pod, "Ready").is_some_and(|ready| ready.status == "True")
}

pub fn ready_since(pod: &Pod) -> Option<Timestamp> {
    condition(pod, "Ready").filter(|_| is_ready(pod))?.last_transition_time.as_ref().map(|time| time.0)
}

pub fn unready_since(pod: &Pod) -> Option<Timestamp> {
    let ready = condition(pod, "Ready")?;
    (ready.status != "True").then(|| ready.last_transition_time.as_ref().map(|time| time.0))?
}

/// Returns when the server started, if it runs and its kubelet reports it as unready. The kubelet of a lost node
/// reports nothing, so that only the pod becomes unready.
pub fn unready_server_start(pod: &Pod) -> Option<Timestamp> {
    let status = container(pod).filter(|status| !status.ready)?;
    Some(status.state.as_ref()?.running.as_ref()?.started_at.as_ref()?.0)
}

/// Returns since when the pod has been unschedulable because its PV is tied to a node that can't run it. That node may
/// be gone, unreachable or drained. The scheduler has no reason code for this, so its message is matched.
pub fn pv_affinity_conflict_since(pod: &Pod) -> Option<Timestamp> {
    let unscheduled = condition(pod, "PodScheduled").filter(|condition| condition.status == "False")?;
    let message = unscheduled.message.as_deref()?;
    let is_bound = message.contains("PersistentVolume's node affinity") || message.contains("volume node affinity");
    unscheduled.last_transition_time.as_ref().filter(|_| is_bound).map(|time| time.0)
}

/// Returns whether the pod is scheduled to a node. From then on it protects its PVC from deletion.
pub fn is_scheduled(pod: &Pod) -> bool {
    node(pod).is_some()
}

pub fn node(pod: &Pod) -> Option<&str> {
    pod.spec.as_ref()?.node_name.as_deref()
}

/// Returns when the server last started or, before that, when the pod got its node.
pub fn last_start(pod: &Pod) -> Option<Timestamp> {
    let server = container(pod).and_then(|status| {
        let running = status.state.as_ref().and_then(|state| state.running.as_ref());
        running.map_or_else(|| last_exit(status)?.started_at.as_ref(), |running| running.started_at.as_ref())
    });
    let scheduled = || condition(pod, "PodScheduled")?.last_transition_time.as_ref();
    server.or_else(scheduled).or(pod.metadata.creation_timestamp.as_ref()).map(|time| time.0)
}

/// Returns whether the server's container is running or has just exited. False if the pod is unscheduled or the
/// container is waiting, for example for its image or a volume. Such failures are no evidence that the member's data is
/// bad.
pub fn has_run(pod: &Pod) -> bool {
    container(pod).is_some_and(|status| {
        let waits = status.state.as_ref().is_some_and(|state| state.waiting.is_some());
        !waits && status.started.is_some()
    })
}

/// Returns whether the pod is being created, or its server started recently. `timeout` is the longest time that the
/// server may need to read its data.
pub fn is_starting(pod: &Pod, now: Timestamp, timeout: SignedDuration) -> bool {
    let status = container(pod);
    if is_stuck(pod) || status.is_some_and(exited_early) {
        return false;
    }
    let running = status.and_then(|status| status.state.as_ref()?.running.as_ref()?.started_at.as_ref());
    let since = running.or(pod.metadata.creation_timestamp.as_ref());
    let serves = status.is_some_and(|status| status.started == Some(true));
    let timeout = if serves { ELECTION_GRACE_PERIOD.min(timeout) } else { timeout };
    since.is_some_and(|since| now.duration_since(since.0) < timeout)
}

/// Returns whether the server exited soon after its last start. An exit after a long uptime may just be a node reboot.
fn exited_early(status: &ContainerStatus) -> bool {
    let Some(last) = status.last_state.as_ref().and_then(|last| last.terminated.as_ref()) else { return false };
    let ran = |(from, to): (&Time, &Time)| to.0.duration_since(from.0);
    last.started_at.as_ref().zip(last.finished_at.as_ref()).map(ran).is_none_or(|time| time < MIN_UPTIME)
}

/// Returns the termination message of the init container that fetched the member's initial data.
pub fn fetch_message(pod: &Pod) -> Option<String> {
    let statuses = pod.status.as_ref()?.init_container_statuses.as_ref()?;
    job::termination_message(statuses.iter().find(|status| status.name == worker::CONTAINER)?)
}

/// Returns the server's latest termination message, unless the server is ready again.
pub fn last_exit_message(pod: &Pod) -> Option<String> {
    let status = container(pod)?;
    if status.ready { None } else { exit_message(pod) }
}

/// Returns the server's latest termination message, even if it serves again.
pub fn exit_message(pod: &Pod) -> Option<String> {
    let exit = last_exit(container(pod)?)?;
    // A killed server writes no message. Kubernetes substitutes the tail of its log, which doesn't name the cause.
    match exit.exit_code - SIGNAL_BASE {
        signal @ 1.. => Some(format!("killed by signal {signal}")),
        _ => exit.message.as_deref().map(secret::urls),
    }
}

fn last_exit(status: &ContainerStatus) -> Option<&ContainerStateTerminated> {
    [&status.state, &status.last_state].into_iter().find_map(|state| state.as_ref()?.terminated.as_ref())
}

/// Returns when a container of the pod was last killed for lack of memory, and a message with the remedy.
pub fn last_oom_kill(pod: &Pod) -> Option<(Timestamp, String)> {
    let kills =
        statuses(pod).filter_map(|status| Some((last_exit(status)?.finished_at.as_ref()?.0, oom_kill(pod, status)?)));
    kills.max()
}

/// Describes the container's last exit if it was an OOM kill.
fn oom_kill(pod: &Pod, status: &ContainerStatus) -> Option<String> {
    last_exit(status).filter(|exit| exit.reason.as_deref() == Some("OOMKilled"))?;
    let spec = pod.spec.as_ref();
    let mut containers =
        spec.iter().flat_map(|spec| spec.containers.iter().chain(spec.init_containers.iter().flatten()));
    let own = containers.find(|one| one.name == status.name);
    let limit = own.and_then(|one| one.resources.as_ref()?.limits.as_ref()?.get("memory"));
    let is_server = status.name == CONTAINER;
    let (cause, remedy) = match limit {
        Some(limit) => (format!(" at its limit of {}", limit.0), "; raise spec.resources.limits.memory"),
        None => (" on its node".to_owned(), "; raise spec.resources.requests.memory"),
    };
    Some(format!(
        "OOMKilled: container {} ran out of memory{cause}{}",
        status.name,
        if is_server { remedy } else { "" }
    ))
}

/// Returns the termination message of a server that exited on its own and is still down. Returns `None` once it runs
/// again, because the problem in the old message may have been fixed.
pub fn current_exit_message(pod: &Pod) -> Option<String> {
    let status = container(pod).filter(|_| !is_terminating(pod))?;
    let state = status.state.as_ref()?;
    let is_backing_off =
        state.waiting.as_ref().is_some_and(|waiting| waiting.reason.as_deref() == Some("CrashLoopBackOff"));
    let terminated = if is_backing_off { status.last_state.as_ref()? } else { state }.terminated.as_ref()?;
    // Ignore exits by a signal, such as an OOM kill. The server wrote no termination message then, and Kubernetes
    // substitutes the tail of the container log.
    terminated.message.as_deref().filter(|_| terminated.exit_code < SIGNAL_BASE).map(secret::urls)
}

/// Returns whether the server is down because its disk is full, or too small for its initial data.
pub fn is_disk_full(pod: &Pod) -> bool {
    let fetch_failure = || fetch_message(pod).and_then(|message| job::parse_failure(&message));
    !is_running(pod)
        && (last_exit_message(pod).is_some_and(|output| reports_disk_full(&output))
            || fetch_failure().is_some_and(|failure| failure.reason == "NoSpace"))
}

/// Returns by how many bytes the volume is too small for the member's initial data.
pub fn missing_bytes(pod: &Pod) -> Option<u64> {
    shortage::missing_bytes(&job::parse_failure(&fetch_message(pod)?)?.message)
}

/// Returns whether a termination message reports ENOSPC. Go and Rust capitalize that error differently.
pub fn reports_disk_full(output: &str) -> bool {
    output.to_lowercase().contains("no space left on device")
}

/// Returns what prevents the pod from running, as Kubernetes reports it, with the termination message of the server.
/// Returns `None` while the pod is starting normally.
pub fn blocked_reason(pod: &Pod) -> Option<String> {
    if let Some(why) = current_oom_kill(pod) {
        return Some(why);
    }
    let why = not_started_reason(pod)?;
    Some(failure_cause(pod).map_or_else(|| why.clone(), |output| format!("{why}; termination message: {output}")))
}

/// Describes an OOM kill after which the container hasn't started again.
fn current_oom_kill(pod: &Pod) -> Option<String> {
    let is_down = |status: &&ContainerStatus| status.state.as_ref().is_some_and(|state| state.running.is_none());
    statuses(pod).filter(is_down).find_map(|status| oom_kill(pod, status))
}

/// Returns only the termination message part of [`blocked_reason`], for grouping pods that fail for the same cause.
pub fn failure_cause(pod: &Pod) -> Option<String> {
    not_started_reason(pod).filter(|_| current_oom_kill(pod).is_none())?;
    let fetched = fetch_message(pod).and_then(|output| job::parse_failure(&output)).map(|failure| failure.message);
    fetched.or_else(|| last_exit_message(pod).map(|output| last_line(&output))).filter(|output| !output.is_empty())
}

/// Returns the last line of a container log, truncated. It usually names the cause of a crash.
pub fn last_line(text: &str) -> String {
    let line = text.lines().next_back().unwrap_or_default();
    // Drop the server's advice to change a flag that the operator sets. The cause follows in parentheses.
    let parts =
        line.split_once(", and --on-data-loss").and_then(|(what, rest)| Some((what, &rest[rest.find(" (")?..])));
    let (what, cause) = parts.unwrap_or((line, ""));
    what.chars().chain(cause.chars()).take(MAX_LINE_CHARS).collect()
}

fn not_started_reason(pod: &Pod) -> Option<String> {
    statuses(pod)
        .find_map(waiting_reason)
        .or_else(|| init_statuses(pod).find_map(init_failure))
        .or_else(|| unscheduled_reason(pod))
}

/// Returns whether the server isn't running and won't start without intervention. Sidecar failures and failed probes of
/// a running server don't count.
pub fn is_stuck(pod: &Pod) -> bool {
    let is_waiting = init_statuses(pod).chain(container(pod)).any(|status| waiting_reason(status).is_some());
    (is_waiting || init_statuses(pod).any(|status| init_failure(status).is_some())) && !is_running(pod)
        || unscheduled_reason(pod).is_some()
}

/// Returns whether the pod has a node, but its server can't start because something is missing, such as an image or a
/// Secret. The member's data is intact.
pub fn lacks_dependency(pod: &Pod) -> bool {
    container(pod).is_some_and(|status| waiting_reason(status).is_some()) && !is_crashing(pod)
}

fn is_running(pod: &Pod) -> bool {
    container(pod).is_some_and(|status| status.state.as_ref().is_some_and(|state| state.running.is_some()))
}

fn statuses(pod: &Pod) -> impl Iterator<Item = &ContainerStatus> {
    let status = pod.status.iter();
    status.flat_map(|status| status.container_statuses.iter().chain(&status.init_container_statuses)).flatten()
}

/// Returns why Kubernetes doesn't start the container.
fn waiting_reason(status: &ContainerStatus) -> Option<String> {
    let waiting = status.state.as_ref()?.waiting.as_ref()?;
    let reason = waiting.reason.clone()?;
    let is_transient = matches!(reason.as_str(), "ContainerCreating" | "PodInitializing");
    let remedy = remedy(status, &reason).map(|remedy| format!("; {remedy}")).unwrap_or_default();
    (!is_transient).then(|| format_reason(&reason, waiting.message.as_deref()) + &remedy)
}

/// Returns whether the server can't start because its image isn't available.
pub fn lacks_image(pod: &Pod) -> bool {
    let reason = |status: &ContainerStatus| status.state.as_ref()?.waiting.as_ref()?.reason.clone();
    container(pod).and_then(reason).is_some_and(|reason| reason.contains("Image"))
}

/// Returns a remedy for waiting reasons whose Kubernetes message suggests none.
fn remedy(status: &ContainerStatus, reason: &str) -> Option<&'static str> {
    (reason.contains("Image") && status.name == CONTAINER).then_some(
        "correct the image (spec.image, spec.version, or memberImage of the operator's chart), make it available to \
         the node, or create the image pull Secret in this namespace",
    )
}

/// Returns why an init container failed.
fn init_failure(status: &ContainerStatus) -> Option<String> {
    let terminated = status.state.as_ref()?.terminated.as_ref().filter(|terminated| terminated.exit_code != 0)?;
    let reason = terminated.reason.as_deref().unwrap_or("Error");
    // If the termination message is a JSON error report of `quorate-backup`, don't quote the raw JSON. `blocked_reason`
    // appends the parsed error message.
    let message = terminated.message.as_deref().filter(|output| job::parse_failure(output).is_none());
    Some(format_reason(&format!("{} exited with {reason}", status.name), message))
}

fn init_statuses(pod: &Pod) -> impl Iterator<Item = &ContainerStatus> {
    pod.status.iter().flat_map(|status| status.init_container_statuses.iter().flatten())
}

fn unscheduled_reason(pod: &Pod) -> Option<String> {
    let unscheduled = condition(pod, "PodScheduled").filter(|condition| condition.status == "False")?;
    let remedy = if pv_affinity_conflict_since(pod).is_some() {
        "; its PV is on a node where the pod can't be scheduled: allow scheduling there (`kubectl uncordon`, \
         spec.podTemplate)"
    } else if waits_for_own_node(pod) {
        "; it waits for a node with room and without another member: uncordon or add a node, or set \
         spec.podTemplate.antiAffinity to Disabled"
    } else {
        ""
    };
    Some(format_reason(unscheduled.reason.as_deref().unwrap_or("Unscheduled"), unscheduled.message.as_deref()) + remedy)
}

/// Returns whether the operator's topology spread constraint keeps the pod off some nodes.
pub fn waits_for_own_node(pod: &Pod) -> bool {
    let Some(unscheduled) = condition(pod, "PodScheduled").filter(|one| one.status == "False") else { return false };
    let rules = pod.spec.iter().flat_map(|spec| spec.topology_spread_constraints.iter().flatten());
    let mut expressions = rules.filter_map(|rule| rule.label_selector.as_ref()?.match_expressions.as_ref()).flatten();
    expressions.any(|one| one.key == label::MEMBER)
        && unscheduled.message.as_ref().is_some_and(|message| message.contains("topology spread"))
}

/// Returns the image of the server.
pub fn image(pod: &Pod) -> Option<String> {
    let containers = &pod.spec.as_ref()?.containers;
    containers.iter().find(|container| container.name == CONTAINER)?.image.clone()
}

/// Returns whether the server has exited and hasn't become ready since.
pub fn is_crashing(pod: &Pod) -> bool {
    let has_exited = |status: &ContainerStatus| {
        !status.ready && status.last_state.as_ref().is_some_and(|last| last.terminated.is_some())
    };
    container(pod).is_some_and(has_exited)
}

/// Returns whether the member serves clients over TLS.
pub fn has_server_certificate(pod: &Pod) -> bool {
    has_argument(pod, "--cert-file=")
}

/// Returns whether the member has certificates for peer mTLS.
pub fn has_peer_certificates(pod: &Pod) -> bool {
    has_argument(pod, "--peer-cert-file=")
}

/// Returns whether the member's peer listener uses TLS.
pub fn has_peer_tls(pod: &Pod) -> bool {
    has_argument(pod, "--listen-peer-urls=https://")
}

fn has_argument(pod: &Pod, start: &str) -> bool {
    let containers = pod.spec.iter().flat_map(|spec| &spec.containers).filter(|one| one.name == CONTAINER);
    containers.flat_map(|one| one.args.iter().flatten()).any(|argument| argument.starts_with(start))
}

/// Returns the hash of the settings for which the pod was created.
pub fn spec_hash(pod: &Pod) -> Option<&str> {
    pod.metadata.annotations.as_ref()?.get(label::INTENT).map(String::as_str)
}

fn container(pod: &Pod) -> Option<&ContainerStatus> {
    pod.status.as_ref()?.container_statuses.as_ref()?.iter().find(|status| status.name == CONTAINER)
}

fn condition<'a>(pod: &'a Pod, type_: &str) -> Option<&'a PodCondition> {
    pod.status.as_ref()?.conditions.as_ref()?.iter().find(|condition| condition.type_ == type_)
}

fn format_reason(reason: &str, message: Option<&str>) -> String {
    let message = secret::urls(message.unwrap_or_default());
    format!("{reason}: {message}").trim_end_matches(": ").chars().take(300).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// Returns [`is_starting`] for a server with this state, `seconds` after the creation of its pod at noon.
    fn starts(started: bool, state: Value, last: Value, seconds: i64) -> bool {
        let container = json!({"name": CONTAINER, "image": "", "imageID": "", "ready": false, "restartCount": 0,
            "started": started, "state": state, "lastState": last});
        let pod = json!({"metadata": {"creationTimestamp": "2026-01-01T12:00:00Z"}, "status": {"containerStatuses": [container]}});
        let noon: Timestamp = "2026-01-01T12:00:00Z".parse().unwrap();
        let pod = serde_json::from_value(pod).unwrap();
        is_starting(&pod, noon + SignedDuration::from_secs(seconds), SignedDuration::from_secs(300))
    }

    /// A member that replays a long WAL is unready for minutes, and keeps its old termination message meanwhile.
    #[test]
    fn restarted_server_is_not_reported_as_out_of_disk_space() {
        let lacks = |state: Value| {
            let last = json!({"terminated": {"exitCode": 1, "message": "write 0.tmp: no space left on device"}});
            let container = json!({"name": CONTAINER, "image": "", "imageID": "", "ready": false, "restartCount": 1,
                "state": state, "lastState": last});
            is_disk_full(&serde_json::from_value(json!({"status": {"containerStatuses": [container]}})).unwrap())
        };
        assert!(lacks(json!({"waiting": {"reason": "CrashLoopBackOff"}})));
        assert!(!lacks(json!({"running": {"startedAt": "2026-01-01T12:00:00Z"}})));
    }

    #[test]
    fn exit_message_ignores_earlier_runs_and_signals() {
        let terminated = |code: i32, message: &str| json!({"terminated": {"exitCode": code, "message": message}});
        let message = |state: Value| {
            let container = json!({"name": CONTAINER, "image": "", "imageID": "", "ready": false, "restartCount": 1,
                "state": state, "lastState": terminated(1, "earlier")});
            current_exit_message(
                &serde_json::from_value(json!({"status": {"containerStatuses": [container]}})).unwrap(),
            )
        };
        assert_eq!(message(json!({"waiting": {"reason": "CrashLoopBackOff"}})).as_deref(), Some("earlier"));
        assert_eq!(message(terminated(1, "now")).as_deref(), Some("now"));
        for state in
            [json!({"running": {}}), json!({"terminated": {"exitCode": 0}}), terminated(137, "the end of a log")]
        {
            assert_eq!(message(state), None);
        }
    }

    #[test]
    fn slow_start_counts_as_starting_but_crash_loop_does_not() {
        let running = |from: &str| json!({"running": {"startedAt": format!("2026-01-01T{from}Z")}});
        let terminated = |from: &str, to: &str| {
            let time = |time: &str| format!("2026-01-01T{time}Z");
            json!({"terminated": {"exitCode": 1, "startedAt": time(from), "finishedAt": time(to)}})
        };
        let creating = json!({"waiting": {"reason": "ContainerCreating"}});
        assert!(starts(false, creating.clone(), json!({}), 200));
        assert!(!starts(false, creating, json!({}), 400), "stuck in ContainerCreating");
        assert!(starts(false, running("12:00:10"), json!({}), 200), "still loading its data");
        assert!(starts(true, running("12:00:10"), json!({}), 20));
        assert!(!starts(true, running("12:00:10"), json!({}), 200), "started, but has no quorum");
        assert!(!starts(false, running("12:00:10"), terminated("12:00:01", "12:00:02"), 20));
        assert!(starts(false, running("12:00:10"), terminated("08:00:00", "11:59:00"), 20), "its node restarted");
        let stuck = json!({"waiting": {"reason": "ImagePullBackOff"}});
        assert!(!starts(false, stuck, json!({}), 20));
    }

    #[test]
    fn killed_server_is_reported_by_the_cause_and_not_by_its_log() {
        let reason = |reason: &str| {
            let last = json!({"terminated": {"exitCode": 137, "reason": reason, "message": "rag=false,Txn"}});
            let status = json!({"name": CONTAINER, "image": "", "imageID": "", "ready": false, "restartCount": 1,
                "state": {"waiting": {"reason": "CrashLoopBackOff"}}, "lastState": last});
            let server = json!({"name": CONTAINER, "resources": {"limits": {"memory": "12Mi"}}});
            let pod = json!({"spec": {"containers": [server]}, "status": {"containerStatuses": [status]}});
            blocked_reason(&serde_json::from_value(pod).unwrap()).unwrap()
        };
        assert_eq!(
            reason("OOMKilled"),
            "OOMKilled: container etcd ran out of memory at its limit of 12Mi; raise spec.resources.limits.memory"
        );
        assert_eq!(reason("Error"), "CrashLoopBackOff; termination message: killed by signal 9");
    }
}
