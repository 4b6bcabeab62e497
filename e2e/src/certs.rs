//! A test CA that issues certificates and CRLs.

use std::fs;
use std::path::{Path, PathBuf};

use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DistinguishedName, DnType,
    ExtendedKeyUsagePurpose, IsCa, Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose, RevokedCertParams, SerialNumber,
};
use time::{Duration, OffsetDateTime};

use crate::Error;

/// A CA that writes the certificates it issues to a directory.
pub struct TestCa {
    dir: PathBuf,
    name: String,
    issuer: Issuer<'static, KeyPair>,
    next_serial: u64,
}

/// Parameters of a certificate to issue.
#[derive(Debug, Clone)]
pub struct CertSpec {
    /// The certificate has no common name if this is empty.
    pub common_name: String,
    /// SANs: host names and IP addresses.
    pub names: Vec<String>,
    /// If true, the certificate expired an hour ago.
    pub expired: bool,
}

impl CertSpec {
    /// Returns parameters with SANs for `localhost` and 127.0.0.1.
    pub fn local(common_name: &str) -> Self {
        Self {
            common_name: common_name.to_owned(),
            names: vec!["127.0.0.1".to_owned(), "localhost".to_owned()],
            expired: false,
        }
    }
}

/// Files and serial number of a signed certificate.
#[derive(Debug, Clone)]
pub struct IssuedCert {
    pub cert: PathBuf,
    pub key: PathBuf,
    pub serial: u64,
}

impl TestCa {
    /// Creates a self-signed CA and writes its certificate to `NAME.crt`.
    pub fn new(dir: &Path, name: &str) -> Result<Self, Error> {
        let mut params = CertificateParams::new(Vec::new()).map_err(Error::certificate)?;
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = KeyPair::generate().map_err(Error::certificate)?;
        let certificate = params.self_signed(&key).map_err(Error::certificate)?;
        write(&dir.join(format!("{name}.crt")), &certificate.pem())?;
        let issuer = Issuer::new(params, key);
        Ok(Self { dir: dir.to_owned(), name: name.to_owned(), issuer, next_serial: 1000 })
    }

    /// Returns the path of the CA certificate.
    pub fn certificate(&self) -> PathBuf {
        self.dir.join(format!("{}.crt", self.name))
    }

    /// Issues a certificate with a new key, and atomically writes each of `FILE.crt` and `FILE.key`.
    pub fn sign(&mut self, file: &str, spec: &CertSpec) -> Result<IssuedCert, Error> {
        let mut params = CertificateParams::new(spec.names.clone()).map_err(Error::certificate)?;
        params.distinguished_name = DistinguishedName::new();
        if !spec.common_name.is_empty() {
            params.distinguished_name.push(DnType::CommonName, spec.common_name.as_str());
        }
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        self.next_serial += 1;
        params.serial_number = Some(SerialNumber::from(self.next_serial));
        let now = OffsetDateTime::now_utc();
        params.not_before = now - Duration::days(2);
        params.not_after = if spec.expired { now - Duration::hours(1) } else { now + Duration::days(30) };
        let key = KeyPair::generate().map_err(Error::certificate)?;
        let certificate = params.signed_by(&key, &self.issuer).map_err(Error::certificate)?;
        let signed = IssuedCert {
            cert: self.dir.join(format!("{file}.crt")),
            key: self.dir.join(format!("{file}.key")),
            serial: self.next_serial,
        };
        write(&signed.key, &key.serialize_pem())?;
        write(&signed.cert, &certificate.pem())?;
        Ok(signed)
    }

    /// Writes a CRL that revokes these serial numbers.
    pub fn revoke(&self, file: &str, serials: &[u64]) -> Result<PathBuf, Error> {
        let now = OffsetDateTime::now_utc();
        let list = CertificateRevocationListParams {
            this_update: now,
            next_update: now + Duration::days(1),
            crl_number: SerialNumber::from(1),
            issuing_distribution_point: None,
            revoked_certs: serials
                .iter()
                .map(|serial| RevokedCertParams {
                    serial_number: SerialNumber::from(*serial),
                    revocation_time: now,
                    reason_code: None,
                    invalidity_date: None,
                })
                .collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        let list = list.signed_by(&self.issuer).map_err(Error::certificate)?;
        let path = self.dir.join(file);
        write(&path, &list.pem().map_err(Error::certificate)?)?;
        Ok(path)
    }
}

/// Replaces the file atomically, as Kubernetes does with the files of a mounted Secret.
fn write(path: &Path, text: &str) -> Result<(), Error> {
    let failed = |source| Error::Io { what: format!("writing {}", path.display()), source };
    let new = path.with_extension("new");
    fs::write(&new, text).map_err(failed)?;
    fs::rename(&new, path).map_err(failed)
}
