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
    state: Arc<Mutex<State>>,
    metrics: Arc<Metrics>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum State {
    Starting,
    /// This replica is reconciling, or is a standby.
    Ready,
    /// The watches of these kinds keep failing.
    WatchesFail(Vec<String>),
}

impl Health {
    pub fn new(metrics: Arc<Metrics>) -> Self {
        Self { state: Arc::new(Mutex::new(State::Starting)), metrics }
    }

    pub fn set(&self, state: State) {
        self.metrics.is_ready(state == State::Ready);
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
        .route("/metrics", get(text).with_state(metrics));
    axum::serve(listener, router).await
}

async fn ready(Shared(health): Shared<Health>) -> (StatusCode, String) {
    let why = match &*health.state.lock() {
        State::Ready => return (StatusCode::OK, "ok".to_owned()),
        State::Starting => "reading the existing objects".to_owned(),
        State::WatchesFail(kinds) => format!("the watches of {} fail; the log says why", kinds.join(", ")),
    };
    (StatusCode::SERVICE_UNAVAILABLE, format!("not ready: {why}"))
}

async fn text(Shared(metrics): Shared<Arc<Metrics>>) -> impl IntoResponse {
    const KIND: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
    match metrics.text() {
        Ok(text) => (StatusCode::OK, [(header::CONTENT_TYPE, KIND)], text),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, [(header::CONTENT_TYPE, "text/plain")], error.to_string()),
    }
}
