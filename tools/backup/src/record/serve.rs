//! Serves health, metrics and status over plain HTTP.

use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::IntoResponse;
use axum::routing::get;
use axum::{Json, Router};
use tokio::net::TcpListener;

use super::{RecorderMonitor, Status};

/// Serves until the future is dropped.
pub async fn serve(listener: TcpListener, monitor: RecorderMonitor) -> std::io::Result<()> {
    let router = Router::new()
        // The process exits when the recorder ends, so a response proves that it is running.
        .route("/livez", get(|| async { "ok" }))
        .route("/readyz", get(ready))
        .route("/metrics", get(metrics))
        .route("/status", get(status))
        .with_state(monitor);
    axum::serve(listener, router).await
}

async fn ready(State(monitor): State<RecorderMonitor>) -> (StatusCode, String) {
    if monitor.is_ready() {
        return (StatusCode::OK, "ok".into());
    }
    let trouble = monitor.status().trouble;
    (StatusCode::SERVICE_UNAVAILABLE, trouble.unwrap_or_else(|| "reading the existing change log".into()))
}

async fn status(State(monitor): State<RecorderMonitor>) -> Json<Status> {
    Json(monitor.status())
}

async fn metrics(State(monitor): State<RecorderMonitor>) -> impl IntoResponse {
    const OPENMETRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
    match monitor.metrics() {
        Ok(text) => (StatusCode::OK, [(header::CONTENT_TYPE, OPENMETRICS)], text),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, [(header::CONTENT_TYPE, "text/plain")], error.to_string()),
    }
}
