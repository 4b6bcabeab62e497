//! Quotas and user limits. The label `subject` identifies a rule without naming its prefix or user.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;

use super::families::{Builder, Labels};

#[derive(Clone, Default)]
pub struct Tenants {
    pub rate_limited: Counter,
    refusals: Family<Labels<2>, Counter>,
    quota_usage: Family<Labels<2>, Gauge>,
    quota_maximum: Family<Labels<2>, Gauge>,
}

impl Tenants {
    pub(super) fn new(b: &mut Builder) -> Self {
        Self {
            rate_limited: b.counter("quorate_server_rate_limited_requests_total", "Requests refused by a user's limit"),
            refusals: b.counters("quorate_rule_refusals_total", "Requests refused, by rule and maximum"),
            quota_usage: b.gauges("quorate_quota_usage", "Usage of the fullest quotas, by rule and maximum"),
            quota_maximum: b.gauges("quorate_quota_maximum", "The maxima of quorate_quota_usage"),
        }
    }

    pub fn count_refusal(&self, subject: &str, maximum: &str) {
        self.refusals.get_or_create(&labels(subject, maximum)).inc();
    }

    /// Replaces the reported quotas. Each is given as its label, the name of a maximum, the usage and the maximum.
    pub fn set_quotas(&self, quotas: impl Iterator<Item = (String, &'static str, u64, u64)>) {
        self.quota_usage.clear();
        self.quota_maximum.clear();
        for (subject, name, usage, maximum) in quotas {
            for (family, value) in [(&self.quota_usage, usage), (&self.quota_maximum, maximum)] {
                family.get_or_create(&labels(&subject, name)).set(value.try_into().unwrap_or(i64::MAX));
            }
        }
    }
}

fn labels(subject: &str, maximum: &str) -> Labels<2> {
    [("subject", subject.to_owned()), ("maximum", maximum.to_owned())]
}
