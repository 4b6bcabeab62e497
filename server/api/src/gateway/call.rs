//! Forwards JSON gateway calls to the in-process gRPC services.

use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use futures::{Stream, StreamExt, stream};
use http::Request;
use prost_reflect::{DynamicMessage, MessageDescriptor};
use quorate_machine::background;
use tokio::time::Instant;
use tonic::body::Body;
use tonic::client::Grpc;
use tonic::metadata::MetadataMap;
use tonic::{Response, Status, Streaming};

use super::codec::{Codec, Encoded};
use super::json;
use super::objects::Objects;
use super::reply::Line;
use super::route::Route;
use super::text::{self, Text};
use crate::client::{Inside, Services};
use crate::status;

pub type Lines = Pin<Box<dyn Stream<Item = Line> + Send>>;

pub struct Answer {
    pub metadata: MetadataMap,
    pub body: AnswerBody,
}

pub enum AnswerBody {
    Message(Text),
    /// Newline-delimited JSON stream, produced lazily as the connection polls it.
    Lines(Lines),
}

/// Deadline from the client's `grpc-timeout`, if it set one.
#[derive(Clone, Copy)]
pub struct Deadline(pub Option<Instant>);

impl Deadline {
    async fn bound<T>(self, work: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
        let Some(end) = self.0 else { return work.await };
        let late = |_| Err(Status::deadline_exceeded("context deadline exceeded"));
        tokio::time::timeout_at(end, work).await.unwrap_or_else(late)
    }
}

/// RPC that arrived as an HTTP request or over a WebSocket.
pub struct Call {
    pub route: Arc<Route>,
    pub metadata: MetadataMap,
    pub objects: Objects,
    pub deadline: Deadline,
}

impl Call {
    pub async fn run(mut self, services: Services) -> Result<Answer, Status> {
        let deadline = self.deadline;
        if self.route.method.is_client_streaming() {
            let replies = deadline.bound(self.open(services)).await;
            return Ok(lines(replies, deadline));
        }
        let request = deadline.bound(self.request()).await?;
        let Self { route, metadata, objects, .. } = self;
        // The call takes only one request, so drop the rest of the body.
        drop(objects);
        let requests = stream::once(std::future::ready(request));
        let replies = deadline.bound(send(services, &route, metadata, requests)).await;
        if route.method.is_server_streaming() {
            return Ok(lines(replies, deadline));
        }
        let (metadata, mut replies, mut beside) = replies?.into_parts();
        let missing = || Status::internal("the RPC returned no response");
        let message = deadline.bound(replies.message()).await?.ok_or_else(missing)?;
        // An error in the trailers fails the call, even after a response message.
        deadline.bound(replies.trailers()).await?;
        let message = message.or(beside.remove());
        Ok(Answer { metadata, body: AnswerBody::Message(Text::of(message).await?) })
    }

    /// Reads the single request of a unary or server-streaming RPC. An empty body is an empty message. Anything after
    /// the first object is ignored.
    async fn request(&mut self) -> Result<DynamicMessage, Status> {
        match self.objects.next().await {
            Ok(Some(object)) => read(self.route.input(), object).await.map_err(status::json),
            Ok(None) => Ok(DynamicMessage::new(self.route.input())),
            Err(error) => Err(status::json(error)),
        }
    }

    /// Starts a client-streaming RPC. Requests are read from the body on demand, until the first object that can't be
    /// decoded.
    async fn open(self, services: Services) -> Result<Response<Streaming<Encoded>>, Status> {
        let Self { route, metadata, objects, .. } = self;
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
        send(services, &route, metadata, requests).await
    }
}

async fn read(kind: MessageDescriptor, object: Bytes) -> Result<DynamicMessage, json::Error> {
    if object.len() <= text::SMALL_BYTES {
        return json::read(kind, &object);
    }
    background::run("json", move || json::read(kind, &object)).await.map_err(|error| json::Error::Body(error.into()))?
}

async fn send(
    services: Services,
    route: &Route,
    metadata: MetadataMap,
    requests: impl Stream<Item = DynamicMessage> + Send + 'static,
) -> Result<Response<Streaming<Encoded>>, Status> {
    let service = tower::service_fn(move |mut request: Request<Body>| {
        request.extensions_mut().insert(Inside);
        services.call(request)
    });
    let mut grpc = Grpc::new(service).max_decoding_message_size(usize::MAX);
    let mut request = tonic::Request::new(requests);
    *request.metadata_mut() = metadata;
    grpc.streaming(request, route.grpc_path.clone(), Codec(route.output())).await
}

/// Returns the responses as a stream of lines. An error becomes the last line, even if the call fails immediately.
fn lines(replies: Result<Response<Streaming<Encoded>>, Status>, deadline: Deadline) -> Answer {
    let (metadata, replies) = match replies {
        Ok(replies) => {
            let (metadata, replies, _) = replies.into_parts();
            (metadata, replies)
        }
        Err(status) => {
            let line = stream::once(std::future::ready(Line::error(&status)));
            return Answer { metadata: MetadataMap::new(), body: AnswerBody::Lines(line.boxed()) };
        }
    };
    let lines = stream::unfold(Some(replies), move |replies| async move {
        let mut replies = replies?;
        match deadline.bound(replies.message()).await {
            Ok(Some(message)) => Some((text::line(message).await, Some(replies))),
            Ok(None) => None,
            Err(status) => Some((Line::error(&status), None)),
        }
    });
    Answer { metadata, body: AnswerBody::Lines(lines.boxed()) }
}
