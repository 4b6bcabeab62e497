//! Loads the TLS and mTLS settings of the listeners and the peer dialer, by etcd's rules.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_api::listener::{Endpoint, ListenerTls};
use quorate_config::url::to_strings;
use quorate_config::{Config, Gate, Tls, TlsVersion, Url};
use quorate_tls::net::dial::Dialer;
use quorate_tls::protocol::Protocol;
use quorate_tls::{AllowedNames, client, self_signed, server};

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("--{prefix}cert-file and --{prefix}key-file must both be given, or neither")]
    IncompleteKeyPair { prefix: &'static str },
    #[error(
        "cannot listen on TLS for {url}: --{prefix}cert-file and --{prefix}key-file are not given, nor \
         --{prefix}auto-tls"
    )]
    NoCertificate { url: String, prefix: &'static str },
    #[error("--cipher-suites can't be used")]
    CipherSuites(#[source] quorate_tls::Error),
    #[error("--{prefix}cert-file, --{prefix}auto-tls or a related flag can't be used")]
    Tls { prefix: &'static str, source: quorate_tls::Error },
}

impl Error {
    /// Returns a closure that wraps a TLS error. `prefix` is the flag prefix: `peer-`, or empty for clients.
    pub(super) fn tls(prefix: &'static str) -> impl FnOnce(quorate_tls::Error) -> Self {
        move |source| Self::Tls { prefix, source }
    }
}

pub struct Security {
    pub clients: Option<ListenerTls>,
    pub peers: Option<ListenerTls>,
    pub peer_dialer: Dialer,
}

impl Security {
    pub fn load(config: &Config) -> Result<Self, Error> {
        let version = |version| match version {
            TlsVersion::V1_2 => quorate_tls::protocol::Version::V1_2,
            TlsVersion::V1_3 => quorate_tls::protocol::Version::V1_3,
        };
        let max = config.tls_max_version.map(version);
        let protocol =
            Protocol::new(version(config.tls_min_version), max, &config.cipher_suites).map_err(Error::CipherSuites)?;
        let fixtures = |kind| config.data_dir.join("fixtures").join(kind);
        let years = config.self_signed_cert_validity_years;

        let client_urls = [&config.listen_client_urls, &config.listen_client_http_urls, &config.listen_metrics_urls];
        let clients = TlsFlags {
            prefix: "",
            tls: &config.client_tls,
            urls: client_urls.into_iter().flatten().collect(),
            fixtures: fixtures("client"),
        };
        let clients_pair = clients.pair(years)?;
        let peers = TlsFlags {
            prefix: "peer-",
            tls: &config.peer_tls,
            urls: config.listen_peer_urls.iter().collect(),
            fixtures: fixtures("peer"),
        };
        let peers_pair = peers.pair(years)?;
        Ok(Self {
            clients: clients.listen(clients_pair.as_ref(), Endpoint::Client, &protocol)?,
            peers: peers.listen(peers_pair.as_ref(), Endpoint::Peer, &protocol)?,
            peer_dialer: peer_dialer(config, peers_pair, protocol)?,
        })
    }
}

type KeyPair = (PathBuf, PathBuf);

/// Flags and URLs of either the client or the peer listeners.
struct TlsFlags<'a> {
    prefix: &'static str,
    tls: &'a Tls,
    urls: Vec<&'a Url>,
    fixtures: PathBuf,
}

impl TlsFlags<'_> {
    /// Returns the certificate and key files. Generates them if `--auto-tls` asks for it and no files are given.
    fn pair(&self, years: u32) -> Result<Option<KeyPair>, Error> {
        match (&self.tls.cert_file, &self.tls.key_file) {
            (Some(cert), Some(key)) => {
                if self.tls.auto {
                    let side = if self.prefix.is_empty() { "client" } else { "peer" };
                    let note = format!("ignoring --{}auto-tls, because a certificate is given", self.prefix);
                    tracing::warn!(note, "ignoring {side} auto TLS since certs given");
                }
                Ok(Some((cert.clone(), key.clone())))
            }
            (None, None) if self.tls.auto => {
                let hosts: Vec<String> = self.urls.iter().map(|url| url.host().to_owned()).collect();
                let pair =
                    self_signed::ensure_key_pair(&self.fixtures, &hosts, years).map_err(Error::tls(self.prefix))?;
                Ok(Some(pair))
            }
            (None, None) => Ok(None),
            _ => Err(Error::IncompleteKeyPair { prefix: self.prefix }),
        }
    }

    /// Warns about each plaintext URL. `ignored` names the TLS settings that have no effect on it.
    fn warn_about_plain_urls(&self, ignored: &str) {
        for url in self.urls.iter().filter(|url| !url.is_tls()) {
            // etcd uses different messages and fields for client and peer URLs.
            if self.prefix.is_empty() {
                tracing::warn!("client-url" = url.as_str(), "scheme is http or unix while {ignored}");
            } else {
                tracing::warn!("peer-url" = url.as_str(), "scheme is HTTP while {ignored}");
            }
        }
    }

    fn listen(
        &self,
        pair: Option<&KeyPair>,
        endpoint: Endpoint,
        protocol: &Protocol,
    ) -> Result<Option<ListenerTls>, Error> {
        if self.tls.client_cert_auth {
            let flag = format!("--{}client-cert-auth", self.prefix);
            self.warn_about_plain_urls(&format!("{flag} is enabled; ignoring client cert auth for this URL"));
        }
        let Some((cert, key)) = pair else {
            return match self.urls.iter().find(|url| url.is_tls()) {
                Some(url) => Err(Error::NoCertificate { url: url.to_string(), prefix: self.prefix }),
                None => Ok(None),
            };
        };
        self.warn_about_plain_urls("key and cert files are present; ignoring key and cert files");
        let acceptor = server::Acceptor::new(server::Settings {
            cert: cert.clone(),
            key: key.clone(),
            verify_clients: self.tls.requires_client_cert(),
            ca_file: self.tls.trusted_ca_file.clone(),
            crl_file: self.tls.crl_file.clone(),
            allowed: allowed(self.tls),
            protocol: protocol.clone(),
        })
        .map_err(Error::tls(self.prefix))?;
        let verify_san = matches!(endpoint, Endpoint::Peer) && !self.tls.skip_client_san_verification;
        Ok(Some(ListenerTls { acceptor: Arc::new(acceptor), endpoint, verify_san }))
    }
}

/// Returns the dialer for peers. Without `--peer-trusted-ca-file`, it trusts the system CAs, if any.
fn peer_dialer(config: &Config, pair: Option<KeyPair>, protocol: Protocol) -> Result<Dialer, Error> {
    let tls = &config.peer_tls;
    let is_generated = tls.auto && tls.cert_file.is_none();
    let own = |own: &Option<PathBuf>, given: &Path| own.clone().unwrap_or_else(|| given.to_owned());
    let is_configured = pair.is_some() || tls.trusted_ca_file.is_some();
    let connector = client::Connector::new(client::Settings {
        pair: pair.map(|(cert, key)| (own(&tls.client_cert_file, &cert), own(&tls.client_key_file, &key))),
        ca_file: tls.trusted_ca_file.clone(),
        skip_verification: is_generated,
        // With `--discovery-srv` and no trusted CA file, peer certificates must be valid for the discovery domain, as
        // in etcd.
        server_name: config.discovery_srv.clone().filter(|_| tls.trusted_ca_file.is_none()),
        allowed: allowed(tls),
        protocol,
    });
    let dial = match connector {
        Ok(connector) => Dialer::new(connector),
        Err(error) if is_configured => return Err(Error::tls("peer-")(error)),
        Err(_) => Dialer::default(),
    };
    let address = local_address(config);
    match address {
        Some(address) => {
            tracing::info!("LocalAddr" = %address, note = "setting member localAddr", "setting member local address");
        }
        // No advertised peer URL has a non-loopback IP, so the OS picks the source address.
        None if config.feature_gates.enabled(Gate::SetMemberLocalAddr) => tracing::warn!(
            "advertise-peer-urls" = ?to_strings(&config.advertise_peer_urls),
            note = "unable to set a member local address: no host of --initial-advertise-peer-urls is an address that is not a loopback",
            "unable to set a member local address due to lack of suitable local addresses"
        ),
        None => {}
    }
    Ok(dial.with_local_address(address))
}

/// Returns the source address for connections to other members, if the feature gate `SetMemberLocalAddr` is enabled. It
/// is the first usable address in this member's advertised peer URLs, as in etcd.
pub(super) fn local_address(config: &Config) -> Option<IpAddr> {
    if !config.feature_gates.enabled(Gate::SetMemberLocalAddr) {
        return None;
    }
    let hosts = config.advertise_peer_urls.iter().map(|url| url.host().trim_matches(['[', ']']));
    let mut addresses = hosts.filter_map(|host| host.parse::<IpAddr>().ok());
    addresses.find(|address| !address.is_loopback() && !address.is_unspecified())
}

fn allowed(tls: &Tls) -> AllowedNames {
    AllowedNames { cns: tls.allowed_cns.clone(), hostnames: tls.allowed_hostnames.clone() }
}

#[cfg(test)]
mod tests {
    use quorate_format::error_chain;
    use quorate_telemetry::capture;

    use super::super::test_config::config;
    use super::*;

    #[test]
    fn ignored_tls_settings_are_logged_like_etcd() {
        let url = Url::parse("http://localhost:2380").unwrap();
        let tls = Tls { client_cert_auth: true, ..Tls::default() };
        let side = |prefix| TlsFlags { prefix, tls: &tls, urls: vec![&url], fixtures: PathBuf::new() };
        let protocol = Protocol::default();
        let lines = capture::lines(|| {
            for (prefix, endpoint) in [("", Endpoint::Client), ("peer-", Endpoint::Peer)] {
                assert!(side(prefix).listen(None, endpoint, &protocol).unwrap().is_none());
            }
        });
        assert_eq!(
            lines,
            [
                concat!(
                    r#"{"level":"warn","msg":"scheme is http or unix while --client-cert-auth is enabled; "#,
                    r#"ignoring client cert auth for this URL","client-url":"http://localhost:2380"}"#
                ),
                concat!(
                    r#"{"level":"warn","msg":"scheme is HTTP while --peer-client-cert-auth is enabled; "#,
                    r#"ignoring client cert auth for this URL","peer-url":"http://localhost:2380"}"#
                ),
            ]
        );
    }

    #[test]
    fn tls_errors_name_offending_flags() {
        for (flags, expected) in [
            (vec!["--cipher-suites=NOPE"], r#"--cipher-suites can't be used: unexpected TLS cipher suite "NOPE""#),
            (
                vec!["--peer-cert-file=missing/a.crt", "--peer-key-file=missing/a.key"],
                "--peer-cert-file, --peer-auto-tls or a related flag can't be used: cannot read missing/a.crt",
            ),
        ] {
            let Err(error) = Security::load(&config(&flags)) else { panic!("{flags:?}") };
            let message = error_chain(&error);
            assert!(message.starts_with(expected), "{message}");
        }
    }
}
