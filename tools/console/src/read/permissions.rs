//! Evaluates a user's RBAC permissions on keys. Adjacent ranges are merged, as in etcd.

use quorate_client::key_range::KeyRange;
use quorate_proto::authpb::Permission;
use quorate_proto::authpb::permission::Type;

/// The role that may do everything.
pub(crate) const ROOT: &str = "root";
pub(crate) const PERMISSION_DENIED: &str = "etcdserver: permission denied";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Operation {
    Read,
    Write,
}

/// A permission, and the role that has it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Grant {
    pub role: String,
    range: KeyRange,
    reads: bool,
    writes: bool,
}

impl Grant {
    pub(crate) fn new(role: &str, permission: &Permission) -> Self {
        let Permission { key, range_end, .. } = permission.clone();
        // An empty key, which old releases of etcd accepted, grants nothing.
        let kind = (!key.is_empty()).then(|| permission.perm_type());
        Self {
            role: role.to_owned(),
            range: KeyRange { key, range_end },
            reads: matches!(kind, Some(Type::Read | Type::Readwrite)),
            writes: matches!(kind, Some(Type::Write | Type::Readwrite)),
        }
    }

    fn allows(&self, operation: Operation) -> bool {
        match operation {
            Operation::Read => self.reads,
            Operation::Write => self.writes,
        }
    }
}

/// A user's effective permissions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Permissions {
    /// The user has the role `root`, or there is no authentication.
    Unrestricted,
    Granted(Vec<Grant>),
    /// The permissions couldn't be read. The console offers everything, and the cluster enforces them.
    Unknown,
}

impl Permissions {
    /// Returns whether the user may read or write all keys of the range, as far as the console knows.
    pub(crate) fn allow(&self, operation: Operation, range: &KeyRange) -> bool {
        match self {
            Self::Unrestricted | Self::Unknown => true,
            Self::Granted(grants) => covering(grants, operation, range).is_some(),
        }
    }

    /// Returns the ranges that the user may read. Empty if access is unrestricted or unknown.
    pub(crate) fn readable(&self) -> Vec<KeyRange> {
        let Self::Granted(grants) = self else { return Vec::new() };
        let mut ranges: Vec<KeyRange> =
            grants.iter().filter(|grant| grant.reads).map(|grant| grant.range.clone()).collect();
        ranges.sort_unstable();
        ranges.dedup();
        ranges
    }

    /// Replaces the permissions with `later`, unless that is `Unknown`.
    pub(crate) fn update(&mut self, later: Self) {
        if later != Self::Unknown {
            *self = later;
        }
    }

    /// Returns whether the user may write some keys.
    pub(crate) fn allow_some_writes(&self) -> bool {
        match self {
            Self::Unrestricted | Self::Unknown => true,
            Self::Granted(grants) => grants.iter().any(|grant| grant.writes),
        }
    }

    /// Returns whether the user may run maintenance actions, such as compaction or leadership transfer.
    pub(crate) fn allow_management(&self) -> bool {
        !matches!(self, Self::Granted(_))
    }
}

/// Returns the grants that together cover the range, or `None` if some of its keys aren't covered.
pub(crate) fn covering<'a>(grants: &'a [Grant], operation: Operation, range: &KeyRange) -> Option<Vec<&'a Grant>> {
    let mut used = Vec::new();
    let (mut next, end) = (range.key.clone(), range.end());
    loop {
        let has_next =
            |grant: &&Grant| grant.allows(operation) && grant.range.includes(&KeyRange::single(next.clone()));
        // Pick the grant that extends furthest. An end of `None` is unbounded.
        let best = grants.iter().filter(has_next).max_by_key(|grant| {
            let end = grant.range.end();
            (end.is_none(), end)
        })?;
        used.push(best);
        match (best.range.end(), &end) {
            (None, _) => return Some(used),
            (Some(reached), Some(end)) if reached >= *end => return Some(used),
            (Some(reached), _) => next = reached,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn grant(kind: Type, key: &'static str, range_end: &'static str) -> Grant {
        Grant::new("r", &Permission { perm_type: kind.into(), key: key.into(), range_end: range_end.into() })
    }

    #[test]
    fn adjacent_grants_together_cover_range() {
        let permissions = Permissions::Granted(vec![
            grant(Type::Readwrite, "/a/", "/a0"),
            grant(Type::Read, "/b", ""),
            grant(Type::Write, "x", "\0"),
            grant(Type::Read, "m", "p"),
            grant(Type::Read, "p", "r"),
        ]);
        let key = |key: &'static str| KeyRange::single(key.into());
        let prefix = |prefix: &'static str| KeyRange::with_prefix(prefix.into());
        let from_n = |end: &'static str| KeyRange { key: "n".into(), range_end: end.into() };
        for (operation, range, allowed) in [
            (Operation::Read, key("/a/1"), true),
            (Operation::Write, prefix("/a/"), true),
            (Operation::Write, prefix("/a"), false),
            (Operation::Read, key("/b"), true),
            (Operation::Read, key("/b1"), false),
            (Operation::Write, key("/b"), false),
            (Operation::Write, prefix("z"), true),
            (Operation::Read, key("z"), false),
            (Operation::Read, from_n("q"), true),
            (Operation::Read, from_n("s"), false),
            (Operation::Read, prefix(""), false),
        ] {
            assert_eq!(permissions.allow(operation, &range), allowed, "{operation:?} {range:?}");
        }
        assert!(permissions.allow_some_writes() && !permissions.allow_management());
        assert!(
            !Permissions::Granted(vec![grant(Type::Read, "\0", "\0"), grant(Type::Write, "", "\0")])
                .allow_some_writes()
        );
        let firsts: Vec<_> = permissions.readable().into_iter().map(|range| range.key).collect();
        assert_eq!(firsts, ["/a/", "/b", "m", "p"]);
    }

    #[test]
    fn grant_for_all_keys_covers_any_range() {
        let permissions = Permissions::Granted(vec![grant(Type::Read, "\0", "\0")]);
        assert!(permissions.allow(Operation::Read, &KeyRange::with_prefix("".into())));
        assert!(permissions.allow(Operation::Read, &KeyRange::single("a".into())));
    }

    #[test]
    fn failed_refresh_keeps_known_permissions() {
        let mut permissions = Permissions::Granted(Vec::new());
        permissions.update(Permissions::Unknown);
        assert!(!permissions.allow_some_writes());
        permissions.update(Permissions::Unrestricted);
        assert_eq!(permissions, Permissions::Unrestricted);
    }
}
