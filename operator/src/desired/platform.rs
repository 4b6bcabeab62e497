//! Operator-wide pod settings: OpenShift UIDs, pull secrets, HTTP proxies and registry mirrors.

use std::collections::BTreeMap;

use clap::ValueEnum;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{EnvVar, LocalObjectReference, Pod, PodSecurityContext, PodSpec};

use super::backup::worker;
use super::pod::{restricted, variable};

/// Prefix of the images' names in a release's archives. Nothing is published there, and someone else may own it.
const ARCHIVE_PREFIX: &str = "ghcr.io/quorate/";
/// Hosts that always bypass the proxy: in-cluster Services and cloud metadata endpoints.
const DEFAULT_NO_PROXY: &str = ".svc,.cluster.local,169.254.0.0/16,fd00:ec2::/32,metadata.google.internal";

/// Setting of [`Platform::assigns_ids`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum AssignsIds {
    /// True on OpenShift.
    Auto,
    True,
    False,
}

impl AssignsIds {
    /// Returns the configured value, or `None` if it must be autodetected.
    pub fn explicit(self) -> Option<bool> {
        match self {
            Self::Auto => None,
            Self::True => Some(true),
            Self::False => Some(false),
        }
    }
}

/// Settings for all pods that the operator creates. Changing them restarts no member.
#[derive(Clone, Debug, Default)]
pub struct Platform {
    /// Whether the platform assigns UIDs and GIDs per namespace and rejects others, as OpenShift does. `None` until
    /// detected.
    pub assigns_ids: Option<bool>,
    /// Default image pull secrets, for pods whose spec has none.
    pub pull_secrets: Vec<String>,
    /// Proxy variables for backup containers, from [`proxy`].
    pub proxy: Vec<EnvVar>,
    /// Default labels of the members' PodMonitors. With `None`, a cluster gets one only if its spec asks for it.
    pub pod_monitor_labels: Option<BTreeMap<String, String>>,
}

/// Returns `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY`, or nothing if no proxy is set.
pub fn proxy(https: Option<String>, http: Option<String>, exceptions: Option<String>) -> Vec<EnvVar> {
    let is_given = |text: &String| !text.is_empty();
    let proxies = [("HTTPS_PROXY", https.filter(is_given)), ("HTTP_PROXY", http.filter(is_given))];
    let mut variables: Vec<EnvVar> = proxies.into_iter().filter_map(|(name, url)| Some(variable(name, url?))).collect();
    if !variables.is_empty() {
        let exceptions = exceptions.filter(is_given).into_iter().chain([DEFAULT_NO_PROXY.to_owned()]);
        variables.push(variable("NO_PROXY", exceptions.collect::<Vec<_>>().join(",")));
    }
    variables
}

/// An object that contains a pod spec.
pub trait HasPod {
    fn pod(&mut self) -> Option<&mut PodSpec>;
}

impl HasPod for Pod {
    fn pod(&mut self) -> Option<&mut PodSpec> {
        self.spec.as_mut()
    }
}

impl HasPod for Job {
    fn pod(&mut self) -> Option<&mut PodSpec> {
        self.spec.as_mut()?.template.spec.as_mut()
    }
}

impl HasPod for Deployment {
    fn pod(&mut self) -> Option<&mut PodSpec> {
        self.spec.as_mut()?.template.spec.as_mut()
    }
}

impl Platform {
    /// Applies these settings to a pod, without overriding the user's. An image that has its name from a release's
    /// archive is never pulled.
    pub fn apply<T: HasPod>(&self, mut object: T) -> T {
        let Some(spec) = object.pod() else { return object };
        let own = restricted();
        if self.assigns_ids == Some(true) && spec.security_context.as_ref() == Some(&own) {
            spec.security_context =
                Some(PodSecurityContext { run_as_user: None, run_as_group: None, fs_group: None, ..own });
        }
        if !self.pull_secrets.is_empty() && spec.image_pull_secrets.as_ref().is_none_or(Vec::is_empty) {
            let names = self.pull_secrets.iter().cloned();
            spec.image_pull_secrets = Some(names.map(|name| LocalObjectReference { name }).collect());
        }
        for container in spec.containers.iter_mut().chain(spec.init_containers.iter_mut().flatten()) {
            if container.image.as_ref().is_some_and(|image| image.starts_with(ARCHIVE_PREFIX)) {
                container.image_pull_policy = Some("Never".to_owned());
            }
            if container.name != worker::CONTAINER || self.proxy.is_empty() {
                continue;
            }
            let given = container.env.get_or_insert_default();
            let is_missing = |own: &&EnvVar| given.iter().all(|given| given.name != own.name);
            let missing: Vec<EnvVar> = self.proxy.iter().filter(is_missing).cloned().collect();
            given.extend(missing);
        }
        object
    }
}

/// Returns the `given` image, or else this release of `name` in `registry`, or `None` if both are missing. `registry`
/// also replaces the host `ghcr.io` of a given image.
pub fn default_image(given: Option<String>, name: &str, registry: Option<&str>) -> Option<String> {
    let Some(registry) = registry.filter(|registry| !registry.is_empty()) else { return given };
    let image = given.unwrap_or_else(|| format!("{ARCHIVE_PREFIX}{name}:v{}", env!("CARGO_PKG_VERSION")));
    Some(image.strip_prefix("ghcr.io/").map(|path| format!("{registry}/{path}")).unwrap_or(image))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn default_pull_secrets_apply_only_to_pods_without_any() {
        let platform = Platform { pull_secrets: vec!["all".to_owned()], ..Platform::default() };
        let names = |given: serde_json::Value| {
            let pod: Pod =
                serde_json::from_value(json!({"spec": {"containers": [], "imagePullSecrets": given}})).unwrap();
            let secrets = platform.apply(pod).spec.unwrap().image_pull_secrets.unwrap();
            secrets.into_iter().map(|secret| secret.name).collect::<Vec<_>>()
        };
        assert_eq!(names(json!(null)), ["all"]);
        assert_eq!(names(json!([])), ["all"]);
        assert_eq!(names(json!([{"name": "own"}])), ["own"]);
    }

    #[test]
    fn proxy_env_goes_only_to_backup_containers_and_never_overrides() {
        let url = "http://proxy.test:3128".to_owned();
        let platform = Platform { proxy: proxy(Some(url.clone()), Some(String::new()), None), ..Platform::default() };
        let pod = json!({"spec": {"containers": [{"name": "etcd"}], "initContainers": [
            {"name": worker::CONTAINER, "env": [{"name": "NO_PROXY", "value": "s3.test"}]}]}});
        let spec = json!(platform.apply(serde_json::from_value::<Pod>(pod).unwrap()).spec);
        assert_eq!(spec["containers"][0]["env"], json!(null));
        let variables = json!([{"name": "NO_PROXY", "value": "s3.test"}, {"name": "HTTPS_PROXY", "value": url}]);
        assert_eq!(spec["initContainers"][0]["env"], variables);
    }

    #[test]
    fn no_proxy_includes_cluster_services_and_cloud_metadata() {
        let exceptions = |given: Option<&str>| {
            let variables = proxy(Some("http://p.test".to_owned()), None, given.map(str::to_owned));
            variables.last().unwrap().value.clone().unwrap()
        };
        assert_eq!(exceptions(None), DEFAULT_NO_PROXY);
        assert_eq!(exceptions(Some("s3.test")), format!("s3.test,{DEFAULT_NO_PROXY}"));
        assert!(proxy(None, Some(String::new()), Some("s3.test".to_owned())).is_empty());
    }

    #[test]
    fn registry_applies_only_to_images_from_ghcr() {
        for (image, found) in [
            ("ghcr.io/quorate/quorate:v1", "r.test:5000/copies/quorate/quorate:v1"),
            ("quay.io/coreos/etcd:v3.6.1", "quay.io/coreos/etcd:v3.6.1"),
        ] {
            assert_eq!(default_image(Some(image.to_owned()), "", Some("r.test:5000/copies")).unwrap(), found);
            assert_eq!(default_image(Some(image.to_owned()), "", None).unwrap(), image);
        }
    }

    #[test]
    fn default_image_needs_registry() {
        assert!(default_image(None, "quorate", Some("r.test")).unwrap().starts_with("r.test/quorate/quorate:v"));
        assert_eq!(default_image(None, "quorate", None), None);
        assert_eq!(default_image(None, "quorate", Some("")), None);
    }

    #[test]
    fn image_with_name_from_archive_is_never_pulled() {
        let container = |image: &str| json!({"name": "a", "image": image, "imagePullPolicy": "Always"});
        let pod = json!({"spec": {"containers": [container("ghcr.io/team/quorate:v1")],
            "initContainers": [container("ghcr.io/quorate/quorate:v1")]}});
        let spec = json!(Platform::default().apply(serde_json::from_value::<Pod>(pod).unwrap()).spec);
        assert_eq!(spec["containers"][0]["imagePullPolicy"], "Always");
        assert_eq!(spec["initContainers"][0]["imagePullPolicy"], "Never");
    }
}
