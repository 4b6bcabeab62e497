//! Names rules in the metrics, which anybody may read.
//!
//! A label is the rule's row in `etcdctl quota list` or `etcdctl limit list`. A hash of the prefix or user would survive
//! changes to other rules, but would confirm a guessed name.

use quorate_policy::{DEFAULT_USER, Kind, Policy, Refusal};

/// Returns the label of each of `prefixes`, or `None` for a quota that was just deleted.
pub fn of_quotas<'a>(policy: &Policy, prefixes: impl Iterator<Item = &'a [u8]>) -> Vec<Option<String>> {
    let all: Vec<&[u8]> = policy.rules(Kind::Quota).keys().map(|prefix| &prefix[..]).collect();
    prefixes.map(|prefix| Some(label(Kind::Quota, all.binary_search(&prefix).ok()?))).collect()
}

/// Returns `None` if the rule was just deleted.
pub fn of_refusal(policy: &Policy, Refusal { subject, maximum, .. }: &Refusal) -> Option<String> {
    let (kind, rules) = (maximum.kind(), policy.rules(maximum.kind()));
    let is_default = kind == Kind::Limit && rules.get(subject).is_none_or(|own| own[*maximum].is_none());
    let subject = if is_default { DEFAULT_USER } else { subject };
    Some(label(kind, rules.keys().position(|other| other == subject)?))
}

fn label(kind: Kind, position: usize) -> String {
    format!("{}-{}", if kind == Kind::Quota { "quota" } else { "limit" }, position + 1)
}

#[cfg(test)]
mod tests {
    use quorate_policy::{Edit, Maximum};

    use super::*;

    #[test]
    fn refusal_is_labelled_by_row_of_rule_that_has_the_maximum() {
        let limit = |user: &'static str, maximum: Maximum| Edit {
            kind: Kind::Limit.into(),
            subject: user.into(),
            set: [(maximum.name().to_owned(), 1)].into(),
            ..Edit::default()
        };
        let policy = Policy::default().updated(&[], &[limit("bob", Maximum::Reads), limit("", Maximum::Writes)]);
        let label = |user, maximum| of_refusal(&policy, &Refusal::for_user(user, maximum, 1)).unwrap();
        assert_eq!(label("bob", Maximum::Reads), "limit-2");
        assert_eq!([label("bob", Maximum::Writes), label("ann", Maximum::Writes)], ["limit-1"; 2]);
    }
}
