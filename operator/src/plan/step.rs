//! The planner's output: the next step, and a summary for the status.

use k8s_openapi::api::core::v1::{Pod, ResourceRequirements};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

use crate::crd::condition::Reason;
use crate::crd::member::Leaves;
use crate::crd::status::Phase;
use crate::crd::v1alpha1::EtcdMember;

/// A single change to a cluster. Each reconcile executes at most one step.
#[derive(Clone, Debug, PartialEq)]
pub enum Step {
    /// Creates the EtcdMember. This precedes every other step for that member, so that an interrupted join can resume.
    CreateMember(Box<EtcdMember>),
    /// Calls MemberAdd to add the member as a learner.
    AddLearner {
        member: String,
        peer_url: String,
    },
    /// Copies the member's id and initial cluster from etcd's member list into the EtcdMember.
    RecordMemberId {
        member: String,
        id: u64,
        initial_cluster: String,
    },
    /// Selects the member that restarts with `--force-new-cluster` after quorum loss.
    SelectSurvivor {
        member: String,
    },
    /// Records that the member has joined, so that it never bootstraps a cluster again.
    MarkJoined {
        member: String,
    },
    /// Promotes the learner to voter.
    PromoteLearner {
        member: String,
        id: u64,
    },
    /// Sets `spec.leaves` on the EtcdMember. This precedes every other step of a removal.
    MarkForRemoval {
        member: String,
        reason: Leaves,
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
    /// Switches the members from etcd's peer protocol to Quorate's.
    FinalizeTakeover,
    TransferLeadership {
        from: u64,
        to: u64,
    },
    /// Writes the new peer URL to the EtcdMember. [`Step::UpdatePeerUrl`] follows.
    RecordPeerUrl {
        member: String,
        peer_url: String,
    },
    /// Calls MemberUpdate with the new peer URL.
    UpdatePeerUrl {
        member: String,
        id: u64,
        peer_url: String,
    },
    /// Calls MemberRemove. `member` is the name of the EtcdMember, if there is one.
    RemoveMember {
        member: Option<String>,
        id: u64,
    },
    /// Deletes the pod, if it still has this uid.
    DeletePod {
        pod: String,
        uid: String,
    },
    /// Changes the server's CPU and memory in place. `hash` is the pod's spec hash afterwards.
    ResizePod {
        pod: String,
        uid: String,
        resources: Box<ResourceRequirements>,
        hash: String,
    },
    DeletePvc {
        pvc: String,
        uid: String,
    },
    /// Raises the PVC's storage request.
    ExpandPvc {
        pvc: String,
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
    DisarmAlarm {
        id: u64,
    },
    /// Deletes the EtcdMember. This comes last, so that an interrupted removal can be continued.
    DeleteMember {
        member: String,
    },
}

impl Step {
    /// Returns the step's name in the status, event reasons, logs and metrics. These names are a stable interface, so
    /// some differ from the variant names.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::CreateMember(_) => "Intend",
            Self::AddLearner { .. } => "Announce",
            Self::RecordMemberId { .. } => "Record",
            Self::SelectSurvivor { .. } => "Elect",
            Self::MarkJoined { .. } => "Disarm",
            Self::PromoteLearner { .. } => "Promote",
            Self::MarkForRemoval { .. } => "Dismiss",
            Self::Retire { .. } => "Retire",
            Self::Reinstate { .. } => "Reinstate",
            Self::CutOver => "CutOver",
            Self::FinalizeTakeover => "FinalizeTakeover",
            Self::TransferLeadership { .. } => "HandOver",
            Self::RecordPeerUrl { .. } => "Readdress",
            Self::UpdatePeerUrl { .. } => "Update",
            Self::RemoveMember { .. } => "Remove",
            Self::DeletePod { .. } => "DeletePod",
            Self::ResizePod { .. } => "ResizePod",
            Self::DeletePvc { .. } => "DeleteVolume",
            Self::ExpandPvc { .. } => "GrowVolume",
            Self::RaiseQuota { .. } => "RaiseQuota",
            Self::AdoptDefaults => "AdoptDefaults",
            Self::Defragment { .. } => "Defragment",
            Self::Compact { .. } => "Compact",
            Self::DisarmAlarm { .. } => "ClearAlarm",
            Self::DeleteMember { .. } => "Forget",
        }
    }
}

impl Step {
    /// Returns the name of the EtcdMember that the step affects.
    pub fn member(&self) -> Option<&str> {
        match self {
            Self::CreateMember(member) => member.metadata.name.as_deref(),
            Self::AddLearner { member, .. }
            | Self::RecordMemberId { member, .. }
            | Self::SelectSurvivor { member }
            | Self::MarkJoined { member }
            | Self::PromoteLearner { member, .. }
            | Self::MarkForRemoval { member, .. }
            | Self::Retire { member, .. }
            | Self::Reinstate { member }
            | Self::RecordPeerUrl { member, .. }
            | Self::UpdatePeerUrl { member, .. }
            | Self::Defragment { member, .. }
            | Self::DeleteMember { member } => Some(member),
            Self::RemoveMember { member, .. } => member.as_deref(),
            // A pod has the same name as its member.
            Self::DeletePod { pod, .. } | Self::ResizePod { pod, .. } => Some(pod),
            Self::CutOver
            | Self::FinalizeTakeover
            | Self::TransferLeadership { .. }
            | Self::DeletePvc { .. }
            | Self::ExpandPvc { .. }
            | Self::RaiseQuota { .. }
            | Self::AdoptDefaults
            | Self::Compact { .. }
            | Self::DisarmAlarm { .. } => None,
        }
    }
}

/// The next step, and the state to report to the user.
#[derive(Clone, Debug, PartialEq)]
pub struct Decision {
    pub step: Option<Step>,
    pub summary: Summary,
    /// Replacement for the pod that the step removes. The step is skipped if this pod fails a dry run.
    pub replacement_pod: Option<Box<Pod>>,
}

impl Decision {
    pub fn with_replacement_pod(self, pod: Pod) -> Self {
        Self { replacement_pod: Some(Box::new(pod)), ..self }
    }

    pub fn without_step(self) -> Self {
        Self { step: None, replacement_pod: None, ..self }
    }

    /// Adds rejected PVC expansions to the summary. Other changes continue.
    pub fn with_refused_expansions(mut self, refusals: &[String]) -> Self {
        if refusals.is_empty() {
            return self;
        }
        let Summary { phase, reason, message } = &mut self.summary;
        *message = format!("{message}; {}", refusals.join("; "));
        if *phase == Phase::Running {
            (*phase, *reason) = (Phase::Invalid, Reason::ObjectRefused);
        }
        self
    }

    /// Adds the API server's rejections to the summary.
    pub fn with_refusals(mut self, refusals: &[String]) -> Self {
        if refusals.is_empty() {
            return self;
        }
        let Summary { phase, reason, message } = &mut self.summary;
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
pub struct Summary {
    pub phase: Phase,
    pub reason: Reason,
    pub message: String,
}

impl Summary {
    pub fn new(phase: Phase, reason: Reason, message: impl Into<String>) -> Self {
        Self { phase, reason, message: message.into() }
    }

    pub fn with_step(self, step: Step) -> Decision {
        Decision { step: Some(step), summary: self, replacement_pod: None }
    }

    /// Returns a decision without a step. The message says what the operator waits for.
    pub fn waiting(self) -> Decision {
        Decision { step: None, summary: self, replacement_pod: None }
    }
}
