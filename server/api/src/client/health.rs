//! gRPC's standard health service. It reports the server as serving, except during a defragmentation if the feature
//! gate `StopGRPCServiceOnDefrag` is on.

use std::pin::Pin;
use std::sync::Arc;

use futures::{Stream, StreamExt, stream};
use quorate_proto::health::health_server::Health;
use quorate_proto::health::{HealthCheckRequest, HealthCheckResponse, health_check_response::ServingStatus};
use tokio::sync::watch;
use tonic::{Request, Response, Status};

/// Health of the server. All clones share it.
#[derive(Clone)]
pub struct HealthState(Arc<watch::Sender<usize>>);

/// Guard that reports the server as `NOT_SERVING` until dropped, so that load-balancing clients use other members.
pub struct NotServingGuard(HealthState);

impl Default for HealthState {
    fn default() -> Self {
        Self(Arc::new(watch::Sender::new(0)))
    }
}

impl HealthState {
    pub fn set_not_serving(&self, reason: &'static str) -> NotServingGuard {
        tracing::info!(service = "", status = ServingStatus::NotServing.as_str_name(), reason, "{STATUS_CHANGED}");
        self.0.send_modify(|guards| *guards += 1);
        NotServingGuard(self.clone())
    }
}

const STATUS_CHANGED: &str = "grpc service status changed";

impl Drop for NotServingGuard {
    fn drop(&mut self) {
        self.0.0.send_modify(|guards| *guards -= 1);
        tracing::info!(service = "", status = ServingStatus::Serving.as_str_name(), "{STATUS_CHANGED}");
    }
}

fn status(guards: usize) -> ServingStatus {
    if guards == 0 { ServingStatus::Serving } else { ServingStatus::NotServing }
}

pub struct Service {
    serving: HealthState,
}

impl Service {
    pub fn new(serving: HealthState) -> Self {
        Self { serving }
    }
}

fn health_response(status: ServingStatus) -> HealthCheckResponse {
    HealthCheckResponse { status: status as i32 }
}

#[tonic::async_trait]
impl Health for Service {
    type WatchStream = Pin<Box<dyn Stream<Item = Result<HealthCheckResponse, Status>> + Send>>;

    /// Returns the health of the server, whose service name is empty. No other name is known.
    async fn check(&self, request: Request<HealthCheckRequest>) -> Result<Response<HealthCheckResponse>, Status> {
        if !request.get_ref().service.is_empty() {
            return Err(Status::not_found("unknown service"));
        }
        Ok(Response::new(health_response(status(*self.serving.0.borrow()))))
    }

    async fn watch(&self, request: Request<HealthCheckRequest>) -> Result<Response<Self::WatchStream>, Status> {
        if !request.get_ref().service.is_empty() {
            let unknown = stream::iter([Ok(health_response(ServingStatus::ServiceUnknown))]);
            return Ok(Response::new(Box::pin(unknown.chain(stream::pending()))));
        }
        let changes = stream::unfold((self.serving.0.subscribe(), None), async |(mut guards, last_sent)| {
            loop {
                let now = status(*guards.borrow_and_update());
                if last_sent != Some(now) {
                    return Some((Ok(health_response(now)), (guards, Some(now))));
                }
                guards.changed().await.ok()?;
            }
        });
        Ok(Response::new(Box::pin(changes)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn health_watch_reports_each_change_once() {
        let serving = HealthState::default();
        let service = Service::new(serving.clone());
        let request = || Request::new(HealthCheckRequest::default());
        let mut updates = service.watch(request()).await.unwrap().into_inner();
        let mut next = async || updates.next().await.unwrap().unwrap().status();
        assert_eq!(next().await, ServingStatus::Serving);
        let guard = serving.set_not_serving("a test");
        let another = serving.set_not_serving("another");
        assert_eq!(next().await, ServingStatus::NotServing);
        assert_eq!(service.check(request()).await.unwrap().into_inner().status(), ServingStatus::NotServing);
        drop(guard);
        assert_eq!(service.check(request()).await.unwrap().into_inner().status(), ServingStatus::NotServing);
        drop(another);
        assert_eq!(next().await, ServingStatus::Serving);
        assert_eq!(service.check(request()).await.unwrap().into_inner().status(), ServingStatus::Serving);
    }
}
