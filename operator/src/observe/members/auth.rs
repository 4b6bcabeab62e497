//! Reads users, roles and permissions from the members, and passwords from Secrets.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;
use quorate_proto::authpb::permission::Type;

use crate::crd::auth::Access;
use crate::etcd_client::{Client, Error};

/// A key range as in etcd's API: `key` and the exclusive `range_end`. An empty end means a single key, and `\0` means
/// unbounded.
pub type KeyRange = (Vec<u8>, Vec<u8>);
pub type Permissions = BTreeMap<KeyRange, Access>;

#[derive(Clone, Debug, PartialEq)]
pub enum Password {
    None,
    /// A password and its source. Only the source is stored in the status, because a weak password could be guessed
    /// even from its digest.
    Given {
        text: Plaintext,
        source: String,
    },
    /// The password isn't available. The message says why.
    Missing(String),
}

impl Password {
    pub fn into_text(self) -> Option<Plaintext> {
        match self {
            Self::Given { text, .. } => Some(text),
            Self::None | Self::Missing(_) => None,
        }
    }
}

/// A password. `Debug` doesn't print it.
#[derive(Clone, PartialEq)]
pub struct Plaintext(pub String);

impl fmt::Debug for Plaintext {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("…")
    }
}

/// The roles and users that exist in etcd.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Accounts {
    pub is_enabled: bool,
    pub roles: BTreeMap<String, Permissions>,
    /// The roles of each user.
    pub users: BTreeMap<String, BTreeSet<String>>,
}

/// Reads all users, roles and permissions from one member.
pub async fn read_accounts(client: &Client, is_enabled: bool) -> Result<Accounts, Error> {
    let mut accounts = Accounts { is_enabled, ..Accounts::default() };
    for role in client.roles().await? {
        let mut permissions = Permissions::new();
        for permission in client.permissions(&role).await? {
            let access = match permission.perm_type() {
                Type::Read => Access::Read,
                Type::Write => Access::Write,
                Type::Readwrite => Access::ReadWrite,
            };
            permissions.insert((permission.key.to_vec(), permission.range_end.to_vec()), access);
        }
        accounts.roles.insert(role, permissions);
    }
    for user in client.users().await? {
        let roles = client.roles_of(&user).await?.into_iter().collect();
        accounts.users.insert(user, roles);
    }
    Ok(accounts)
}

/// Reads a password from a Secret. Removes a line break at the end, because text editors add one.
pub fn read_password(secrets: &[Secret], name: &str, key: &str) -> Password {
    let Some(secret) = secrets.iter().find(|secret| secret.name_any() == name) else {
        return Password::Missing(format!("there is no Secret {name}; create it with the key {key}"));
    };
    let Some(bytes) = secret.data.as_ref().and_then(|data| data.get(key)) else {
        return Password::Missing(format!("Secret {name} has no key {key}; put the password there"));
    };
    let Ok(text) = std::str::from_utf8(&bytes.0) else {
        return Password::Missing(format!("Secret {name}: {key} is not UTF-8; store the password as a UTF-8 string"));
    };
    let text = text.strip_suffix('\n').map_or(text, |text| text.strip_suffix('\r').unwrap_or(text));
    if text.is_empty() {
        return Password::Missing(format!("Secret {name}: {key} is empty; put the password there"));
    }
    let version = secret.resource_version().unwrap_or_default();
    let source = format!("{}/{version}/{key}", secret.uid().unwrap_or_default());
    Password::Given { text: Plaintext(text.to_owned()), source }
}
