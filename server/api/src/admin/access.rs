//! Access rules for plain HTTP: allowed hosts (`--host-whitelist`) and allowed browser origins (`--cors`). As in etcd,
//! neither applies to gRPC.

use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};

use super::plain_error;
use crate::listener::tls::OverTls;

/// Allowed origins and hosts. An empty list, or one that contains `*`, allows all.
#[derive(Debug, Clone)]
pub struct AccessRules {
    pub origins: Vec<String>,
    pub hosts: Vec<String>,
}

/// Returns whether `list` allows a host or origin. The comparison is case-insensitive.
fn allows(list: &[String], item: &str) -> bool {
    list.is_empty() || list.iter().any(|allowed| allowed == "*" || allowed.eq_ignore_ascii_case(item))
}

/// Middleware that rejects requests for hosts that aren't allowed, and adds CORS headers to responses. Over TLS, all
/// hosts are allowed: the certificate already prevents DNS rebinding.
pub async fn check(State(access): State<AccessRules>, request: Request, next: Next) -> Response {
    let host = host(&request);
    if request.extensions().get::<OverTls>().is_none() && !allows(&access.hosts, &host) {
        tracing::warn!(host, "rejecting HTTP request to prevent DNS rebinding attacks");
        let message = format!(
            "the host {host:?} in the Host header is not in --host-whitelist, which protects this server from web \
             pages that use DNS rebinding (CVE-2018-5702). Add the host to --host-whitelist, or use TLS."
        );
        return plain_error(StatusCode::MISDIRECTED_REQUEST, &message);
    }
    let origin = access.origin_for(request.headers());
    let mut response = match *request.method() {
        Method::OPTIONS => StatusCode::OK.into_response(),
        _ => next.run(request).await,
    };
    if let Some(origin) = origin {
        let headers = response.headers_mut();
        headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
        let methods = HeaderValue::from_static("POST, GET, OPTIONS, PUT, DELETE");
        headers.insert(header::ACCESS_CONTROL_ALLOW_METHODS, methods);
        let allowed = HeaderValue::from_static("accept, content-type, authorization");
        headers.insert(header::ACCESS_CONTROL_ALLOW_HEADERS, allowed);
    }
    response
}

impl AccessRules {
    /// Returns the value of `Access-Control-Allow-Origin`, or `None` if the origin isn't allowed.
    fn origin_for(&self, headers: &HeaderMap) -> Option<HeaderValue> {
        if allows(&self.origins, "*") {
            return Some(HeaderValue::from_static("*"));
        }
        let origin = headers.get(header::ORIGIN)?;
        allows(&self.origins, origin.to_str().ok()?).then(|| origin.clone())
    }
}

/// Returns the host that the request was sent to, without the port.
fn host(request: &Request) -> String {
    let host_port = request.headers().get(header::HOST).and_then(|host| host.to_str().ok());
    let host_port =
        host_port.or_else(|| request.uri().authority().map(|uri_host| uri_host.as_str())).unwrap_or_default();
    let name = match host_port.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|digit| digit.is_ascii_digit()) => name,
        _ => host_port,
    };
    name.trim_start_matches('[').trim_end_matches(']').to_owned()
}

#[cfg(test)]
mod tests {
    use axum::body::Body;
    use axum::routing::get;
    use axum::{Router, middleware};
    use tower::ServiceExt;

    use super::*;

    async fn send(access: AccessRules, method: Method, host: &str, origin: &str) -> Response {
        let router = Router::new().route("/version", get(async || "v"));
        let router = router.layer(middleware::from_fn_with_state(access, check));
        let request = Request::builder().method(method).uri("/version").header(header::HOST, host);
        router.oneshot(request.header(header::ORIGIN, origin).body(Body::empty()).unwrap()).await.unwrap()
    }

    fn access(origins: &[&str], hosts: &[&str]) -> AccessRules {
        let owned = |list: &[&str]| list.iter().map(|&item| item.to_owned()).collect();
        AccessRules { origins: owned(origins), hosts: owned(hosts) }
    }

    #[tokio::test]
    async fn unlisted_host_is_rejected() {
        for (host, status) in [
            ("localhost:2379", StatusCode::OK),
            ("LocalHost", StatusCode::OK),
            ("[::1]:2379", StatusCode::OK),
            ("evil.com", StatusCode::MISDIRECTED_REQUEST),
        ] {
            let response = send(access(&["*"], &["localhost", "::1"]), Method::GET, host, "http://a.b").await;
            assert_eq!(response.status(), status, "{host}");
        }
        assert_eq!(send(access(&["*"], &["*"]), Method::GET, "evil.com", "x").await.status(), StatusCode::OK);
    }

    #[tokio::test]
    async fn every_host_is_allowed_over_tls() {
        let router = Router::new().route("/version", get(async || "v"));
        let router = router.layer(middleware::from_fn_with_state(access(&["*"], &["localhost"]), check));
        let request = Request::builder().uri("/version").header(header::HOST, "other").extension(OverTls);
        assert_eq!(router.oneshot(request.body(Body::empty()).unwrap()).await.unwrap().status(), StatusCode::OK);
    }

    #[tokio::test]
    async fn only_allowed_origins_get_cors_headers() {
        let allowed_origin = async |origins: &[&str], origin: &str| {
            let response = send(access(origins, &[]), Method::GET, "h", origin).await;
            response.headers().get(header::ACCESS_CONTROL_ALLOW_ORIGIN).map(|value| value.to_str().unwrap().to_owned())
        };
        assert_eq!(allowed_origin(&["*"], "http://a.b").await.as_deref(), Some("*"));
        assert_eq!(allowed_origin(&["http://a.b"], "http://a.b").await.as_deref(), Some("http://a.b"));
        assert_eq!(allowed_origin(&["http://a.b"], "http://c.d").await, None);
        assert_eq!(send(access(&["*"], &[]), Method::OPTIONS, "h", "http://a.b").await.status(), StatusCode::OK);
    }
}
