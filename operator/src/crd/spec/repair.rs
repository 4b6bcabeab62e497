//! Replacement of failed members, and disaster recovery after quorum loss.

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Automatic replacement of failed members. A member is replaced only while the other members have a quorum.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Repair {
    /// Which failed members are replaced. `DataLoss`: members whose data is lost or corrupt. `All`: also members
    /// unreachable for `memberUnreachableAfterSeconds`, and members on a node that the quorum depends on. `Disabled`:
    /// none.
    #[serde(default)]
    pub auto: Auto,

    /// Seconds after which an unreachable member counts as failed. A server that is starting gets one more second per
    /// 10 MiB of database.
    #[serde(default = "unreachable_after")]
    #[schemars(range(min = 10, max = 86400))]
    pub member_unreachable_after_seconds: i64,

    /// Seconds that a running learner has to catch up before it is replaced, plus one second per 10 MiB of database.
    #[serde(default = "learner_timeout")]
    #[schemars(range(min = 30, max = 86400))]
    pub learner_timeout_seconds: i64,
}

fn unreachable_after() -> i64 {
    300
}

fn learner_timeout() -> i64 {
    600
}

impl Default for Repair {
    fn default() -> Self {
        Self {
            auto: Auto::default(),
            member_unreachable_after_seconds: unreachable_after(),
            learner_timeout_seconds: learner_timeout(),
        }
    }
}

/// Approves disaster recovery after permanent quorum loss. The surviving member with the most up-to-date Raft log
/// restarts with `--force-new-cluster`, and the others are recreated. Writes that it doesn't have are lost.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("self.consent == oldSelf.consent || !has(self.survivor) || !has(oldSelf.survivor) || self.survivor != oldSelf.survivor").message("survivor is left over from the earlier consent, and may lack writes by now: remove it. To choose the same member, set it again afterwards")
)]
pub struct Recovery {
    /// The confirmation string shown in `status.message`: the cluster ID and a counter, which makes it valid for one
    /// recovery only.
    #[schemars(length(min = 1, max = 64))]
    pub consent: String,

    /// Name of the member to recover from. Required only if no member responds, because the operator then can't compare
    /// their Raft logs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub survivor: Option<String>,
}

#[derive(JsonSchema, Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Auto {
    Disabled,
    DataLoss,
    #[default]
    All,
}
