//! Errors of the mirror.

use std::fmt;

use quorate_format::etcd_error::EtcdError;

use super::divergence::Divergence;
use super::gather::Trouble;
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
    Call { side: Side, status: Box<tonic::Status> },
    #[error("the {0} does not respond")]
    Silent(Side),
    #[error("the {0} has closed a stream")]
    Ended(Side),
    #[error("watching the source failed: {0}")]
    Watch(String),
    #[error("writes from an earlier connection have reached the target late")]
    Moved,
    #[error("source and target are the same cluster")]
    Same,
    #[error("the endpoints of the {0} now report a different cluster ID")]
    Other(Side),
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
             full, then run `etcdctl alarm disarm`"
        }
        _ => "",
    }
}

impl From<Trouble> for Error {
    fn from(trouble: Trouble) -> Self {
        match trouble {
            Trouble::Diverged(divergence) => Self::Diverged(divergence),
            trouble @ (Trouble::Cancelled(_) | Trouble::Disordered { .. }) => Self::Watch(trouble.to_string()),
        }
    }
}

impl Error {
    pub fn reason(&self) -> Reason {
        use tonic::Code;
        match self {
            Self::Call { status, .. } if matches!(status.code(), Code::Unauthenticated | Code::PermissionDenied) => {
                Reason::ClusterDenied
            }
            Self::Connect { source: etcd::Error::Address { .. } | etcd::Error::Certificates(_), .. }
            | Self::Same
            | Self::NoEndpoint(_) => Reason::InvalidArguments,
            Self::Other(_) => Reason::WrongCluster,
            Self::Diverged(_) => Reason::Diverged,
            Self::Connect { .. }
            | Self::Call { .. }
            | Self::Silent(_)
            | Self::Ended(_)
            | Self::Watch(_)
            | Self::Moved => Reason::ClusterUnavailable,
        }
    }

    pub(super) fn side(&self) -> Option<Side> {
        match self {
            Self::Connect { side, .. } | Self::Call { side, .. } => Some(*side),
            Self::Silent(side) | Self::Ended(side) | Self::Other(side) | Self::NoEndpoint(side) => Some(*side),
            Self::Watch(_) => Some(Side::Source),
            Self::Moved => Some(Side::Target),
            Self::Same | Self::Diverged(_) => None,
        }
    }

    /// Returns true if retrying can't help.
    pub(super) fn is_final(&self) -> bool {
        matches!(self.reason(), Reason::InvalidArguments | Reason::WrongCluster | Reason::Diverged)
    }
}
