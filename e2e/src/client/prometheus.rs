//! Scrapes member metrics, and uses promtool to evaluate etcd's alerting rules and the queries of etcd's and the
//! operator chart's dashboards.
//!
//! Tests can scrape at any rate. promtool treats the scrapes as [`INTERVAL_SECONDS`] apart, so half an hour passes in
//! seconds.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::SocketAddr;
use std::path::PathBuf;

use serde_json::{Value, json};

use crate::Error;
use crate::binaries::{repository, tool};
use crate::client::ctl::Ctl;
use crate::client::health;
use crate::cluster::Cluster;

/// Scrape interval that etcd's rules assume.
const INTERVAL_SECONDS: usize = 30;
/// Query that returns every alert that has fired.
const FIRED: &str = r#"max by (alertname, severity) (max_over_time(ALERTS{alertstate="firing"}[1d]))"#;

/// Path of the chart's Grafana dashboard for etcd members. `CLUSTER_SELECTOR` is the label selector in its queries.
const MEMBERS_DASHBOARD: &str = "charts/quorate-operator/files/dashboards/members.json";
const CLUSTER_SELECTOR: &str = r#"namespace="$namespace",quorate_io_cluster="$cluster""#;

/// Scrapes of members, in the order in which they were taken.
#[derive(Debug)]
pub struct Scrapes {
    members: Vec<(String, SocketAddr)>,
    /// Directory for promtool's input.
    dir: PathBuf,
    rules: PathBuf,
    /// Queries of the dashboards.
    panels: Vec<String>,
    /// Metrics that the rules and the dashboards use. Other metrics aren't stored.
    metric_names: BTreeSet<String>,
    /// Values of each series, one per scrape. A value is `None` if the scrape didn't contain the series.
    series: BTreeMap<String, Vec<Option<String>>>,
    count: usize,
}

impl Scrapes {
    /// Prepares scrapes of all members. [`Scrapes::scrape`] takes them.
    pub fn new(cluster: &Cluster) -> Result<Scrapes, Error> {
        let rules = tool("etcd-rules.json")?;
        let mut expressions = Vec::new();
        let mut panels = Vec::new();
        collect(&read(&rules)?, &mut expressions);
        collect(&read(&tool("etcd-dashboard.json")?)?, &mut panels);
        collect(&read(&repository().join(MEMBERS_DASHBOARD))?, &mut panels);
        let metric_names = expressions.iter().chain(&panels).flat_map(|text| metric_names(text)).collect();
        let members = cluster.members().iter().map(|member| {
            let address = member.endpoint().parse().map_err(|_| Error::Unexpected {
                what: format!("the endpoint of {} is not a socket address", member.name()),
                detail: member.endpoint(),
            })?;
            Ok((member.name().to_owned(), address))
        });
        Ok(Scrapes {
            members: members.collect::<Result<_, Error>>()?,
            dir: cluster.dir().to_owned(),
            rules,
            panels,
            metric_names,
            series: BTreeMap::new(),
            count: 0,
        })
    }

    /// Scrapes every member once. An unreachable member gets `up` = 0.
    pub async fn scrape(&mut self) {
        for (name, address) in self.members.clone() {
            let scraped = match health::get(address, "/metrics").await {
                Ok((200, text)) => text,
                _ => String::new(),
            };
            self.record(&format!(r#"up{{job="etcd",instance="{name}"}}"#), f64::from(!scraped.is_empty()));
            for (series, value) in scraped.lines().filter_map(|line| parse(line, &name)) {
                if self.metric_names.contains(series.split('{').next().unwrap_or_default()) {
                    self.record(&series, value);
                }
            }
        }
        self.count += 1;
    }

    /// Returns the latest value of a member's metric, which must have no labels of its own.
    pub fn latest(&self, member: &str, metric: &str) -> Option<f64> {
        let values = self.series.get(&format!(r#"{metric}{{job="etcd",instance="{member}"}}"#))?;
        values.get(self.count.checked_sub(1)?)?.as_ref()?.parse().ok()
    }

    /// Returns an error unless exactly these alerts have fired. Each alert is a name with a severity.
    pub async fn check_alerts(&self, expected: &[(&str, &str)]) -> Result<(), Error> {
        let samples = expected.iter().map(|(name, severity)| {
            json!({ "labels": format!(r#"{{alertname="{name}", severity="{severity}"}}"#), "value": 1 })
        });
        self.check(&[json!({
            "expr": FIRED,
            "eval_time": self.end(),
            "exp_samples": samples.collect::<Vec<_>>(),
        })])
        .await
    }

    /// Returns an error unless every query of the dashboards and every metric of the rules returns a number.
    pub async fn check_queries(&self) -> Result<(), Error> {
        let window = format!("{}s", 4 * INTERVAL_SECONDS);
        let queries = self.panels.iter().map(|query| {
            let query = query.replace(CLUSTER_SELECTOR, r#"job="etcd""#);
            let query = query.replace("$__rate_interval", &window).replace("$cluster", "etcd");
            // A query that returns NaN, such as an average without samples, leaves its dashboard panel empty and must
            // not pass. Comparing the query with itself filters out NaN.
            format!("count(({query}) == ({query})) > bool 0")
        });
        let metrics = self.metric_names.iter().map(|name| format!(r#"count({name}{{job="etcd"}}) > bool 0"#));
        let checks = queries.chain(metrics).map(
            |query| json!({ "expr": query, "eval_time": self.end(), "exp_samples": [{ "labels": "{}", "value": 1 }] }),
        );
        self.check(&checks.collect::<Vec<_>>()).await
    }

    async fn check(&self, checks: &[Value]) -> Result<(), Error> {
        let series = self.series.iter().map(|(series, values)| {
            let values = values.iter().map(|value| value.as_deref().unwrap_or("stale"));
            // Pad a series that disappeared with staleness markers, or promtool would keep using its last value.
            let rest = std::iter::repeat_n("stale", self.count - values.len());
            json!({ "series": series, "values": values.chain(rest).collect::<Vec<_>>().join(" ") })
        });
        let interval = format!("{INTERVAL_SECONDS}s");
        let input = json!({
            "rule_files": [self.rules],
            "evaluation_interval": interval,
            "tests": [{
                "interval": interval,
                "input_series": series.collect::<Vec<_>>(),
                "promql_expr_test": checks,
            }],
        });
        let file = self.dir.join("promtool.json");
        fs::write(&file, input.to_string()).map_err(Error::io(format!("writing {}", file.display())))?;
        let output = Ctl::new(tool("promtool")?).run(&["test", "rules", &file.to_string_lossy()]).await?;
        match output.code {
            0 => Ok(()),
            _ => Err(Error::Unexpected { what: "promtool".into(), detail: output.stdout + &output.stderr }),
        }
    }

    fn end(&self) -> String {
        format!("{}s", self.count.saturating_sub(1) * INTERVAL_SECONDS)
    }

    fn record(&mut self, series: &str, value: f64) {
        let values = self.series.entry(series.to_owned()).or_default();
        values.resize(self.count, None);
        values.push(Some(value.to_string()));
    }
}

fn read(file: &std::path::Path) -> Result<Value, Error> {
    let text = fs::read_to_string(file).map_err(Error::io(format!("reading {}", file.display())))?;
    serde_json::from_str(&text)
        .map_err(|error| Error::Unexpected { what: format!("{}", file.display()), detail: error.to_string() })
}

/// Collects the values of all fields named `expr`, at any depth.
fn collect(value: &Value, expressions: &mut Vec<String>) {
    match value {
        Value::Object(fields) => {
            expressions.extend(fields.get("expr").and_then(Value::as_str).map(str::to_owned));
            fields.values().for_each(|value| collect(value, expressions));
        }
        Value::Array(items) => items.iter().for_each(|value| collect(value, expressions)),
        _ => {}
    }
}

/// Returns the metrics that an expression uses.
fn metric_names(expression: &str) -> impl Iterator<Item = String> {
    let words = expression.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    let metrics = words.filter(|word| {
        ["etcd_", "grpc_server_", "process_", "quorate_memory_"].iter().any(|start| word.starts_with(start))
    });
    // This one has no series while nobody waits.
    metrics.filter(|name| *name != "quorate_memory_waiting_by_client").map(str::to_owned)
}

/// Parses a line of a scrape. Returns the series with the labels that Prometheus adds, and its value.
fn parse(line: &str, instance: &str) -> Option<(String, f64)> {
    let (series, value) = line.rsplit_once(' ').filter(|_| !line.starts_with('#'))?;
    let (name, labels) = series.split_once('{').unwrap_or((series, "}"));
    let own = if labels == "}" { "" } else { "," };
    Some((format!(r#"{name}{{job="etcd",instance="{instance}"{own}{labels}"#), value.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parse_adds_job_and_instance_labels() {
        let parsed = |line| parse(line, "m0");
        assert_eq!(parsed("a 1"), Some((r#"a{job="etcd",instance="m0"}"#.into(), 1.0)));
        assert_eq!(parsed(r#"a{b="c d"} 2e+09"#), Some((r#"a{job="etcd",instance="m0",b="c d"}"#.into(), 2e9)));
        assert_eq!(parsed("# TYPE a counter"), None);
    }

    #[test]
    fn metric_names_are_extracted_from_promql() {
        let text = r#"sum(rate(etcd_a_total{grpc_code="x"}[5m])) / grpc_server_b > 1"#;
        assert_eq!(metric_names(text).collect::<Vec<_>>(), ["etcd_a_total", "grpc_server_b"]);
    }
}
