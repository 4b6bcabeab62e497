//! The planner's output: the next step, and a summary for the status.

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

use crate::crd::condition::Reason;
use crate::crd::member::{EtcdMember, Leaves};
use crate::crd::status::Phase;

/// A single change. After each one, the operator observes everything again.
#[derive(Clone, Debug, PartialEq)]
pub enum Step {
    /// Creates the EtcdMember. This precedes every other step for that member, so that an interrupted join can resume.
    Intend(Box<EtcdMember>),
    /// Calls MemberAdd to add the member as a learner.
    Announce {
        member: String,
        peer_url: String,
    },
    /// Copies the member's id and initial cluster from etcd's member list into the EtcdMember.
    Record {
        member: String,
        id: u64,
        initial_cluster: String,
    },
    /// Selects the member that restarts with `--force-new-cluster` after quorum loss.
    Elect {
        member: String,
    },
    /// Records that the member has joined, so that it never bootstraps a cluster again.
    Disarm {
        member: String,
    },
    /// Promotes the learner to voter.
    Promote {
        member: String,
        id: u64,
    },
    /// Sets `spec.leaves` on the EtcdMember. This precedes every other step of a removal.
    Dismiss {
        member: String,
        why: Leaves,
    },
    /// Marks the member as replaced by the EtcdRestore with this uid. It is stopped, but keeps its data.
    Retire {
        member: String,
        restore: String,
    },
    /// Reverts [`Step::Retire`]: the member belongs to the cluster again.
    Reinstate {
        member: String,
    },
    /// Completes a migration: the mirror stops, and this cluster starts serving clients.
    CutOver,
    HandOver {
        from: u64,
        to: u64,
    },
    /// Writes the new peer URL to the EtcdMember. [`Step::Update`] follows.
    Readdress {
        member: String,
        peer_url: String,
    },
    /// Calls MemberUpdate with the new peer URL.
    Update {
        member: String,
        id: u64,
        peer_url: String,
    },
    /// Calls MemberRemove. `member` is the name of the EtcdMember, if there is one.
    Remove {
        member: Option<String>,
        id: u64,
    },
    /// Deletes the pod, if it still has this uid.
    DeletePod {
        pod: String,
        uid: String,
    },
    DeleteVolume {
        volume: String,
        uid: String,
    },
    /// Raises the PVC's storage request.
    GrowVolume {
        volume: String,
        size: Quantity,
    },
    /// Records a larger backend quota in the status, which triggers a rolling update.
    RaiseQuota {
        bytes: i64,
    },
    /// Records the operator's new defaults in the status, which triggers a rolling update.
    AdoptDefaults,
    /// Returns the free space in the member's database to the disk.
    Defragment {
        member: String,
        id: u64,
    },
    /// Compacts the MVCC history up to this revision.
    Compact {
        revision: i64,
    },
    /// Disarms this member's NOSPACE alarm.
    ClearAlarm {
        id: u64,
    },
    /// Deletes the EtcdMember. This comes last, so that an interrupted removal can be continued.
    Forget {
        member: String,
    },
}

impl Step {
    /// Returns the step's name in the status, event reasons, logs and metrics. These names are a stable interface, so
    /// some differ from the variant names.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Intend(_) => "Intend",
            Self::Announce { .. } => "Announce",
            Self::Record { .. } => "Record",
            Self::Elect { .. } => "Elect",
            Self::Disarm { .. } => "Disarm",
            Self::Promote { .. } => "Promote",
            Self::Dismiss { .. } => "Dismiss",
            Self::Retire { .. } => "Retire",
            Self::Reinstate { .. } => "Reinstate",
            Self::CutOver => "CutOver",
            Self::HandOver { .. } => "HandOver",
            Self::Readdress { .. } => "Readdress",
            Self::Update { .. } => "Update",
            Self::Remove { .. } => "Remove",
            Self::DeletePod { .. } => "DeletePod",
            Self::DeleteVolume { .. } => "DeleteVolume",
            Self::GrowVolume { .. } => "GrowVolume",
            Self::RaiseQuota { .. } => "RaiseQuota",
            Self::AdoptDefaults => "AdoptDefaults",
            Self::Defragment { .. } => "Defragment",
            Self::Compact { .. } => "Compact",
            Self::ClearAlarm { .. } => "ClearAlarm",
            Self::Forget { .. } => "Forget",
        }
    }
}

impl Step {
    /// Returns the name of the EtcdMember that the step affects.
    pub fn member(&self) -> Option<&str> {
        match self {
            Self::Intend(member) => member.metadata.name.as_deref(),
            Self::Announce { member, .. }
            | Self::Record { member, .. }
            | Self::Elect { member }
            | Self::Disarm { member }
            | Self::Promote { member, .. }
            | Self::Dismiss { member, .. }
            | Self::Retire { member, .. }
            | Self::Reinstate { member }
            | Self::Readdress { member, .. }
            | Self::Update { member, .. }
            | Self::Defragment { member, .. }
            | Self::Forget { member } => Some(member),
            Self::Remove { member, .. } => member.as_deref(),
            // A pod has the same name as its member.
            Self::DeletePod { pod, .. } => Some(pod),
            Self::CutOver
            | Self::HandOver { .. }
            | Self::DeleteVolume { .. }
            | Self::GrowVolume { .. }
            | Self::RaiseQuota { .. }
            | Self::AdoptDefaults
            | Self::Compact { .. }
            | Self::ClearAlarm { .. } => None,
        }
    }
}

/// The next step, and the state to report to the user.
#[derive(Clone, Debug, PartialEq)]
pub struct Decision {
    pub step: Option<Step>,
    pub situation: Situation,
    /// Replacement for the pod that the step removes. The step is skipped if this pod fails a dry run.
    pub makes_room_for: Option<Box<Pod>>,
}

impl Decision {
    pub fn for_pod(self, pod: Pod) -> Self {
        Self { makes_room_for: Some(Box::new(pod)), ..self }
    }

    pub fn hold(self) -> Self {
        Self { step: None, makes_room_for: None, ..self }
    }

    /// Adds rejected PVC expansions to the summary. Other changes continue.
    pub fn with_small_volumes(mut self, refusals: &[String]) -> Self {
        if refusals.is_empty() {
            return self;
        }
        let Situation { phase, reason, message } = &mut self.situation;
        *message = format!("{message}; {}", refusals.join("; "));
        if *phase == Phase::Running {
            (*phase, *reason) = (Phase::Invalid, Reason::ObjectRefused);
        }
        self
    }

    /// Adds the API server's rejections to the summary.
    pub fn despite(mut self, refusals: &[String]) -> Self {
        if refusals.is_empty() {
            return self;
        }
        let Situation { phase, reason, message } = &mut self.situation;
        *message = format!("{message}; Kubernetes refuses: {}", refusals.join("; "));
        match phase {
            Phase::Running => (*phase, *reason) = (Phase::Invalid, Reason::ObjectRefused),
            Phase::Forming | Phase::Changing | Phase::Degraded => *reason = Reason::ObjectRefused,
            _ => {}
        }
        self
    }
}

/// The phase, condition reason and message for the cluster's status.
#[derive(Clone, Debug, PartialEq)]
pub struct Situation {
    pub phase: Phase,
    pub reason: Reason,
    pub message: String,
}

impl Situation {
    pub fn new(phase: Phase, reason: Reason, message: impl Into<String>) -> Self {
        Self { phase, reason, message: message.into() }
    }

    pub fn with(self, step: Step) -> Decision {
        Decision { step: Some(step), situation: self, makes_room_for: None }
    }

    /// Returns a decision without a step. The message says what the operator waits for.
    pub fn waiting(self) -> Decision {
        Decision { step: None, situation: self, makes_room_for: None }
    }
}
