//! Condition types and reasons. They are part of the API: they are documented, and never renamed.

/// A quorum of the members serves clients.
pub const AVAILABLE: &str = "Available";
/// The operator is changing the cluster to match its spec.
pub const PROGRESSING: &str = "Progressing";
/// Fewer members are ready than desired, an alarm is active, members' PVCs were deleted, or the quorum depends on one
/// node of several.
pub const DEGRADED: &str = "Degraded";
/// The cluster keeps its quorum if one more member fails, or one node of several.
pub const QUORUM_HEALTHY: &str = "QuorumHealthy";
/// No member is known to have corrupt or incomplete data.
pub const DATA_INTACT: &str = "DataIntact";
/// All certificates exist and are valid, or TLS is off.
pub const TLS_READY: &str = "TLSReady";
/// Users, roles and passwords are as declared, and authentication is on or off as declared.
pub const AUTH_READY: &str = "AuthReady";
/// Quotas, user limits and leader priorities are as declared. The condition exists only with `spec.policy`.
pub const POLICY_READY: &str = "PolicyReady";
/// The operator manages a takeover from etcd's image, whose stage is the reason. The condition exists only while it is
/// true.
pub const TAKEOVER: &str = "Takeover";
/// The resource is fully reconciled. Every kind has this condition, and tools such as Flux and Helm wait for it.
pub const READY: &str = "Ready";
/// The resource can't become ready until the user changes it or creates another one. The condition exists only while it
/// is true.
pub const STALLED: &str = "Stalled";

/// The reason of a condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    AsWanted,
    Forming,
    Growing,
    Shrinking,
    Replacing,
    RollingOut,
    Recovering,
    Restoring,
    Migrating,
    GrowingVolumes,
    VolumesLeaving,
    VersionRefused,
    Hibernated,
    Paused,
    QuorumLost,
    MembersMissing,
    MembersUnreachable,
    NoSpace,
    Corrupt,
    CertificatesValid,
    CertificatesPending,
    CertificatesChanging,
    TlsOff,
    AuthAsDeclared,
    AuthPending,
    AuthRefused,
    AuthOff,
    PasswordMissing,
    NotRoot,
    NoSpareMember,
    SingleMember,
    QuorumOnOneNode,
    UnknownMember,
    Deleting,
    InvalidSpec,
    ObjectRefused,
    Failing,
}

impl Reason {
    pub fn text(self) -> &'static str {
        match self {
            Self::AsWanted => "AsWanted",
            Self::Forming => "Forming",
            Self::Growing => "Growing",
            Self::Shrinking => "Shrinking",
            Self::Replacing => "Replacing",
            Self::RollingOut => "RollingOut",
            Self::Recovering => "Recovering",
            Self::Restoring => "Restoring",
            Self::Migrating => "Migrating",
            Self::GrowingVolumes => "GrowingVolumes",
            Self::VolumesLeaving => "VolumesLeaving",
            Self::VersionRefused => "VersionRefused",
            Self::Hibernated => "Hibernated",
            Self::Paused => "Paused",
            Self::QuorumLost => "QuorumLost",
            Self::MembersMissing => "MembersMissing",
            Self::MembersUnreachable => "MembersUnreachable",
            Self::NoSpace => "NoSpace",
            Self::Corrupt => "Corrupt",
            Self::CertificatesValid => "CertificatesValid",
            Self::CertificatesPending => "CertificatesPending",
            Self::CertificatesChanging => "CertificatesChanging",
            Self::TlsOff => "TLSOff",
            Self::AuthAsDeclared => "AuthAsDeclared",
            Self::AuthPending => "AuthPending",
            Self::AuthRefused => "AuthRefused",
            Self::AuthOff => "AuthOff",
            Self::PasswordMissing => "PasswordMissing",
            Self::NotRoot => "NotRoot",
            Self::NoSpareMember => "NoSpareMember",
            Self::SingleMember => "SingleMember",
            Self::QuorumOnOneNode => "QuorumOnOneNode",
            Self::UnknownMember => "UnknownMember",
            Self::Deleting => "Deleting",
            Self::InvalidSpec => "InvalidSpec",
            Self::ObjectRefused => "ObjectRefused",
            Self::Failing => "Failing",
        }
    }
}
