//! Certificates of clients and members.

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// TLS for clients and among members. Each side has its own settings.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Tls {
    /// TLS between clients and members. Both sides show a certificate.
    #[serde(default)]
    pub client: ClientTls,

    /// TLS among members. Both sides show a certificate.
    #[serde(default)]
    pub peer: PeerTls,

    /// Seconds that clients have to read their Secret again when the certificate authority changes. The operator waits this long before
    /// members show certificates of the new authority, and again before members refuse the old one.
    #[serde(default = "grace")]
    #[schemars(range(min = 0, max = 604800))]
    pub client_grace_seconds: i64,
}

fn grace() -> i64 {
    300
}

impl Default for Tls {
    fn default() -> Self {
        Self { client: ClientTls::default(), peer: PeerTls::default(), client_grace_seconds: grace() }
    }
}

/// TLS between clients and members.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[x_kube(
    validation = Rule::new("self.mode != 'Secret' || (has(self.serverSecret) && has(self.clientSecret))").message("tls.client: mode Secret needs serverSecret and clientSecret"),
    validation = Rule::new("self.mode == 'Secret' || (!has(self.serverSecret) && !has(self.clientSecret))").message("tls.client: serverSecret and clientSecret need mode Secret"),
    validation = Rule::new("(self.mode == 'CertManager') == has(self.issuerRef)").message("tls.client: mode CertManager needs issuerRef, and no other mode takes it"),
    validation = Rule::new("self.mode != 'Disabled' || !self.allowPlaintext").message("tls.client.allowPlaintext: with mode Disabled members serve only plain text; leave it out")
)]
#[serde(rename_all = "camelCase")]
pub struct ClientTls {
    /// Source of the certificates.
    #[serde(default)]
    pub mode: Mode,

    /// More host names and addresses for the members' certificate. Write names with non-ASCII letters as `xn--…`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(max = 32),
        inner(
            regex(pattern = r"^([0-9A-Fa-f.:]+|(\*\.)?[A-Za-z0-9_]([-A-Za-z0-9_.]*[A-Za-z0-9_])?)$"),
            length(min = 1, max = 253)
        )
    )]
    pub extra_names: Vec<String>,

    /// Whether members also serve plain text on the same port, so that clients can switch to TLS one by one. Not allowed with mode
    /// `Disabled`, which is always plain text.
    #[serde(default)]
    pub allow_plaintext: bool,

    /// Secret with `tls.crt` and `tls.key`, which members show to clients, and `ca.crt`, the authority of the client certificates that they
    /// accept.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub server_secret: Option<String>,

    /// Secret with `tls.crt` and `tls.key`, which the operator uses as a client, and `ca.crt`, the authority of the members' certificates.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub client_secret: Option<String>,

    /// Issuer of cert-manager, for mode `CertManager`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub issuer_ref: Option<IssuerRef>,
}

/// TLS between members.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[x_kube(
    validation = Rule::new("(self.mode == 'Secret') == has(self.secret)").message("tls.peer: mode Secret needs secret, and no other mode takes it"),
    validation = Rule::new("(self.mode == 'CertManager') == has(self.issuerRef)").message("tls.peer: mode CertManager needs issuerRef, and no other mode takes it")
)]
#[serde(rename_all = "camelCase")]
pub struct PeerTls {
    /// Source of the certificates.
    #[serde(default)]
    pub mode: Mode,

    /// More host names and addresses for the certificate. Write names with non-ASCII letters as `xn--…`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(max = 32),
        inner(
            regex(pattern = r"^([0-9A-Fa-f.:]+|(\*\.)?[A-Za-z0-9_]([-A-Za-z0-9_.]*[A-Za-z0-9_])?)$"),
            length(min = 1, max = 253)
        )
    )]
    pub extra_names: Vec<String>,

    /// Secret with `tls.crt` and `tls.key`, which members show to each other, and `ca.crt`, the authority of these certificates.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub secret: Option<String>,

    /// Issuer of cert-manager, for mode `CertManager`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub issuer_ref: Option<IssuerRef>,
}

/// A reference to an issuer of cert-manager.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct IssuerRef {
    /// Name of the issuer.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,

    /// Kind of the issuer: `Issuer` in the cluster's namespace, or `ClusterIssuer`.
    #[serde(default = "issuer_kind")]
    #[schemars(length(min = 1, max = 63))]
    pub kind: String,

    /// API group of the issuer.
    #[serde(default = "issuer_group")]
    #[schemars(length(min = 1, max = 253))]
    pub group: String,
}

fn issuer_kind() -> String {
    "Issuer".to_owned()
}

fn issuer_group() -> String {
    "cert-manager.io".to_owned()
}

#[derive(JsonSchema, Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Mode {
    /// The operator creates a certificate authority for the cluster, and issues and renews its certificates.
    #[default]
    Auto,
    /// Certificates in Secrets that the user provides and renews.
    Secret,
    /// Certificates issued by cert-manager.
    CertManager,
    /// No TLS: connections are plain text.
    Disabled,
}
