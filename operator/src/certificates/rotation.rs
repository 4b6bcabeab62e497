//! Certificate rotation: issues and renews the certificates in a cluster's TLS Secrets, and rotates its CAs.

use std::collections::BTreeMap;
use std::sync::Arc;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Secret;
use kube::{Client, ResourceExt};
use rustls::ClientConfig;

use super::contents::{self, CertKind, DesiredSecret, Leaf};
use super::phases::{self, CurrentContents, MemberCheck, RotationStep, SecretState};
use super::probe::{self, Probe, ProbeFailure};
use super::tls_secret::{self, CertAndKey, TlsSecret};
use super::user::UserCa;
use super::{check, issue, sites};
use crate::crd::maintenance::UpdatePhase;
use crate::crd::status::CertificateStatus;
use crate::crd::tls::Mode;
use crate::crd::v1alpha1::EtcdCluster;
use crate::desired::name;
use crate::digest;
use crate::etcd_client::{MemberEndpoint, client_tls};
use crate::kubernetes::api_error::{format_error, is_rejection};

/// On an EtcdCluster, a new value of this annotation triggers a CA rotation. On a CA Secret, it records the last
/// value handled.
pub const ROTATE_CA: &str = "quorate.io/rotate-ca";
/// Annotation on a Secret: time of the last write during a rotation.
pub(super) const TRUST_CHANGED_AT: &str = "quorate.io/trust-changed-at";
/// Annotation on a Secret: the members load CAs only at startup, so a CA change needs a rolling restart.
pub(super) const RESTART_TO_TRUST: &str = "quorate.io/restart-to-trust";
/// Maximum time for the kubelet to refresh a mounted Secret, which the operator speeds up by changing a pod annotation.
/// A member that still rejects the new CA afterwards is assumed to load CAs only at startup.
const SECRET_SYNC_TIMEOUT: SignedDuration = SignedDuration::from_secs(30);
/// Requeue interval during a rotation.
const PROBE_INTERVAL: SignedDuration = SignedDuration::from_secs(2);
/// Requeue interval while a rotation waits for an update.
const DEFERRED_INTERVAL: SignedDuration = SignedDuration::from_secs(60);
/// Maximum rotation steps per reconcile. A rotation needs fewer.
const MAX_STEPS: usize = 8;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("failed to read or write a Secret or a Certificate")]
    Kubernetes(#[from] kube::Error),
    #[error(transparent)]
    Issue(#[from] issue::Error),
    /// A new CA seems to be needed, but the cache may be stale. The reconcile must reread the Secrets from the API
    /// server before it creates the CA.
    #[error("the cluster's CA doesn't exist yet")]
    CaPending,
    #[error("there are no certificates to start members with: {0}")]
    Unusable(String),
    #[error(
        "Secret {0} exists, but this EtcdCluster didn't create it and needs that name; choose another name for one of \
         them"
    )]
    NotOwned(String),
    #[error("Secret {secret} can't be used: {reason}; delete it, and the operator recreates it")]
    Secret { secret: String, reason: String },
}

impl Error {
    /// Returns the message if the user must fix this error and the reconcile can continue meanwhile.
    fn user_error(&self) -> Option<String> {
        match self {
            Self::Unusable(why) => Some(why.clone()),
            Self::Issue(error) => Some(format_error(error)),
            Self::Kubernetes(error) if is_rejection(error) => Some(format_error(self)),
            Self::Kubernetes(_) | Self::CaPending | Self::NotOwned(_) | Self::Secret { .. } => None,
        }
    }
}

/// State of a cluster's certificates.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Certificates {
    pub list: Vec<CertificateStatus>,
    /// What the rotation in progress waits for, and the requeue delay.
    pub rotation: Option<(String, SignedDuration)>,
    /// Reason why provided certificates can't be used, and how to fix that.
    pub user_error: Option<String>,
    pub user_ca: UserCa,
    /// Hash of the CAs whose change needs a rolling restart, as with members that load them only at startup.
    pub restart_hash: Option<String>,
    /// Hash of the certificates and CAs that members mount.
    pub hash: Option<String>,
}

/// Reconciles the certificates of one cluster.
pub struct CertReconciler<'a> {
    pub client: &'a Client,
    pub cluster: &'a EtcdCluster,
    /// Running members.
    pub members: &'a [MemberEndpoint],
    /// Whether a member has joined the cluster.
    pub has_served: bool,
    pub now: Timestamp,
    /// Whether the cluster was read from the API server rather than the cache. Only then are members probed and Secrets
    /// written.
    pub is_fresh: bool,
}

impl CertReconciler<'_> {
    /// Issues and rotates certificates as needed. Updates `secrets` with everything that was written.
    pub async fn update(&self, secrets: &mut Vec<Secret>) -> Result<Certificates, Error> {
        let mut certificates = Certificates::default();
        if !self.cluster.spec.paused {
            match self.advance_rotation(secrets).await {
                Ok(None) => certificates.user_error = self.client_as_peer(secrets),
                Ok(waits) => certificates.rotation = waits,
                Err(error) => match error.user_error() {
                    // Running members continue with their current certificates.
                    Some(why) if self.has_all(secrets) => certificates.user_error = Some(why),
                    _ => return Err(error),
                },
            }
        }
        let tls_secrets = self.tls_secrets(secrets);
        certificates.list = tls_secrets
            .iter()
            .map(|(kind, material)| CertificateStatus {
                secret: contents::secret(self.cluster, *kind),
                not_after: material.valid_until().to_string(),
                authorities: material.ca_bundle.fingerprints(),
            })
            .collect();
        let of_members = tls_secrets.iter().filter(|(kind, _)| *kind != CertKind::Client);
        let mut causes = Vec::new();
        if restarts_to_trust(secrets) {
            causes.extend(of_members.clone().map(|(_, material)| material.ca_bundle.fingerprints().join(",")));
        }
        certificates.user_ca = UserCa::of(self.cluster, secrets);
        // A connection outlasts the trust in its certificate, and would have full access without authentication.
        if let (UserCa::Replaced(fingerprint), false) = (&certificates.user_ca, self.cluster.spec.auth.enabled) {
            causes.push(fingerprint.clone());
        }
        certificates.restart_hash = (!causes.is_empty()).then(|| digest::short(causes.join(";")));
        let files: Vec<_> =
            of_members.map(|(_, read)| format!("{}{}", read.pair.certificate, read.ca_bundle.pem())).collect();
        certificates.hash = (!files.is_empty()).then(|| digest::short(files.concat()));
        Ok(certificates)
    }

    fn has_all(&self, secrets: &[Secret]) -> bool {
        self.tls_secrets(secrets).len() == contents::kinds(self.cluster).len()
    }

    /// Returns the contents of the Secrets that members and clients read.
    fn tls_secrets(&self, secrets: &[Secret]) -> Vec<(CertKind, TlsSecret)> {
        let kinds = contents::kinds(self.cluster).into_iter();
        kinds
            .filter_map(|(kind, _)| {
                let secret = find(secrets, &contents::secret(self.cluster, kind))?;
                Some((kind, tls_secret::read(secret).ok()?))
            })
            .collect()
    }

    /// Advances the rotation as far as possible. If it is unfinished, returns what it waits for and the requeue delay.
    async fn advance_rotation(&self, secrets: &mut Vec<Secret>) -> Result<Option<(String, SignedDuration)>, Error> {
        if let Some(name) = contents::unowned_secret(self.cluster, secrets) {
            return Err(Error::NotOwned(name));
        }
        let is_shared = self.cluster.is_joining() && self.has_served;
        // Before a member of a join has served, its CA may be a mistake, and has no clients.
        let is_unused = self.cluster.is_joining() && !is_shared;
        let grace = SignedDuration::from_secs(if is_unused { 0 } else { self.cluster.spec.tls.client_grace_seconds });
        let mut passed = None;
        for _ in 0..MAX_STEPS {
            let wanted = self.wanted(secrets).await?;
            self.refuse_client_as_peer(&wanted, secrets)?;
            let tls_secrets: BTreeMap<String, TlsSecret> = wanted
                .iter()
                .filter_map(|entry| Some((entry.secret.clone(), tls_secret::read(find(secrets, &entry.secret)?).ok()?)))
                .collect();
            let replaces_ca = |one: &&DesiredSecret| {
                tls_secrets.get(&one.secret).is_some_and(|old| one.ca_bundle.is_disjoint(&old.ca_bundle))
            };
            if let Some(DesiredSecret { secret, .. }) = wanted.iter().find(replaces_ca).filter(|_| is_shared) {
                let why = "the old members of bootstrap.join need it; undo the change, or wait for the cutover";
                return Err(Error::Unusable(format!("Secret {secret} keeps its CA, because {why}")));
            }
            let states: Vec<_> =
                wanted.iter().map(|entry| entry.state(tls_secrets.get(&entry.secret), self.now)).collect();
            let changed = wanted.iter().filter_map(|entry| trust_changed_at(find(secrets, &entry.secret)?)).max();
            let next = phases::next(&states, changed, grace, self.now, passed);
            if !self.is_fresh && !matches!(next, RotationStep::Settled | RotationStep::Wait(_)) {
                return Ok(Some(("certificates are being replaced".to_owned(), PROBE_INTERVAL)));
            }
            let defers_restart = defers_restart(self.cluster, &states, &tls_secrets, self.now);
            match next {
                RotationStep::Write(_) if defers_restart && restarts_to_trust(secrets) => return Ok(Some(deferred())),
                RotationStep::Settled if self.rotate_ca_if_due(secrets).await? => {}
                RotationStep::Settled => return Ok(None),
                RotationStep::Write(writes) => {
                    for write in &writes {
                        self.write(secrets, &wanted, write, tls_secrets.get(&write.secret)).await?;
                    }
                }
                RotationStep::Wait(end) => {
                    let why = format!(
                        "clients have until {} to read their Secret again",
                        end.round(jiff::Unit::Second).unwrap_or(end)
                    );
                    return Ok(Some((why, end.duration_since(self.now))));
                }
                RotationStep::Probe(check) => {
                    let failures = self.probe(check, &wanted, &tls_secrets).await;
                    if failures.is_empty() {
                        passed = Some(check);
                        continue;
                    }
                    if defers_restart && is_delivered(changed, self.now) {
                        return Ok(Some(deferred()));
                    }
                    if check == MemberCheck::TrustsNewCa && is_delivered(changed, self.now) {
                        self.restart_refusing_members(secrets, &wanted, &failures).await?;
                    }
                    return Ok(Some((waiting_message(check, &failures), PROBE_INTERVAL)));
                }
            }
        }
        Ok(Some(("certificates are being replaced".to_owned(), PROBE_INTERVAL)))
    }

    /// Returns the members that fail the check, including those of other sites.
    async fn probe(
        &self,
        check: MemberCheck,
        wanted: &[DesiredSecret],
        tls_secrets: &BTreeMap<String, TlsSecret>,
    ) -> Vec<ProbeFailure> {
        let by_kind = |kind: CertKind| {
            let entry = wanted.iter().find(|entry| entry.kind == kind)?;
            Some((entry, tls_secrets.get(&entry.secret)?))
        };
        let probes =
            [(CertKind::Server, CertKind::Client), (CertKind::Peer, CertKind::Peer)].map(|(server, client)| {
                let ((_, server), (client, current)) = (by_kind(server)?, by_kind(client)?);
                let (ca_bundle, expected_cert) = (current.ca_bundle.clone(), server.pair.clone());
                Some(Probe { cluster: self.cluster.name_any(), now: self.now, client, ca_bundle, expected_cert })
            });
        let mut ports = probe::ports(self.members);
        if self.cluster.spec.spanning().is_some() {
            let tls = by_kind(CertKind::Peer).and_then(|(_, current)| client_config(current).ok());
            match sites::remote_ports(self.members, tls).await {
                Ok(remote) => ports.extend(remote),
                Err(failure) => return vec![failure],
            }
        }
        probe::probe_members(check, &Vec::from_iter(probes.into_iter().flatten()), &ports).await
    }

    /// Refuses certificates with which a client could act as a peer. If the members already run with such certificates,
    /// that would gain nothing and stop the renewals, so [`CertReconciler::update`] only reports them.
    fn refuse_client_as_peer(&self, wanted: &[DesiredSecret], secrets: &[Secret]) -> Result<(), Error> {
        let by_kind = |kind: CertKind| wanted.iter().find(|entry| entry.kind == kind);
        let (Some(client), Some(peer)) = (by_kind(CertKind::Client), by_kind(CertKind::Peer)) else { return Ok(()) };
        let pair = if let Leaf::Provided(pair) = &client.leaf { Some(pair) } else { None };
        match check::client_as_peer(self.cluster, pair, &client.ca_bundle, &peer.ca_bundle, self.now) {
            Some(why) if !self.has_served || self.has_all(secrets) && self.client_as_peer(secrets).is_none() => {
                Err(Error::Unusable(why))
            }
            _ => Ok(()),
        }
    }

    /// Applies [`check::client_as_peer`] to the Secrets in use.
    fn client_as_peer(&self, secrets: &[Secret]) -> Option<String> {
        let current = self.tls_secrets(secrets);
        let by_kind = |wanted| current.iter().find(|(kind, _)| *kind == wanted).map(|(_, material)| material);
        let (client, peer) = (by_kind(CertKind::Client)?, by_kind(CertKind::Peer)?);
        check::client_as_peer(self.cluster, Some(&client.pair), &client.ca_bundle, &peer.ca_bundle, self.now)
    }

    /// Triggers a rolling restart, by annotating the Secret, if members still reject the new CA after the kubelet must
    /// have delivered it.
    async fn restart_refusing_members(
        &self,
        secrets: &mut Vec<Secret>,
        wanted: &[DesiredSecret],
        failures: &[ProbeFailure],
    ) -> Result<(), Error> {
        if restarts_to_trust(secrets) || !failures.iter().any(|failure| failure.is_rejection) {
            return Ok(());
        }
        let Some(entry) = wanted.iter().find(|entry| entry.kind != CertKind::Client) else { return Ok(()) };
        let Some(secret) = find(secrets, &entry.secret) else { return Ok(()) };
        let Ok(found) = tls_secret::read(secret) else { return Ok(()) };
        let mut annotations = secret.annotations().clone();
        annotations.insert(RESTART_TO_TRUST.to_owned(), "true".to_owned());
        annotations.retain(|key, _| [TRUST_CHANGED_AT, RESTART_TO_TRUST].contains(&key.as_str()));
        self.put(secrets, &entry.secret, &found.pair, found.ca_bundle.pem(), annotations).await
    }
}

pub(super) fn find<'a>(secrets: &'a [Secret], name: &str) -> Option<&'a Secret> {
    secrets.iter().find(|secret| secret.name_any() == name)
}

fn restarts_to_trust(secrets: &[Secret]) -> bool {
    secrets.iter().any(|secret| secret.annotations().contains_key(RESTART_TO_TRUST))
}

/// Returns whether the kubelet must have delivered the Secrets that changed at this time.
fn is_delivered(changed: Option<Timestamp>, now: Timestamp) -> bool {
    changed.is_some_and(|changed| now.duration_since(changed) > SECRET_SYNC_TIMEOUT)
}

/// Returns whether restarts for a new CA wait for the cluster's update, and so for its maintenance window. They do if
/// only the operator's own peer CA changes, and no renewal waits behind the rotation.
fn defers_restart(
    cluster: &EtcdCluster,
    states: &[SecretState],
    current: &BTreeMap<String, TlsSecret>,
    now: Timestamp,
) -> bool {
    let update = cluster.status.as_ref().and_then(|status| status.update.as_ref()?.phase);
    let can_wait = |state: &SecretState| {
        let is_settled = |found: &CurrentContents| found.is_desired && found.ca_bundle == state.ca_bundle;
        state.current.as_ref().is_some_and(|found| state.is_peer || is_settled(found))
    };
    update == Some(UpdatePhase::Waiting)
        && cluster.spec.tls.peer.mode == Mode::Auto
        && states.iter().all(can_wait)
        && current.values().all(|secret| secret.not_after.duration_since(now) > contents::RENEW_BEFORE)
}

fn deferred() -> (String, SignedDuration) {
    let why = "the members must restart to trust the peers' new CA, which waits for the update in status.update";
    (why.to_owned(), DEFERRED_INTERVAL)
}

fn trust_changed_at(secret: &Secret) -> Option<Timestamp> {
    secret.annotations().get(TRUST_CHANGED_AT)?.parse().ok()
}

fn waiting_message(check: MemberCheck, failures: &[ProbeFailure]) -> String {
    let what = match check {
        MemberCheck::TrustsNewCa => "members to trust the new CA",
        MemberCheck::PresentsNewCert => "members to present their new certificates",
    };
    let who: Vec<_> = failures.iter().map(|failure| format!("{} ({})", failure.member, failure.why)).collect();
    format!("waiting for {what}: {}", who.join(", "))
}

/// Returns the CN of the operator's client certificate, which is its etcd user name.
pub fn client_name(cluster: &EtcdCluster, secrets: &[Secret]) -> Option<String> {
    let secret = find(secrets, &name::client_secret(&cluster.name_any()))?;
    tls_secret::common_name(&tls_secret::pair(secret).ok()?)
}

/// Returns the TLS settings for the operator's connections to members. Returns `None` if TLS is off and no client
/// certificate is left.
pub fn client_tls(cluster: &EtcdCluster, secrets: &[Secret]) -> Result<Option<Arc<ClientConfig>>, Error> {
    let name = name::client_secret(&cluster.name_any());
    let invalid = |reason: String| Error::Secret { secret: name.clone(), reason };
    let secret = match find(secrets, &name) {
        Some(secret) => secret,
        // A cluster that was created with `paused` has no Secrets yet.
        None if cluster.spec.tls.client.mode == Mode::Disabled || cluster.spec.paused => return Ok(None),
        None => return Err(invalid("it doesn't exist".to_owned())),
    };
    let material = match tls_secret::read(secret) {
        Ok(material) => material,
        Err(_) if cluster.spec.tls.client.mode == Mode::Disabled => return Ok(None),
        Err(reason) => return Err(invalid(reason)),
    };
    client_config(&material).map(Some).map_err(invalid)
}

/// Like [`client_tls()`], for a cluster that is being deleted. Its own Secrets may be gone, unlike the user's.
pub fn remaining_client_tls(cluster: &EtcdCluster, secrets: &[Secret]) -> Option<Arc<ClientConfig>> {
    let names = std::iter::once(contents::secret(cluster, CertKind::Client));
    let mut names = names.chain(contents::source(cluster, CertKind::Client));
    names.find_map(|name| client_config(&tls_secret::read(find(secrets, &name)?).ok()?).ok())
}

fn client_config(material: &TlsSecret) -> Result<Arc<ClientConfig>, String> {
    let CertAndKey { certificate, key } = &material.pair;
    client_tls::config(material.ca_bundle.pem().as_bytes(), certificate.as_bytes(), key.as_bytes()).map(Arc::new)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::certificates::contents::tests::{as_secret, cluster, new_ca_bundle, now};

    #[test]
    fn restart_for_the_peer_ca_waits_for_the_update_unless_a_certificate_needs_it() {
        let (old, new) = (new_ca_bundle(), new_ca_bundle());
        let leaf = issue::leaf(CertKind::Peer, "a", &[], &issue::ca("a", now()).unwrap(), now()).unwrap();
        let current = BTreeMap::from([(String::new(), tls_secret::read(&as_secret(&leaf, &old)).unwrap())]);
        for (phase, client_ca, days, is_deferred) in [
            ("Waiting", &old, 0, true),
            ("Running", &old, 0, false),
            ("Waiting", &new, 0, false),
            ("Waiting", &old, 61, false),
        ] {
            let mut cluster = cluster(json!({}));
            let update = json!({"id": "", "defaultImage": "", "phase": phase});
            cluster.status = serde_json::from_value(json!({"update": update})).unwrap();
            let states = [(true, &new), (false, client_ca)].map(|(is_peer, wanted)| SecretState {
                secret: String::new(),
                is_peer,
                current: Some(CurrentContents { ca_bundle: old.clone(), is_desired: *wanted == old }),
                ca_bundle: wanted.clone(),
            });
            let then = now() + SignedDuration::from_hours(24 * days);
            assert_eq!(defers_restart(&cluster, &states, &current, then), is_deferred, "{phase} {days}");
        }
    }
}
