//! Hostname verification against a certificate's SANs. As in Go, the CN is ignored, and a wildcard matches exactly one
//! label, even directly below a top-level domain (`*.lan`).

use std::net::IpAddr;

use x509_parser::certificate::X509Certificate;

use super::rejection::RejectReason;
use crate::peer::{SubjectAltNames, last_common_name};

/// From this many SANs on, an error gives their count instead of listing them, as in Go.
const MAX_LISTED_SANS: usize = 100;

/// Checks whether the certificate is valid for this host name or IP address.
pub fn check(certificate: &X509Certificate<'_>, host: &str) -> Result<(), RejectReason> {
    let names = SubjectAltNames::from(certificate);
    if matches_san(&names, host) { Ok(()) } else { Err(RejectReason::Host(mismatch_message(certificate, names, host))) }
}

pub fn matches_san(names: &SubjectAltNames, host: &str) -> bool {
    let bare = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    if let Ok(ip) = bare.parse::<IpAddr>() {
        return names.ips.iter().any(|known| known.to_canonical() == ip.to_canonical());
    }
    let relative = host.strip_suffix('.').unwrap_or(host);
    names.dns.iter().any(|pattern| {
        match is_valid_hostname(relative) && is_valid_hostname(pattern.strip_prefix("*.").unwrap_or(pattern)) {
            true => matches_pattern(pattern, relative),
            // Invalid host names are compared literally, without wildcard matching.
            false => !["", "."].contains(&host) && pattern.eq_ignore_ascii_case(host),
        }
    })
}

fn matches_pattern(pattern: &str, host: &str) -> bool {
    match pattern.strip_prefix("*.") {
        Some(domain) => host.split_once('.').is_some_and(|(_, own)| own.eq_ignore_ascii_case(domain)),
        None => pattern.eq_ignore_ascii_case(host),
    }
}

/// Returns true for a valid host name. Underscores are allowed because container names contain them.
fn is_valid_hostname(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    text.split('.').all(|label| !label.is_empty() && !label.starts_with('-') && label.bytes().all(is_allowed))
}

/// Returns Go's hostname error, without the `x509: ` prefix.
fn mismatch_message(certificate: &X509Certificate<'_>, names: SubjectAltNames, host: &str) -> String {
    if names.is_empty() && last_common_name(certificate.subject()).is_some_and(|name| matches_pattern(&name, host)) {
        return "certificate relies on legacy Common Name field, use SANs instead".to_owned();
    }
    let SubjectAltNames { dns, ips } = names;
    let (known, kind) = match host.parse::<IpAddr>() {
        Ok(_) if ips.is_empty() => {
            return format!("cannot validate certificate for {host} because it doesn't contain any IP SANs");
        }
        Ok(_) => (ips.iter().map(IpAddr::to_string).collect(), "IP SANs"),
        Err(_) => (dns, "names"),
    };
    match known.len() {
        0 => format!("certificate is not valid for any names, but wanted to match {host}"),
        1..MAX_LISTED_SANS => format!("certificate is valid for {}, not {host}", known.join(", ")),
        count => format!("certificate is valid for {count} {kind}, but none matched {host}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcard_matches_exactly_one_label() {
        let is_valid = |pattern: &str, host| {
            matches_san(&SubjectAltNames { dns: vec![pattern.to_owned()], ips: Vec::new() }, host)
        };
        for (pattern, host) in [
            ("*.lan", "etcd1.lan"),
            ("*.LAN", "Etcd1.lan."),
            ("*.example.com", "a.example.com"),
            ("etcd_1", "etcd_1"),
            ("a b", "A b"),
        ] {
            assert!(is_valid(pattern, host), "{pattern} for {host}");
        }
        for (pattern, host) in [
            ("*.lan", "lan"),
            ("*.lan", "a.b.lan"),
            ("*.lan", ".lan"),
            ("*", "a"),
            ("a*.lan", "ab.lan"),
            ("a.*.lan", "a.b.lan"),
            ("*.lan", "10.0.0.1"),
            (".", "."),
            ("", ""),
        ] {
            assert!(!is_valid(pattern, host), "{pattern} for {host}");
        }
    }

    #[test]
    fn ip_address_matches_only_ip_sans() {
        let names = SubjectAltNames { dns: vec!["10.0.0.1".to_owned()], ips: vec!["10.0.0.2".parse().unwrap()] };
        assert!(matches_san(&names, "10.0.0.2") && matches_san(&names, "[::ffff:10.0.0.2]"));
        assert!(!matches_san(&names, "10.0.0.1"));
    }
}
