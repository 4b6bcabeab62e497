//! Self-signed certificates for `--auto-tls` and `--peer-auto-tls`, valid for the member's own addresses.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use quorate_format::private_file;
use rcgen::{CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, KeyPair, KeyUsagePurpose};
use time::{Date, Duration, OffsetDateTime};

use super::Error;

/// Prefix of a PEM block's last line.
const END_MARKER: &[u8] = b"-----END ";

/// Returns the paths of `cert.pem` and `key.pem` in a directory. Creates both if one of them is missing or
/// incomplete, or if a generated certificate has expired.
pub fn ensure_key_pair(dir: &Path, hosts: &[String], years: u32) -> Result<(PathBuf, PathBuf), Error> {
    let (cert, key) = (dir.join("cert.pem"), dir.join("key.pem"));
    if is_complete(&cert) && is_complete(&key) && !has_expired(&cert) {
        return Ok((cert, key));
    }
    let mut names = hosts.to_vec();
    names.sort();
    names.dedup();
    let mut params = CertificateParams::new(names).map_err(Error::Generate)?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::OrganizationName, "etcd");
    params.not_before = OffsetDateTime::now_utc();
    // `notAfter` saturates at the year 9999.
    let end = params.not_before.checked_add(Duration::days(365 * i64::from(years)));
    params.not_after = end.unwrap_or(Date::MAX.midnight().assume_utc());
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature, KeyUsagePurpose::KeyEncipherment];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth, ExtendedKeyUsagePurpose::ServerAuth];
    let pair = KeyPair::generate().map_err(Error::Generate)?;
    let certificate = params.self_signed(&pair).map_err(Error::Generate)?;
    // The call may also create the data directory, which only its owner may access.
    let created = fs::DirBuilder::new().recursive(true).mode(0o700).create(dir);
    created.map_err(|source| Error::Write { path: dir.to_owned(), source })?;
    // Remove the old certificate first, so that a crash between the two writes can't pair it with the new key.
    match fs::remove_file(&cert) {
        Err(source) if source.kind() != io::ErrorKind::NotFound => return Err(Error::Write { path: cert, source }),
        _ => {}
    }
    write(dir, &key, &pair.serialize_pem())?;
    write(dir, &cert, &certificate.pem())?;
    tracing::info!(cert = %cert.display(), ?hosts, years, "generated a self-signed certificate");
    Ok((cert, key))
}

/// Returns false if the file is missing, or truncated by a full disk or power loss. Any other file counts as complete
/// even if it is invalid, because it may be the user's own.
fn is_complete(path: &Path) -> bool {
    match fs::read(path) {
        Ok(text) => text.windows(END_MARKER.len()).any(|part| part == END_MARKER),
        Err(error) => error.kind() != io::ErrorKind::NotFound,
    }
}

/// Returns false for a certificate that wasn't generated here or by etcd.
fn has_expired(path: &Path) -> bool {
    let chain = crate::pem::certificates(path).unwrap_or_default();
    let parsed = chain.first().and_then(|der| x509_parser::parse_x509_certificate(der).ok());
    parsed.is_some_and(|(_, certificate)| {
        let is_generated =
            [certificate.subject(), certificate.issuer()].iter().all(|name| name.to_string() == "O=etcd");
        is_generated && certificate.validity().not_after.to_datetime() <= OffsetDateTime::now_utc()
    })
}

/// Atomically writes and fsyncs a file in `dir`, with mode 0600.
fn write(dir: &Path, path: &Path, text: &str) -> Result<(), Error> {
    let temp_path = path.with_extension("new");
    let written = private_file::create(&temp_path).and_then(|mut file| {
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        fs::rename(&temp_path, path)?;
        File::open(dir)?.sync_all()
    });
    written.map_err(|source| Error::Write { path: path.to_owned(), source })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_has_mode_0600_despite_world_readable_temp_file() {
        use std::os::unix::fs::PermissionsExt;

        let dir = tempfile::tempdir().unwrap();
        File::create(dir.path().join("key.new")).unwrap().set_permissions(PermissionsExt::from_mode(0o644)).unwrap();
        let (_, key) = ensure_key_pair(dir.path(), &["member.test".to_owned()], 1).unwrap();
        assert_eq!(key.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    }

    #[test]
    fn certificate_covers_hosts_and_is_reused() {
        let dir = tempfile::tempdir().unwrap();
        let fixtures = dir.path().join("fixtures/peer");
        let hosts = ["10.0.0.1".to_owned(), "member.example".to_owned(), "10.0.0.1".to_owned()];
        let (cert, key) = ensure_key_pair(&fixtures, &hosts, 3).unwrap();
        let certificates = crate::pem::certificates(&cert).unwrap();
        let names = crate::peer::SubjectAltNames::from_der(&certificates[0]);
        assert_eq!((names.dns.as_slice(), names.ips.len()), (["member.example".to_owned()].as_slice(), 1));
        let provider = rustls::crypto::aws_lc_rs::default_provider();
        crate::pem::load_key_pair(&cert, &key, &provider).unwrap();
        let before = fs::read(&cert).unwrap();
        ensure_key_pair(&fixtures, &["elsewhere".to_owned()], 1).unwrap();
        assert_eq!(fs::read(&cert).unwrap(), before);
    }

    #[test]
    fn only_truncated_files_are_regenerated() {
        let dir = tempfile::tempdir().unwrap();
        let provider = rustls::crypto::aws_lc_rs::default_provider();
        let generate = || ensure_key_pair(dir.path(), &["a".to_owned()], 1).unwrap();
        let (cert, key) = generate();
        let complete = fs::read(&key).unwrap();
        let cuts: [&[u8]; 3] = [b"", &[0; 200], &complete[..100]];
        for path in [&cert, &key] {
            for cut in cuts {
                fs::write(path, cut).unwrap();
                generate();
                crate::pem::load_key_pair(&cert, &key, &provider).unwrap();
            }
        }
        let own = "-----BEGIN ENCRYPTED PRIVATE KEY-----\nAAAA\n-----END ENCRYPTED PRIVATE KEY-----\n";
        fs::write(&key, own).unwrap();
        generate();
        assert_eq!(fs::read_to_string(&key).unwrap(), own);
    }

    #[test]
    fn expired_certificate_is_regenerated() {
        let dir = tempfile::tempdir().unwrap();
        let [expired, renewed, kept] =
            [0, 1, 1].map(|years| fs::read(ensure_key_pair(dir.path(), &["a".to_owned()], years).unwrap().0).unwrap());
        assert!(expired != renewed && renewed == kept);
    }

    #[test]
    fn huge_validity_does_not_overflow() {
        let dir = tempfile::tempdir().unwrap();
        let (cert, _) = ensure_key_pair(dir.path(), &["a".to_owned()], u32::MAX).unwrap();
        assert_eq!(crate::pem::certificates(&cert).unwrap().len(), 1);
    }

    #[test]
    fn key_mismatch_error_names_both_files() {
        let dir = tempfile::tempdir().unwrap();
        let (cert, _) = ensure_key_pair(&dir.path().join("a"), &["a".to_owned()], 1).unwrap();
        let (_, key) = ensure_key_pair(&dir.path().join("b"), &["b".to_owned()], 1).unwrap();
        let provider = rustls::crypto::aws_lc_rs::default_provider();
        let refused = crate::pem::load_key_pair(&cert, &key, &provider).unwrap_err().to_string();
        assert!(refused.contains("a/cert.pem") && refused.contains("b/key.pem"), "{refused}");
        let refused = crate::pem::certificates(&key).unwrap_err().to_string();
        assert!(refused.contains("did find a private key"), "{refused}");
    }
}
