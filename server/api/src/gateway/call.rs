//! Forwards JSON gateway calls to the in-process gRPC services.

use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use futures::{Stream, StreamExt, TryStreamExt, stream};
use http::Request;
use prost_reflect::{DynamicMessage, MessageDescriptor};
use quorate_machine::background;
use tokio::time::Instant;
use tonic::body::Body;
use tonic::codec::EncodeBody;
use tonic::metadata::MetadataMap;
use tonic::{Response, Status};

use super::codec::{Encoder, Messages, check_status};
use super::json;
use super::json_body::{self, JsonBody};
use super::objects::ObjectReader;
use super::responses::{ErrorFormat, Line};
use super::route::Route;
use crate::client::{InProcess, Services};
use crate::listener::Remote;
use crate::memory::{Charge, charged, charged_for};
use crate::status;

pub type Lines = Pin<Box<dyn Stream<Item = Line> + Send>>;

pub struct CallResponse {
    pub metadata: MetadataMap,
    pub body: ResponseBody,
}

pub enum ResponseBody {
    Message(JsonBody),
    /// Newline-delimited JSON stream, produced lazily as the connection polls it.
    Lines(Lines),
}

impl ResponseBody {
    /// Makes a stream hold the charge for its `rpc`, and charge its data.
    pub fn charge_stream(self, rpc: Option<Charge>) -> Self {
        let charge = move |data| match &rpc {
            Some(rpc) => charged_for(rpc, data, None),
            None => data,
        };
        match self {
            Self::Lines(lines) => Self::Lines(lines.map(move |line| Line { text: charge(line.text), ..line }).boxed()),
            Self::Message(JsonBody::Chunked(chunks)) => Self::Message(JsonBody::Chunked(chunks.map_ok(charge).boxed())),
            Self::Message(JsonBody::Buffered(_)) => self,
        }
    }
}

/// Deadline from the client's `grpc-timeout`, if it set one.
#[derive(Clone, Copy)]
pub struct Deadline(pub Option<Instant>);

impl Deadline {
    async fn enforce<T>(self, work: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
        let Some(end) = self.0 else { return work.await };
        let exceeded = |_| Err(Status::deadline_exceeded("context deadline exceeded"));
        tokio::time::timeout_at(end, work).await.unwrap_or_else(exceeded)
    }
}

/// RPC that arrived as an HTTP request or over a WebSocket.
pub struct Call {
    pub route: Arc<Route>,
    pub metadata: MetadataMap,
    pub remote: Remote,
    pub objects: ObjectReader,
    pub deadline: Deadline,
    pub error_format: ErrorFormat,
}

impl Call {
    pub async fn run(mut self, services: Services) -> Result<CallResponse, Status> {
        let (deadline, format) = (self.deadline, self.error_format);
        if self.route.method.is_client_streaming() {
            let responses = deadline.enforce(self.open(services)).await;
            return Ok(lines(responses, deadline, format));
        }
        let request = deadline.enforce(self.request()).await?;
        let Self { route, metadata, remote, objects, .. } = self;
        // The call takes only one request, so drop the rest of the body.
        drop(objects);
        let account = remote.account.clone();
        let requests = stream::once(std::future::ready(request));
        let responses = deadline.enforce(send(services, &route, metadata, remote, requests)).await;
        if route.method.is_server_streaming() {
            return Ok(lines(responses, deadline, format));
        }
        let (metadata, mut responses, mut extensions) = responses?.into_parts();
        let missing = || Status::internal("the RPC returned no response");
        let message = deadline.enforce(responses.next()).await?.ok_or_else(missing)?;
        // An error in the trailers fails the call, even after a response message.
        deadline.enforce(responses.next()).await?;
        let json = match JsonBody::serialize(message, extensions.remove()).await? {
            JsonBody::Buffered(text) => JsonBody::Buffered(charged(text, account.as_ref(), extensions.remove())),
            chunked => chunked,
        };
        Ok(CallResponse { metadata, body: ResponseBody::Message(json) })
    }

    /// Reads the single request of a unary or server-streaming RPC. An empty body is an empty message. Anything after
    /// the first object is ignored.
    async fn request(&mut self) -> Result<DynamicMessage, Status> {
        match self.objects.next().await {
            Ok(Some(object)) => read(self.route.input(), object).await.map_err(status::json),
            Ok(None) => Ok(DynamicMessage::new(self.route.input())),
            Err(json::Error::Body(refusal)) if refusal.is::<Status>() => Err(Status::from_error(refusal)),
            Err(error) => Err(status::json(error)),
        }
    }

    /// Starts a client-streaming RPC. Requests are read from the body on demand, until the first object that can't be
    /// decoded.
    async fn open(self, services: Services) -> Result<Response<Messages>, Status> {
        let Self { route, metadata, remote, objects, .. } = self;
        let input = route.input();
        let requests = stream::unfold((objects, input), |(mut objects, input)| async move {
            let next = async {
                match objects.next().await? {
                    Some(object) => read(input.clone(), object).await.map(Some),
                    None => Ok(None),
                }
            };
            match next.await {
                Ok(request) => request.map(|request| (request, (objects, input))),
                Err(error) => {
                    tracing::debug!(error = &error as &dyn std::error::Error, "failed to decode a stream's request");
                    None
                }
            }
        });
        send(services, &route, metadata, remote, requests).await
    }
}

async fn read(descriptor: MessageDescriptor, object: Bytes) -> Result<DynamicMessage, json::Error> {
    if object.len() <= json_body::MAX_INLINE_BYTES {
        return json::read(descriptor, &object);
    }
    background::run("json", move || json::read(descriptor, &object))
        .await
        .map_err(|error| json::Error::Body(error.into()))?
}

async fn send(
    services: Services,
    route: &Route,
    metadata: MetadataMap,
    remote: Remote,
    requests: impl Stream<Item = DynamicMessage> + Send + 'static,
) -> Result<Response<Messages>, Status> {
    let mut request = Request::new(Body::new(EncodeBody::new_client(Encoder, requests.map(Ok), None, None)));
    *request.uri_mut() = route.grpc_path.clone().into();
    *request.headers_mut() = metadata.into_headers();
    request.extensions_mut().insert(InProcess);
    request.extensions_mut().insert(remote);
    let Ok(response) = services.call(request).await;
    let (head, body) = response.into_parts();
    check_status(&head.headers)?;
    let messages = Messages::new(route.output(), body);
    Ok(Response::from_parts(MetadataMap::from_headers(head.headers), messages, head.extensions))
}

/// Returns the responses as a stream of lines. An error becomes the last line, even if the call fails immediately.
fn lines(responses: Result<Response<Messages>, Status>, deadline: Deadline, format: ErrorFormat) -> CallResponse {
    let (metadata, responses) = match responses {
        Ok(responses) => {
            let (metadata, responses, _) = responses.into_parts();
            (metadata, responses)
        }
        Err(status) => {
            let line = stream::once(std::future::ready(Line::error(&status, format)));
            return CallResponse { metadata: MetadataMap::new(), body: ResponseBody::Lines(line.boxed()) };
        }
    };
    let lines = stream::unfold(Some(responses), move |responses| async move {
        let mut responses = responses?;
        match deadline.enforce(responses.next()).await {
            Ok(Some(message)) => Some((json_body::line(message, format).await, Some(responses))),
            Ok(None) => None,
            Err(status) => Some((Line::error(&status, format), None)),
        }
    });
    CallResponse { metadata, body: ResponseBody::Lines(lines.boxed()) }
}
