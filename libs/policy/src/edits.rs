//! Builds and checks edits.

use bytes::Bytes;

use crate::{Edit, Kind, Maximum, Rule};

/// Returns the edit that sets these maxima. `None` removes one.
pub fn edit(kind: Kind, subject: Bytes, values: impl IntoIterator<Item = (Maximum, Option<u64>)>) -> Edit {
    let mut edit = Edit { kind: kind.into(), subject, ..Edit::default() };
    for (maximum, value) in values {
        match value {
            Some(value) => edit.set.extend([(maximum.name().to_owned(), value)]),
            None => edit.unset.push(maximum.name().to_owned()),
        }
    }
    edit
}

/// Returns the edit that results in exactly this rule.
pub fn replacement(rule: Rule) -> Edit {
    let values = Maximum::all(rule.kind()).map(|maximum| (maximum, maximum.value_in(&rule)));
    edit(rule.kind(), rule.subject.clone(), values)
}

pub fn deletion(kind: Kind, subject: Bytes) -> Edit {
    Edit { kind: kind.into(), subject, delete: true, ..Edit::default() }
}

/// Rejects what [`crate::Policy::updated`] would ignore, or the store couldn't keep.
pub fn validate(edit: &Edit) -> Result<(), String> {
    let kind = Kind::try_from(edit.kind).map_err(|_| "this kind of rule needs a newer release of Quorate")?;
    let known: Vec<_> = Maximum::all(kind).map(Maximum::name).collect();
    if let Some(name) = edit.set.keys().chain(&edit.unset).find(|name| !known.contains(&name.as_str())) {
        return Err(format!("this rule has no maximum {:?}: use {}", format!("{name:.64}"), known.join(", ")));
    }
    if kind == Kind::Limit && std::str::from_utf8(&edit.subject).is_err() {
        return Err("the name of a user must be UTF-8".to_owned());
    }
    if kind == Kind::Limit && edit.set.values().any(|value| !(1..=u32::MAX.into()).contains(value)) {
        return Err(format!("a user's maximum must be from 1 to {}", u32::MAX));
    }
    Ok(())
}
