//! Handshake errors. They use Go's messages, because users search for them, and add a hint.

use std::cell::Cell;
use std::io;

use rustls::{AlertDescription, Error as TlsError, InvalidMessage, PeerIncompatible};

use super::certificate::rejection::{Rejection, Role};

tokio::task_local! {
    /// Why this task's handshake rejected the peer's certificate. rustls's errors can't carry it.
    static REJECTION: Cell<Option<Rejection>>;
}

/// Saves the rejection for [`explain_handshake`], and returns the corresponding rustls error.
pub fn reject(rejection: Rejection) -> TlsError {
    let alert = rejection.alert();
    // `REJECTION` exists only inside `explain_handshake`. A handshake that runs outside of it still fails, but with
    // rustls's generic error.
    let _ = REJECTION.try_with(|slot| slot.set(Some(rejection)));
    alert.into()
}

/// Runs a handshake and rewrites its error with Go's message and a hint. `own` is the local role.
pub async fn explain_handshake<T>(own: Role, handshake: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let handshake = async {
        handshake.await.map_err(|error| match REJECTION.with(Cell::take) {
            Some(rejection) => io::Error::new(error.kind(), rejection),
            None => explain_error(own, error),
        })
    };
    REJECTION.scope(Cell::new(None), handshake).await
}

/// Rewrites a rustls error with Go's message and a hint. Reads need this too: in TLS 1.3, the server rejects a client
/// certificate only after the client has finished its handshake.
pub fn explain_error(own: Role, error: io::Error) -> io::Error {
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref::<TlsError>());
    match cause.and_then(|cause| go_message(own, cause)) {
        Some(message) => io::Error::new(error.kind(), message),
        None => error,
    }
}

fn go_message(own: Role, error: &TlsError) -> Option<String> {
    let message = match (error, own) {
        (TlsError::AlertReceived(alert), _) => return alert_message(own, *alert),
        (TlsError::NoCertificatesPresented, _) => {
            "tls: client didn't provide a certificate (clients must present one signed by a trusted CA)"
        }
        (TlsError::InvalidMessage(InvalidMessage::InvalidContentType), Role::Server) => {
            "tls: first record does not look like a TLS handshake (the client speaks plain text; let it connect with \
             https://)"
        }
        (TlsError::InvalidMessage(InvalidMessage::InvalidContentType), Role::Client) => {
            "tls: first record does not look like a TLS handshake (the server speaks plain text; connect with http://)"
        }
        (TlsError::PeerIncompatible(PeerIncompatible::NoCipherSuitesInCommon), _) => {
            "tls: no cipher suite supported by both client and server"
        }
        (
            TlsError::PeerIncompatible(
                PeerIncompatible::Tls12NotOffered
                | PeerIncompatible::Tls12NotOfferedOrEnabled
                | PeerIncompatible::SupportedVersionsExtensionRequired,
            ),
            _,
        ) => {
            "tls: client offered only unsupported versions (this server accepts the versions from --tls-min-version \
             on)"
        }
        (
            TlsError::PeerIncompatible(
                PeerIncompatible::ServerDoesNotSupportTls12Or13
                | PeerIncompatible::ServerTlsVersionIsDisabledByOurConfig,
            ),
            _,
        ) => "tls: server selected unsupported protocol version (it must support TLS 1.2 or 1.3)",
        _ => return None,
    };
    Some(message.to_owned())
}

/// Returns Go's message for a fatal alert from the peer.
fn alert_message(own: Role, alert: AlertDescription) -> Option<String> {
    let name = match alert {
        AlertDescription::HandshakeFailure => "handshake failure",
        AlertDescription::BadCertificate => "bad certificate",
        AlertDescription::UnsupportedCertificate => "unsupported certificate",
        AlertDescription::CertificateRevoked => "revoked certificate",
        AlertDescription::CertificateExpired => "expired certificate",
        AlertDescription::CertificateUnknown => "unknown certificate",
        AlertDescription::UnknownCA => "unknown certificate authority",
        AlertDescription::AccessDenied => "access denied",
        AlertDescription::DecryptError => "error decrypting message",
        AlertDescription::ProtocolVersion => "protocol version not supported",
        AlertDescription::InsufficientSecurity => "insufficient security level",
        AlertDescription::InternalError => "internal error",
        AlertDescription::CertificateRequired => "certificate required",
        AlertDescription::NoApplicationProtocol => "no application protocol",
        _ => return None,
    };
    let is_about_certificate = name.contains("certificate");
    let cause = match own {
        Role::Client if alert == AlertDescription::CertificateRequired => " (the server requires a client certificate)",
        Role::Client if is_about_certificate => " (the server refuses the client's certificate; its log says why)",
        Role::Server if is_about_certificate => {
            " (the client refuses this server's certificate; its own message says why)"
        }
        _ => "",
    };
    Some(format!("remote error: tls: {name}{cause}"))
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};

    use super::*;
    use crate::client::{self, Connector};
    use crate::server::{self, Acceptor};
    use crate::{AllowedNames, protocol, self_signed};

    type Pair = (PathBuf, PathBuf);

    /// Returns two self-signed certificates.
    fn pairs(dir: &tempfile::TempDir) -> [Pair; 2] {
        ["a", "b"]
            .map(|name| self_signed::ensure_key_pair(&dir.path().join(name), &["member.test".to_owned()], 1).unwrap())
    }

    fn connector(trusted: &Pair, pair: Option<Pair>) -> Connector {
        let ca_file = Some(trusted.0.clone());
        Connector::new(client::Settings { ca_file, pair, ..client::Settings::default() }).unwrap()
    }

    fn acceptor(pair: &Pair, ca_file: Option<&Pair>) -> Acceptor {
        let settings = server::Settings {
            cert: pair.0.clone(),
            key: pair.1.clone(),
            verify_clients: ca_file.is_some(),
            ca_file: ca_file.map(|(cert, _)| cert.clone()),
            crl_file: None,
            allowed: AllowedNames::default(),
            protocol: protocol::Protocol::default(),
        };
        Acceptor::new(settings).unwrap()
    }

    /// Connects and reads a byte. Returns the errors of the client and of the server.
    async fn errors(connector: &Connector, acceptor: &Acceptor) -> (String, String) {
        let (near, far) = duplex(16 << 10);
        let read = async {
            let mut stream = connector.connect("member.test", near).await?;
            stream.read_u8().await.map_err(|error| explain_error(Role::Client, error))
        };
        let (read, accepted) = tokio::join!(read, acceptor.accept(far));
        (read.unwrap_err().to_string(), accepted.err().unwrap().to_string())
    }

    #[tokio::test]
    async fn key_exchange_is_post_quantum() {
        let dir = tempfile::tempdir().unwrap();
        let [own, _] = pairs(&dir);
        let (connector, acceptor, (near, far)) = (connector(&own, None), acceptor(&own, None), duplex(16 << 10));
        let (connected, _accepted) = tokio::join!(connector.connect("member.test", near), acceptor.accept(far));
        let group = connected.unwrap().get_ref().1.negotiated_key_exchange_group().map(|group| group.name());
        assert_eq!(group, Some(rustls::NamedGroup::X25519MLKEM768));
    }

    #[tokio::test]
    async fn untrusted_server_certificate_is_explained_on_both_sides() {
        let dir = tempfile::tempdir().unwrap();
        let [own, other] = pairs(&dir);
        let (client, server) = errors(&connector(&other, None), &acceptor(&own, None)).await;
        let unknown = "tls: failed to verify certificate: x509: certificate signed by unknown authority";
        assert!(client.starts_with(unknown) && client.contains("b/cert.pem"), "{client}");
        assert!(server.starts_with("remote error: tls: bad certificate (the client refuses"), "{server}");
    }

    #[tokio::test]
    async fn untrusted_or_missing_client_certificate_is_explained_on_both_sides() {
        let dir = tempfile::tempdir().unwrap();
        let [own, other] = pairs(&dir);
        let (client, server) = errors(&connector(&own, Some(other.clone())), &acceptor(&own, Some(&own))).await;
        assert!(client.starts_with("remote error: tls: unknown certificate authority (the server refuses"), "{client}");
        assert!(server.contains("x509: certificate signed by unknown authority"), "{server}");
        assert!(server.contains("certificate of the client") && server.contains("a/cert.pem"), "{server}");

        let (client, server) = errors(&connector(&own, None), &acceptor(&own, Some(&own))).await;
        assert!(client.starts_with("remote error: tls: certificate required"), "{client}");
        assert!(server.starts_with("tls: client didn't provide a certificate"), "{server}");
    }

    #[tokio::test]
    async fn plaintext_peer_error_suggests_url_scheme() {
        const TEXT: &str = "tls: first record does not look like a TLS handshake";
        let dir = tempfile::tempdir().unwrap();
        let [own, _] = pairs(&dir);
        let plaintext_pipe = || async {
            let (mut near, far): (DuplexStream, DuplexStream) = duplex(16 << 10);
            near.write_all(b"GET /health HTTP/1.1\r\nHost: member.test\r\n\r\n").await.unwrap();
            (near, far)
        };
        let (_client, far) = plaintext_pipe().await;
        let refused = acceptor(&own, None).accept(far).await.err().unwrap().to_string();
        assert!(refused.starts_with(TEXT) && refused.contains("https://"), "{refused}");
        let (_server, far) = plaintext_pipe().await;
        let refused = connector(&own, None).connect("member.test", far).await.err().unwrap().to_string();
        assert!(refused.starts_with(TEXT) && refused.contains("http://"), "{refused}");
    }
}
