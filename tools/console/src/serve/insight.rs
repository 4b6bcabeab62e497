//! Handlers for the Usage, Load and Audit pages. They need no quorum, and keep their search form after an error.

use std::time::Duration;

use bytes::Bytes;
use quorate_client::Error;
use quorate_client::rules;
use quorate_client::usage::{Report, fetch};
use quorate_policy::Rule;
use quorate_proto::insight::{AuditRequest, TopRequest, UsageRequest};

use super::outage::NO_QUORUM;
use super::pages::page;
use super::route::LEADER_CHECK_INTERVAL;
use super::site::Site;
use crate::link::Fields;
use crate::page::insight::audit::AuditView;
use crate::page::insight::load::LoadView;
use crate::page::insight::{Filter, usage};
use crate::page::layout::Page;

const ROWS: u32 = 100;
/// The Usage page lists one level, but searches this many for the prefix that has most of the bytes.
const USAGE_DEPTH: u32 = 6;
/// DB size from which a scan of all values needs a confirmation.
const LARGE_DB_BYTES: i64 = 100_000_000;
const LOAD_ROWS_PER_GROUP: u32 = 8;
/// The first measurement is short, because the browser waits for it.
pub(super) const FIRST_MEASUREMENT: Duration = Duration::from_millis(500);

impl Site {
    pub(super) async fn usage(&self, prefix: Bytes, is_scan_confirmed: bool) -> Page {
        let request = UsageRequest { prefix: prefix.clone(), depth: USAGE_DEPTH, limit: ROWS, ..Default::default() };
        let report = match self.cluster.call(request.clone()).await {
            Err(Error::Unsupported) if is_scan_confirmed || self.has_small_db().await => {
                fetch(&mut self.cluster.client(), request).await
            }
            response => response.map(Report::from),
        };
        let main = match report {
            Ok(report) => usage::usage(&report, &self.policy().await, self.may_manage()),
            Err(Error::Unsupported) => usage::scan_warning(&prefix),
            Err(error) => usage::unavailable(&prefix, &error),
        };
        page("Usage", "usage", main)
    }

    async fn policy(&self) -> Result<Vec<Rule>, String> {
        let mut client = self.cluster.client();
        let read = self.cluster.with_leader(LEADER_CHECK_INTERVAL, Box::pin(rules::list(&mut client))).await;
        read.ok_or(NO_QUORUM)?.map_err(|error| error.explanation())
    }

    async fn has_small_db(&self) -> bool {
        self.state().await.reachable().any(|(_, probe)| probe.status.db_size < LARGE_DB_BYTES)
    }

    pub(super) async fn load(&self, fields: &Fields, duration: Duration) -> Page {
        let view = LoadView::parse(fields);
        let Filter { prefix, user } = view.filter.clone();
        let (duration_ms, order) = (duration.as_millis() as u32, view.order.into());
        let request = TopRequest { duration_ms, limit: LOAD_ROWS_PER_GROUP, prefix, user, order, ..Default::default() };
        let deadline = self.cluster.client().deadline() + duration;
        let measured = self.cluster.call_until(request, deadline).await;
        // Only now, so that the page doesn't measure its own requests.
        let policy = self.policy().await;
        let is_live = !matches!(measured, Err(Error::Unsupported));
        Page { is_live, ..page("Load", "load", view.render(&measured, &policy)) }
    }

    pub(super) async fn audit(&self, fields: &Fields) -> Page {
        let kind = fields.text("kind");
        let view = AuditView { filter: Filter::parse(fields), kind, may_write: self.read_only().is_none() };
        let Filter { prefix, user } = view.filter.clone();
        let kinds = Vec::from_iter((!kind.is_empty()).then(|| kind.to_owned()));
        let found = self.cluster.audit(AuditRequest { prefix, user, kinds, limit: ROWS, ..Default::default() }).await;
        page("Audit", "audit", view.render(&found))
    }
}
