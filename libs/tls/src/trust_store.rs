//! The trust store (CA bundle): trusted CA certificates, and chain verification against them, including during a CA
//! rotation.

use std::iter;
use std::path::Path;

use rustls::DistinguishedName;
use rustls::pki_types::{CertificateDer, UnixTime};

use super::Error;
use super::certificate::parsed::Certificate;
use super::certificate::rejection::{RejectReason, Rejection, Role};
use super::certificate::{chain, host};
use super::pem::{self, Pem};

#[derive(Debug)]
pub struct TrustStore {
    certificates: Vec<CertificateDer<'static>>,
    /// The subjects of `certificates`, in the same order.
    subjects: Vec<DistinguishedName>,
    /// Where the CAs came from, such as a file. Errors tell the user to add a missing CA there.
    source: String,
}

impl TrustStore {
    /// Creates a trust store, or fails if `certificates` is empty. `source` names their source in errors.
    pub fn new(certificates: Vec<CertificateDer<'static>>, source: String) -> Result<Self, RejectReason> {
        let subjects = certificates.iter().map(subject).collect::<Result<Vec<_>, _>>()?;
        Self { certificates, subjects, source }.require_non_empty()
    }

    fn require_non_empty(self) -> Result<Self, RejectReason> {
        if self.certificates.is_empty() { Err(RejectReason::NoRoots) } else { Ok(self) }
    }

    pub fn from_pem(pem: Pem<'_>) -> Result<Self, Error> {
        Self::new(pem.certificates()?, pem.name.display().to_string()).map_err(|reason| pem.error(reason.into()))
    }

    /// Loads the CAs from a file, or from the system trust store if `path` is `None`.
    pub fn read(path: Option<&Path>) -> Result<Self, Error> {
        if let Some(path) = path {
            return Self::from_pem(Pem { name: path, text: &pem::read(path)? });
        }
        let all = rustls_native_certs::load_native_certs().certs;
        let count = all.len();
        let usable = all.into_iter().filter_map(|der| subject(&der).ok().map(|subject| (der, subject)));
        let (certificates, subjects): (Vec<_>, Vec<_>) = usable.unzip();
        let unusable = count - certificates.len();
        if unusable > 0 {
            tracing::debug!(unusable, "skipped invalid CA certificates in the system trust store");
        }
        let source = "the system trust store".to_owned();
        Self { certificates, subjects, source }.require_non_empty().map_err(Error::SystemRoots)
    }

    pub fn subjects(&self) -> &[DistinguishedName] {
        &self.subjects
    }

    /// Verifies a leaf certificate for the given role, and for `host` if given. `intermediates` is the rest of the
    /// chain that the peer presented.
    pub fn verify(
        &self,
        der: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        role: Role,
        host: Option<&str>,
        now: UnixTime,
    ) -> Result<(), Rejection> {
        let refused = |names, reason| Rejection { role, names, reason, ca_source: self.source.clone() };
        let certificate = Certificate::parse(der).map_err(|reason| refused(None, reason))?;
        let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
        let verified = self.find_issuer(&certificate, intermediates, role, now);
        let verified = verified.and_then(|()| host.map_or(Ok(()), |host| host::check(&certificate.content, host)));
        verified.map_err(|reason| refused(Some(certificate.subject_and_issuer()), reason))
    }

    /// Tries every trusted CA whose subject matches an issuer in the chain. AWS-LC would try only one CA per subject,
    /// but during a CA rotation the old and the new CA often share theirs.
    fn find_issuer(
        &self,
        certificate: &Certificate<'_>,
        presented: &[CertificateDer<'_>],
        role: Role,
        now: i64,
    ) -> Result<(), RejectReason> {
        let is_same = |der: &CertificateDer<'_>| der.as_ref() == certificate.der;
        certificate.check(role, self.certificates.iter().any(is_same))?;
        // Unusable intermediates matter only if no chain is found without them.
        let mut unusable = None;
        let mut intermediates = Vec::new();
        for der in presented {
            match Certificate::parse_issuer(der, role, false) {
                Ok(cert) => intermediates.push(cert),
                Err(reason) => unusable = unusable.or(Some(reason)),
            }
        }
        let issuers: Vec<&[u8]> =
            iter::once(certificate).chain(&intermediates).map(|cert| cert.content.issuer().as_raw()).collect();
        let mut rejection = None;
        for (der, subject) in self.certificates.iter().zip(&self.subjects) {
            if !issuers.contains(&subject.as_ref()) && !is_same(der) {
                continue;
            }
            let ca = Certificate::parse_issuer(der, role, true);
            match ca.and_then(|ca| chain::verify(certificate, &intermediates, &ca, now)) {
                Ok(()) => return Ok(()),
                Err(RejectReason::UnknownCa) => {}
                Err(reason) => rejection = rejection.or(Some(reason)),
            }
        }
        Err(rejection.or(unusable).unwrap_or(RejectReason::UnknownCa))
    }
}

fn subject(der: &CertificateDer<'_>) -> Result<DistinguishedName, RejectReason> {
    Certificate::parse(der).map(|parsed| parsed.content.subject().as_raw().to_vec().into())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rcgen::{
        BasicConstraints, CertificateParams, CidrSubnet, CustomExtension, DnType, ExtendedKeyUsagePurpose,
        GeneralSubtree, IsCa, Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose, NameConstraints, SanType, date_time_ymd,
    };
    use rustls::pki_types::{CertificateDer, UnixTime};

    use super::TrustStore;
    use crate::certificate::rejection::{RejectReason, Role};
    use crate::pem::Pem;

    const NOW: UnixTime = UnixTime::since_unix_epoch(Duration::from_secs(1_800_000_000));
    const HOST: &str = "a.example.com";

    type Change = fn(&mut CertificateParams);

    /// A certificate with its key, so that it can sign others.
    struct TestCert {
        params: CertificateParams,
        key: KeyPair,
        der: CertificateDer<'static>,
    }

    fn params(name: &str, change: impl FnOnce(&mut CertificateParams)) -> CertificateParams {
        let mut params = CertificateParams::new([HOST.to_owned()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        change(&mut params);
        params
    }

    fn root_ca(change: impl FnOnce(&mut CertificateParams)) -> TestCert {
        let params = params("authority", |params| {
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            params.subject_alt_names.clear();
            change(params);
        });
        let key = KeyPair::generate().unwrap();
        let der = params.self_signed(&key).unwrap().into();
        TestCert { params, key, der }
    }

    impl TestCert {
        fn issue(&self, name: &str, change: impl FnOnce(&mut CertificateParams)) -> Self {
            let (params, key) = (params(name, change), KeyPair::generate().unwrap());
            let der = params.signed_by(&key, &Issuer::from_params(&self.params, &self.key)).unwrap().into();
            Self { params, key, der }
        }

        fn issue_intermediate(&self, change: impl FnOnce(&mut CertificateParams)) -> Self {
            self.issue("intermediate", |params| {
                params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
                params.subject_alt_names.clear();
                change(params);
            })
        }
    }

    /// Verifies the first certificate, with the others as intermediates.
    fn verify(
        trusted: &[&TestCert],
        presented: &[&TestCert],
        role: Role,
        host: Option<&str>,
    ) -> Result<(), RejectReason> {
        let ders = |cert: &[&TestCert]| cert.iter().map(|cert| cert.der.clone()).collect::<Vec<_>>();
        let (trust_store, presented) = (TrustStore::new(ders(trusted), "ca.crt".to_owned()).unwrap(), ders(presented));
        trust_store.verify(&presented[0], &presented[1..], role, host, NOW).map_err(|rejection| rejection.reason)
    }

    /// Verifies a server certificate issued by an intermediate CA.
    fn verify_via_intermediate(
        intermediate: impl FnOnce(&mut CertificateParams),
        leaf: impl FnOnce(&mut CertificateParams),
    ) -> Result<(), RejectReason> {
        let root = root_ca(|_| {});
        let intermediate = root.issue_intermediate(intermediate);
        verify(&[&root], &[&intermediate.issue("leaf", leaf), &intermediate], Role::Server, Some(HOST))
    }

    fn critical(oid: &[u64], content: &[u8]) -> CustomExtension {
        let mut extension = CustomExtension::from_oid_content(oid, content.to_vec());
        extension.set_criticality(true);
        extension
    }

    /// Returns a critical certificate policies extension with the single OID 1.2.`last`.
    fn policy(last: u8) -> CustomExtension {
        critical(&[2, 5, 29, 32], &[0x30, 6, 0x30, 4, 6, 2, 0x2a, last])
    }

    #[test]
    fn chain_verifies_with_intermediates_in_any_order() {
        let root = root_ca(|_| {});
        let first = root.issue_intermediate(|_| {});
        let second = first.issue("second", |params| params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained));
        let leaf = second.issue("leaf", |_| {});
        for presented in [[&leaf, &second, &first], [&leaf, &first, &second]] {
            assert_eq!(verify(&[&root], &presented, Role::Server, Some(HOST)), Ok(()));
        }
        assert_eq!(verify(&[&root], &[&leaf, &second], Role::Server, None), Err(RejectReason::UnknownCa));
        // A different CA with the same subject.
        let result = verify(&[&root_ca(|_| {})], &[&leaf, &second, &first], Role::Server, None);
        assert!(matches!(result, Err(RejectReason::InvalidCa { .. })), "{result:?}");
    }

    /// During a CA rotation, the bundle holds the old and the new CA, often with the same subject.
    #[test]
    fn all_cas_with_same_subject_are_tried() {
        let [old, new, untrusted] = [root_ca(|_| {}), root_ca(|_| {}), root_ca(|_| {})];
        for signer in [&old, &new] {
            assert_eq!(verify(&[&old, &new], &[&signer.issue("leaf", |_| {})], Role::Client, None), Ok(()));
        }
        let refused = verify(&[&old, &new], &[&untrusted.issue("leaf", |_| {})], Role::Client, None).unwrap_err();
        assert!(refused.to_string().contains("certificate signed by unknown authority"), "{refused}");
    }

    #[test]
    fn ca_renewed_with_same_key_may_change_key_identifier() {
        let old = root_ca(|params| params.key_identifier_method = KeyIdMethod::PreSpecified(vec![1]));
        let leaf = old.issue("leaf", |params| params.use_authority_key_identifier_extension = true);
        let renewed = |key: KeyPair| {
            let mut params = old.params.clone();
            params.key_identifier_method = KeyIdMethod::PreSpecified(vec![2]);
            let der = params.self_signed(&key).unwrap().into();
            TestCert { params, key, der }
        };
        let own = KeyPair::from_pem(&old.key.serialize_pem()).unwrap();
        assert_eq!(verify(&[&renewed(own)], &[&leaf], Role::Client, None), Ok(()));
        let other = verify(&[&renewed(KeyPair::generate().unwrap())], &[&leaf], Role::Client, None);
        assert!(matches!(other, Err(RejectReason::InvalidCa { .. })), "{other:?}");
    }

    /// The peer chooses the intermediates. An invalid one must not fail a chain that doesn't need it.
    #[test]
    fn unusable_intermediates_are_skipped() {
        let root = root_ca(|_| {});
        let leaf = root.issue("leaf", |_| {});
        let old = root.issue_intermediate(|params| params.not_after = date_time_ymd(2020, 1, 1));
        let broken = TestCert { der: CertificateDer::from(vec![0x30, 0]), ..root.issue_intermediate(|_| {}) };
        assert_eq!(verify(&[&root], &[&leaf, &broken, &old], Role::Server, Some(HOST)), Ok(()));
        let below = old.issue("leaf", |_| {});
        let refused = verify(&[&root], &[&below, &old], Role::Server, Some(HOST)).unwrap_err().to_string();
        assert!(refused.contains("has expired") && refused.contains("intermediate"), "{refused}");
    }

    #[test]
    fn critical_policy_is_accepted_and_unknown_critical_extension_rejected() {
        assert_eq!(verify_via_intermediate(|_| {}, |params| params.custom_extensions = vec![policy(3)]), Ok(()));
        let unknown =
            verify_via_intermediate(|_| {}, |params| params.custom_extensions = vec![critical(&[1, 2, 3, 4], &[5, 0])]);
        assert_eq!(unknown, Err(RejectReason::UnknownExtension("1.2.3.4".to_owned())));
    }

    #[test]
    fn require_explicit_policy_is_enforced() {
        // Policy constraints with `requireExplicitPolicy` 0.
        let strict = |params: &mut CertificateParams| {
            params.custom_extensions = vec![policy(3), critical(&[2, 5, 29, 36], &[0x30, 3, 0x80, 1, 0])];
        };
        assert_eq!(verify_via_intermediate(strict, |params| params.custom_extensions = vec![policy(3)]), Ok(()));
        assert_eq!(
            verify_via_intermediate(strict, |params| params.custom_extensions = vec![policy(4)]),
            Err(RejectReason::Policies)
        );
        assert_eq!(verify_via_intermediate(strict, |_| {}), Err(RejectReason::Policies));
    }

    #[test]
    fn extended_key_usage_is_checked_along_whole_chain() {
        use ExtendedKeyUsagePurpose::{Any, ClientAuth, CodeSigning, ServerAuth};
        let with = |usages: &[ExtendedKeyUsagePurpose]| {
            let usages = usages.to_vec();
            move |params: &mut CertificateParams| params.extended_key_usages = usages
        };
        let cases: [(&[ExtendedKeyUsagePurpose], &[ExtendedKeyUsagePurpose], bool); 6] = [
            (&[], &[Any], true),
            (&[Any], &[ClientAuth, ServerAuth], true),
            (&[], &[CodeSigning, Any], true),
            (&[], &[ClientAuth], false),
            (&[ClientAuth], &[ServerAuth], false),
            (&[CodeSigning], &[], false),
        ];
        for (intermediate, leaf, is_valid) in cases {
            let text = verify_via_intermediate(with(intermediate), with(leaf)).map_err(|reason| reason.to_string());
            let is_refused = text.as_ref().is_err_and(|text| text.contains("specifies an incompatible key usage"));
            assert_eq!(is_refused, !is_valid, "{intermediate:?} {leaf:?}: {text:?}");
            assert_eq!(text.is_ok(), is_valid, "{intermediate:?} {leaf:?}: {text:?}");
        }
    }

    #[test]
    fn name_constraints_are_enforced() {
        let names = |permitted: Vec<GeneralSubtree>, excluded: Vec<GeneralSubtree>| {
            move |params: &mut CertificateParams| {
                params.name_constraints =
                    Some(NameConstraints { permitted_subtrees: permitted, excluded_subtrees: excluded });
            }
        };
        let dns = |name: &str| vec![GeneralSubtree::DnsName(name.to_owned())];
        let net = || vec![GeneralSubtree::IpAddress(CidrSubnet::V4([10, 0, 0, 0], [255, 0, 0, 0]))];
        let refuses = |result: Result<(), RejectReason>| matches!(result, Err(RejectReason::NameConstraint(_)));
        assert_eq!(verify_via_intermediate(names(dns("example.com"), Vec::new()), |_| {}), Ok(()));
        assert_eq!(verify_via_intermediate(names(dns(".Example.com"), dns("b.example.com")), |_| {}), Ok(()));
        assert!(refuses(verify_via_intermediate(names(dns("ample.com"), Vec::new()), |_| {})));
        assert!(refuses(verify_via_intermediate(names(Vec::new(), dns("example.com")), |_| {})));
        let wildcard: Change =
            |params| params.subject_alt_names = vec![SanType::DnsName("*.example.com".try_into().unwrap())];
        assert!(refuses(verify_via_intermediate(names(Vec::new(), dns("b.example.com")), wildcard)));
        // A constraint applies to every SAN of its type, and to no other type.
        let more = |ip: &str| {
            let ip = ip.parse().unwrap();
            move |params: &mut CertificateParams| params.subject_alt_names.push(SanType::IpAddress(ip))
        };
        assert_eq!(verify_via_intermediate(names(dns("example.com"), Vec::new()), more("192.0.2.1")), Ok(()));
        assert_eq!(verify_via_intermediate(names(net(), Vec::new()), more("10.1.2.3")), Ok(()));
        assert!(refuses(verify_via_intermediate(names(net(), Vec::new()), more("192.0.2.1"))));
    }

    #[test]
    fn uri_name_constraint_applies_to_host() {
        // `permittedSubtrees` with the URI domain `.example.com`.
        let mut content = vec![0x30, 18, 0xa0, 16, 0x30, 14, 0x86, 12];
        content.extend(b".example.com");
        let constrained = |content: Vec<u8>| {
            move |params: &mut CertificateParams| params.custom_extensions = vec![critical(&[2, 5, 29, 30], &content)]
        };
        let uri = |uri: &str| {
            let uri = SanType::URI(uri.try_into().unwrap());
            move |params: &mut CertificateParams| params.subject_alt_names.push(uri)
        };
        assert_eq!(verify_via_intermediate(|_| {}, uri("spiffe://other.test/m1")), Ok(()));
        assert_eq!(verify_via_intermediate(constrained(content.clone()), uri("spiffe://a.example.com:1/m1")), Ok(()));
        for refused in ["spiffe://other.test/m1", "spiffe://10.0.0.1/m1", "urn:uuid:1"] {
            let result = verify_via_intermediate(constrained(content.clone()), uri(refused));
            assert!(matches!(result, Err(RejectReason::NameConstraint(_))), "{refused}: {result:?}");
        }
        // A constraint that can't be parsed must not permit everything.
        content.truncate(8);
        assert!(matches!(verify_via_intermediate(constrained(content), |_| {}), Err(RejectReason::Malformed(_))));
    }

    #[test]
    fn ca_key_usage_basic_constraints_and_expiry_are_enforced() {
        let signed = |change: Change, expect_error: bool| {
            let root = root_ca(change);
            let result = verify(&[&root], &[&root.issue("leaf", |_| {})], Role::Server, Some(HOST));
            assert_eq!(result.is_err(), expect_error, "{result:?}");
        };
        signed(|params| params.key_usages = vec![KeyUsagePurpose::KeyCertSign], false);
        signed(|params| params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0)), false);
        signed(|params| params.key_usages = vec![KeyUsagePurpose::DigitalSignature], true);
        signed(|params| params.is_ca = IsCa::ExplicitNoCa, true);
        signed(|params| params.is_ca = IsCa::NoCa, true);
        signed(|params| params.not_after = date_time_ymd(2020, 1, 1), true);
        let root = root_ca(|params| params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0)));
        let intermediate = root.issue_intermediate(|_| {});
        let chain = [&intermediate.issue("leaf", |_| {}), &intermediate];
        let reason = verify(&[&root], &chain, Role::Server, None).unwrap_err();
        assert!(reason.to_string().contains("too many intermediates for path length constraint"), "{reason}");
    }

    #[test]
    fn ca_certificate_is_accepted_as_leaf() {
        let own = root_ca(|params| params.subject_alt_names = vec![SanType::DnsName(HOST.try_into().unwrap())]);
        let signed =
            own.issue_intermediate(|params| params.subject_alt_names.clone_from(&own.params.subject_alt_names));
        for presented in [&own, &signed] {
            assert_eq!(verify(&[&own], &[presented], Role::Server, Some(HOST)), Ok(()));
            assert_eq!(verify(&[&own], &[presented], Role::Client, None), Ok(()));
        }
        assert_eq!(verify(&[&signed], &[&own], Role::Client, None), Err(RejectReason::UnknownCa));
    }

    #[test]
    fn validity_and_hostname_errors_match_go() {
        let error = |change: Change, host: &str| {
            let root = root_ca(|_| {});
            verify(&[&root], &[&root.issue("leaf.test", change)], Role::Server, Some(host)).unwrap_err().to_string()
        };
        assert_eq!(
            error(|params| params.not_after = date_time_ymd(2020, 1, 1), HOST),
            "x509: certificate has expired or is not yet valid: current time 2027-01-15T08:00:00Z is after \
             2020-01-01T00:00:00Z"
        );
        assert!(
            error(|params| params.not_before = date_time_ymd(2100, 1, 1), HOST)
                .ends_with("is before 2100-01-01T00:00:00Z")
        );
        assert_eq!(error(|_| {}, "b.test"), "x509: certificate is valid for a.example.com, not b.test");
        assert_eq!(
            error(|_| {}, "10.0.0.1"),
            "x509: cannot validate certificate for 10.0.0.1 because it doesn't contain any IP SANs"
        );
        let nameless: Change = |params| params.subject_alt_names.clear();
        assert_eq!(
            error(nameless, "leaf.test"),
            "x509: certificate relies on legacy Common Name field, use SANs instead"
        );
        assert_eq!(
            error(nameless, HOST),
            "x509: certificate is not valid for any names, but wanted to match a.example.com"
        );
    }

    /// `openssl x509 -req` creates X.509 v1 certificates.
    #[test]
    fn x509_v1_is_accepted_and_sha1_rejected() {
        macro_rules! file {
            ($name:literal) => {
                Pem { name: $name.as_ref(), text: include_bytes!(concat!("testdata/", $name)) }
            };
        }
        let refused = |ca: Pem<'_>, presented: Pem<'_>| {
            let presented = presented.certificates().unwrap();
            let verified = TrustStore::from_pem(ca).unwrap().verify(&presented[0], &[], Role::Client, None, NOW);
            verified.map_err(|rejection| rejection.to_string())
        };
        assert_eq!(refused(file!("authority.crt"), file!("version1.crt")), Ok(()));
        assert_eq!(refused(file!("authority-version1.crt"), file!("version1-by-version1.crt")), Ok(()));
        let sha1 = refused(file!("authority.crt"), file!("sha1.crt")).unwrap_err();
        assert!(sha1.contains("insecure algorithm ECDSA-SHA1"), "{sha1}");
    }
}
