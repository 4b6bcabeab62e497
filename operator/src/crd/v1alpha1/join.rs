//! `spec.bootstrap.join` and `status.join`: the adoption of a running cluster.

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A running cluster of etcd 3.5 to 3.7, or of Quorate. The operator connects to it with the certificate of
/// `tls.client` and the password of `auth.rootSecret`. The new members use the certificate of `tls.peer`.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Join {
    /// Client URLs of the old members, such as `http://etcd-0.etcd-headless.default.svc:2379`. Members that aren't
    /// listed are reached at the URLs that they advertise.
    #[schemars(length(min = 1, max = 16), inner(regex(pattern = r"^https?://[^/]+:[0-9]{1,5}/?$"), length(max = 255)))]
    pub endpoints: Vec<String>,

    /// Template of the new members' peer URL, if the old members can't reach pods by their DNS names. `$(MEMBER)`
    /// expands to the member's name. It applies until `bootstrap` is removed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^https?://.*\$\(MEMBER\).*:[0-9]{1,5}$"), length(max = 255))]
    pub peer_url: Option<String>,

    /// The same for the advertised client URL.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^https?://.*\$\(MEMBER\).*:[0-9]{1,5}$"), length(max = 255))]
    pub client_url: Option<String>,
}

/// Progress of an adoption.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct JoinStatus {
    /// Phase of the adoption.
    pub phase: JoinPhase,

    /// Names of the members that this EtcdCluster doesn't manage.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub old_members: Vec<String>,
}

#[derive(JsonSchema, Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum JoinPhase {
    /// New members are added.
    #[default]
    Joining,
    /// The new members vote and serve clients. The old ones stay until `cutOver` is set.
    Joined,
    /// The remaining new members are added, and the old ones are removed.
    CuttingOver,
    /// No old member is left.
    Done,
}
