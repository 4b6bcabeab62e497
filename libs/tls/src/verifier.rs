//! Implements rustls's certificate verifier traits.

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error as TlsError, SignatureScheme};

use super::allowed::CertPolicy;
use super::certificate::parsed::Certificate;
use super::certificate::rejection::{Rejection, Role};
use super::certificate::signature::{ALGORITHMS, verify_tls12, verify_tls13};
use super::handshake;
use super::trust_store::TrustStore;

#[derive(Debug)]
pub struct ClientVerifier {
    pub trust_store: TrustStore,
    pub checks: CertPolicy,
}

#[derive(Debug)]
pub struct ServerVerifier {
    /// `None` skips chain verification, as auto-TLS needs for its self-signed certificates.
    pub trust_store: Option<TrustStore>,
    pub checks: CertPolicy,
}

fn check(
    checks: &CertPolicy,
    certificate: &CertificateDer<'_>,
    chain: &[CertificateDer<'_>],
    role: Role,
) -> Result<(), Rejection> {
    let names = || Certificate::parse(certificate).ok().map(|certificate| certificate.subject_and_issuer());
    checks.check(certificate, chain).map_err(|reason| Rejection {
        role,
        names: names(),
        reason,
        ca_source: String::new(),
    })
}

impl ClientCertVerifier for ClientVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.trust_store.subjects()
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, TlsError> {
        let verified = self.trust_store.verify(certificate, chain, Role::Client, None, now);
        let verified = verified.and_then(|()| check(&self.checks, certificate, chain, Role::Client));
        verified.map(|()| ClientCertVerified::assertion()).map_err(handshake::reject)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, TlsError> {
        verify_tls12(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, TlsError> {
        verify_tls13(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        ALGORITHMS.supported_schemes()
    }
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, TlsError> {
        let verified = match &self.trust_store {
            Some(trust_store) => trust_store.verify(certificate, chain, Role::Server, Some(&name.to_str()), now),
            None => Ok(()),
        };
        let verified = verified.and_then(|()| check(&self.checks, certificate, chain, Role::Server));
        verified.map(|()| ServerCertVerified::assertion()).map_err(handshake::reject)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, TlsError> {
        verify_tls12(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, TlsError> {
        verify_tls13(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        ALGORITHMS.supported_schemes()
    }
}
