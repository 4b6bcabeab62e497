//! A member's command-line flags. Bootstrap settings are passed as environment variables instead.

use kube::ResourceExt;

use super::pod::PodParams;
use super::{name, quantity};
use crate::crd::tls::Mode;
use crate::crd::v1alpha1::{EtcdCluster, EtcdMember};

/// etcd's default quota in bytes.
const DEFAULT_QUOTA: f64 = 2_147_483_648.0;
/// Names of the volumes with certificates.
pub const SERVER_TLS_VOLUME: &str = "server-tls";
pub const PEER_TLS_VOLUME: &str = "peer-tls";

/// Returns the directory in which a volume with certificates is mounted.
pub fn mount_dir(volume: &str) -> String {
    format!("/etc/etcd/{volume}")
}

pub fn for_member(cluster: &EtcdCluster, member: &EtcdMember, data_dir: &str, params: &PodParams<'_>) -> Vec<String> {
    let tls = &cluster.spec.tls;
    let clients = format!("{}://0.0.0.0:{}", name::scheme(tls.client.mode), name::CLIENT_PORT);
    // TLS and plain text use the same port.
    let clients = match tls.client.allow_plaintext && tls.client.mode != Mode::Disabled {
        true => format!("{clients},http://0.0.0.0:{}", name::CLIENT_PORT),
        false => clients,
    };
    let peers = if name::is_tls(&member.spec.peer_url) { "https" } else { "http" };
    let mut flags: Vec<(&str, String)> = vec![
        ("name", member.name_any()),
        ("data-dir", data_dir.to_owned()),
        ("listen-client-urls", clients),
        ("advertise-client-urls", name::client_url(cluster, member)),
        ("listen-peer-urls", format!("{peers}://0.0.0.0:{}", name::PEER_PORT)),
        ("initial-advertise-peer-urls", member.spec.peer_url.clone()),
        ("listen-metrics-urls", format!("http://0.0.0.0:{}", name::METRICS_PORT)),
    ];
    if tls.client.mode != Mode::Disabled {
        flags.extend(certificates("", SERVER_TLS_VOLUME));
        flags.push(("client-cert-auth", "true".to_owned()));
    }
    if params.has_peer_certificates {
        flags.extend(certificates("peer-", PEER_TLS_VOLUME));
        flags.push(("peer-client-cert-auth", "true".to_owned()));
        flags.extend(super::auth::required_peer_san(cluster).map(|san| ("peer-cert-allowed-hostname", san)));
    }
    let settings = &cluster.spec.etcd;
    let compaction = settings.auto_compaction.as_ref();
    let given = [
        ("quota-backend-bytes", quota(cluster, params.volume_bytes).map(|bytes| bytes.to_string())),
        ("auto-compaction-mode", compaction.map(|value| value.mode.flag().to_owned())),
        ("auto-compaction-retention", compaction.map(|value| value.retention.clone())),
        ("heartbeat-interval", settings.heartbeat_interval_ms.map(|value| value.to_string())),
        ("election-timeout", settings.election_timeout_ms.map(|value| value.to_string())),
        ("snapshot-count", settings.snapshot_count.map(|value| value.to_string())),
        ("max-request-bytes", settings.max_request_bytes.map(|value| value.to_string())),
        ("log-level", settings.log_level.map(|value| value.flag().to_owned())),
    ];
    flags.extend(given.into_iter().filter_map(|(flag, value)| Some((flag, value?))));
    let typed = flags.into_iter().map(|(flag, value)| format!("--{flag}={value}"));
    typed.chain(settings.extra_args.iter().cloned()).collect()
}

/// Returns the value of `--quota-backend-bytes`, or `None` for etcd's default of 2 GiB. `volume_bytes` is the size of
/// the smallest PVC.
///
/// A quota in the spec always wins. Otherwise it is the larger of [`default_quota`] and [`raised_quota`].
fn quota(cluster: &EtcdCluster, volume_bytes: Option<f64>) -> Option<i64> {
    let given = cluster.spec.etcd.quota_backend_bytes;
    if given.is_some() {
        return given;
    }
    let wanted = quantity::bytes(&cluster.spec.storage.size)?;
    let default = default_quota(volume_bytes.map_or(wanted, |present| present.min(wanted)));
    let quota = default.max(raised_quota(cluster).unwrap_or_default() as f64);
    (quota != DEFAULT_QUOTA).then_some(quota.round_ties_even() as i64)
}

/// Returns half the volume and at most 2 GiB, which leaves space for the WAL and defragmentation.
pub fn default_quota(volume_bytes: f64) -> f64 {
    (volume_bytes / 2.0).min(DEFAULT_QUOTA)
}

/// Returns the quota that the operator has set as the data grew, unless the spec has one.
pub fn raised_quota(cluster: &EtcdCluster) -> Option<i64> {
    let raised = cluster.status.as_ref()?.maintenance.as_ref()?.quota_backend_bytes;
    raised.filter(|_| cluster.spec.etcd.quota_backend_bytes.is_none())
}

/// Returns the effective backend quota in bytes.
pub fn quota_bytes(cluster: &EtcdCluster, volume_bytes: Option<f64>) -> i64 {
    quota(cluster, volume_bytes).unwrap_or(DEFAULT_QUOTA as i64)
}

fn certificates(flag_prefix: &str, volume: &str) -> Vec<(&'static str, String)> {
    let dir = mount_dir(volume);
    let flags = match flag_prefix {
        "" => ["cert-file", "key-file", "trusted-ca-file"],
        _ => ["peer-cert-file", "peer-key-file", "peer-trusted-ca-file"],
    };
    flags
        .into_iter()
        .zip(["tls.crt", "tls.key", "ca.crt"])
        .map(|(flag, file)| (flag, format!("{dir}/{file}")))
        .collect()
}
