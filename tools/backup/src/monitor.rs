//! Serves the health, metrics and status of the recorder or the mirror over plain HTTP.

use std::net::SocketAddr;
use std::{fmt, io};

use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::IntoResponse;
use axum::routing::get;
use axum::{Json, Router};
use prometheus_client::encoding::text;
use prometheus_client::registry::{Metric, Registry};
use serde::Serialize;

#[derive(Debug, thiserror::Error)]
#[error("can't listen on {address}")]
pub struct ListenError {
    pub address: SocketAddr,
    pub source: io::Error,
}

/// The state of a long-running command. Clones share it.
pub trait Monitor: Clone + Send + Sync + 'static {
    type Status: Serialize;

    fn status(&self) -> Self::Status;
    fn registry(&self) -> &Registry;
    /// Fails with the reason if the command isn't ready.
    fn readiness(&self) -> Result<(), String>;

    /// Returns the metrics in the OpenMetrics text format.
    fn metrics(&self) -> Result<String, fmt::Error> {
        let mut text = String::new();
        text::encode(&mut text, self.registry())?;
        Ok(text)
    }
}

pub fn router<M: Monitor>(monitor: M) -> Router {
    Router::new()
        // The process exits when its work ends, so a response proves that it is running.
        .route("/livez", get(|| async { "ok" }))
        .route("/readyz", get(ready::<M>))
        .route("/metrics", get(metrics::<M>))
        .route("/status", get(|State(monitor): State<M>| async move { Json(monitor.status()) }))
        .with_state(monitor)
}

async fn ready<M: Monitor>(State(monitor): State<M>) -> impl IntoResponse {
    monitor.readiness().map(|()| "ok").map_err(|reason| (StatusCode::SERVICE_UNAVAILABLE, reason))
}

async fn metrics<M: Monitor>(State(monitor): State<M>) -> impl IntoResponse {
    const OPENMETRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
    match monitor.metrics() {
        Ok(text) => (StatusCode::OK, [(header::CONTENT_TYPE, OPENMETRICS)], text),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, [(header::CONTENT_TYPE, "text/plain")], error.to_string()),
    }
}

pub fn register<M: Metric + Clone + Default>(registry: &mut Registry, name: &str, help: &str) -> M {
    let metric = M::default();
    registry.register(name, help, metric.clone());
    metric
}
