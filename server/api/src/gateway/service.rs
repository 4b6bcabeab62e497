//! Handlers for the paths below `/v3/`.

use std::sync::{Arc, OnceLock};

use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::response::Response;
use axum::routing::{any, get};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use http::request::Parts;
use http::{HeaderMap, Method, StatusCode, header};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use quorate_store::apply::Rules;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::Status;

use super::call::{Call, CallResponse, Deadline, ResponseBody};
use super::json_body::JsonBody;
use super::objects::{Chunks, ObjectReader};
use super::responses::{ErrorFormat, Line};
use super::route::Routes;
use super::{headers, openapi, responses, web_socket};
use crate::client::Services;
use crate::listener::Remote;
use crate::listener::tls::CommonName;
use crate::memory::{Admission, Encoding, Gate};
use crate::{admin, status};

/// Root of the paths in etcd 3.3 and earlier.
const LEGACY_ROOT: &str = "/v3beta/";
const ROOT: &str = "/v3/";
/// etcd's error message for a client whose certificate has a common name.
const COMMON_NAME_ERROR: &str =
    "CommonName of client sending a request against gateway will be ignored and not used as expected";
/// A JSON object may be this many times the protobuf size limit, plus a fixed overhead. Base64 adds a third, and field
/// names and numbers add more.
const JSON_GROWTH: usize = 2;
const JSON_OVERHEAD_BYTES: usize = 64 << 10;

/// Handle to the JSON gateway. Cheap to clone.
#[derive(Clone)]
pub struct Gateway(Arc<Inner>);

struct Inner {
    routes: Routes,
    services: Services,
    openapi_json: OnceLock<Bytes>,
    /// Tasks that serve WebSockets. The listeners no longer track a connection after its upgrade.
    upgraded: TaskTracker,
    stop: CancellationToken,
}

impl Gateway {
    /// Creates the gateway. WebSockets are served by tasks in `upgraded`, and end when `stop` is cancelled.
    pub fn new(routes: Routes, services: Services, upgraded: TaskTracker, stop: CancellationToken) -> Self {
        Self(Arc::new(Inner { routes, services, openapi_json: OnceLock::new(), upgraded, stop }))
    }

    pub fn router(self) -> Router {
        Router::new()
            .route("/v3/openapi.json", get(serve_openapi).fallback(serve))
            .route("/v3/", any(serve))
            .route("/v3/{*path}", any(serve))
            .route("/v3beta/{*path}", any(serve))
            .with_state(self)
    }

    pub(super) async fn call(
        &self,
        method: &Method,
        request: &Parts,
        headers: &HeaderMap,
        body: Chunks,
    ) -> Result<CallResponse, Status> {
        let path = request.uri.path();
        let path = match path.strip_prefix(LEGACY_ROOT) {
            Some(rest) => format!("{ROOT}{rest}"),
            None => path.to_owned(),
        };
        let route = self.0.routes.find(&path).ok_or_else(|| Status::not_found("Not Found"))?;
        if method != Method::POST {
            return Err(Status::unimplemented("Method Not Allowed"));
        }
        let timeout = headers::timeout(headers)?;
        let (metadata, remote) =
            (headers::metadata(headers), request.extensions.get::<Remote>().cloned().unwrap_or_default());
        let method = &route.method;
        let rpc = remote.account.as_ref().map(|account| account.charge_rpc(method.is_server_streaming()));
        let admission = remote.account.clone().filter(|_| !method.is_client_streaming()).map(|account| {
            let length = headers.get(header::CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse().ok());
            let client = self.0.services.lazy_client(metadata.as_ref(), &request.extensions);
            Admission::new(account, route.grpc_path.path(), Encoding::Json(length), self.object_limit_bytes(), client)
        });
        let body = Gate::new(StreamBody::new(body.map_ok(Frame::data)), admission.clone()).into_data_stream();
        let call = Call {
            route: Arc::clone(route),
            metadata,
            remote,
            objects: ObjectReader::new(Box::pin(body), self.object_limit_bytes()),
            deadline: Deadline(timeout.map(|timeout| Instant::now() + timeout)),
            error_format: self.error_format(),
        };
        let response = call.run(self.0.services.clone()).await?;
        Ok(CallResponse { body: response.body.charge_stream(rpc), ..response })
    }

    pub(super) fn error_format(&self) -> ErrorFormat {
        match self.0.services.member().rules() {
            Rules::Etcd { minor: 5, .. } => ErrorFormat::Etcd35,
            Rules::Etcd { .. } | Rules::Native => ErrorFormat::Current,
        }
    }

    fn is_shadow(&self) -> bool {
        let member = self.0.services.member();
        member.rules() != Rules::Native && member.raft().is_learner()
    }

    pub(super) fn object_limit_bytes(&self) -> usize {
        self.0.services.message_limit_bytes().saturating_mul(JSON_GROWTH).saturating_add(JSON_OVERHEAD_BYTES)
    }

    pub(super) fn upgraded(&self) -> &TaskTracker {
        &self.0.upgraded
    }

    pub(super) fn stop(&self) -> &CancellationToken {
        &self.0.stop
    }
}

async fn serve_openapi(State(gateway): State<Gateway>) -> Response {
    let openapi_json = gateway.0.openapi_json.get_or_init(|| openapi::document(&gateway.0.routes).to_string().into());
    responses::json_response(StatusCode::OK, HeaderMap::new(), openapi_json.clone())
}

async fn serve(State(gateway): State<Gateway>, request: Request) -> Response {
    // The gateway doesn't support authentication by certificate CN. Reject the request instead of silently ignoring the
    // CN.
    let has_common_name = request.extensions().get::<CommonName>().is_some_and(|name| !name.0.is_empty());
    if has_common_name && gateway.0.services.uses_cert_auth() {
        return admin::plain_error(StatusCode::BAD_REQUEST, COMMON_NAME_ERROR);
    }
    if web_socket::is_upgrade(request.headers()) {
        return web_socket::accept(gateway, request);
    }
    let (parts, body) = request.into_parts();
    // This includes serializable ranges. Otherwise, Patroni would repeat a range and a refused watch without a pause.
    if gateway.is_shadow()
        && let Some(response) = responses::divert_patroni(&parts, &status::not_for_learner(true, false))
    {
        return response;
    }
    let chunks = body.into_data_stream().map(|chunk| chunk.map_err(tower::BoxError::from));
    match gateway.call(&parts.method, &parts, &parts.headers, Box::pin(chunks)).await {
        Ok(response) => respond(response, parts.version).await,
        Err(status) => responses::error_response(&status, gateway.error_format()),
    }
}

async fn respond(response: CallResponse, version: http::Version) -> Response {
    let headers = headers::from_metadata(&response.metadata);
    let mut lines = match response.body {
        ResponseBody::Message(JsonBody::Buffered(message)) => {
            return responses::json_response(StatusCode::OK, headers, message);
        }
        ResponseBody::Message(JsonBody::Chunked(chunks)) => {
            return responses::json_response(StatusCode::OK, headers, Body::from_stream(chunks));
        }
        ResponseBody::Lines(lines) => lines,
    };
    // The status code is sent before the rest of the stream is known, so it depends on the first line only.
    let Some(first) = lines.next().await else { return Response::new(Body::empty()) };
    let code = responses::http_code(first.code);
    let lines = futures::stream::once(std::future::ready(first)).chain(lines);
    let body = lines
        .flat_map(move |line: Line| futures::stream::iter(line.into_frames(version)))
        .map(Ok::<_, std::convert::Infallible>);
    responses::json_response(code, headers, Body::from_stream(body))
}
