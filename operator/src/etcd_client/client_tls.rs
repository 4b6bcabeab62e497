//! TLS settings for the operator's connections to members.

use std::path::Path;

use quorate_tls::Pem;
use rustls::ClientConfig;

/// Builds the configuration from a Secret's PEM data. Errors are user-facing.
pub fn config(ca: &[u8], certificate: &[u8], key: &[u8]) -> Result<ClientConfig, String> {
    let ca = Pem { name: Path::new("ca.crt"), text: ca };
    let certificate = Pem { name: Path::new("tls.crt"), text: certificate };
    let key = Pem { name: Path::new("tls.key"), text: key };
    let mut config = quorate_tls::client::config(ca, certificate, key).map_err(|error| error.to_string())?;
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok(config)
}
