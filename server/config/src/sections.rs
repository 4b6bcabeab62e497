//! Resolves groups of flags into one value each: TLS, discovery, log, tokens, compaction, tracing.

use std::path::PathBuf;
use std::time::Duration;

use quorate_format::secret;

use super::flag::value;
use super::resolve::FlagReader;
use super::resolved::{
    AuthToken, AutoCompaction, Discovery, DiscoveryV2, DiscoveryV3, Log, LogFormat, LogLevel, LogOutput, LogRotation,
    Tls, TlsVersion, Tracing,
};
use super::{Error, url};

pub(super) fn client_tls(r: &FlagReader) -> Result<Tls, Error> {
    let tls = Tls {
        cert_file: r.path("cert-file")?,
        key_file: r.path("key-file")?,
        client_cert_file: r.path("client-cert-file")?,
        client_key_file: r.path("client-key-file")?,
        trusted_ca_file: r.path("trusted-ca-file")?,
        crl_file: r.path("client-crl-file")?,
        client_cert_auth: r.bool("client-cert-auth")?,
        auto: r.bool("auto-tls")?,
        allowed_cns: r.list("client-cert-allowed-cn")?,
        allowed_hostnames: r.list("client-cert-allowed-hostname")?,
        skip_client_san_verification: false,
    };
    check_allowed(&tls, "client-cert")?;
    Ok(tls)
}

pub(super) fn peer_tls(r: &FlagReader) -> Result<Tls, Error> {
    let tls = Tls {
        cert_file: r.path("peer-cert-file")?,
        key_file: r.path("peer-key-file")?,
        client_cert_file: r.path("peer-client-cert-file")?,
        client_key_file: r.path("peer-client-key-file")?,
        trusted_ca_file: r.path("peer-trusted-ca-file")?,
        crl_file: r.path("peer-crl-file")?,
        client_cert_auth: r.bool("peer-client-cert-auth")?,
        auto: r.bool("peer-auto-tls")?,
        allowed_cns: r.list("peer-cert-allowed-cn")?,
        allowed_hostnames: r.list("peer-cert-allowed-hostname")?,
        skip_client_san_verification: r.bool("peer-skip-client-san-verification")?,
    };
    check_allowed(&tls, "peer-cert")?;
    Ok(tls)
}

fn check_allowed(tls: &Tls, prefix: &'static str) -> Result<(), Error> {
    if !tls.allowed_cns.is_empty() && !tls.allowed_hostnames.is_empty() {
        return Err(Error::CnAndHostname(prefix));
    }
    Ok(())
}

pub(super) fn tls_versions(r: &FlagReader) -> Result<(TlsVersion, Option<TlsVersion>), Error> {
    let read = |flag: &'static str| {
        let text = r.text(flag)?;
        match text.as_str() {
            "" => Ok(None),
            "TLS1.2" => Ok(Some(TlsVersion::V1_2)),
            "TLS1.3" => Ok(Some(TlsVersion::V1_3)),
            _ => Err(Error::TlsVersion { flag, value: text }),
        }
    };
    let min = read("tls-min-version")?.unwrap_or(TlsVersion::V1_2);
    let max = read("tls-max-version")?;
    if max.is_some_and(|max| min > max) {
        return Err(Error::TlsVersionOrder);
    }
    if min == TlsVersion::V1_3 && !r.list("cipher-suites")?.is_empty() {
        return Err(Error::CipherSuites);
    }
    Ok((min, max))
}

pub(super) fn discovery(r: &FlagReader) -> Result<Option<Discovery>, Error> {
    let v2 = discovery_v2(r)?.map(Discovery::Url);
    let v3 = discovery_v3(r)?.map(Discovery::Keys);
    match (v2, v3) {
        (Some(_), Some(_)) => Err(Error::ConflictingBootstrapUrl),
        (v2, v3) => Ok(v2.or(v3)),
    }
}

fn discovery_v2(r: &FlagReader) -> Result<Option<DiscoveryV2>, Error> {
    let fallback_to_proxy = r.text("discovery-fallback")? == "proxy";
    let proxy = r.nonempty("discovery-proxy")?;
    let Some(url) = r.nonempty("discovery")? else {
        return match (fallback_to_proxy, proxy) {
            (true, _) => Err(Error::FallbackProxy),
            (_, Some(_)) => Err(Error::DiscoveryProxyAlone),
            _ => Ok(None),
        };
    };
    let refused =
        |flag, given: &str, reason| Err(Error::Discovery { flag, given: secret::setting(flag, given), reason });
    let url = url::with_lower_host(url.trim().trim_end_matches('/'));
    let has_token = |uri: &http::Uri| uri.path().len() > 1 && uri.query().is_none();
    match url.parse::<http::Uri>() {
        Ok(uri) if !matches!(uri.scheme_str(), Some("http" | "https")) || uri.host().is_none() => {
            return refused("discovery", &url, "use a URL that begins with http:// or https://");
        }
        Ok(uri) if !has_token(&uri) => {
            return refused("discovery", &url, "it has no token; use the whole URL from the discovery service");
        }
        Ok(_) => {}
        Err(_) => return refused("discovery", &url, "it is not a valid URL"),
    }
    if let Some(proxy) = &proxy {
        let uri = proxy.parse::<http::Uri>().ok();
        if uri.is_none_or(|uri| uri.scheme_str() != Some("http") || uri.host().is_none()) {
            return refused("discovery-proxy", proxy, "use a URL of the form http://HOST:PORT");
        }
    }
    Ok(Some(DiscoveryV2 {
        url,
        proxy,
        fallback_to_proxy,
        insecure_skip_tls_verify: r.bool("discovery-insecure-skip-tls-verify")?,
        cert: r.path("discovery-cert")?,
        key: r.path("discovery-key")?,
        cacert: r.path("discovery-cacert")?,
    }))
}

fn discovery_v3(r: &FlagReader) -> Result<Option<DiscoveryV3>, Error> {
    let endpoints = r.list("discovery-endpoints")?;
    let token = r.text("discovery-token")?;
    if token.is_empty() != endpoints.is_empty() {
        return Err(Error::DiscoveryPair);
    }
    if endpoints.iter().any(|endpoint| endpoint.trim().is_empty()) {
        return Err(Error::DiscoveryEndpoint);
    }
    if endpoints.is_empty() {
        return Ok(None);
    }
    Ok(Some(DiscoveryV3 {
        endpoints,
        token,
        dial_timeout: r.duration("discovery-dial-timeout")?,
        request_timeout: r.duration("discovery-request-timeout")?,
        keepalive_time: r.duration("discovery-keepalive-time")?,
        keepalive_timeout: r.duration("discovery-keepalive-timeout")?,
        insecure_transport: r.bool("discovery-insecure-transport")?,
        insecure_skip_tls_verify: r.bool("discovery-insecure-skip-tls-verify")?,
        cert: r.path("discovery-cert")?,
        key: r.path("discovery-key")?,
        cacert: r.path("discovery-cacert")?,
        user: r.text("discovery-user")?,
        password: r.text("discovery-password")?,
    }))
}

/// Resolves automatic compaction. A bare number means hours or revisions, by the mode. Anything else must be a
/// duration.
pub(super) fn auto_compaction(r: &FlagReader) -> Result<AutoCompaction, Error> {
    let mode = r.text("auto-compaction-mode")?;
    let text = r.text("auto-compaction-retention")?;
    let refuse = |fix| Err(Error::CompactionRetention { value: text.clone(), fix });
    // A plain decimal number, as in Go's `Atoi`: prefixes such as `0x` are refused.
    let number = text.parse::<i64>().ok().filter(|number| *number >= 0);
    match (mode.as_str(), number) {
        ("periodic" | "revision", None) if text.is_empty() => Ok(AutoCompaction::ForSpace),
        ("periodic" | "revision", Some(0)) => Ok(AutoCompaction::Off),
        ("revision", Some(revisions)) => Ok(AutoCompaction::Revision(revisions)),
        ("revision", None) => refuse("use a number of revisions with --auto-compaction-mode=revision"),
        ("periodic", Some(hours)) => match u64::try_from(hours).ok().and_then(|hours| hours.checked_mul(3600)) {
            Some(seconds) => Ok(AutoCompaction::Periodic(Duration::from_secs(seconds))),
            None => refuse("the number of hours is too large"),
        },
        ("periodic", None) => match value::duration(&text) {
            Some(duration) if duration.is_zero() => Ok(AutoCompaction::Off),
            Some(duration) => Ok(AutoCompaction::Periodic(duration)),
            None => refuse("use a number of hours or a duration such as 30m"),
        },
        _ => Err(Error::CompactionMode(mode)),
    }
}

pub(super) fn auth_token(r: &FlagReader) -> Result<AuthToken, Error> {
    let text = r.text("auth-token")?;
    let mut parts = text.split(',').map(str::trim);
    match parts.next() {
        Some("" | "simple") => Ok(AuthToken::Simple),
        Some("jwt") => {
            let options = parts
                .map(|part| part.split_once('=').map(|(key, value)| (key.trim().to_owned(), value.trim().to_owned())))
                .collect::<Option<Vec<_>>>();
            options.map(AuthToken::Jwt).ok_or(Error::AuthToken(text))
        }
        _ => Err(Error::AuthToken(text)),
    }
}

/// Returns the bcrypt cost. As in etcd, an invalid cost is replaced by the default, not refused.
pub(super) fn bcrypt_cost(r: &mut FlagReader) -> Result<u32, Error> {
    match r.uint("bcrypt-cost")? {
        cost @ 4..=31 => Ok(cost as u32),
        cost => {
            r.replaced("bcrypt-cost", cost.to_string(), "10".to_owned());
            Ok(10)
        }
    }
}

pub(super) fn extensive_metrics(r: &FlagReader) -> Result<bool, Error> {
    let text = r.text("metrics")?;
    match text.as_str() {
        "basic" => Ok(false),
        "extensive" => Ok(true),
        _ => Err(Error::Metrics(text)),
    }
}

pub(super) fn tracing(r: &FlagReader) -> Result<Option<Tracing>, Error> {
    if !r.bool("enable-distributed-tracing")? {
        return Ok(None);
    }
    let rate = r.int("distributed-tracing-sampling-rate")?;
    let sampling_rate_per_million =
        u32::try_from(rate).ok().filter(|rate| *rate <= 1_000_000).ok_or(Error::SamplingRate(rate))?;
    let address = r.text("distributed-tracing-address")?;
    if !address.parse::<http::uri::Authority>().is_ok_and(|address| address.port_u16().is_some()) {
        return Err(Error::TracingAddress(secret::address(&address)));
    }
    Ok(Some(Tracing {
        address,
        service_name: r.text("distributed-tracing-service-name")?,
        instance_id: r.text("distributed-tracing-instance-id")?,
        sampling_rate_per_million,
    }))
}

pub(super) fn log(r: &mut FlagReader) -> Result<Log, Error> {
    match r.text("logger")?.as_str() {
        "zap" => {}
        "capnslog" => return Err(Error::CapnsLog),
        other => return Err(Error::Logger(other.to_owned())),
    }
    let mut names = r.list("log-outputs")?;
    if names.is_empty() {
        names.push("default".to_owned());
    }
    if names.len() > 1 && names.iter().any(|name| name == "default") {
        return Err(Error::LogDefaultWithOthers);
    }
    let mut outputs = Vec::new();
    for name in names {
        let output = match name.as_str() {
            "default" | "stderr" => LogOutput::Stderr,
            "stdout" => LogOutput::Stdout,
            "systemd/journal" => LogOutput::Journal,
            path => LogOutput::File(PathBuf::from(path)),
        };
        if !outputs.contains(&output) {
            outputs.push(output);
        }
    }
    let rotation = if r.bool("enable-log-rotation")? {
        if outputs.iter().filter(|output| matches!(output, LogOutput::File(_))).count() != 1 {
            return Err(Error::RotationOutputs);
        }
        Some(rotation(&r.text("log-rotation-config-json")?)?)
    } else {
        None
    };
    let level = r.text("log-level")?;
    let format = r.text("log-format")?;
    Ok(Log {
        level: LogLevel::from_name(&level).ok_or(Error::LogLevel(level))?,
        format: match format.as_str() {
            "json" => LogFormat::Json,
            "console" => LogFormat::Console,
            _ => return Err(Error::LogFormat(format)),
        },
        outputs,
        rotation,
    })
}

fn rotation(text: &str) -> Result<LogRotation, Error> {
    /// JSON keys of lumberjack, etcd's library for log rotation.
    #[derive(serde::Deserialize, Default)]
    #[serde(default, deny_unknown_fields)]
    struct Json {
        maxsize: u64,
        maxage: u64,
        maxbackups: usize,
        localtime: bool,
        compress: bool,
    }
    // Parsing a map first refuses a JSON array, which serde would accept as the fields in order.
    let mut object: serde_json::Map<String, serde_json::Value> =
        serde_json::from_str(text).map_err(|error| Error::RotationConfig(error.to_string()))?;
    // Numbers and booleans may be in quotes, and an empty value counts as not set.
    object.retain(|_, value| !value.is_null() && *value != "");
    for value in object.values_mut() {
        if let Some(plain) = value.as_str().and_then(|text| serde_json::from_str(text).ok()) {
            *value = plain;
        }
    }
    let json: Json = serde_json::from_value(object.into()).map_err(|error| Error::RotationConfig(error.to_string()))?;
    let megabytes = if json.maxsize == 0 { 100 } else { json.maxsize };
    Ok(LogRotation {
        max_size_bytes: megabytes.saturating_mul(1 << 20),
        max_age: Some(json.maxage)
            .filter(|days| *days > 0)
            .map(|days| Duration::from_secs(days.saturating_mul(86_400))),
        max_backups: Some(json.maxbackups).filter(|count| *count > 0),
        in_local_time: json.localtime,
        compresses: json.compress,
    })
}
