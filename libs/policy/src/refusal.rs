//! The rule that has refused a request.

use std::fmt;

use bytes::Bytes;

use crate::{Kind, Maximum};

/// Clients reject long metadata.
const MAX_SUBJECT_BYTES: usize = 256;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refusal {
    /// The quota's prefix, or the user. A user's maximum may come from the default limit.
    pub subject: Bytes,
    pub maximum: Maximum,
    pub value: u64,
    /// The usage that the request would result in.
    pub needed: u64,
}

impl Refusal {
    pub fn for_user(user: &str, maximum: Maximum, value: u64) -> Self {
        Self { subject: Bytes::copy_from_slice(user.as_bytes()), maximum, value, needed: value + 1 }
    }
}

/// The text is printable ASCII.
impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { subject, maximum, value, .. } = self;
        let (shown, rest) = subject.split_at(subject.len().min(MAX_SUBJECT_BYTES));
        let (shown, more, name) = (shown.escape_ascii(), if rest.is_empty() { "" } else { "..." }, maximum.name());
        let rule = if maximum.kind() == Kind::Quota { "quota" } else { "limit" };
        write!(f, "the {rule} for \"{shown}{more}\" has {name} {value}; see `etcdctl {rule} list`")
    }
}
