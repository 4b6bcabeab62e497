//! The fields of Kubernetes' built-in objects, from a table that `dev/scripts/kubernetes-fields` writes.

use std::collections::BTreeMap;
use std::sync::LazyLock;

/// A line for each message: its name, then its fields as `number:name:type`.
const TABLE: &str = include_str!("kubernetes-fields.txt");

static MESSAGES: LazyLock<BTreeMap<&str, &str>> = LazyLock::new(|| {
    let lines = TABLE.lines().filter(|line| !line.starts_with('#'));
    lines.map(|line| line.split_once(' ').unwrap_or((line, ""))).collect()
});

/// A field of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Field {
    pub name: &'static str,
    pub form: Form,
    /// A letter for a simple type: `s` string, `y` bytes, `b` bool, `i` integer, `d` double. Otherwise the name of a
    /// message.
    pub kind: &'static str,
}

/// How often a field occurs in a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Form {
    Once,
    /// `*`: a list with an entry for each occurrence.
    List,
    /// `%`: a map with an entry for each occurrence, from a string to the type.
    Map,
    /// `!`: the fields of the message belong to the outer one.
    Inline,
}

/// Returns a field by the name of its message and its number.
pub(super) fn field(message: &str, number: u32) -> Option<Field> {
    let fields = MESSAGES.get(message)?.split(' ').filter_map(|field| field.split_once(':'));
    let (_, field) = fields.into_iter().find(|(known, _)| known.parse() == Ok(number))?;
    let (name, kind) = field.split_once(':')?;
    let marks = [('*', Form::List), ('%', Form::Map), ('!', Form::Inline)];
    let marked = marks.iter().find_map(|(mark, form)| Some((*form, kind.strip_prefix(*mark)?)));
    let (form, kind) = marked.unwrap_or((Form::Once, kind));
    Some(Field { name, form, kind })
}

/// Returns the message of a kind, such as `apps/v1.Deployment` for the API version `apps/v1`. Earlier versions and
/// former groups have the same fields.
pub(super) fn message(api_version: &str, kind: &str) -> Option<&'static str> {
    let (group, version) = api_version.split_once('/').unwrap_or(("core", api_version));
    let group = group.split('.').next().unwrap_or(group);
    let exact = format!("{group}/{version}.{kind}");
    if let Some((name, _)) = MESSAGES.get_key_value(exact.as_str()) {
        return Some(*name);
    }
    let is_kind = |name: &&&str| name.rsplit_once('.').is_some_and(|(_, known)| known == kind);
    let of_group = MESSAGES.keys().filter(is_kind).find(|name| name.split('/').next() == Some(group));
    of_group.or_else(|| MESSAGES.keys().find(is_kind)).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_have_the_names_of_kubectl() {
        let name = |message, number| field(message, number).unwrap();
        assert_eq!(name("core/v1.Pod", 2), Field { name: "spec", form: Form::Once, kind: "core/v1.PodSpec" });
        assert_eq!(name("core/v1.Volume", 2).form, Form::Inline);
        assert_eq!(name("core/v1.Secret", 2), Field { name: "data", form: Form::Map, kind: "y" });
        assert_eq!(name("core/v1.PodSpec", 2).form, Form::List);
        assert_eq!(field("core/v1.Pod", 99), None);
    }

    #[test]
    fn kinds_are_found_in_their_group_whatever_the_version() {
        assert_eq!(message("v1", "Pod"), Some("core/v1.Pod"));
        assert_eq!(message("rbac.authorization.k8s.io/v1", "Role"), Some("rbac/v1.Role"));
        assert_eq!(message("networking.k8s.io/v1beta1", "Ingress"), Some("networking/v1.Ingress"));
        assert_eq!(message("extensions/v1beta1", "Ingress"), Some("networking/v1.Ingress"));
        assert_eq!(message("example.com/v1", "Widget"), None);
    }
}
