//! A real Prometheus beside the control plane. This file takes the place of the Prometheus operator: it configures
//! Prometheus from the PodMonitors and PrometheusRules that kube-prometheus-stack would select.

use std::cell::RefCell;

use hyper::Method;
use quorate_e2e::binaries::tool;
use quorate_e2e::client::health;
use quorate_e2e::kubernetes::api::is_true;
use quorate_e2e::kubernetes::operator_env::CONVERGE_TIMEOUT;
use quorate_e2e::kubernetes::{Kubernetes, NetnsRuntime};
use quorate_e2e::process::Process;
use quorate_e2e::wait::{self, Check};
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::support::namespace::{items, text};

const API: &str = "/apis/monitoring.coreos.com/v1";
const PORT: u16 = 9090;

pub struct Prometheus<'a> {
    process: Process,
    kubernetes: &'a Kubernetes,
    netns: NetnsRuntime,
    /// The configuration and the rules that Prometheus has.
    loaded: RefCell<[Value; 2]>,
}

impl<'a> Prometheus<'a> {
    /// Installs the CRDs and a Prometheus resource like that of kube-prometheus-stack, and starts the process.
    pub async fn start(kubernetes: &'a Kubernetes) -> Prometheus<'a> {
        let kinds =
            [("PodMonitor", "podmonitors"), ("PrometheusRule", "prometheusrules"), ("Prometheus", "prometheuses")];
        for (kind, plural) in kinds {
            let (name, all) = (format!("{plural}.monitoring.coreos.com"), "/apis/apiextensions.k8s.io/v1");
            let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
            let crd = json!({"metadata": {"name": name}, "spec": {
                "group": "monitoring.coreos.com", "scope": "Namespaced", "names": {"kind": kind, "plural": plural},
                "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}],
            }});
            let (api, all) = (kubernetes.api(), format!("{all}/customresourcedefinitions"));
            api.expect(Method::POST, &all, Some(&crd)).await.unwrap();
            api.until(kind, CONVERGE_TIMEOUT, &format!("{all}/{name}"), |crd| is_true(crd, "Established"))
                .await
                .unwrap();
        }
        let selector = json!({"matchLabels": {"release": "stack"}});
        let resource = json!({"apiVersion": "monitoring.coreos.com/v1", "kind": "Prometheus",
            "metadata": {"name": "stack"}, "spec": {"podMonitorSelector": selector, "ruleSelector": selector}});
        kubernetes.apply(&resource.to_string()).await.unwrap();

        let dir = kubernetes.dir();
        std::fs::write(dir.join("prometheus.json"), "{}").unwrap();
        let mut command = kubernetes.command(&tool("prometheus").unwrap());
        command.arg("--config.file").arg(dir.join("prometheus.json"));
        command.arg("--storage.tsdb.path").arg(dir.join("prometheus"));
        command.arg(format!("--web.listen-address=127.0.0.1:{PORT}"));
        let mut process = Process::start("prometheus", command, &dir.join("logs/prometheus.log")).unwrap();
        process.wait_for_log("Server is ready").await.unwrap();
        Prometheus { process, kubernetes, netns: kubernetes.netns_runtime().unwrap(), loaded: RefCell::default() }
    }

    /// Waits until the alert fires with these labels.
    pub async fn until_firing(&self, alert: &str, labels: &str) {
        self.until(&format!(r#"ALERTS{{alertstate="firing",alertname="{alert}",{labels}}}"#)).await;
        println!("{alert} fires");
    }

    /// Waits until the query has a result.
    pub async fn until(&self, query: &str) {
        wait::slowly_until(query, CONVERGE_TIMEOUT, async || {
            if !self.query(query).await.is_empty() {
                return Ok(Check::Ready(()));
            }
            self.configure().await;
            Ok(Check::Pending(json!(self.query("ALERTS or up == 0").await).to_string()))
        })
        .await
        .unwrap();
    }

    /// Returns the labels of each result.
    pub async fn query(&self, query: &str) -> Vec<Value> {
        let path = format!(
            "/api/v1/query?query={}",
            String::from_iter(url::form_urlencoded::byte_serialize(query.as_bytes()))
        );
        let request = async move { health::get(([127, 0, 0, 1], PORT).into(), &path).await };
        let (code, body) = self.netns.run(request).await.unwrap().unwrap();
        assert_eq!(code, 200, "{query}: {body}");
        let response: Value = serde_json::from_str(&body).unwrap();
        response["data"]["result"].as_array().unwrap().iter().map(|sample| sample["metric"].clone()).collect()
    }

    async fn list(&self, path: &str) -> Value {
        self.kubernetes.api().expect(Method::GET, path, None).await.unwrap()
    }

    async fn configure(&self) {
        let selected = async |plural: &str| self.list(&format!("{API}/{plural}?labelSelector=release%3Dstack")).await;
        let (monitors, rules) = (selected("podmonitors").await, selected("prometheusrules").await);
        let pods = self.list("/api/v1/pods").await;
        let jobs = items(&monitors).iter().map(|monitor| scrape_config(monitor, items(&pods)));
        let groups = items(&rules).iter().flat_map(|rule| list(&rule["spec"]["groups"])).map(shortened);
        let global = json!({"scrape_interval": "3s", "evaluation_interval": "2s"});
        let wanted = [
            json!({"global": global, "rule_files": ["rules.json"], "scrape_configs": Vec::from_iter(jobs)}),
            json!({"groups": Vec::from_iter(groups)}),
        ];
        if self.loaded.replace(wanted.clone()) != wanted {
            for (file, contents) in ["prometheus.json", "rules.json"].into_iter().zip(wanted) {
                std::fs::write(self.kubernetes.dir().join(file), contents.to_string()).unwrap();
            }
            self.process.signal(Signal::HUP).unwrap();
        }
    }
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// Returns a group whose rules fire after seconds instead of minutes or hours.
fn shortened(group: &Value) -> Value {
    let mut group = group.clone();
    for rule in group["rules"].as_array_mut().unwrap() {
        rule["expr"] = json!(text(&rule["expr"]).replace("[5m]", "[1m]").replace("[10m]", "[1m]"));
        rule["for"] = json!("2s");
    }
    group
}

/// Returns the scrape job of a PodMonitor, with the target labels that the Prometheus operator sets.
fn scrape_config(monitor: &Value, pods: &[Value]) -> Value {
    let (namespace, spec) = (&monitor["metadata"]["namespace"], &monitor["spec"]);
    let [endpoint] = list(&spec["podMetricsEndpoints"]) else { panic!("{monitor:#}") };
    let job = format!("{}/{}", text(namespace), text(&monitor["metadata"]["name"]));
    let target = |pod: &Value| {
        let (metadata, container) = (&pod["metadata"], &pod["spec"]["containers"][0]);
        let mut selector = spec["selector"]["matchLabels"].as_object().unwrap().iter();
        if metadata["namespace"] != *namespace || selector.any(|(key, value)| metadata["labels"][key] != *value) {
            return None;
        }
        let port = list(&container["ports"]).iter().find(|port| port["name"] == endpoint["port"])?;
        let mut labels = json!({"namespace": namespace, "pod": metadata["name"], "container": container["name"]});
        for key in list(&spec["podTargetLabels"]).iter().map(text) {
            labels[key.replace(['.', '/', '-'], "_")] = metadata["labels"][key].clone();
        }
        let address = format!("{}:{}", pod["status"]["podIP"].as_str()?, port["containerPort"]);
        Some(json!({"targets": [address], "labels": labels}))
    };
    let relabelings = |field: &str| {
        let steps = json!(list(&endpoint[field])).to_string();
        let steps = steps.replace("sourceLabels", "source_labels").replace("targetLabel", "target_label");
        serde_json::from_str::<Value>(&steps).unwrap()
    };
    json!({
        "job_name": job, "metrics_path": endpoint["path"], "honor_labels": endpoint["honorLabels"] == true,
        "static_configs": Vec::from_iter(pods.iter().filter_map(target)),
        "relabel_configs": relabelings("relabelings"), "metric_relabel_configs": relabelings("metricRelabelings"),
    })
}
