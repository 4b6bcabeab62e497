//! Serves liveness and readiness probes and metrics over plain HTTP.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::Router;
use axum::extract::State as Shared;
use axum::http::{StatusCode, header};
use axum::response::IntoResponse;
use axum::routing::get;
use parking_lot::Mutex;
use quorate_tls::net::listen;

use crate::metrics::Metrics;

/// Health of this process.
#[derive(Clone)]
pub struct Health {
    state: Arc<Mutex<Readiness>>,
    metrics: Arc<Metrics>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Readiness {
    Starting,
    /// This replica is reconciling, or is a standby.
    Ready,
    /// The watches of these kinds keep failing.
    WatchesFail(Vec<String>),
}

impl Health {
    pub fn new(metrics: Arc<Metrics>) -> Self {
        Self { state: Arc::new(Mutex::new(Readiness::Starting)), metrics }
    }

    pub fn set(&self, state: Readiness) {
        self.metrics.set_ready(state == Readiness::Ready);
        *self.state.lock() = state;
    }
}

/// Serves until the process exits.
pub async fn serve(address: SocketAddr, health: Health, metrics: Arc<Metrics>) -> std::io::Result<()> {
    let listener = listen::bind(address, false)?;
    // The process exits if any component stops, so `/livez` needs no further check.
    let router = Router::new()
        .route("/livez", get(|| async { "ok" }))
        .route("/readyz", get(ready).with_state(health))
        .route("/metrics", get(scrape).with_state(metrics));
    axum::serve(listener, router).await
}

async fn ready(Shared(health): Shared<Health>) -> (StatusCode, String) {
    let why = match &*health.state.lock() {
        Readiness::Ready => return (StatusCode::OK, "ok".to_owned()),
        Readiness::Starting => "reading the existing objects".to_owned(),
        Readiness::WatchesFail(kinds) => format!("the watches of {} fail; the log says why", kinds.join(", ")),
    };
    (StatusCode::SERVICE_UNAVAILABLE, format!("not ready: {why}"))
}

async fn scrape(Shared(metrics): Shared<Arc<Metrics>>) -> impl IntoResponse {
    const OPENMETRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
    match metrics.encode() {
        Ok(text) => (StatusCode::OK, [(header::CONTENT_TYPE, OPENMETRICS)], text),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, [(header::CONTENT_TYPE, "text/plain")], error.to_string()),
    }
}
