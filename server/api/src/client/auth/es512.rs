//! JSON Web Tokens with ES512 signatures, which the `jsonwebtoken` crate doesn't support.

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{ECDSA_P521_SHA512_FIXED, ECDSA_P521_SHA512_FIXED_SIGNING, EcdsaKeyPair, UnparsedPublicKey};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::{DecodingKey, EncodingKey};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
struct Header<'a> {
    alg: &'a str,
}

const HEADER: Header<'static> = Header { alg: "ES512" };

pub fn encode(claims: &impl Serialize, key: &EncodingKey) -> Option<String> {
    let pair = EcdsaKeyPair::from_pkcs8(&ECDSA_P521_SHA512_FIXED_SIGNING, key.as_bytes()).ok()?;
    let [header, claims] = [serde_json::to_vec(&HEADER).ok()?, serde_json::to_vec(claims).ok()?];
    let message = format!("{}.{}", URL_SAFE_NO_PAD.encode(header), URL_SAFE_NO_PAD.encode(claims));
    let signature = pair.sign(&SystemRandom::new(), message.as_bytes()).ok()?;
    Some(format!("{message}.{}", URL_SAFE_NO_PAD.encode(signature)))
}

/// Returns the claims of a token if it was signed with this key.
pub fn decode<T: DeserializeOwned>(token: &str, key: &DecodingKey) -> Option<T> {
    let (message, signature) = token.rsplit_once('.')?;
    let signature = URL_SAFE_NO_PAD.decode(signature).ok()?;
    let key = UnparsedPublicKey::new(&ECDSA_P521_SHA512_FIXED, key.try_get_as_bytes().ok()?);
    key.verify(message.as_bytes(), &signature).ok()?;
    let (header, claims) = message.split_once('.')?;
    let [header, claims] = [URL_SAFE_NO_PAD.decode(header).ok()?, URL_SAFE_NO_PAD.decode(claims).ok()?];
    let header: Header<'_> = serde_json::from_slice(&header).ok()?;
    (header.alg == HEADER.alg).then(|| serde_json::from_slice(&claims).ok())?
}
