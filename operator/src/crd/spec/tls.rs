//! Client and peer TLS settings.

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Client and peer TLS, configured independently.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Tls {
    /// mTLS between clients and members.
    #[serde(default)]
    pub client: ClientTls,

    /// mTLS between members.
    #[serde(default)]
    pub peer: PeerTls,

    /// Seconds that clients get to reload their Secret during a CA rotation. The operator waits this long before
    /// members present certificates from the new CA, and again before it removes the old CA.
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

    /// Additional DNS names and IP addresses (SANs) for the server certificate. Write non-ASCII names in Punycode
    /// (`xn--…`).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(max = 32),
        inner(
            regex(pattern = r"^([0-9A-Fa-f.:]+|(\*\.)?[A-Za-z0-9_]([-A-Za-z0-9_.]*[A-Za-z0-9_])?)$"),
            length(min = 1, max = 253)
        )
    )]
    pub extra_names: Vec<String>,

    /// Also serves plaintext on the client port, so that clients can move to TLS one at a time. Not allowed with mode
    /// `Disabled`.
    #[serde(default)]
    pub allow_plaintext: bool,

    /// For mode `Secret`: Secret with the server certificate (`tls.crt`, `tls.key`) and the CA that verifies client
    /// certificates (`ca.crt`).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub server_secret: Option<String>,

    /// For mode `Secret`: Secret with the operator's client certificate (`tls.crt`, `tls.key`) and the CA that verifies
    /// the server certificate (`ca.crt`).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub client_secret: Option<String>,

    /// For mode `CertManager`: the cert-manager issuer.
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

    /// Additional DNS names and IP addresses (SANs) for the peer certificate. Write non-ASCII names in Punycode
    /// (`xn--…`).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(max = 32),
        inner(
            regex(pattern = r"^([0-9A-Fa-f.:]+|(\*\.)?[A-Za-z0-9_]([-A-Za-z0-9_.]*[A-Za-z0-9_])?)$"),
            length(min = 1, max = 253)
        )
    )]
    pub extra_names: Vec<String>,

    /// For mode `Secret`: Secret with the peer certificate (`tls.crt`, `tls.key`) and its CA (`ca.crt`).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub secret: Option<String>,

    /// For mode `CertManager`: the cert-manager issuer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub issuer_ref: Option<IssuerRef>,
}

/// A reference to a cert-manager issuer.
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
    /// The operator creates a CA, and issues and renews the certificates. Clients and peers get separate CAs.
    #[default]
    Auto,
    /// Certificates in Secrets that the user provides and renews.
    Secret,
    /// Certificates issued by cert-manager.
    CertManager,
    /// No TLS: connections are plaintext.
    Disabled,
}
