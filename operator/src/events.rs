//! Kubernetes events: one for each step, and one for each new problem.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::ObjectReference;
use kube::runtime::events::{Event, EventType, Recorder, Reporter};
use kube::{Client, Resource, ResourceExt};
use parking_lot::Mutex;

use crate::crd::condition::{self, Reason};
use crate::crd::maintenance::{UpdatePhase, UpdateStatus};
use crate::crd::member::Leaves;
use crate::crd::status::{Incident, Phase, RestoredStatus};
use crate::crd::v1alpha1::{EtcdCluster, EtcdClusterStatus, EtcdMember};
use crate::observe::World;
use crate::observe::world::AuthOutcome;
use crate::plan::{Decision, Step, warnings};

/// Returns the Kubernetes events for a reconcile. Compares the old and new status, so that each problem is reported
/// only once.
pub fn for_decision(cluster: &EtcdCluster, decision: &Decision, after: &EtcdClusterStatus) -> Vec<Event> {
    let before = cluster.status.clone().unwrap_or_default();
    let summary = &decision.summary;
    let mut events = Vec::new();
    if let Some(step) = &decision.step {
        let secondary = step.member().map(|member| reference(cluster, member));
        let is_replaced = matches!(step, Step::MarkForRemoval { reason: Leaves::Replaced, .. });
        let type_ = if is_replaced { EventType::Warning } else { EventType::Normal };
        events.push(event(type_, step.kind(), summary.reason.text(), &summary.message, secondary));
    }
    let is_new = before.phase != Some(summary.phase);
    let was_refused = before.conditions.iter().any(|condition| condition.reason == Reason::ObjectRefused.text());
    let is_refused = summary.reason == Reason::ObjectRefused && !was_refused;
    let is_bad = matches!(summary.phase, Phase::Degraded | Phase::Unavailable | Phase::Invalid);
    let type_ = match summary.phase {
        _ if is_refused || is_bad && is_new => Some(EventType::Warning),
        Phase::Running if is_new => Some(EventType::Normal),
        _ => None,
    };
    events.extend(type_.map(|type_| event(type_, summary.reason.text(), "Observe", &summary.message, None)));
    for condition_type in [condition::TLS_READY, condition::AUTH_READY] {
        let find_condition =
            |status: &EtcdClusterStatus| status.conditions.iter().find(|one| one.type_ == condition_type).cloned();
        if let (Some(before), Some(after)) = (find_condition(&before), find_condition(after))
            && (before.reason != after.reason || (after.status == "False" && before.message != after.message))
        {
            let type_ = if after.status == "True" { EventType::Normal } else { EventType::Warning };
            events.push(event(type_, &after.reason, "Observe", &after.message, None));
        }
    }
    let failed =
        |status: &EtcdClusterStatus| status.update.clone().filter(|one| one.phase == Some(UpdatePhase::Failed));
    if let (None, Some(UpdateStatus { message: Some(why), .. })) = (failed(&before), failed(after)) {
        let note =
            format!("the update of the operator's defaults has failed, and no other cluster will start it: {why}");
        events.push(event(EventType::Warning, "UpdateFailed", "Observe", &note, None));
    }
    if let Some(RestoredStatus { revision, time, .. }) =
        after.restored.as_ref().filter(|_| after.restored != before.restored)
    {
        let time = time.as_ref().map(|time| format!("{time}, ")).unwrap_or_default();
        let mut note = format!("restored to {time}revision {revision}");
        // The Secret of the earlier CA was deleted with its EtcdCluster.
        if before.cluster_id.is_none() && cluster.spec.tls.client.mode == crate::crd::tls::Mode::Auto {
            note += "; the CA is new, so applications must reload their certificates";
        }
        events.push(event(EventType::Normal, "Restored", "Observe", &note, None));
    }
    events.extend(for_risks(cluster, &before, after));
    for member in &after.members {
        let Some(blocker) = &member.message else { continue };
        let reason_of = |text: &str| text.split(':').next().unwrap_or_default().to_owned();
        let known = before.members.iter().find(|known| known.name == member.name);
        let previous = known.and_then(|known| known.message.as_deref()).map(reason_of);
        if previous != Some(reason_of(blocker)) {
            let note = format!("{} can't run: {blocker}", member.name);
            let about = Some(reference(cluster, &member.name));
            events.push(event(EventType::Warning, "MemberCannotRun", "Observe", &note, about));
        }
    }
    events
}

/// Returns warnings about new corruption, a new OOM kill, and a quorum that has come to depend on one node.
fn for_risks(cluster: &EtcdCluster, before: &EtcdClusterStatus, after: &EtcdClusterStatus) -> Vec<Event> {
    let mut events = Vec::new();
    for (reason, known, incident) in [
        ("DataCorrupt", &before.last_corruption, &after.last_corruption),
        ("OOMKilled", &before.last_oom_kill, &after.last_oom_kill),
    ] {
        if let Some(Incident { member, message, .. }) = incident.as_ref().filter(|_| incident != known) {
            let (note, about) = (format!("{member}: {message}"), Some(reference(cluster, member)));
            events.push(event(EventType::Warning, reason, "Observe", &note, about));
        }
    }
    let reason = Reason::QuorumOnOneNode.text();
    let find = |status: &EtcdClusterStatus| status.conditions.iter().find(|one| one.reason == reason).cloned();
    if let (None, Some(condition)) = (find(before), find(after)) {
        events.push(event(EventType::Warning, reason, "Observe", &condition.message, None));
    }
    events
}

/// Returns a warning event for each newly detected likely misconfiguration.
pub fn for_warnings(world: &World) -> Vec<Event> {
    let found = warnings::find(world).into_iter();
    found.map(|(reason, note)| event(EventType::Warning, reason, "Observe", &note, None)).collect()
}

/// Returns an event that describes changes of users and roles.
pub fn for_auth(auth: &AuthOutcome) -> Option<Event> {
    let note = auth.changes.join("; ");
    (!auth.changes.is_empty()).then(|| event(EventType::Normal, "AuthChanged", "Auth", &note, None))
}

/// Returns a warning if `spec.policy` can't be applied for a new cause.
pub fn for_policy(world: &World) -> Option<Event> {
    let failed = world.policy_ready.as_ref().filter(|condition| condition.status == "False")?;
    let mut before = world.cluster.status.iter().flat_map(|status| &status.conditions);
    let is_known = before.any(|known| known.type_ == failed.type_ && known.message == failed.message);
    (!is_known).then(|| event(EventType::Warning, &failed.reason, "Policy", &failed.message, None))
}

pub fn event(type_: EventType, reason: &str, action: &str, note: &str, secondary: Option<ObjectReference>) -> Event {
    // The Events API limits a note to 1024 bytes.
    let note = note[..note.floor_char_boundary(1024)].to_owned();
    Event { type_, reason: reason.to_owned(), note: Some(note), action: action.to_owned(), secondary }
}

fn reference(cluster: &EtcdCluster, member: &str) -> ObjectReference {
    ObjectReference {
        api_version: Some(EtcdMember::api_version(&()).into_owned()),
        kind: Some(EtcdMember::kind(&()).into_owned()),
        name: Some(member.to_owned()),
        namespace: cluster.namespace(),
        ..ObjectReference::default()
    }
}

/// Window in which identical events are aggregated into one series. Matches kube's `Recorder`.
const AGGREGATION_WINDOW: Duration = Duration::from_secs(360);

/// Publishes events on a best-effort basis: errors are only logged.
pub struct EventPublisher {
    client: Client,
    reporter: Reporter,
    /// One recorder per message, with the time of its last use. A shared recorder would aggregate events with different
    /// messages into one series.
    recorders: Mutex<HashMap<String, (Recorder, Instant)>>,
}

impl EventPublisher {
    pub fn new(client: Client, instance: &str) -> Self {
        let reporter = Reporter { controller: "quorate-operator".to_owned(), instance: Some(instance.to_owned()) };
        Self { client, reporter, recorders: Mutex::default() }
    }

    fn recorder(&self, note: &str) -> Recorder {
        let now = Instant::now();
        let mut recorders = self.recorders.lock();
        recorders.retain(|_, (_, last)| now.duration_since(*last) < AGGREGATION_WINDOW);
        let new = || (Recorder::new(self.client.clone(), self.reporter.clone()), now);
        let (recorder, last) = recorders.entry(note.to_owned()).or_insert_with(new);
        *last = now;
        recorder.clone()
    }

    pub async fn publish(&self, cluster: &EtcdCluster, events: Vec<Event>) {
        self.publish_for(&cluster.object_ref(&()), events).await;
    }

    pub async fn publish_for(&self, object: &ObjectReference, events: Vec<Event>) {
        for event in events {
            let recorder = self.recorder(event.note.as_deref().unwrap_or_default());
            if let Err(error) = recorder.publish(&event, object).await {
                tracing::warn!(error = &error as &dyn std::error::Error, "failed to publish an event");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::crd::status::MemberStatus;
    use crate::plan::Summary;

    fn cluster(phase: Phase, blocker: Option<&str>) -> EtcdCluster {
        let mut cluster = EtcdCluster::new("a", serde_json::from_value(serde_json::json!({})).unwrap());
        cluster.status = Some(status(phase, blocker));
        cluster
    }

    fn status(phase: Phase, blocker: Option<&str>) -> EtcdClusterStatus {
        let member =
            MemberStatus { name: "a-1".to_owned(), message: blocker.map(str::to_owned), ..MemberStatus::default() };
        EtcdClusterStatus { phase: Some(phase), members: vec![member], ..EtcdClusterStatus::default() }
    }

    fn reasons(events: &[Event]) -> Vec<&str> {
        events.iter().map(|event| event.reason.as_str()).collect()
    }

    #[test]
    fn each_step_emits_event_and_unchanged_state_emits_none() {
        let lost = || Summary::new(Phase::Unavailable, Reason::QuorumLost, "no quorum");
        let after = status(Phase::Unavailable, None);
        let events = for_decision(&cluster(Phase::Running, None), &lost().waiting(), &after);
        assert_eq!((reasons(&events), events[0].type_), (vec!["QuorumLost"], EventType::Warning));
        assert!(for_decision(&cluster(Phase::Unavailable, None), &lost().waiting(), &after).is_empty());
        let promote = lost().with_step(Step::PromoteLearner { member: "a-1".to_owned(), id: 1 });
        let events = for_decision(&cluster(Phase::Unavailable, None), &promote, &after);
        assert_eq!(reasons(&events), ["Promote"]);
        assert_eq!(events[0].secondary.as_ref().unwrap().name.as_deref(), Some("a-1"));
    }

    #[test]
    fn rejected_object_emits_event_once() {
        let rolling = || Summary::new(Phase::Changing, Reason::ObjectRefused, "refused").waiting();
        let after = status(Phase::Changing, None);
        let events = for_decision(&cluster(Phase::Changing, None), &rolling(), &after);
        assert_eq!((reasons(&events), events[0].type_), (vec!["ObjectRefused"], EventType::Warning));
        let mut before = cluster(Phase::Changing, None);
        let condition = serde_json::json!({"type": "Progressing", "status": "True", "reason": "ObjectRefused", "message": "",
            "lastTransitionTime": "2026-11-28T05:00:00Z"});
        before.status.as_mut().unwrap().conditions = vec![serde_json::from_value(condition).unwrap()];
        assert!(for_decision(&before, &rolling(), &after).is_empty());
    }

    #[test]
    fn failed_update_emits_event_once() {
        let healthy = || Summary::new(Phase::Running, Reason::AsWanted, "fine").waiting();
        let update =
            serde_json::json!({"id": "a", "phase": "Failed", "message": "a-1 doesn't serve", "defaultImage": "i"});
        let mut failed = status(Phase::Running, None);
        failed.update = serde_json::from_value(update).unwrap();
        let mut before = cluster(Phase::Running, None);
        assert_eq!(reasons(&for_decision(&before, &healthy(), &failed)), ["UpdateFailed"]);
        before.status = Some(failed.clone());
        assert!(for_decision(&before, &healthy(), &failed).is_empty());
    }

    #[test]
    fn pod_failure_emits_event_once() {
        let healthy = || Summary::new(Phase::Running, Reason::AsWanted, "fine").waiting();
        let stuck = status(Phase::Running, Some("ErrImagePull: no such image"));
        assert_eq!(reasons(&for_decision(&cluster(Phase::Running, None), &healthy(), &stuck)), ["MemberCannotRun"]);
        let before = cluster(Phase::Running, Some("ErrImagePull: other words"));
        assert!(for_decision(&before, &healthy(), &stuck).is_empty());
    }

    #[test]
    fn restore_emits_event_once() {
        let healthy = || Summary::new(Phase::Running, Reason::AsWanted, "fine").waiting();
        let mut restored = status(Phase::Running, None);
        let report = serde_json::json!({"revision": 7, "time": "2026-11-28T05:00:00Z"});
        restored.restored = serde_json::from_value(report).unwrap();
        let mut before = cluster(Phase::Running, None);
        let notes = for_decision(&before, &healthy(), &restored).into_iter().filter_map(|event| event.note);
        assert_eq!(
            notes.collect::<Vec<_>>(),
            [
                "restored to 2026-11-28T05:00:00Z, revision 7; the CA is new, so applications must reload their certificates"
            ]
        );
        before.status = Some(restored.clone());
        assert!(for_decision(&before, &healthy(), &restored).is_empty());
    }
}
