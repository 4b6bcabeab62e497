//! Handler for `/config/local/log`, which reads and changes the log level at run time, as in etcd 3.3.

use axum::body::{Body, to_bytes};
use axum::http::{HeaderValue, Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::any;
use axum::{Extension, Router};
use quorate_config::LogLevel;
use quorate_telemetry::Handle;
use serde::{Deserialize, Serialize};

use super::plain_error;

const MAX_BODY_BYTES: usize = 1024;

#[derive(Serialize, Deserialize)]
struct Level {
    #[serde(rename = "Level")]
    level: String,
}

pub(super) fn router(log: Handle) -> Router {
    Router::new().route("/config/local/log", any(handle)).layer(Extension(log))
}

async fn handle(method: Method, Extension(log): Extension<Handle>, body: Body) -> Response {
    match method {
        Method::GET => axum::Json(Level { level: log.level().as_str().to_ascii_uppercase() }).into_response(),
        Method::PUT => match parse_level(body).await {
            Ok(level) => {
                // Log this before the change, because the new level may suppress it.
                tracing::warn!(from = log.level().as_str(), to = level.as_str(), "changing log level");
                log.set_level(level);
                StatusCode::NO_CONTENT.into_response()
            }
            Err(refusal) => plain_error(StatusCode::BAD_REQUEST, &refusal),
        },
        _ => {
            let mut response = plain_error(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed");
            response.headers_mut().insert(header::ALLOW, HeaderValue::from_static("GET, PUT"));
            response
        }
    }
}

async fn parse_level(body: Body) -> Result<LogLevel, String> {
    let body =
        to_bytes(body, MAX_BODY_BYTES).await.map_err(|_| format!("the body has more than {MAX_BODY_BYTES} bytes"))?;
    let Level { level } = serde_json::from_slice(&body)
        .map_err(|error| format!("Invalid json body, not {{\"Level\":\"INFO\"}}: {error}"))?;
    let invalid_level = || format!("Level must be DEBUG, INFO, WARN, ERROR, PANIC or FATAL (set to {level:?})");
    LogLevel::from_name(&level).ok_or_else(invalid_level)
}

#[cfg(test)]
mod tests {
    use axum::http::Request;
    use http_body_util::BodyExt;
    use tower::ServiceExt;

    use super::*;

    async fn send(log: &Handle, method: Method, body: &str) -> (u16, String) {
        let request = Request::builder().method(method).uri("/config/local/log").body(Body::from(body.to_owned()));
        let response = router(log.clone()).oneshot(request.unwrap()).await.unwrap();
        let status = response.status().as_u16();
        (status, String::from_utf8_lossy(&response.into_body().collect().await.unwrap().to_bytes()).into_owned())
    }

    #[tokio::test]
    async fn get_returns_log_level_set_by_put() {
        let log = Handle::default();
        for (put, got) in [("WARN", "WARN"), ("debug", "DEBUG"), ("Error", "ERROR"), ("INFO", "INFO")] {
            let body = format!("{{\"Level\":\"{put}\"}}");
            assert_eq!(send(&log, Method::PUT, &body).await, (204, String::new()));
            assert_eq!(send(&log, Method::GET, "").await, (200, format!("{{\"Level\":\"{got}\"}}")));
        }
    }

    #[tokio::test]
    async fn invalid_request_is_rejected_and_keeps_log_level() {
        let log = Handle::default();
        log.set_level(LogLevel::Error);
        let long = format!("{{\"Level\":\"{}\"}}", "x".repeat(2000));
        for (body, text) in [
            ("", "Invalid json"),
            ("{}", "Level"),
            (r#"{"Level":"LOUD"}"#, "\"LOUD\""),
            (&long, "more than 1024 bytes"),
        ] {
            let (status, response) = send(&log, Method::PUT, body).await;
            assert_eq!((status, response.contains(text)), (400, true), "{body}: {response}");
        }
        assert_eq!(send(&log, Method::POST, r#"{"Level":"DEBUG"}"#).await.0, 405);
        assert_eq!(log.level(), LogLevel::Error);
    }
}
