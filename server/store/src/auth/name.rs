//! User and role names that aren't UTF-8, which etcd 3.5 and 3.6 accept.
//!
//! Rows have a name's bytes, as in etcd. In memory and in responses, each invalid byte is [`ESCAPE`] and two hex digits.

use bytes::Bytes;
use prost::{DecodeError, Message};
use quorate_proto::authpb::{User, UserAddOptions};

/// A noncharacter, which Unicode reserves for a program's internal use.
const ESCAPE: char = '\u{fdd0}';

/// [`User`] as stored. Its role names may have any bytes.
#[derive(Message)]
struct UserRow {
    #[prost(bytes = "bytes", tag = "1")]
    name: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    password: Bytes,
    #[prost(bytes = "bytes", repeated, tag = "3")]
    roles: Vec<Bytes>,
    #[prost(message, optional, tag = "4")]
    options: Option<UserAddOptions>,
}

pub fn escape(name: &[u8]) -> String {
    let mut escaped = String::with_capacity(name.len());
    for chunk in name.utf8_chunks() {
        escaped.push_str(chunk.valid());
        escaped.extend(chunk.invalid().iter().map(|byte| format!("{ESCAPE}{byte:02x}")));
    }
    escaped
}

/// Returns the bytes that [`escape`] turns into `name`.
pub fn unescape(name: &str) -> Bytes {
    invalid_bytes(name).unwrap_or_else(|| name.as_bytes().to_vec()).into()
}

/// Returns whether `name` stands for bytes that aren't UTF-8.
pub fn is_escaped(name: &str) -> bool {
    invalid_bytes(name).is_some()
}

fn invalid_bytes(name: &str) -> Option<Vec<u8>> {
    let (valid, escaped) = name.split_once(ESCAPE)?;
    let mut bytes = valid.as_bytes().to_vec();
    for part in escaped.split(ESCAPE) {
        let (digits, valid) = part.split_at_checked(2)?;
        bytes.push(u8::from_str_radix(digits, 16).ok()?);
        bytes.extend(valid.as_bytes());
    }
    (escape(&bytes) == name).then_some(bytes)
}

/// Decodes a user's row. Its roles are sorted by their escaped names, which binary searches rely on.
pub fn decode_user(row: &[u8]) -> Result<User, DecodeError> {
    let UserRow { name, password, roles, options } = UserRow::decode(row)?;
    let mut roles: Vec<_> = roles.iter().map(|role| escape(role)).collect();
    roles.sort();
    Ok(User { name, password, roles, options })
}

/// Encodes a user's row. Its roles are sorted by their bytes, which etcd relies on.
pub(crate) fn encode_user(user: &User) -> Bytes {
    let User { name, password, roles, options } = user;
    let mut roles: Vec<_> = roles.iter().map(|role| unescape(role)).collect();
    roles.sort();
    UserRow { name: name.clone(), password: password.clone(), roles, options: *options }.encode_to_vec().into()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn only_invalid_bytes_are_escaped() {
        assert_eq!(escape(b"m\xfcller"), "m\u{fdd0}fcller");
        // No bytes are escaped like the last four.
        for name in ["", "müller", "\u{fdd0}", "\u{fdd0}41", "\u{fdd0}FC", "\u{fdd0}c3\u{fdd0}bc"] {
            assert_eq!(escape(name.as_bytes()), name);
            assert_eq!((unescape(name), is_escaped(name)), (name.as_bytes().to_vec().into(), false));
        }
    }

    #[test]
    fn user_row_has_etcds_bytes_and_order() {
        let options = Some(UserAddOptions { no_password: true });
        let user = User { name: "a".into(), password: "b".into(), roles: vec!["c".into(), "d".into()], options };
        assert_eq!(encode_user(&user), user.encode_to_vec());

        let user = User { roles: vec![escape(b"\xfc"), "😀".into()], ..User::default() };
        assert_eq!(encode_user(&user), b"\x1a\x04\xf0\x9f\x98\x80\x1a\x01\xfc"[..]);
        assert_eq!(decode_user(&encode_user(&user)).unwrap(), user);
    }

    proptest! {
        #[test]
        fn any_bytes_survive_escaping(name: Vec<u8>) {
            prop_assert_eq!(is_escaped(&escape(&name)), str::from_utf8(&name).is_err());
            prop_assert_eq!(unescape(&escape(&name)), name);
        }
    }
}
