//! Flags of etcd 3.4 to 3.6 that 3.7 removed. Manifests still contain them, so the server accepts them and uses their
//! successors.

use super::table::Kind;
use crate::feature_gate::Gate;

#[derive(Debug)]
pub struct RemovedFlag {
    pub name: &'static str,
    pub kind: Kind,
    pub replacement: Replacement,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Replacement {
    /// Renamed to the given flag.
    Flag(&'static str),
    /// Replaced by a gate of `--feature-gates`.
    Gate(Gate),
    /// Replaced by `--log-level=debug` if the value is true.
    DebugLevel,
    /// Ignored, with a warning that gives this reason.
    Ignored(&'static str),
    /// `--proxy`, which is refused unless it is `off`.
    ProxyOff,
}

pub fn find(name: &str) -> Option<&'static RemovedFlag> {
    REMOVED.iter().find(|removed| removed.name == name)
}

const fn removed(name: &'static str, kind: Kind, replacement: Replacement) -> RemovedFlag {
    RemovedFlag { name, kind, replacement }
}

use Kind::{Bool, Duration, Int, List, Text, Uint};
use Replacement::{DebugLevel, Flag, Ignored, ProxyOff};

const NO_V2: &str = "the v2 store was removed in 3.6";

#[rustfmt::skip]
pub static REMOVED: &[RemovedFlag] = &[
    removed("experimental-initial-corrupt-check", Bool, Replacement::Gate(Gate::InitialCorruptCheck)),
    removed("experimental-compact-hash-check-enabled", Bool, Replacement::Gate(Gate::CompactHashCheck)),
    removed("experimental-enable-lease-checkpoint", Bool, Replacement::Gate(Gate::LeaseCheckpoint)),
    removed("experimental-enable-lease-checkpoint-persist", Bool, Replacement::Gate(Gate::LeaseCheckpointPersist)),
    removed("experimental-stop-grpc-service-on-defrag", Bool, Replacement::Gate(Gate::StopGrpcServiceOnDefrag)),
    removed("experimental-txn-mode-write-with-shared-buffer", Bool, Replacement::Gate(Gate::TxnModeWriteWithSharedBuffer)),
    removed("experimental-set-member-localaddr", Bool, Replacement::Gate(Gate::SetMemberLocalAddr)),
    removed("experimental-corrupt-check-time", Duration, Flag("corrupt-check-time")),
    removed("experimental-compact-hash-check-time", Duration, Flag("compact-hash-check-time")),
    removed("experimental-compaction-batch-limit", Int, Flag("compaction-batch-limit")),
    removed("experimental-compaction-sleep-interval", Duration, Flag("compaction-sleep-interval")),
    removed("experimental-peer-skip-client-san-verification", Bool, Flag("peer-skip-client-san-verification")),
    removed("experimental-watch-progress-notify-interval", Duration, Flag("watch-progress-notify-interval")),
    removed("experimental-warning-apply-duration", Duration, Flag("warning-apply-duration")),
    removed("experimental-warning-unary-request-duration", Duration, Flag("warning-unary-request-duration")),
    removed("experimental-bootstrap-defrag-threshold-megabytes", Uint, Flag("bootstrap-defrag-threshold-megabytes")),
    removed("experimental-max-learners", Int, Flag("max-learners")),
    removed("experimental-memory-mlock", Bool, Flag("memory-mlock")),
    removed("experimental-downgrade-check-time", Duration, Flag("downgrade-check-time")),
    removed("experimental-snapshot-catchup-entries", Uint, Flag("snapshot-catchup-entries")),
    removed("experimental-backend-bbolt-freelist-type", Text, Flag("backend-bbolt-freelist-type")),
    removed("experimental-enable-distributed-tracing", Bool, Flag("enable-distributed-tracing")),
    removed("experimental-distributed-tracing-address", Text, Flag("distributed-tracing-address")),
    removed("experimental-distributed-tracing-service-name", Text, Flag("distributed-tracing-service-name")),
    removed("experimental-distributed-tracing-instance-id", Text, Flag("distributed-tracing-instance-id")),
    removed("experimental-distributed-tracing-sampling-rate", Int, Flag("distributed-tracing-sampling-rate")),
    removed("experimental-wait-cluster-ready-timeout", Duration, Ignored("listeners open once the member has joined")),
    removed("experimental-enable-v2v3", Text, Ignored(NO_V2)),
    removed("enable-v2", Bool, Ignored(NO_V2)),
    removed("debug", Bool, DebugLevel),
    removed("log-output", List, Flag("log-outputs")),
    removed("log-package-levels", Text, Ignored("per-package log levels were removed in 3.5; use --log-level")),
    removed("proxy", Text, ProxyOff),
    removed("proxy-failure-wait", Uint, Ignored("the v2 proxy was removed in 3.6")),
    removed("proxy-refresh-interval", Uint, Ignored("the v2 proxy was removed in 3.6")),
    removed("proxy-dial-timeout", Uint, Ignored("the v2 proxy was removed in 3.6")),
    removed("proxy-write-timeout", Uint, Ignored("the v2 proxy was removed in 3.6")),
    removed("proxy-read-timeout", Uint, Ignored("the v2 proxy was removed in 3.6")),
];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flag::table;

    #[test]
    fn successor_flags_exist_and_have_same_type() {
        for removed in REMOVED {
            assert!(table::find(removed.name).is_none(), "{} is still there", removed.name);
            if let Flag(successor) = removed.replacement {
                assert_eq!(table::find(successor).map(|flag| flag.kind), Some(removed.kind), "{}", removed.name);
            }
        }
    }
}
