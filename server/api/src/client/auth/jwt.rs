//! JWT auth tokens. They are signed and stateless, so any member with the key accepts them, even after a restart.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_FIXED_SIGNING, ECDSA_P384_SHA384_FIXED_SIGNING, ECDSA_P521_SHA512_FIXED_SIGNING, EcdsaKeyPair,
    EcdsaSigningAlgorithm, Ed25519KeyPair, KeyPair, RsaKeyPair,
};
use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey, EncodingKey, Header, Validation};
use parking_lot::Mutex;
use quorate_store::auth::{AuthStore, Caller};
use serde::{Deserialize, Serialize};

use super::es512;

/// Default lifetime of a token; etcd's value.
const DEFAULT_TTL: Duration = Duration::from_secs(300);
/// Size of the cache of verified tokens.
const MAX_VERIFIED_TOKENS: usize = 4096;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("--auth-token=jwt: unknown option {0:?}; use sign-method, pub-key, priv-key and ttl")]
    Option(String),
    #[error(
        "--auth-token=jwt: sign-method is missing: use RS256, RS384, RS512, PS256, PS384, PS512, ES256, ES384, ES512, \
         EdDSA, HS256, HS384 or HS512"
    )]
    NoMethod,
    #[error(
        "--auth-token=jwt: sign-method {0:?} is not supported: use RS256, RS384, RS512, PS256, PS384, PS512, ES256, \
         ES384, ES512, EdDSA, HS256, HS384 or HS512"
    )]
    Method(String),
    #[error("--auth-token=jwt: invalid ttl {0:?}: use a duration such as 5m")]
    Ttl(String),
    #[error("--auth-token=jwt: a key is missing: set priv-key, or pub-key for a member that only verifies tokens")]
    NoKey,
    #[error("--auth-token=jwt: {} cannot be read", path.display())]
    File { path: PathBuf, source: std::io::Error },
    #[error("--auth-token=jwt: {} holds no key for {method}", path.display())]
    Key { path: PathBuf, method: String, source: Box<dyn std::error::Error + Send + Sync> },
    #[error("--auth-token=jwt: pub-key and priv-key do not match")]
    Mismatch,
}

/// Claims of the tokens that this server issues.
#[derive(Debug, Serialize)]
struct IssuedClaims<'a> {
    username: &'a str,
    /// Auth revision at which the token was signed.
    revision: u64,
    /// Expiry time in seconds since the Unix epoch.
    exp: u64,
    /// See [`password_id`]. etcd ignores this claim.
    quorate_password_id: Option<String>,
}

/// Claims that are read from a token. The token may come from another issuer with the same key. Numbers are floats, as
/// in etcd.
#[derive(Debug, Clone, Deserialize)]
struct Claims {
    username: String,
    revision: f64,
    /// Expiry time in seconds since the Unix epoch; `None` if the token never expires.
    exp: Option<f64>,
    nbf: Option<f64>,
    quorate_password_id: Option<String>,
}

impl Claims {
    /// Returns true if the token is valid at `now`. `jsonwebtoken` would accept it for up to a second after its expiry.
    /// Like Go, this ignores fractions of a second in the claims.
    fn is_valid_at(&self, now: Duration) -> bool {
        let now = now.as_secs_f64();
        self.exp.is_none_or(|end| now < end.floor()) && self.nbf.is_none_or(|start| now >= start.floor())
    }
}

pub struct Jwt {
    method: Method,
    /// Key for signing; `None` on a member that only verifies tokens.
    signing_key: Option<EncodingKey>,
    verifying_key: DecodingKey,
    /// Settings for the checks that `jsonwebtoken` performs.
    validation: Validation,
    ttl: Duration,
    /// A signature check costs more than a read, and limits, permissions and the audit log each need the user.
    verified: Mutex<HashMap<String, Claims>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Method {
    Library(Algorithm),
    Es512,
}

impl Method {
    fn parse(name: &str) -> Option<Self> {
        if name == "ES512" { Some(Self::Es512) } else { name.parse().ok().map(Self::Library) }
    }

    fn family(self) -> AlgorithmFamily {
        match self {
            Self::Library(algorithm) => algorithm.family(),
            Self::Es512 => AlgorithmFamily::Ec,
        }
    }
}

impl Jwt {
    /// Reads the keys. `options` contains the pairs after `jwt,` in `--auth-token`.
    pub fn new(options: &[(String, String)]) -> Result<Self, Error> {
        let (mut method, mut private, mut public, mut ttl) = (None, None, None, DEFAULT_TTL);
        for (key, value) in options {
            match key.as_str() {
                "sign-method" => method = Some(value.as_str()),
                "priv-key" => private = Some(Path::new(value)),
                "pub-key" => public = Some(Path::new(value)),
                "ttl" => ttl = quorate_config::flag::value::duration(value).ok_or_else(|| Error::Ttl(value.clone()))?,
                _ => return Err(Error::Option(key.clone())),
            }
        }
        let method = method.ok_or(Error::NoMethod)?;
        let keys =
            KeyLoader { method: Method::parse(method).ok_or_else(|| Error::Method(method.to_owned()))?, name: method };
        let (signing_key, verifying_key) = keys.read(private, public)?;
        let mut validation = match keys.method {
            Method::Library(algorithm) => Validation::new(algorithm),
            Method::Es512 => Validation::default(),
        };
        // As in etcd, a token without an expiry time never expires, and the audience isn't checked.
        validation.set_required_spec_claims::<&str>(&[]);
        validation.validate_exp = false;
        validation.validate_aud = false;
        let jwt = Self { method: keys.method, signing_key, verifying_key, validation, ttl, verified: Mutex::default() };
        jwt.check_pair()?;
        Ok(jwt)
    }

    /// Returns a signed token, or `None` if this member has no key for signing.
    pub fn issue(&self, user: &str, registry: &AuthStore) -> Option<String> {
        self.sign(user, registry.revision(), password_id(user, registry))
    }

    fn sign(&self, user: &str, revision: u64, quorate_password_id: Option<String>) -> Option<String> {
        let claims = IssuedClaims { username: user, revision, exp: (now() + self.ttl).as_secs(), quorate_password_id };
        let key = self.signing_key.as_ref()?;
        match self.method {
            Method::Library(algorithm) => jsonwebtoken::encode(&Header::new(algorithm), &claims, key).ok(),
            Method::Es512 => es512::encode(&claims, key),
        }
    }

    /// Returns the caller that the token names, if the signature is correct and the token is valid at this time.
    pub fn caller(&self, token: &str) -> Option<Caller> {
        let claims = self.verify(token)?;
        if !claims.is_valid_at(now()) {
            return None;
        }
        // Raise the token's auth revision to at least 1, because 0 marks an unauthenticated caller. This grants no
        // access: with auth enabled, the current auth revision is above 1, so the token is rejected as stale.
        Some(Caller { name: claims.username, revision: (claims.revision as u64).max(1) })
    }

    /// Returns true if the token shows that it was issued for a former password. Those of other issuers never do.
    pub fn is_revoked(&self, token: &str, registry: &AuthStore) -> bool {
        let Some(Claims { username, quorate_password_id: Some(id), .. }) = self.verify(token) else { return false };
        password_id(&username, registry) != Some(id)
    }

    /// Returns the claims if the signature is correct.
    fn verify(&self, token: &str) -> Option<Claims> {
        if let Some(claims) = self.verified.lock().get(token) {
            return Some(claims.clone());
        }
        let claims: Claims = match self.method {
            Method::Library(_) => jsonwebtoken::decode(token, &self.verifying_key, &self.validation).ok()?.claims,
            Method::Es512 => es512::decode(token, &self.verifying_key)?,
        };
        let mut verified = self.verified.lock();
        if verified.len() == MAX_VERIFIED_TOKENS {
            verified.clear();
        }
        verified.insert(token.to_owned(), claims.clone());
        Some(claims)
    }

    fn check_pair(&self) -> Result<(), Error> {
        match self.sign("root", 1, None) {
            Some(token) if self.ttl > Duration::from_secs(1) && self.caller(&token).is_none() => Err(Error::Mismatch),
            Some(_) | None => Ok(()),
        }
    }
}

/// Returns a digest of the user's bcrypt hash. It hides the salt, so it doesn't help to guess the password.
fn password_id(user: &str, registry: &AuthStore) -> Option<String> {
    Some(STANDARD_NO_PAD.encode(digest(&SHA256, &registry.user(user)?.password)))
}

/// Returns the time since the Unix epoch.
fn now() -> Duration {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default()
}

struct KeyLoader<'a> {
    method: Method,
    name: &'a str,
}

type BoxError = Box<dyn std::error::Error + Send + Sync>;

impl KeyLoader<'_> {
    fn read(&self, private: Option<&Path>, public: Option<&Path>) -> Result<(Option<EncodingKey>, DecodingKey), Error> {
        let signing_key = private.map(|path| self.key(path, |pem| self.signing_key(pem))).transpose()?;
        let verifying_key = match (public, private, &signing_key) {
            // HMAC signs and verifies with the same secret.
            (_, Some(path), _) if self.method.family() == AlgorithmFamily::Hmac => {
                self.key(path, |secret| Ok(DecodingKey::from_secret(secret)?))?
            }
            (Some(path), ..) => self.key(path, |pem| self.verifying_key(pem))?,
            (None, Some(path), Some(signing_key)) => self.key(path, |_| self.derive_public_key(signing_key))?,
            (None, ..) => return Err(Error::NoKey),
        };
        Ok((signing_key, verifying_key))
    }

    fn key<T>(&self, path: &Path, parse: impl FnOnce(&[u8]) -> Result<T, BoxError>) -> Result<T, Error> {
        let content = std::fs::read(path).map_err(|source| Error::File { path: path.to_owned(), source })?;
        let failed = |source| Error::Key { path: path.to_owned(), method: self.name.to_owned(), source };
        parse(&content).map_err(failed)
    }

    fn signing_key(&self, pem: &[u8]) -> Result<EncodingKey, BoxError> {
        Ok(match self.method.family() {
            AlgorithmFamily::Hmac => EncodingKey::from_secret(pem)?,
            AlgorithmFamily::Rsa => EncodingKey::from_rsa_pem(check_private_key(pem)?)?,
            AlgorithmFamily::Ec => {
                // `jsonwebtoken` can't read the format that openssl writes, with the header `BEGIN EC PRIVATE KEY`.
                let key = EcdsaKeyPair::from_private_key_der(self.curve(), &quorate_tls::private_key(pem)?)?;
                EncodingKey::from_ec_der(key.to_pkcs8v1()?.as_ref())
            }
            AlgorithmFamily::Ed => EncodingKey::from_ed_pem(check_private_key(pem)?)?,
        })
    }

    fn verifying_key(&self, pem: &[u8]) -> Result<DecodingKey, BoxError> {
        Ok(match self.method.family() {
            AlgorithmFamily::Hmac => DecodingKey::from_secret(pem)?,
            AlgorithmFamily::Rsa => DecodingKey::from_rsa_pem(pem)?,
            AlgorithmFamily::Ec => DecodingKey::from_ec_pem(pem)?,
            AlgorithmFamily::Ed => DecodingKey::from_ed_pem(pem)?,
        })
    }

    fn derive_public_key(&self, signing_key: &EncodingKey) -> Result<DecodingKey, BoxError> {
        let private = signing_key.as_bytes();
        Ok(match self.method.family() {
            AlgorithmFamily::Ec => {
                DecodingKey::from_ec_der(EcdsaKeyPair::from_pkcs8(self.curve(), private)?.public_key().as_ref())
            }
            AlgorithmFamily::Ed => {
                let pair = Ed25519KeyPair::from_pkcs8_maybe_unchecked(private)?;
                DecodingKey::from_ed_der(pair.public_key().as_ref())
            }
            AlgorithmFamily::Rsa | AlgorithmFamily::Hmac => {
                DecodingKey::from_rsa_der(RsaKeyPair::from_der(private)?.public_key().as_ref())
            }
        })
    }

    fn curve(&self) -> &'static EcdsaSigningAlgorithm {
        match self.method {
            Method::Es512 => &ECDSA_P521_SHA512_FIXED_SIGNING,
            Method::Library(Algorithm::ES384) => &ECDSA_P384_SHA384_FIXED_SIGNING,
            Method::Library(_) => &ECDSA_P256_SHA256_FIXED_SIGNING,
        }
    }
}

/// Returns `pem` if it contains a valid private key. This gives better errors than `jsonwebtoken`, for example for an
/// encrypted key.
fn check_private_key(pem: &[u8]) -> Result<&[u8], quorate_tls::InvalidPem> {
    quorate_tls::private_key(pem).map(|_| pem)
}

#[cfg(test)]
mod tests {
    use aws_lc_rs::encoding::{AsDer, EcPrivateKeyRfc5915Der};

    use super::*;

    fn option(key: &str, value: &str) -> (String, String) {
        (key.to_owned(), value.to_owned())
    }

    fn file(dir: &Path, name: &str, content: &str) -> String {
        let path = dir.join(name);
        std::fs::write(&path, content).unwrap();
        path.to_str().unwrap().to_owned()
    }

    fn pair(dir: &Path, name: &str, algorithm: &'static rcgen::SignatureAlgorithm) -> (String, String) {
        let pair = rcgen::KeyPair::generate_for(algorithm).unwrap();
        let private = file(dir, &format!("{name}.key"), &pair.serialize_pem());
        (private, file(dir, &format!("{name}.pub"), &pair.public_key_pem()))
    }

    #[test]
    fn token_round_trips_with_rsa_ecdsa_and_eddsa() {
        let dir = tempfile::tempdir().unwrap();
        let methods: [(&str, &'static rcgen::SignatureAlgorithm); 5] = [
            ("RS256", &rcgen::PKCS_RSA_SHA256),
            ("ES256", &rcgen::PKCS_ECDSA_P256_SHA256),
            ("ES384", &rcgen::PKCS_ECDSA_P384_SHA384),
            ("ES512", &rcgen::PKCS_ECDSA_P521_SHA512),
            ("EdDSA", &rcgen::PKCS_ED25519),
        ];
        for (method, algorithm) in methods {
            let (private, public) = pair(dir.path(), method, algorithm);
            let signer = Jwt::new(&[option("sign-method", method), option("priv-key", &private)]).unwrap();
            let verifier = Jwt::new(&[option("sign-method", method), option("pub-key", &public)]).unwrap();
            let token = signer.sign("alice", 7, None).unwrap();
            let expected = Some(Caller { name: "alice".to_owned(), revision: 7 });
            assert_eq!((signer.caller(&token), verifier.caller(&token)), (expected.clone(), expected), "{method}");
            assert_eq!(verifier.sign("alice", 7, None), None, "{method}");
        }
    }

    #[test]
    fn ec_key_in_openssl_format_is_accepted() {
        let pair = EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING).unwrap();
        let der: EcPrivateKeyRfc5915Der<'_> = pair.private_key().as_der().unwrap();
        let text = base64::prelude::BASE64_STANDARD.encode(der.as_ref());
        let dir = tempfile::tempdir().unwrap();
        let pem = format!("-----BEGIN EC PRIVATE KEY-----\n{text}\n-----END EC PRIVATE KEY-----\n");
        let path = file(dir.path(), "key", &pem);
        let jwt = Jwt::new(&[option("sign-method", "ES256"), option("priv-key", &path)]).unwrap();
        assert!(jwt.caller(&jwt.sign("alice", 7, None).unwrap()).is_some());
        let other = Jwt::new(&[option("sign-method", "ES384"), option("priv-key", &path)]).err().unwrap();
        assert!(other.to_string().contains("holds no key for ES384"), "{other}");
    }

    #[test]
    fn encrypted_key_error_mentions_passphrase() {
        let dir = tempfile::tempdir().unwrap();
        let pem = "-----BEGIN ENCRYPTED PRIVATE KEY-----\nAAAA\n-----END ENCRYPTED PRIVATE KEY-----\n";
        let path = file(dir.path(), "key", pem);
        for method in ["RS256", "ES256", "EdDSA"] {
            let error = Jwt::new(&[option("sign-method", method), option("priv-key", &path)]).err().unwrap();
            let reason = std::error::Error::source(&error).unwrap().to_string();
            assert!(reason.contains("encrypted with a passphrase"), "{method}: {reason}");
        }
    }

    #[test]
    fn wrongly_signed_and_malformed_tokens_are_rejected() {
        let dir = tempfile::tempdir().unwrap();
        let secret = |name: &str, content: &str, ttl: &str| {
            let path = file(dir.path(), name, content);
            Jwt::new(&[option("sign-method", "HS256"), option("priv-key", &path), option("ttl", ttl)]).unwrap()
        };
        let (ours, theirs) = (
            secret("a", "one secret of some length, thirty-two bytes", "5m"),
            secret("b", "another secret of some length, also long enough", "5m"),
        );
        let token = theirs.sign("root", 1, None).unwrap();
        assert_eq!(ours.caller(&token), None);
        let own = ours.sign("root", 1, None).unwrap();
        assert!(ours.caller(&own).is_some());
        let is_revoked = |id| ours.is_revoked(&ours.sign("root", 1, id).unwrap(), &AuthStore::default());
        assert!(is_revoked(Some("former".to_owned())) && !is_revoked(None));
        let (body, _) = own.rsplit_once('.').unwrap();
        for forged in
            [body, &format!("{body}."), "", "a.b.c", "eyJhbGciOiJub25lIn0.eyJ1c2VybmFtZSI6InJvb3QiLCJyZXZpc2lvbiI6MX0."]
        {
            assert_eq!(ours.caller(forged), None, "{forged}");
        }
    }

    /// Asserts the auth revision that a token with these claims resolves to. `None` means that the token is rejected.
    #[track_caller]
    fn check_claims(claims: &str, expected: Option<u64>) {
        let dir = tempfile::tempdir().unwrap();
        let path = file(dir.path(), "secret", "a secret of some length, thirty-two bytes");
        let jwt = Jwt::new(&[option("sign-method", "HS256"), option("priv-key", &path)]).unwrap();
        let now = now().as_secs();
        let claims = claims.replace("PAST", &(now - 100).to_string()).replace("FUTURE", &(now + 100).to_string());
        let claims: serde_json::Value = serde_json::from_str(&claims).unwrap();
        let token =
            jsonwebtoken::encode(&Header::new(Algorithm::HS256), &claims, jwt.signing_key.as_ref().unwrap()).unwrap();
        assert_eq!(jwt.caller(&token).map(|caller| caller.revision), expected, "{claims}");
    }

    #[test]
    fn third_party_tokens_are_validated_like_etcd() {
        check_claims(r#"{"username":"a","revision":3,"exp":FUTURE}"#, Some(3));
        check_claims(r#"{"username":"a","revision":3}"#, Some(3));
        check_claims(r#"{"username":"a","revision":3.5,"exp":FUTURE.5,"aud":"x","iss":"y"}"#, Some(3));
        check_claims(r#"{"username":"a","revision":3,"aud":["x","y"],"nbf":PAST}"#, Some(3));
        check_claims(r#"{"username":"a","revision":3,"exp":PAST}"#, None);
        check_claims(r#"{"username":"a","revision":3,"nbf":FUTURE}"#, None);
        check_claims(r#"{"username":"a"}"#, None);
        check_claims(r#"{"revision":3}"#, None);
    }

    #[test]
    fn exp_and_nbf_are_enforced_without_leeway() {
        let at = |now, exp, nbf| {
            let claims = Claims { username: "a".to_owned(), revision: 3.0, exp, nbf, quorate_password_id: None };
            claims.is_valid_at(Duration::from_secs_f64(now))
        };
        assert!(at(99.999, Some(100.0), None) && at(99.999, Some(100.9), None));
        assert!(!at(100.0, Some(100.0), None) && !at(100.0, Some(100.9), None));
        assert!(at(100.0, None, Some(100.0)) && !at(99.999, None, Some(100.0)));
    }

    #[test]
    fn non_positive_auth_revision_is_clamped_to_one() {
        check_claims(r#"{"username":"a","revision":0}"#, Some(1));
        check_claims(r#"{"username":"a","revision":-1}"#, Some(1));
    }

    #[test]
    fn invalid_jwt_options_give_specific_errors() {
        let dir = tempfile::tempdir().unwrap();
        let (private, _) = pair(dir.path(), "one", &rcgen::PKCS_ECDSA_P256_SHA256);
        let (_, public) = pair(dir.path(), "other", &rcgen::PKCS_ECDSA_P256_SHA256);
        let es = option("sign-method", "ES256");
        for (options, part) in [
            (vec![], "sign-method is missing"),
            (vec![option("sign-method", "XX1")], "\"XX1\" is not supported"),
            (vec![es.clone()], "a key is missing"),
            (vec![es.clone(), option("colour", "red")], "option \"colour\""),
            (vec![es.clone(), option("priv-key", "/nowhere")], "/nowhere cannot be read"),
            (vec![option("sign-method", "RS256"), option("priv-key", &private)], "holds no key for RS256"),
            (vec![es.clone(), option("ttl", "soon")], "invalid ttl \"soon\""),
            (vec![es, option("priv-key", &private), option("pub-key", &public)], "do not match"),
        ] {
            let error = Jwt::new(&options).err().map(|error| error.to_string()).unwrap_or_default();
            assert!(error.contains(part), "{error}");
        }
    }
}
