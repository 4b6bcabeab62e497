//! Errors of the mirror.

use std::fmt;

use quorate_format::etcd_error::EtcdError;

use super::assembler::AssemblyError;
use super::divergence::Divergence;
use crate::etcd;
use crate::report::Reason;

/// One of the two clusters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    Source,
    Target,
}

impl fmt::Display for Side {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Source => "source",
            Self::Target => "target",
        })
    }
}

/// A transient or fatal error that interrupts mirroring.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("can't connect to the {side}")]
    Connect { side: Side, source: etcd::Error },
    #[error("the {side} returned an error: {}{}", status.message(), advice(status))]
    Rpc { side: Side, status: Box<tonic::Status> },
    #[error("the {0} does not respond")]
    Timeout(Side),
    #[error("the {0} has closed a stream")]
    StreamClosed(Side),
    #[error("watching the source failed: {0}")]
    Watch(String),
    #[error("writes from an earlier connection have reached the target late")]
    DelayedWrites,
    #[error("source and target are the same cluster")]
    SameCluster,
    #[error("the endpoints of the {0} now report a different cluster ID")]
    ClusterIdChanged(Side),
    #[error("no endpoint of the {0} is given")]
    NoEndpoint(Side),
    #[error(transparent)]
    Diverged(#[from] Divergence),
}

/// Returns a hint for errors that need manual intervention.
fn advice(status: &tonic::Status) -> &'static str {
    match EtcdError::of(status.message()) {
        Some(EtcdError::NoSpace) => {
            "; its NOSPACE alarm is active, perhaps copied with the source's data: raise the quota if the database is \
             full, then run `etcdctl alarm disarm`; without an alarm, see `etcdctl quota list`"
        }
        Some(error) if error.is_denial() => {
            "; the mirror needs the password (--from-user, --to-user) or client certificate of a user with the role root"
        }
        _ => "",
    }
}

impl From<AssemblyError> for Error {
    fn from(error: AssemblyError) -> Self {
        match error {
            AssemblyError::Diverged(divergence) => Self::Diverged(divergence),
            error @ (AssemblyError::Cancelled(_) | AssemblyError::OutOfOrder { .. }) => Self::Watch(error.to_string()),
        }
    }
}

impl Error {
    pub fn reason(&self) -> Reason {
        use tonic::Code;
        match self {
            Self::Rpc { status, .. } if matches!(status.code(), Code::Unauthenticated | Code::PermissionDenied) => {
                Reason::ClusterDenied
            }
            Self::Connect { source: etcd::Error::Address { .. } | etcd::Error::Certificates(_), .. }
            | Self::SameCluster
            | Self::NoEndpoint(_) => Reason::InvalidArguments,
            Self::ClusterIdChanged(_) => Reason::WrongCluster,
            Self::Diverged(_) => Reason::Diverged,
            Self::Connect { .. }
            | Self::Rpc { .. }
            | Self::Timeout(_)
            | Self::StreamClosed(_)
            | Self::Watch(_)
            | Self::DelayedWrites => Reason::ClusterUnavailable,
        }
    }

    pub(super) fn side(&self) -> Option<Side> {
        match self {
            Self::Connect { side, .. } | Self::Rpc { side, .. } => Some(*side),
            Self::Timeout(side) | Self::StreamClosed(side) | Self::ClusterIdChanged(side) | Self::NoEndpoint(side) => {
                Some(*side)
            }
            Self::Watch(_) => Some(Side::Source),
            Self::DelayedWrites => Some(Side::Target),
            Self::SameCluster | Self::Diverged(_) => None,
        }
    }

    /// Returns true if retrying can't help.
    pub(super) fn is_fatal(&self) -> bool {
        matches!(self.reason(), Reason::InvalidArguments | Reason::WrongCluster | Reason::Diverged)
    }
}
