//! Reconciles a cluster's TLS Secrets: issuance, renewal and CA rotation.

use std::collections::BTreeMap;
use std::sync::Arc;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Secret;
use kube::{Client, ResourceExt};
use rustls::ClientConfig;

use super::exchange::{self, Next, Question};
use super::issue;
use super::material::{self, Material, Pair};
use super::prove::{self, Doubt, Probe};
use super::wanted::{self, Kind, Wanted};
use crate::crd::EtcdCluster;
use crate::crd::status::CertificateStatus;
use crate::crd::tls::Mode;
use crate::desired::name;
use crate::digest;
use crate::etcd_client::{Target, client_tls};
use crate::kubernetes::api_error::{is_refusal, sentence as sentence_of};

/// On an EtcdCluster, a new value of this annotation triggers a CA rotation. On the CA Secret, it records the last
/// value handled.
pub const ROTATE: &str = "quorate.io/rotate-ca";
/// Annotation on a Secret: time of the last write during a rotation.
pub(super) const CHANGED: &str = "quorate.io/trust-changed-at";
/// Annotation on a Secret: the members load CAs only at startup, so a CA change needs a rolling restart.
pub(super) const RESTARTS: &str = "quorate.io/restart-to-trust";
/// Upper bound for the kubelet to refresh a mounted Secret, given that the operator also changes a pod annotation. A
/// member that still rejects the new CA afterwards is assumed to load CAs only at startup.
const DELIVERED: SignedDuration = SignedDuration::from_secs(30);
/// Requeue interval during a rotation.
const PROBING: SignedDuration = SignedDuration::from_secs(2);
/// Maximum rotation steps per reconcile. A rotation needs fewer.
const ROUNDS: usize = 8;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("failed to read or write a Secret or a Certificate")]
    Kubernetes(#[from] kube::Error),
    #[error(transparent)]
    Issue(#[from] issue::Error),
    /// A CA must be created, which is unsafe based on a possibly stale cache. The operator first rereads from the API
    /// server.
    #[error("the cluster's CA doesn't exist yet")]
    Unmade,
    #[error("there are no certificates to start members with: {0}")]
    Trouble(String),
    #[error(
        "Secret {0} exists, but this EtcdCluster didn't create it and needs that name; choose another name for one of them"
    )]
    Foreign(String),
    #[error("Secret {secret} can't be used: {reason}; delete it, and the operator recreates it")]
    Secret { secret: String, reason: String },
}

impl Error {
    /// Returns the message if the user must fix this error and the reconcile can continue meanwhile.
    fn trouble(&self) -> Option<String> {
        match self {
            Self::Trouble(why) => Some(why.clone()),
            Self::Issue(error) => Some(sentence_of(error)),
            Self::Kubernetes(error) if is_refusal(error) => Some(sentence_of(self)),
            Self::Kubernetes(_) | Self::Unmade | Self::Foreign(_) | Self::Secret { .. } => None,
        }
    }
}

/// State of a cluster's certificates.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Certificates {
    pub list: Vec<CertificateStatus>,
    /// What the rotation in progress waits for, and the requeue delay.
    pub exchange: Option<(String, SignedDuration)>,
    /// Reason why provided certificates can't be used, and how to fix that.
    pub trouble: Option<String>,
    /// Hash of the CAs, if members load them only at startup. A change triggers a rolling restart.
    pub restart_for: Option<String>,
    /// Hash of the certificates and CAs that members mount.
    pub hash: Option<String>,
}

/// Reconciles the certificates of one cluster.
pub struct Site<'a> {
    pub client: &'a Client,
    pub cluster: &'a EtcdCluster,
    /// Running members.
    pub members: &'a [Target],
    pub now: Timestamp,
    /// Whether the cluster was read from the API server rather than the cache. Only then are members probed and Secrets
    /// written.
    pub is_fresh: bool,
}

impl Site<'_> {
    /// Issues and rotates certificates as needed. Updates `secrets` with everything that was written.
    pub async fn update(&self, secrets: &mut Vec<Secret>) -> Result<Certificates, Error> {
        let mut certificates = Certificates::default();
        if !self.cluster.spec.paused {
            match self.exchange(secrets).await {
                Ok(waits) => certificates.exchange = waits,
                Err(error) => match error.trouble() {
                    // Running members continue with their current certificates.
                    Some(why) if self.has_all(secrets) => certificates.trouble = Some(why),
                    _ => return Err(error),
                },
            }
        }
        let materials = self.materials(secrets);
        certificates.list = materials
            .iter()
            .map(|(kind, material)| CertificateStatus {
                secret: wanted::secret(self.cluster, *kind),
                not_after: material.not_after.to_string(),
                authorities: material.trust.fingerprints(),
            })
            .collect();
        let restarts = |secret: &&Secret| secret.annotations().contains_key(RESTARTS);
        if secrets.iter().any(|secret| restarts(&secret)) {
            let trust: Vec<_> = materials
                .iter()
                .filter(|(kind, _)| *kind != Kind::Client)
                .map(|(_, material)| material.trust.fingerprints().join(","))
                .collect();
            certificates.restart_for = Some(digest::short(trust.join(";")));
        }
        let of_members = materials.iter().filter(|(kind, _)| *kind != Kind::Client);
        let files: Vec<_> =
            of_members.map(|(_, read)| format!("{}{}", read.pair.certificate, read.trust.pem())).collect();
        certificates.hash = (!files.is_empty()).then(|| digest::short(files.concat()));
        Ok(certificates)
    }

    fn has_all(&self, secrets: &[Secret]) -> bool {
        self.materials(secrets).len() == wanted::kinds(self.cluster).len()
    }

    /// Returns the contents of the Secrets that members and clients read.
    fn materials(&self, secrets: &[Secret]) -> Vec<(Kind, Material)> {
        let kinds = wanted::kinds(self.cluster).into_iter();
        kinds
            .filter_map(|(kind, _)| {
                let secret = find(secrets, &wanted::secret(self.cluster, kind))?;
                Some((kind, material::read(secret).ok()?))
            })
            .collect()
    }

    /// Advances the rotation as far as possible. If it is unfinished, returns what it waits for and the requeue delay.
    async fn exchange(&self, secrets: &mut Vec<Secret>) -> Result<Option<(String, SignedDuration)>, Error> {
        if let Some(name) = wanted::foreign(self.cluster, secrets) {
            return Err(Error::Foreign(name));
        }
        let grace = SignedDuration::from_secs(self.cluster.spec.tls.client_grace_seconds);
        let mut agreed = None;
        for _ in 0..ROUNDS {
            let wanted = self.wanted(secrets).await?;
            let materials: BTreeMap<String, Material> = wanted
                .iter()
                .filter_map(|one| Some((one.secret.clone(), material::read(find(secrets, &one.secret)?).ok()?)))
                .collect();
            let places: Vec<_> = wanted.iter().map(|one| one.place(materials.get(&one.secret), self.now)).collect();
            let changed = wanted.iter().filter_map(|one| changed(find(secrets, &one.secret)?)).max();
            let next = exchange::next(&places, changed, grace, self.now, agreed);
            if !self.is_fresh && !matches!(next, Next::Settled | Next::Wait(_)) {
                return Ok(Some(("certificates are being replaced".to_owned(), PROBING)));
            }
            match next {
                Next::Settled if self.rotate(secrets).await? => {}
                Next::Settled => return Ok(None),
                Next::Write(writes) => {
                    for write in &writes {
                        self.write(secrets, &wanted, write, materials.get(&write.secret)).await?;
                    }
                }
                Next::Wait(end) => {
                    let why = format!(
                        "clients have until {} to read their Secret again",
                        end.round(jiff::Unit::Second).unwrap_or(end)
                    );
                    return Ok(Some((why, end.duration_since(self.now))));
                }
                Next::Ask(question) => {
                    let probes = self.probes(&wanted, &materials)?;
                    let doubts = prove::doubts(question, &probes, self.members).await;
                    if doubts.is_empty() {
                        agreed = Some(question);
                        continue;
                    }
                    if question == Question::Accepts {
                        self.restart_refusing_members(secrets, &wanted, &doubts, changed).await?;
                    }
                    return Ok(Some((sentence(question, &doubts), PROBING)));
                }
            }
        }
        Ok(Some(("certificates are being replaced".to_owned(), PROBING)))
    }

    /// Returns one probe for each port of the members that uses TLS.
    fn probes(&self, wanted: &[Wanted], materials: &BTreeMap<String, Material>) -> Result<Vec<Probe>, Error> {
        let of = |kind: Kind| {
            let one = wanted.iter().find(|one| one.kind == kind)?;
            Some((one, materials.get(&one.secret)?))
        };
        let mut probes = Vec::new();
        for (port, shower, dialler) in
            [(name::CLIENT_PORT, Kind::Server, Kind::Client), (name::PEER_PORT, Kind::Peer, Kind::Peer)]
        {
            let (Some((_, server)), Some((one, client))) = (of(shower), of(dialler)) else { continue };
            probes.push(Probe {
                port: u16::try_from(port).unwrap_or_default(),
                is_of_peers: shower == Kind::Peer,
                shows: self.probe(one)?,
                trust: client.trust.clone(),
                expects: server.pair.clone(),
            });
        }
        Ok(probes)
    }

    /// Triggers a rolling restart, by annotating the Secret, if members still reject the new CA after the kubelet must
    /// have delivered it.
    async fn restart_refusing_members(
        &self,
        secrets: &mut Vec<Secret>,
        wanted: &[Wanted],
        doubts: &[Doubt],
        changed: Option<Timestamp>,
    ) -> Result<(), Error> {
        let is_delivered = changed.is_some_and(|changed| self.now.duration_since(changed) > DELIVERED);
        let is_known = secrets.iter().any(|secret| secret.annotations().contains_key(RESTARTS));
        if is_known || !is_delivered || !doubts.iter().any(|doubt| doubt.is_refusal) {
            return Ok(());
        }
        let Some(one) = wanted.iter().find(|one| one.kind != Kind::Client) else { return Ok(()) };
        let Some(secret) = find(secrets, &one.secret) else { return Ok(()) };
        let Ok(found) = material::read(secret) else { return Ok(()) };
        let mut annotations = secret.annotations().clone();
        annotations.insert(RESTARTS.to_owned(), "true".to_owned());
        annotations.retain(|key, _| [CHANGED, RESTARTS].contains(&key.as_str()));
        self.put(secrets, &one.secret, &found.pair, found.trust.pem(), annotations).await
    }
}

pub(super) fn find<'a>(secrets: &'a [Secret], name: &str) -> Option<&'a Secret> {
    secrets.iter().find(|secret| secret.name_any() == name)
}

fn changed(secret: &Secret) -> Option<Timestamp> {
    secret.annotations().get(CHANGED)?.parse().ok()
}

fn sentence(question: Question, doubts: &[Doubt]) -> String {
    let what = match question {
        Question::Accepts => "members to trust the new CA",
        Question::Shows => "members to present their new certificates",
    };
    let who: Vec<_> = doubts.iter().map(|doubt| format!("{} ({})", doubt.member, doubt.why)).collect();
    format!("waiting for {what}: {}", who.join(", "))
}

/// Returns the CN of the operator's client certificate, which is its etcd user name.
pub fn client_name(cluster: &EtcdCluster, secrets: &[Secret]) -> Option<String> {
    let secret = find(secrets, &name::client_secret(&cluster.name_any()))?;
    material::common_name(&material::pair(secret).ok()?)
}

/// Returns the TLS settings for the operator's connections to members. Returns `None` if TLS is off and no client certificate is left.
pub fn client_tls(cluster: &EtcdCluster, secrets: &[Secret]) -> Result<Option<Arc<ClientConfig>>, Error> {
    let name = name::client_secret(&cluster.name_any());
    let bad = |reason: String| Error::Secret { secret: name.clone(), reason };
    let secret = match find(secrets, &name) {
        Some(secret) => secret,
        // A cluster that was created with `paused` has no Secrets yet.
        None if cluster.spec.tls.client.mode == Mode::Disabled || cluster.spec.paused => return Ok(None),
        None => return Err(bad("it doesn't exist".to_owned())),
    };
    let material = match material::read(secret) {
        Ok(material) => material,
        Err(_) if cluster.spec.tls.client.mode == Mode::Disabled => return Ok(None),
        Err(reason) => return Err(bad(reason)),
    };
    let Pair { certificate, key } = &material.pair;
    let config = client_tls::config(material.trust.pem().as_bytes(), certificate.as_bytes(), key.as_bytes());
    config.map(|config| Some(Arc::new(config))).map_err(bad)
}
