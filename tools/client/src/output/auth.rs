//! Output formats for user, role and auth responses.

use prost::Message;
use quorate_format::prefix_end;
use quorate_proto::{
    authpb::{Permission, permission::Type},
    etcdserverpb::{
        AuthEnableResponse, AuthRoleGetResponse, AuthRoleListResponse, AuthStatusResponse, AuthUserGetResponse,
        AuthUserListResponse, ResponseHeader,
    },
};

use super::{Json, Object, OutputLines, Printable, Style, header};
use crate::go;

/// Role that has every permission, even if nothing is granted to it.
const ROOT: &str = "root";
const OPEN_END: &[u8] = b"\0";

/// The response to a change of users, roles or permissions. It contains only a header.
#[derive(Clone, Debug)]
pub struct AuthChange {
    /// Confirmation message for the simple format.
    pub done: String,
    pub header: Option<ResponseHeader>,
}

#[derive(Clone, Debug)]
pub struct User {
    pub name: String,
    pub response: AuthUserGetResponse,
}

#[derive(Clone, Debug)]
pub struct Role {
    pub name: String,
    pub response: AuthRoleGetResponse,
}

fn header_fields(header: Option<&ResponseHeader>, style: Style) -> OutputLines {
    header::fields(header, style.hex)
}

impl Printable for AuthChange {
    fn simple(&self, _style: Style) -> OutputLines {
        OutputLines::from_line(&self.done)
    }

    fn fields(&self, style: Style) -> Option<OutputLines> {
        Some(header_fields(self.header.as_ref(), style))
    }

    fn json(&self, _style: Style) -> Option<Json> {
        Some(header::object_with(self.header.as_ref()).into())
    }

    /// Encodes the response to any user, role or permission change. All these responses contain only a header and have
    /// the same wire format, so `AuthEnableResponse` is used for all of them.
    fn protobuf(&self) -> Option<Vec<u8>> {
        Some(AuthEnableResponse { header: self.header }.encode_to_vec())
    }
}

impl Printable for User {
    fn simple(&self, _style: Style) -> OutputLines {
        let mut out = OutputLines::from_line(format_args!("User: {}", self.name));
        let roles: String = self.response.roles.iter().map(|role| format!(" {role}")).collect();
        out.line(format_args!("Roles:{roles}"));
        out
    }

    fn json(&self, _style: Style) -> Option<Json> {
        let roles = self.response.roles.as_slice();
        Some(header::object_with(self.response.header.as_ref()).nonzero("roles", roles).into())
    }

    fn protobuf(&self) -> Option<Vec<u8>> {
        Some(self.response.encode_to_vec())
    }
}

impl Printable for AuthUserListResponse {
    fn simple(&self, _style: Style) -> OutputLines {
        names(&self.users)
    }

    fn json(&self, _style: Style) -> Option<Json> {
        Some(header::object_with(self.header.as_ref()).nonzero("users", self.users.as_slice()).into())
    }

    fn protobuf(&self) -> Option<Vec<u8>> {
        Some(self.encode_to_vec())
    }
}

impl Printable for AuthRoleListResponse {
    fn simple(&self, _style: Style) -> OutputLines {
        names(&self.roles)
    }

    fn fields(&self, style: Style) -> Option<OutputLines> {
        let mut out = header_fields(self.header.as_ref(), style);
        let roles: String = self.roles.iter().map(|role| format!(" {}", go::quote(role.as_bytes()))).collect();
        out.line(format_args!("\"Roles\" :{roles}"));
        Some(out)
    }

    fn json(&self, _style: Style) -> Option<Json> {
        Some(header::object_with(self.header.as_ref()).nonzero("roles", self.roles.as_slice()).into())
    }

    fn protobuf(&self) -> Option<Vec<u8>> {
        Some(self.encode_to_vec())
    }
}

fn names(names: &[String]) -> OutputLines {
    let mut out = OutputLines::new();
    names.iter().for_each(|name| out.line(name));
    out
}

impl Printable for Role {
    fn simple(&self, _style: Style) -> OutputLines {
        let mut out = OutputLines::from_line(format_args!("Role {}", self.name));
        let everything =
            Permission { perm_type: Type::Readwrite.into(), range_end: OPEN_END.into(), ..Default::default() };
        let permissions = match self.response.perm.as_slice() {
            [] if self.name == ROOT => &[everything],
            permissions => permissions,
        };
        for (title, other) in [("KV Read:", Type::Write), ("KV Write:", Type::Read)] {
            out.line(title);
            for permission in permissions.iter().filter(|permission| permission.perm_type() != other) {
                out.bytes_line(&keys_line(permission));
            }
        }
        out
    }

    fn fields(&self, style: Style) -> Option<OutputLines> {
        let mut out = header_fields(self.response.header.as_ref(), style);
        for permission in &self.response.perm {
            // etcdctl's output also has two spaces here.
            out.field("PermType", format_args!(" {}", permission.perm_type().as_str_name()));
            out.quoted_field("Key", &permission.key);
            out.quoted_field("RangeEnd", &permission.range_end);
        }
        Some(out)
    }

    fn json(&self, _style: Style) -> Option<Json> {
        let object = |permission: &Permission| {
            Object::new()
                .nonzero("permType", permission.perm_type)
                .nonzero("key", Json::bytes(&permission.key))
                .nonzero("range_end", Json::bytes(&permission.range_end))
        };
        let permissions: Vec<Object> = self.response.perm.iter().map(object).collect();
        Some(header::object_with(self.response.header.as_ref()).nonzero("perm", permissions).into())
    }

    fn protobuf(&self) -> Option<Vec<u8>> {
        Some(self.response.encode_to_vec())
    }
}

/// Returns the line for a permission's keys: a single key, or a range, with its prefix if there is one.
fn keys_line(permission: &Permission) -> Vec<u8> {
    let Permission { perm_type: _, key, range_end } = permission;
    if range_end.is_empty() {
        return [b"\t", key.as_ref()].concat();
    }
    let mut line = if range_end == OPEN_END {
        [b"\t[", key.as_ref(), b", <open ended>"].concat()
    } else {
        [b"\t[", key.as_ref(), b", ", range_end.as_ref(), b")"].concat()
    };
    if !key.is_empty() && prefix_end(key) == range_end {
        line.extend_from_slice(&[b" (prefix ", key.as_ref(), b")"].concat());
    }
    line
}

impl Printable for AuthStatusResponse {
    fn simple(&self, _style: Style) -> OutputLines {
        let mut out = OutputLines::from_line(format_args!("Authentication Status: {}", self.enabled));
        out.line(format_args!("AuthRevision: {}", self.auth_revision));
        out
    }

    fn json(&self, _style: Style) -> Option<Json> {
        let object = header::object_with(self.header.as_ref())
            .nonzero("enabled", self.enabled)
            .nonzero("authRevision", self.auth_revision);
        Some(object.into())
    }

    fn protobuf(&self) -> Option<Vec<u8>> {
        Some(self.encode_to_vec())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn permission(perm_type: Type, key: &'static [u8], range_end: &'static [u8]) -> Permission {
        Permission { perm_type: perm_type.into(), key: key.into(), range_end: range_end.into() }
    }

    fn render(name: &str, perm: Vec<Permission>) -> String {
        let role = Role { name: name.to_owned(), response: AuthRoleGetResponse { header: None, perm } };
        String::from_utf8(role.simple(Style::default()).into_bytes()).unwrap()
    }

    #[test]
    fn role_output_lists_keys_ranges_and_prefixes() {
        let perm = vec![
            permission(Type::Read, b"a", b""),
            permission(Type::Write, b"b", b"d"),
            permission(Type::Readwrite, b"e", b"f"),
            permission(Type::Read, b"g", b"\0"),
        ];
        assert_eq!(
            render("r", perm),
            "Role r\nKV Read:\n\ta\n\t[e, f) (prefix e)\n\t[g, <open ended>\nKV Write:\n\t[b, d)\n\t[e, f) (prefix e)\n"
        );
    }

    #[test]
    fn root_role_without_grants_is_shown_with_full_access() {
        let everything = "KV Read:\n\t[, <open ended>\nKV Write:\n\t[, <open ended>\n";
        assert_eq!(render("root", Vec::new()), format!("Role root\n{everything}"));
        assert_eq!(render("other", Vec::new()), "Role other\nKV Read:\nKV Write:\n");
    }
}
