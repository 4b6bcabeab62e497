//! cert-manager Certificates. Their CRD exists only if cert-manager is installed.

use kube::api::{Api, ApiResource, DeleteParams, DynamicObject, ListParams, Patch, PatchParams};
use kube::core::GroupVersionKind;
use kube::{Client, ResourceExt};
use serde_json::json;

use super::contents::{self, CertKind};
use crate::crd::label;
use crate::crd::label::FIELD_MANAGER;
use crate::crd::tls::{IssuerRef, Mode};
use crate::crd::v1alpha1::EtcdCluster;
use crate::desired::member::{cluster_labels, owner};
use crate::kubernetes::is_owned_by;

fn api_resource() -> ApiResource {
    ApiResource::from_gvk(&GroupVersionKind::gvk("cert-manager.io", "v1", "Certificate"))
}

/// Returns the desired Certificates.
pub fn certificates(cluster: &EtcdCluster) -> Vec<DynamicObject> {
    let tls = &cluster.spec.tls;
    let kinds = contents::kinds(cluster).into_iter().filter(|(_, mode)| *mode == Mode::CertManager);
    kinds
        .filter_map(|(kind, _)| {
            let issuer = if kind == CertKind::Peer { &tls.peer.issuer_ref } else { &tls.client.issuer_ref };
            Some(certificate(cluster, kind, issuer.as_ref()?))
        })
        .collect()
}

fn certificate(cluster: &EtcdCluster, which: CertKind, issuer: &IssuerRef) -> DynamicObject {
    let (mut dns, mut addresses) = (Vec::new(), Vec::new());
    for name in contents::names(cluster, which) {
        if name.parse::<std::net::IpAddr>().is_ok() { addresses.push(name) } else { dns.push(name) }
    }
    let (common_name, usages) = match which {
        // With authentication, the common name is the user's name, and etcd's superuser is `root`.
        CertKind::Client => ("root".to_owned(), json!(["digital signature", "client auth"])),
        CertKind::Server => {
            (format!("{} server", cluster.name_any()), json!(["digital signature", "server auth", "client auth"]))
        }
        CertKind::Peer => {
            (format!("{} peer", cluster.name_any()), json!(["digital signature", "server auth", "client auth"]))
        }
    };
    let mut spec = json!({
        "secretName": contents::source(cluster, which),
        "commonName": common_name,
        "usages": usages,
        "privateKey": {"algorithm": "ECDSA", "size": 256, "rotationPolicy": "Always"},
        "issuerRef": {"name": issuer.name, "kind": issuer.kind, "group": issuer.group},
    });
    for (key, names) in [("dnsNames", dns), ("ipAddresses", addresses)] {
        if !names.is_empty() {
            spec[key] = json!(names);
        }
    }
    let mut object = DynamicObject::new(&contents::secret(cluster, which), &api_resource()).data(json!({"spec": spec}));
    object.metadata.namespace = cluster.namespace();
    object.metadata.labels = Some(cluster_labels(&cluster.name_any()));
    object.metadata.owner_references = Some(owner(cluster).into_iter().collect());
    object
}

/// Applies the desired Certificates and deletes obsolete ones. Returns false if the Certificate API is unavailable,
/// or a name is taken.
pub async fn apply(client: &Client, cluster: &EtcdCluster) -> kube::Result<bool> {
    let api: Api<DynamicObject> =
        Api::namespaced_with(client.clone(), &cluster.namespace().unwrap_or_default(), &api_resource());
    let wanted = certificates(cluster);
    let selector = ListParams::default().labels(&format!("{}={}", label::CLUSTER, cluster.name_any()));
    let existing = match api.list(&selector).await {
        Ok(existing) => existing.items,
        // A missing CRD yields a 404 without a reason. After a 403 there is nothing to delete: without RBAC
        // permissions, the operator can't have created a Certificate.
        Err(kube::Error::Api(status)) if status.code == 404 || (status.code == 403 && wanted.is_empty()) => {
            return Ok(false);
        }
        Err(error) => return Err(error),
    };
    for object in &wanted {
        let name = object.name_any();
        // `not_issued_reason` reports another's Certificate of this name.
        if existing.iter().all(|found| found.name_any() != name) && api.get_opt(&name).await?.is_some() {
            return Ok(false);
        }
        api.patch(&name, &PatchParams::apply(FIELD_MANAGER).force(), &Patch::Apply(object)).await?;
    }
    let is_ours = |found: &DynamicObject| is_owned_by(found, cluster.metadata.uid.as_deref());
    let is_desired = |found: &DynamicObject| wanted.iter().any(|object| object.name_any() == found.name_any());
    for obsolete in existing.iter().filter(|found| is_ours(found) && !is_desired(found)) {
        match api.delete(&obsolete.name_any(), &DeleteParams::default()).await {
            Ok(_) => {}
            Err(kube::Error::Api(status)) if status.is_not_found() => {}
            Err(error) => return Err(error),
        }
    }
    Ok(true)
}

pub async fn not_issued_reason(client: &Client, cluster: &EtcdCluster, which: CertKind) -> kube::Result<String> {
    let api: Api<DynamicObject> =
        Api::namespaced_with(client.clone(), &cluster.namespace().unwrap_or_default(), &api_resource());
    let name = contents::secret(cluster, which);
    let found = match api.get_opt(&name).await {
        Ok(Some(found)) => found,
        Ok(None) => return Ok(format!("there is no Certificate {name} yet")),
        Err(kube::Error::Api(status)) if status.code == 404 => {
            return Ok(
                "cert-manager is not installed: the CRD certificates.cert-manager.io is missing; install it, or \
                       choose another mode"
                    .to_owned(),
            );
        }
        Err(error) => return Err(error),
    };
    if found.labels().get(label::CLUSTER) != cluster.metadata.name.as_ref() {
        return Ok(format!(
            "Certificate {name} exists, but this EtcdCluster didn't create it and needs that name; choose another name \
             for one of them"
        ));
    }
    let conditions = found.data["status"]["conditions"].as_array();
    let ready = conditions.and_then(|conditions| conditions.iter().find(|condition| condition["type"] == "Ready"));
    let message = ready.and_then(|ready| ready["message"].as_str()).unwrap_or("its issuer has reported nothing yet");
    Ok(format!(
        "Certificate {name} is not issued: {message}; check that its issuer {} exists and is ready",
        found.data["spec"]["issuerRef"]["name"]
    ))
}
