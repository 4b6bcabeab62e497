//! Recognises the keys of kube-apiserver.

/// The default of kube-apiserver's `--etcd-prefix`, and OpenShift's values.
const ROOTS: [&str; 3] = ["/registry/", "/kubernetes.io/", "/openshift.io/"];

/// Returns kubectl's name for the resource that a key or prefix belongs to, such as `nodes` or
/// `certificates.cert-manager.io`. The prefix of a whole API group gives `*.cert-manager.io`.
pub fn kubernetes_resource(prefix: &[u8]) -> Option<String> {
    let path = ROOTS.iter().find_map(|root| prefix.strip_prefix(root.as_bytes()))?;
    let mut names = path.split_inclusive(|byte| *byte == b'/').map(name);
    let resource = match (names.next()??, names.next().flatten()) {
        ("minions", _) => "nodes",
        ("controllers", _) => "replicationcontrollers",
        ("ingress", _) => "ingresses",
        ("services", Some("specs")) => "services",
        ("services", Some("endpoints")) => "endpoints",
        ("services", _) => "services, endpoints",
        // kube-apiserver's own state, which isn't a resource.
        ("masterleases" | "peerserverleases" | "ranges", _) => return None,
        (group, resource) if group.contains('.') => return Some(format!("{}.{group}", resource.unwrap_or("*"))),
        (resource, _) => resource,
    };
    Some(resource.to_owned())
}

/// Returns a complete path segment without its slash, if a resource or a group can have that name.
fn name(segment: &[u8]) -> Option<&str> {
    let name = str::from_utf8(segment).ok()?.strip_suffix('/')?;
    let is_valid = name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.'));
    (is_valid && !name.is_empty()).then_some(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resources_have_kubectl_names() {
        for (prefix, resource) in [
            ("/registry/pods/", "pods"),
            ("/kubernetes.io/pods/default/web", "pods"),
            ("/registry/minions/a.example.com", "nodes"),
            ("/registry/services/specs/", "services"),
            ("/registry/services/endpoints/default/", "endpoints"),
            ("/registry/cert-manager.io/", "*.cert-manager.io"),
            ("/registry/cert-manager.io/orders/default/", "orders.cert-manager.io"),
        ] {
            assert_eq!(kubernetes_resource(prefix.as_bytes()).as_deref(), Some(resource));
        }
        for prefix in ["/app/pods/", "/registry/", "/registry/po", "/registry//", "/registry/ranges/", "/registry/\n/"]
        {
            assert_eq!(kubernetes_resource(prefix.as_bytes()), None, "{prefix:?}");
        }
    }
}
