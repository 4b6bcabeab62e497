//! Settings for the replacement of failed members, and for the recovery from a lost quorum.

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Rules for the replacement of failed members. A member is replaced only while the other members have a quorum.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Repair {
    /// Members that the operator replaces. `DataLoss`: members whose volume is lost or damaged. `All`: also members that were unreachable
    /// for too long.
    #[serde(default)]
    pub auto: Auto,

    /// Seconds after which an unreachable member counts as failed.
    #[serde(default = "unreachable_after")]
    #[schemars(range(min = 10, max = 86400))]
    pub member_unreachable_after_seconds: i64,

    /// Seconds that a new member has to catch up before another one replaces it. It gets one more second for every 10 MiB of the database.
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

/// Consent to start a new cluster after a permanent loss of the quorum. The surviving member with the most up-to-date log starts it from
/// its own data, and the others are created again. Data that only the others had is lost.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Recovery {
    /// Text that `status.message` asks for: the cluster's id and a number. The number makes each consent valid for one recovery.
    #[schemars(length(min = 1, max = 64))]
    pub consent: String,

    /// Name of the member to start from. Needed only if no member answers, because the operator can't compare their logs then.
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
