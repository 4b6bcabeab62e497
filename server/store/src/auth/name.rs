//! User and role names that aren't UTF-8, which etcd 3.5 and 3.6 accept.
//!
//! Rows have a name's bytes, as in etcd. In memory and in responses, each invalid byte is [`ESCAPE`] and two hex digits.

use bytes::Bytes;
use prost::{DecodeError, Message};
use quorate_proto::authpb::{User, UserAddOptions};
use quorate_proto::served::etcdserverpb as pb;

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

/// Different bytes yield different names. So a valid name is escaped too, if it looks like an escaped one.
pub fn escape(name: &[u8]) -> String {
    match str::from_utf8(name) {
        Ok(valid) if !is_escaped(valid) => valid.to_owned(),
        _ => {
            let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{ESCAPE}{byte:02x}")).collect::<String>();
            let escaped_escape = hex(ESCAPE.to_string().as_bytes());
            let chunks = name.utf8_chunks();
            chunks.flat_map(|chunk| [chunk.valid().replace(ESCAPE, &escaped_escape), hex(chunk.invalid())]).collect()
        }
    }
}

/// Returns the bytes that [`escape`] turns into `name`.
pub fn unescape(name: &str) -> Bytes {
    original(name).unwrap_or_else(|| name.as_bytes().to_vec()).into()
}

/// Returns whether `name` stands for other bytes than its own.
pub fn is_escaped(name: &str) -> bool {
    original(name).is_some()
}

fn original(name: &str) -> Option<Vec<u8>> {
    let (valid, escaped) = name.split_once(ESCAPE)?;
    let mut bytes = valid.as_bytes().to_vec();
    for part in escaped.split(ESCAPE) {
        let (digits, valid) = part.split_at_checked(2)?;
        bytes.push(u8::from_str_radix(digits, 16).ok()?);
        bytes.extend(valid.as_bytes());
    }
    // The recursion is shallow: `bytes` has at most a third as many escapes.
    (escape(&bytes) == name).then_some(bytes)
}

/// Returns an escaped name of a request's caller, or of a user or role that it changes.
pub fn find_escaped(request: &pb::InternalRaftRequest) -> Option<&String> {
    let names = [
        request.header.as_ref().map(|header| &header.username),
        request.authenticate.as_ref().map(|login| &login.name),
        request.auth_user_add.as_ref().map(|add| &add.name),
        request.auth_user_delete.as_ref().map(|delete| &delete.name),
        request.auth_user_change_password.as_ref().map(|change| &change.name),
        request.auth_user_grant_role.as_ref().map(|grant| &grant.user),
        request.auth_user_grant_role.as_ref().map(|grant| &grant.role),
        request.auth_user_revoke_role.as_ref().map(|revoke| &revoke.name),
        request.auth_user_revoke_role.as_ref().map(|revoke| &revoke.role),
        request.auth_role_add.as_ref().map(|add| &add.name),
        request.auth_role_delete.as_ref().map(|delete| &delete.role),
        request.auth_role_grant_permission.as_ref().map(|grant| &grant.name),
        request.auth_role_revoke_permission.as_ref().map(|revoke| &revoke.role),
    ];
    names.into_iter().flatten().find(|name| is_escaped(name))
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
    fn name_that_looks_escaped_stays_distinct() {
        let mut names = vec![escape(b"\xfc")];
        for _ in 0..3 {
            let last = names.last().unwrap();
            let next = escape(last.as_bytes());
            assert_eq!(unescape(&next), last.as_bytes());
            assert!(!names.contains(&next));
            names.push(next);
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
        fn escaping_is_a_bijection(name in proptest::string::bytes_regex("(\u{fdd0}|fc|ef|b7|90|(?-u:.)){0,9}").unwrap()) {
            prop_assert_eq!(unescape(&escape(&name)), &name[..]);
            let text = String::from_utf8_lossy(&name);
            prop_assert_eq!(escape(&unescape(&text)), text);
        }
    }
}
