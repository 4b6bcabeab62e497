//! The etcd account and the Secret of an `EtcdUser`.

use std::collections::BTreeMap;

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;

use super::{name, owned_by};
use crate::crd::label;
use crate::crd::v1alpha1::{Authentication, EtcdUser};

/// Begins the names of the users and roles of EtcdUsers. The operator deletes any that has no resource, as after a
/// restore.
pub const ACCOUNT_PREFIX: &str = "etcduser/";
/// Keys of the Secret, beside `password` and those of a TLS Secret.
pub const ENDPOINTS: &str = "endpoints";
pub const USER_NAME: &str = "username";
/// X.509's limit for a common name.
const MAX_ACCOUNT_LEN: usize = 64;

/// Returns the name of the user and its role. No resource can choose it. A recreated resource gets another, as does
/// one that changes to a password, so the old certificate stays useless.
pub fn account(user: &EtcdUser) -> String {
    let suffix = if user.spec.authentication == Authentication::Password { "-password" } else { "" };
    let (namespace, end) = (user.namespace().unwrap_or_default(), name::short_uid(user) + suffix);
    let start = format!("{ACCOUNT_PREFIX}{namespace}/{}", user.name_any());
    format!("{}/{end}", name::shortened(&start, MAX_ACCOUNT_LEN - end.len() - 1))
}

pub fn secret(user: &EtcdUser, data: BTreeMap<&str, String>) -> Secret {
    let labels = BTreeMap::from([
        (label::MANAGED_BY.0.to_owned(), label::MANAGED_BY.1.to_owned()),
        (label::USER.to_owned(), name::shortened(&user.name_any(), name::MAX_LABEL_LEN)),
    ]);
    Secret {
        metadata: owned_by(user, user.secret_name(), labels),
        data: Some(data.into_iter().map(|(key, text)| (key.to_owned(), ByteString(text.into_bytes()))).collect()),
        ..Secret::default()
    }
}
