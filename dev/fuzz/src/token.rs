//! Fuzz target for auth tokens.

use std::io::Write;
use std::sync::LazyLock;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::{Algorithm, EncodingKey, crypto};
use quorate_api::client::auth::jwt::Jwt;
use quorate_store::auth::Tokens;

use crate::Verdict;

const SECRET: &[u8] = b"what only the members know, 32 bytes";
/// The JWT header `{"alg":"HS256","typ":"JWT"}`, in base64url.
const HEADER: &str = "eyJhbGciOiJIUzI1NiIsInR5cCI6IkpXVCJ9";

static JWT: LazyLock<Jwt> = LazyLock::new(|| {
    let mut file = tempfile::NamedTempFile::new().expect("a file");
    file.write_all(SECRET).expect("a file that can be written");
    let path = file.path().to_string_lossy().into_owned();
    Jwt::new(&[("sign-method".to_owned(), "HS256".to_owned()), ("priv-key".to_owned(), path)]).expect("a good key")
});

/// Uses the input first as a token, which must be rejected for lack of a valid signature, and then as the claims of a
/// correctly signed JWT.
pub fn token(input: &[u8]) -> Verdict {
    let text = String::from_utf8_lossy(input);
    let _ = Tokens::index(&text);
    assert_eq!(JWT.caller(&text), None, "a token with a wrong signature was accepted");

    let message = format!("{HEADER}.{}", URL_SAFE_NO_PAD.encode(input));
    let key = EncodingKey::from_secret(SECRET).expect("a good key");
    let signature = crypto::sign(message.as_bytes(), &key, Algorithm::HS256).expect("a good key");
    let Some(caller) = JWT.caller(&format!("{message}.{signature}")) else { return Verdict::Rejected };
    assert!(caller.revision > 0, "revision 0 means a caller without authentication");
    Verdict::Accepted
}
