//! Serves health, metrics, status and the cut-over over plain HTTP.

use std::path::PathBuf;

use axum::Json;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use serde_json::json;
use sha2::{Digest, Sha256};
use tokio::net::TcpListener;
use tokio::sync::{mpsc, oneshot};

use super::cutover::{Cutover, CutoverRejection};
use super::follow::CutoverRequest;
use super::{MirrorMonitor, Phase, Status};
use crate::monitor::{self, Monitor};

/// State of the HTTP handlers.
#[derive(Clone)]
pub(super) struct HttpState {
    pub(super) monitor: MirrorMonitor,
    pub(super) requests: mpsc::Sender<CutoverRequest>,
    /// File with the bearer token that `/cut-over` requires.
    pub(super) token_file: PathBuf,
}

impl HttpState {
    /// Serves until the future is dropped.
    pub(super) async fn serve(self, listener: TcpListener) -> std::io::Result<()> {
        let monitoring = monitor::router(self.monitor.clone());
        axum::serve(listener, monitoring.route("/cut-over", post(cut_over).with_state(self))).await
    }

    async fn is_authorized(&self, headers: &HeaderMap) -> std::io::Result<bool> {
        let expected = tokio::fs::read(&self.token_file).await?;
        let expected = expected.trim_ascii();
        let presented = headers.get(header::AUTHORIZATION).map(|value| value.as_bytes()).unwrap_or_default();
        let presented = presented.strip_prefix(b"Bearer ").unwrap_or_default();
        // Compare digests instead of the tokens, to prevent timing attacks.
        Ok(!expected.is_empty() && Sha256::digest(presented) == Sha256::digest(expected))
    }
}

async fn cut_over(State(state): State<HttpState>, headers: HeaderMap) -> Response {
    match state.is_authorized(&headers).await {
        Ok(true) => {}
        Ok(false) => return error_response(StatusCode::UNAUTHORIZED, "Unauthorized", "missing or wrong bearer token"),
        Err(error) => {
            let message = format!("the file of --token-file can't be read: {error}");
            return error_response(StatusCode::INTERNAL_SERVER_ERROR, "Token", &message);
        }
    }
    let Status { phase, trouble, cut, .. } = state.monitor.status();
    match (phase, cut) {
        (_, Some(cut)) => return success_response(cut),
        (Phase::Diverged, _) => {
            return error_response(StatusCode::CONFLICT, "Diverged", trouble.as_deref().unwrap_or_default());
        }
        (Phase::Waiting, _) => {
            let message = trouble.unwrap_or_else(|| "connecting".into());
            return error_response(StatusCode::SERVICE_UNAVAILABLE, "Waiting", &message);
        }
        (Phase::Copying | Phase::Following | Phase::Cut, _) => {}
    }
    let (request, response) = oneshot::channel();
    if state.requests.try_send(request).is_err() {
        return error_response(StatusCode::TOO_MANY_REQUESTS, "Waiting", "other requests for the cut-over are waiting");
    }
    match response.await {
        Ok(Ok(cut)) => success_response(cut),
        Ok(Err(refusal @ CutoverRejection::Busy { lag })) => {
            let response = json!({"error": refusal.name(), "message": refusal.to_string(), "lagRevisions": lag});
            (StatusCode::CONFLICT, Json(response)).into_response()
        }
        Ok(Err(refusal)) => error_response(StatusCode::CONFLICT, refusal.name(), &refusal.to_string()),
        // The mirror has dropped the request because of an error, which is in the status.
        Err(_) => {
            let Status { phase, trouble, .. } = state.monitor.status();
            let message = trouble.unwrap_or_else(|| "a connection was lost; try again".into());
            match phase {
                Phase::Diverged => error_response(StatusCode::CONFLICT, "Diverged", &message),
                _ => error_response(StatusCode::SERVICE_UNAVAILABLE, "Waiting", &message),
            }
        }
    }
}

fn success_response(cut: Cutover) -> Response {
    (StatusCode::OK, Json(cut)).into_response()
}

fn error_response(status: StatusCode, error: &str, message: &str) -> Response {
    (status, Json(json!({"error": error, "message": message}))).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn cutover_requires_bearer_token() {
        let dir = tempfile::tempdir().unwrap();
        let token_file = dir.path().join("token");
        let (requests, _receiver) = mpsc::channel(1);
        let state = HttpState { monitor: MirrorMonitor::default(), requests, token_file: token_file.clone() };
        let headers = |value: &str| HeaderMap::from_iter([(header::AUTHORIZATION, value.parse().unwrap())]);
        assert!(state.is_authorized(&headers("Bearer a")).await.is_err());
        std::fs::write(&token_file, "secret\n").unwrap();
        assert!(state.is_authorized(&headers("Bearer secret")).await.unwrap());
        for wrong in ["Bearer secre", "Bearer ", "secret", "Basic secret"] {
            assert!(!state.is_authorized(&headers(wrong)).await.unwrap(), "{wrong}");
        }
        assert!(!state.is_authorized(&HeaderMap::new()).await.unwrap());
        std::fs::write(&token_file, "\n").unwrap();
        assert!(!state.is_authorized(&headers("Bearer ")).await.unwrap());
    }
}
