//! Profiling endpoints under `/debug/pprof/`. The paths are those of Go's `net/http/pprof`, for `go tool pprof` and for
//! continuous profilers.
//!
//! Profiles that only a Go runtime can provide are not implemented. Their error messages name an alternative where
//! there is one.

use std::time::Duration;

use axum::Router;
use axum::http::{HeaderName, HeaderValue, StatusCode, Uri, header};
use axum::response::{Html, IntoResponse, Redirect, Response};
use axum::routing::any;
use quorate_format::error_chain;
use quorate_telemetry::{command_line, profile};

use super::{plain_error, query};

/// Default duration of a CPU profile; Go's value.
const CPU_SECONDS: u64 = 30;
/// Default duration of a heap profile. It is short because profilers don't wait long for one: Go returns it
/// immediately.
const HEAP_SECONDS: u64 = 5;
/// Maximum duration of a profile. Bounds the size of the file that samples spill to.
const MAX_SECONDS: u64 = 300;
/// Header that tells `go tool pprof` to display the body as an error message.
const PPROF_ERROR_HEADER: HeaderName = HeaderName::from_static("x-go-pprof");

/// Supported paths under `/debug/pprof/`, with descriptions for the index page.
const SUPPORTED: &[(&str, &str)] = &[
    ("cmdline", "The command line, its arguments separated by NUL."),
    (
        "heap",
        "Memory that is allocated during the profile and still in use at its end. <code>seconds</code> sets the \
         duration (5 by default).",
    ),
    ("profile", "CPU profile. <code>seconds</code> sets its duration (30 by default)."),
    ("symbol", "Tells tools that no look-up of addresses is needed, because profiles contain the names of functions."),
];

/// Paths of Go's profiles that are not implemented, with the reasons.
const UNSUPPORTED: &[(&str, &str)] = &[
    ("allocs", "past allocations are not sampled; /debug/pprof/heap shows memory that is still in use"),
    ("block", "lock contention is not sampled; /debug/pprof/profile shows the time that is spent spinning"),
    ("goroutine", "there are no goroutines, and the runtime keeps no list of its tasks"),
    ("mutex", "lock contention is not sampled; /debug/pprof/profile shows the time that is spent spinning"),
    ("threadcreate", "the stacks that start threads are not kept; threads have names, which `ps -L` shows"),
    ("trace", "there is no Go scheduler to trace; see --enable-distributed-tracing for RPC traces"),
];

pub(super) fn router() -> Router {
    let mut router = Router::new()
        .route("/debug/pprof", any(async || Redirect::temporary("/debug/pprof/")))
        .route("/debug/pprof/", any(index))
        .route("/debug/pprof/{name}", any(async || error_response(StatusCode::NOT_FOUND, "Unknown profile")))
        .route("/debug/pprof/cmdline", any(cmdline))
        .route("/debug/pprof/heap", any(heap))
        .route("/debug/pprof/profile", any(cpu))
        .route("/debug/pprof/symbol", any(async || plain("num_symbols: 0\n")));
    for (name, reason) in UNSUPPORTED {
        let text = format!("{name} is not implemented: {reason}");
        let handler = move || std::future::ready(error_response(StatusCode::NOT_IMPLEMENTED, &text));
        router = router.route(&format!("/debug/pprof/{name}"), any(handler));
    }
    router
}

async fn index() -> Html<String> {
    let served = SUPPORTED.iter().map(|(name, what)| format!("<li><a href=\"{name}\">{name}</a>: {what}</li>\n"));
    let missing = UNSUPPORTED.iter().map(|(name, reason)| format!("<li>{name}: {reason}</li>\n"));
    Html(format!(
        "<html>\n<head><title>/debug/pprof/</title></head>\n<body>\n<p>Profiles of this process. Read one with <code>go tool \
         pprof URL</code>.</p>\n<ul>\n{}</ul>\n<p>Not implemented:</p>\n<ul>\n{}</ul>\n</body>\n</html>\n",
        served.collect::<String>(),
        missing.collect::<String>(),
    ))
}

async fn cmdline() -> Response {
    plain(command_line::public(std::env::args_os()).join("\0"))
}

async fn cpu(uri: Uri) -> Response {
    match seconds(&uri, CPU_SECONDS) {
        Ok(time) => profile_response("profile", profile::cpu(time).await, "Could not enable CPU profiling"),
        Err(refusal) => error_response(StatusCode::BAD_REQUEST, &refusal),
    }
}

async fn heap(uri: Uri) -> Response {
    match seconds(&uri, HEAP_SECONDS) {
        Ok(time) => profile_response("heap", profile::heap(time).await, "Could not profile the heap"),
        Err(refusal) => error_response(StatusCode::BAD_REQUEST, &refusal),
    }
}

fn seconds(uri: &Uri, default: u64) -> Result<Duration, String> {
    let value = query(uri).into_iter().find(|(name, _)| name == "seconds").map(|(_, value)| value);
    let Some(value) = value.filter(|value| !value.is_empty()) else { return Ok(Duration::from_secs(default)) };
    match value.parse() {
        Ok(seconds @ 1..=MAX_SECONDS) => Ok(Duration::from_secs(seconds)),
        _ => Err(format!(
            "invalid value for \"seconds\" - must be a whole number from 1 to {MAX_SECONDS} (set to {value:?})"
        )),
    }
}

fn profile_response(name: &str, profile: Result<Vec<u8>, profile::Error>, failure: &str) -> Response {
    match profile {
        Ok(profile) => attachment(name, profile),
        Err(error) => {
            let reason = error_chain(&error);
            tracing::warn!(name, reason, "failed to profile");
            error_response(StatusCode::INTERNAL_SERVER_ERROR, &format!("{failure}: {reason}"))
        }
    }
}

fn attachment(name: &str, profile: Vec<u8>) -> Response {
    let headers = [
        (header::CONTENT_TYPE, "application/octet-stream".to_owned()),
        (header::CONTENT_DISPOSITION, format!("attachment; filename=\"{name}\"")),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff".to_owned()),
    ];
    (headers, profile).into_response()
}

fn plain(text: impl IntoResponse) -> Response {
    ([(header::CONTENT_TYPE, "text/plain; charset=utf-8"), (header::X_CONTENT_TYPE_OPTIONS, "nosniff")], text)
        .into_response()
}

fn error_response(status: StatusCode, text: &str) -> Response {
    let mut response = plain_error(status, text);
    response.headers_mut().insert(PPROF_ERROR_HEADER, HeaderValue::from_static("1"));
    response
}

#[cfg(test)]
mod tests {
    use axum::body::Body;
    use axum::http::Request;
    use http_body_util::BodyExt;
    use tower::ServiceExt;

    use super::*;

    async fn get(path: &str) -> (u16, String) {
        let request = Request::builder().uri(path).body(Body::empty()).unwrap();
        let response = router().oneshot(request).await.unwrap();
        let status = response.status().as_u16();
        (status, String::from_utf8_lossy(&response.into_body().collect().await.unwrap().to_bytes()).into_owned())
    }

    #[tokio::test]
    async fn invalid_seconds_parameter_is_rejected() {
        for value in ["0", "-1", "301", "1.5", "x", "99999999999999999999"] {
            let (status, text) = get(&format!("/debug/pprof/profile?seconds={value}")).await;
            assert_eq!(status, 400, "{value}");
            assert!(text.contains("\"seconds\"") && text.contains("from 1 to 300") && text.contains(value), "{text}");
        }
    }

    #[tokio::test]
    async fn pprof_index_links_only_supported_profiles() {
        let (status, page) = get("/debug/pprof/").await;
        assert_eq!(status, 200);
        for (name, _) in SUPPORTED {
            assert!(page.contains(&format!("href=\"{name}\"")), "{name}");
        }
        for (name, reason) in UNSUPPORTED {
            let (status, text) = get(&format!("/debug/pprof/{name}")).await;
            assert_eq!((status, text.contains(reason)), (501, true), "{name}: {text}");
            assert!(page.contains(&format!("<li>{name}: ")) && !page.contains(&format!("href=\"{name}\"")), "{name}");
        }
        assert_eq!(get("/debug/pprof/nothing").await.0, 404);
        assert_eq!(get("/debug/pprof").await.0, 307);
    }
}
