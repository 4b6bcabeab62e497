//! Implements rustls's certificate verifier traits.

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error as TlsError, SignatureScheme};

use super::allowed::Checks;
use super::authorities::Authorities;
use super::certificate::parsed::Certificate;
use super::certificate::refusal::{End, Refusal};
use super::certificate::signature::{ALGORITHMS, verify_tls12, verify_tls13};
use super::handshake;

#[derive(Debug)]
pub struct Clients {
    pub authorities: Authorities,
    pub checks: Checks,
}

#[derive(Debug)]
pub struct Servers {
    /// `None` skips chain verification, as auto-TLS needs for its self-signed certificates.
    pub authorities: Option<Authorities>,
    pub checks: Checks,
}

fn check(
    checks: &Checks,
    certificate: &CertificateDer<'_>,
    chain: &[CertificateDer<'_>],
    end: End,
) -> Result<(), Refusal> {
    let names = || Certificate::parse(certificate).ok().map(|certificate| certificate.names());
    checks.check(certificate, chain).map_err(|reason| Refusal { end, names: names(), reason, trusted: String::new() })
}

impl ClientCertVerifier for Clients {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.authorities.subjects()
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, TlsError> {
        let verified = self.authorities.verify(certificate, chain, End::Client, None, now);
        let verified = verified.and_then(|()| check(&self.checks, certificate, chain, End::Client));
        verified.map(|()| ClientCertVerified::assertion()).map_err(handshake::refuse)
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

impl ServerCertVerifier for Servers {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, TlsError> {
        let verified = match &self.authorities {
            Some(authorities) => authorities.verify(certificate, chain, End::Server, Some(&name.to_str()), now),
            None => Ok(()),
        };
        let verified = verified.and_then(|()| check(&self.checks, certificate, chain, End::Server));
        verified.map(|()| ServerCertVerified::assertion()).map_err(handshake::refuse)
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
