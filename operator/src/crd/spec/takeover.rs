//! `spec.takeover`: the move from etcd's image to Quorate's.

use std::collections::BTreeMap;

use kube::KubeSchema;
use serde::{Deserialize, Serialize};

use crate::crd::cluster::REPOSITORY;
use crate::crd::label::{TAKEOVER_FINALIZE, TAKEOVER_FROM, TAKEOVER_REVERT_IMAGE};

/// The settings of a takeover.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[x_kube(validation = Rule::new("!has(self.revertImage) || !(self.revertImage == self.from || self.revertImage.startsWith(self.from + ':') || self.revertImage.startsWith(self.from + '@'))").message("takeover.revertImage must be an image of Quorate, but takeover.from says that it is etcd's"))]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Takeover {
    /// Repository of etcd's image, without tag or digest. Every other repository counts as Quorate's.
    #[schemars(regex(pattern = REPOSITORY), length(min = 1, max = 255))]
    pub from: String,

    /// Switches to Quorate's peer protocol as soon as all members serve with Quorate's image. This is irreversible:
    /// afterwards, the members can't return to etcd, and the field can't be unset.
    #[serde(default)]
    pub finalize: bool,

    /// The Quorate image that converts data back for etcd. Defaults to the operator's default image. Set it if the
    /// members run a newer one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^[A-Za-z0-9][-A-Za-z0-9_.:/@]*$"), length(min = 1, max = 512))]
    pub revert_image: Option<String>,
}

impl Takeover {
    pub(in crate::crd) fn from_annotations(annotations: &BTreeMap<String, String>) -> Option<Self> {
        Some(Self {
            from: annotations.get(TAKEOVER_FROM)?.clone(),
            finalize: annotations.get(TAKEOVER_FINALIZE).is_some_and(|value| value == "true"),
            revert_image: annotations.get(TAKEOVER_REVERT_IMAGE).cloned(),
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use crate::crd::v1alpha1::EtcdCluster;

    fn cluster(takeover: &Value, stage: &str) -> EtcdCluster {
        let condition = json!({"type": "Takeover", "status": "True", "reason": stage, "message": "",
            "lastTransitionTime": "2026-01-01T00:00:00Z"});
        let (spec, status) = (json!({"takeover": takeover}), json!({"conditions": [condition]}));
        serde_json::from_value(json!({"metadata": {"name": "a"}, "spec": spec, "status": status})).unwrap()
    }

    #[test]
    fn finalize_can_be_unset_only_until_takeover_is_finalized() {
        let requested = json!({"from": "etcd", "finalize": true});
        let update = |new: &Value, stage| cluster(new, stage).validate_cel_update(&cluster(&requested, stage));
        update(&json!({"from": "etcd"}), "ReadyToFinalize").unwrap();
        for unset in [json!({"from": "etcd"}), Value::Null] {
            let error = update(&unset, "Finalized").unwrap_err().to_string();
            assert!(error.contains("takeover.finalize can't be unset"), "{error}");
            // Annotations and restores finalize too, and must not block later updates.
            let mut single = cluster(&json!({"from": "etcd", "finalize": true}), "Finalized");
            single.spec.replicas = 1;
            cluster(&unset, "Finalized").validate_cel_update(&single).unwrap();
            cluster(&unset, "Finalized").validate_cel_update(&cluster(&unset, "Finalized")).unwrap();
        }
        update(&json!({"from": "mirror/etcd", "finalize": true}), "Finalized").unwrap();
    }

    #[test]
    fn single_member_of_spanning_cluster_cannot_unset_finalize() {
        let bootstrap = json!({"spanning": {"peerUrl": "http://a:2380", "clientUrl": "http://a:2379",
            "members": ["a"], "static": {"initialCluster": "a=http://a:2380,b=http://b:2380", "token": "t"}}});
        let [old, new] = [true, false].map(|finalize| {
            let mut site = cluster(&json!({"from": "etcd", "finalize": finalize}), "Finalized");
            site.spec.replicas = 1;
            site.spec.bootstrap = serde_json::from_value(bootstrap.clone()).unwrap();
            site
        });
        let error = new.validate_cel_update(&old).unwrap_err().to_string();
        assert!(error.contains("takeover.finalize can't be unset"), "{error}");
    }

    #[test]
    fn takeover_cannot_be_removed_while_etcd_could_get_unconverted_data() {
        for (stage, repository, is_valid) in [
            ("Etcd", "etcd", true),
            ("Mixed", "etcd", false),
            ("ReadyToFinalize", "quorate", false),
            ("Finalized", "etcd", false),
            ("Finalized", "quorate", true),
        ] {
            let mut new = cluster(&Value::Null, stage);
            new.spec.image.repository = Some(repository.to_owned());
            let result = new.validate_cel_update(&cluster(&json!({"from": "etcd"}), stage));
            assert_eq!(result.is_ok(), is_valid, "{stage}, {repository}: {result:?}");
        }
    }

    #[test]
    fn revert_image_from_etcds_repository_is_rejected() {
        for (image, is_valid) in [("a/b", false), ("a/b:v3", false), ("a/b@sha256:0", false), ("a/bc:v3", true)] {
            let result = cluster(&json!({"from": "a/b", "revertImage": image}), "Etcd").validate_cel();
            assert_eq!(result.is_ok(), is_valid, "{image}: {result:?}");
        }
    }
}
