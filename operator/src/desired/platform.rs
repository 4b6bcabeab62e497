//! Adapts the pods of all clusters to the place where they run.

use clap::ValueEnum;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{EnvVar, LocalObjectReference, Pod, PodSecurityContext, PodSpec};

use super::backup::worker;
use super::pod::{restricted, variable};

/// Registry of the images that no setting names.
const REGISTRY: &str = "ghcr.io/";
/// Addresses that no proxy can reach for a pod: the Services of its Kubernetes, and the services that give it an identity of its cloud.
const DIRECT: &str = ".svc,.cluster.local,169.254.0.0/16,fd00:ec2::/32,metadata.google.internal";

/// Setting of [`Platform::assigns_ids`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum AssignsIds {
    /// True on OpenShift.
    Auto,
    True,
    False,
}

impl AssignsIds {
    /// Returns `None` if the operator has to find out.
    pub fn given(self) -> Option<bool> {
        match self {
            Self::Auto => None,
            Self::True => Some(true),
            Self::False => Some(false),
        }
    }
}

/// Settings of the operator for all pods that it makes. A change restarts no member.
#[derive(Clone, Debug, Default)]
pub struct Platform {
    /// Whether the platform chooses the user and group ids of all pods in a namespace, as OpenShift does. It refuses pods with other ids.
    /// `None` until the operator has found that out.
    pub assigns_ids: Option<bool>,
    /// Names of the Secrets for pulling images, for pods whose resource names no such Secret.
    pub pull_secrets: Vec<String>,
    /// Variables of the containers that use a store. [`proxy`] returns them.
    pub proxy: Vec<EnvVar>,
}

/// Returns the variables by which programs find their proxies: for `https://`, for `http://`, and the hosts that need no proxy.
pub fn proxy(https: Option<String>, http: Option<String>, exceptions: Option<String>) -> Vec<EnvVar> {
    let is_given = |text: &String| !text.is_empty();
    let proxies = [("HTTPS_PROXY", https.filter(is_given)), ("HTTP_PROXY", http.filter(is_given))];
    let mut variables: Vec<EnvVar> = proxies.into_iter().filter_map(|(name, url)| Some(variable(name, url?))).collect();
    if !variables.is_empty() {
        let exceptions = exceptions.filter(is_given).into_iter().chain([DIRECT.to_owned()]);
        variables.push(variable("NO_PROXY", exceptions.collect::<Vec<_>>().join(",")));
    }
    variables
}

/// An object that contains the description of a pod.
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
    /// Adapts a pod. What its resource says stays as it is.
    pub fn fit<T: HasPod>(&self, mut object: T) -> T {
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
        let containers = spec.containers.iter_mut().chain(spec.init_containers.iter_mut().flatten());
        for container in containers.filter(|container| container.name == worker::CONTAINER && !self.proxy.is_empty()) {
            let given = container.env.get_or_insert_default();
            let is_missing = |own: &&EnvVar| given.iter().all(|given| given.name != own.name);
            let missing: Vec<EnvVar> = self.proxy.iter().filter(is_missing).cloned().collect();
            given.extend(missing);
        }
        object
    }
}

/// Returns the name of an image in the registry that has copies of all images.
pub fn mirrored(image: String, mirror: Option<&str>) -> String {
    match (mirror, image.strip_prefix(REGISTRY)) {
        (Some(mirror), Some(rest)) => format!("{mirror}/{rest}"),
        _ => image,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn pods_that_name_no_pull_secrets_get_those_of_the_operator() {
        let platform = Platform { pull_secrets: vec!["all".to_owned()], ..Platform::default() };
        let names = |given: serde_json::Value| {
            let pod: Pod =
                serde_json::from_value(json!({"spec": {"containers": [], "imagePullSecrets": given}})).unwrap();
            let secrets = platform.fit(pod).spec.unwrap().image_pull_secrets.unwrap();
            secrets.into_iter().map(|secret| secret.name).collect::<Vec<_>>()
        };
        assert_eq!(names(json!(null)), ["all"]);
        assert_eq!(names(json!([])), ["all"]);
        assert_eq!(names(json!([{"name": "own"}])), ["own"]);
    }

    #[test]
    fn only_containers_that_use_a_store_get_the_proxy_and_their_own_settings_come_first() {
        let url = "http://proxy.test:3128".to_owned();
        let platform = Platform { proxy: proxy(Some(url.clone()), Some(String::new()), None), ..Platform::default() };
        let pod = json!({"spec": {"containers": [{"name": "etcd"}], "initContainers": [
            {"name": worker::CONTAINER, "env": [{"name": "NO_PROXY", "value": "s3.test"}]}]}});
        let spec = json!(platform.fit(serde_json::from_value::<Pod>(pod).unwrap()).spec);
        assert_eq!(spec["containers"][0]["env"], json!(null));
        let variables = json!([{"name": "NO_PROXY", "value": "s3.test"}, {"name": "HTTPS_PROXY", "value": url}]);
        assert_eq!(spec["initContainers"][0]["env"], variables);
    }

    #[test]
    fn services_of_kubernetes_and_of_the_cloud_are_reached_without_a_proxy() {
        let exceptions = |given: Option<&str>| {
            let variables = proxy(Some("http://p.test".to_owned()), None, given.map(str::to_owned));
            variables.last().unwrap().value.clone().unwrap()
        };
        assert_eq!(exceptions(None), DIRECT);
        assert_eq!(exceptions(Some("s3.test")), format!("s3.test,{DIRECT}"));
        assert!(proxy(None, Some(String::new()), Some("s3.test".to_owned())).is_empty());
    }

    #[test]
    fn a_mirror_has_all_images_that_come_from_the_default_registry() {
        for (image, found) in [
            ("ghcr.io/quorate/quorate:v1", "r.test:5000/copies/quorate/quorate:v1"),
            ("quay.io/coreos/etcd:v3.6.1", "quay.io/coreos/etcd:v3.6.1"),
        ] {
            assert_eq!(mirrored(image.to_owned(), Some("r.test:5000/copies")), found);
            assert_eq!(mirrored(image.to_owned(), None), image);
        }
    }
}
