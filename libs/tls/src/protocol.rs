//! TLS versions and cipher suites.

use std::sync::Arc;

use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::{CipherSuite, SupportedCipherSuite, SupportedProtocolVersion};

use super::Error;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Version {
    V1_2,
    V1_3,
}

/// TLS settings that are common to both sides of a connection.
#[derive(Debug, Clone)]
pub struct Protocol {
    pub(crate) provider: Arc<CryptoProvider>,
    pub(crate) versions: Vec<&'static SupportedProtocolVersion>,
}

impl Default for Protocol {
    fn default() -> Self {
        Self {
            provider: Arc::new(aws_lc_rs::default_provider()),
            versions: vec![&rustls::version::TLS13, &rustls::version::TLS12],
        }
    }
}

/// Cipher suites of Go that are not supported, because they have no forward secrecy or use CBC or RC4.
const WEAK_SUITES: &[&str] = &[
    "TLS_RSA_WITH_RC4_128_SHA",
    "TLS_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA",
    "TLS_RSA_WITH_AES_256_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA256",
    "TLS_RSA_WITH_AES_128_GCM_SHA256",
    "TLS_RSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_ECDSA_WITH_RC4_128_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_RC4_128_SHA",
    "TLS_ECDHE_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA256",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA256",
];

impl Protocol {
    /// Creates the settings. `suites` contains names from Go's standard library. As in Go, they apply only to TLS 1.2,
    /// and an empty list enables all suites.
    pub fn new(min: Version, max: Option<Version>, suites: &[String]) -> Result<Self, Error> {
        let within = |version| min <= version && max.is_none_or(|max| version <= max);
        let mut protocol = Self::default();
        protocol.versions.retain(|version| {
            within(if version.version == rustls::ProtocolVersion::TLSv1_3 { Version::V1_3 } else { Version::V1_2 })
        });
        if !suites.is_empty() {
            let provider = aws_lc_rs::default_provider();
            let chosen = select_suites(suites, &provider.cipher_suites)?;
            protocol.provider = Arc::new(CryptoProvider { cipher_suites: chosen, ..provider });
        }
        Ok(protocol)
    }
}

fn select_suites(names: &[String], offered: &[SupportedCipherSuite]) -> Result<Vec<SupportedCipherSuite>, Error> {
    let mut chosen: Vec<SupportedCipherSuite> = Vec::new();
    let mut skipped = Vec::new();
    for name in names {
        match offered.iter().find(|suite| has_go_name(suite.suite(), name)) {
            Some(suite) => chosen.push(*suite),
            None if WEAK_SUITES.contains(&name.as_str()) => skipped.push(name.as_str()),
            None => return Err(Error::CipherSuite(name.clone())),
        }
    }
    if !skipped.is_empty() {
        tracing::warn!(cipher_suites = skipped.join(","), "left out cipher suites that are too weak to be supported");
    }
    if chosen.is_empty() {
        return Err(Error::NoCipherSuite(names.join(",")));
    }
    // As in Go, the suites of TLS 1.3 are always enabled.
    let tls13 = offered.iter().filter(|suite| suite.tls13().is_some() && !chosen.contains(suite)).copied();
    Ok(tls13.collect::<Vec<_>>().into_iter().chain(chosen).collect())
}

/// Returns true if this is Go's name for the suite. Go has older names for two suites, without `SHA256` at the end.
fn has_go_name(suite: CipherSuite, name: &str) -> bool {
    let Some(known) = suite.as_str() else { return false };
    let known = known.replacen("TLS13_", "TLS_", 1);
    known == name || known.strip_suffix("_SHA256").is_some_and(|short| short.ends_with("POLY1305") && short == name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cipher_suites_use_go_names() {
        let with_suites = |names: &[&str]| {
            let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
            Protocol::new(Version::V1_2, None, &names)
        };
        for name in [
            "TLS_AES_128_GCM_SHA256",
            "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
            "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384",
            "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305",
            "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256",
        ] {
            assert!(with_suites(&[name]).is_ok(), "{name}");
        }
        let one = with_suites(&["TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256", WEAK_SUITES[1]]).unwrap();
        let old = one.provider.cipher_suites.iter().filter(|suite| suite.tls13().is_none()).count();
        assert_eq!((old, one.provider.cipher_suites.len()), (1, 4));
        assert!(matches!(with_suites(&[WEAK_SUITES[0]]), Err(Error::NoCipherSuite(_))));
        assert!(matches!(with_suites(&["TLS_NONE"]), Err(Error::CipherSuite(name)) if name == "TLS_NONE"));
    }
}
