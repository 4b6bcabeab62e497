//! The hook that sees each request's client, keys, sizes and outcome, and passes them to [`quorate_activity`].
//!
//! [`kv`] and [`services`] route every RPC through a [`PendingCall`]. [`request`] and [`response`] describe the
//! messages. [`admission`] and [`open`] apply the user's limit. [`expiry`] records the leases that expire.

mod admission;
mod effect;
mod expiry;
mod kv;
pub mod open;
mod request;
mod response;
mod services;

use std::sync::Arc;
use std::task::{Poll, ready};
use std::time::Instant;

pub use admission::delayed;
pub use effect::Effect;
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use quorate_activity::audit::{Audit, PendingLine};
use quorate_activity::holders::Holders;
use quorate_activity::open::Registry;
use quorate_activity::rate::{RangePermit, RateLimiter};
use quorate_activity::top::Top;
use quorate_activity::{Kind, slow};
use quorate_policy::Refusal;
use quorate_store::lease::RevokedKeys;
use quorate_telemetry::metrics::Tenants;
pub use request::Description;
pub use services::Hooked;
use tonic::{Code, Status};

use self::response::Summarize;
use super::auth::{Credentials, Tolerated};
use super::member::Member;

type Messages<T> = BoxStream<'static, Result<T, Status>>;

/// A member's consumers of requests.
#[derive(Default)]
pub struct Hook {
    pub audit: Audit,
    pub top: Top,
    pub holders: Holders,
    pub open: Arc<Registry>,
    pub tolerated: Tolerated,
    rates: RateLimiter,
    metrics: Tenants,
}

impl Hook {
    pub fn new(audit: Audit, metrics: Tenants) -> Self {
        Self { audit, metrics, ..Self::default() }
    }

    /// Returns false for the puts and reads that nobody looks at. They skip most of the hook's work.
    fn records(&self, kind: Kind) -> bool {
        !matches!(kind, Kind::Read | Kind::Write | Kind::Status) || self.audit.has_log() || self.top.is_measuring()
    }
}

impl Member {
    pub(crate) fn count_refusal(&self, refusal: &Refusal) {
        if let Some(label) = super::policy::label::of_refusal(&self.store().policy(), refusal) {
            self.hook().metrics.count_refusal(&label, refusal.maximum.name());
        }
    }
}

/// A request in progress. Dropping it records the request, so a client can't escape the audit log by disconnecting.
pub struct PendingCall {
    member: Member,
    credentials: Credentials,
    request: Description,
    started: Instant,
    is_recorded: bool,
    /// Whether the latency is compared with `--warning-unary-request-duration`.
    may_be_slow: bool,
    /// The keys of a lease before its revocation, in case the outcome stays unknown.
    revoked: RevokedKeys,
    permit: Option<RangePermit>,
}

impl PendingCall {
    pub fn start(member: &Member, credentials: Credentials, mut request: Description) -> Self {
        let is_recorded = member.hook().records(request.call.kind) || request.acquires_lock;
        if is_recorded {
            // The request may end the client's own session, as a password change does.
            request.call.client = member.client(&credentials);
        }
        Self {
            member: member.clone(),
            credentials,
            request,
            started: Instant::now(),
            is_recorded,
            may_be_slow: false,
            revoked: Default::default(),
            permit: None,
        }
    }

    /// Fails if the user is above its limit, or if the audit log can't record the request.
    pub async fn admit(&mut self) -> Result<(), Status> {
        self.try_admit().await.inspect_err(|status| self.fail(status))
    }

    async fn try_admit(&mut self) -> Result<(), Status> {
        // The audit log comes first: while it is stuck, it has no room for other refusals.
        self.member.hook().audit.admit(&self.request.call)?;
        self.permit = admission::admit(&self.member, &self.credentials, &self.request).await?;
        if self.request.revokes_lease {
            let id = self.request.call.lease;
            self.revoked = self.member.read_lease_keys(id, RevokedKeys::new).await?;
        }
        Ok(())
    }

    /// Notes the response, or one message of a response stream.
    pub fn observe(&mut self, result: Result<&impl Summarize, &Status>) {
        match result {
            Ok(response) => self.succeed(response),
            Err(status) => self.fail(status),
        }
    }

    /// Records the request when its response stream is dropped. Before its end, that counts as cancelled.
    fn observe_stream<T: 'static>(
        mut self,
        mut messages: Messages<T>,
        observe: fn(&mut Self, &Result<T, Status>),
    ) -> Messages<T> {
        let observed = stream::poll_fn(move |cx| {
            let message = ready!(messages.poll_next_unpin(cx));
            if let Some(message) = &message {
                observe(&mut self, message);
            }
            let outcome = &mut self.request.call.outcome;
            if outcome.error.is_empty() {
                outcome.code = if message.is_some() { Code::Cancelled } else { Code::Ok };
            }
            Poll::Ready(message)
        });
        observed.boxed()
    }

    fn succeed(&mut self, response: &dyn Summarize) {
        if !self.is_recorded && !self.is_slow() {
            self.may_be_slow = false;
            return;
        }
        let call = &mut self.request.call;
        call.outcome.code = Code::Ok;
        call.outcome.response_bytes += response.encoded_len();
        response.summarize(&mut self.request);
    }

    pub fn fail(&mut self, status: &Status) {
        self.request.call.outcome.code = crate::status::original_code(status);
        self.request.call.outcome.error = status.message().to_owned();
    }

    fn is_slow(&self) -> bool {
        self.may_be_slow && self.started.elapsed() > self.member.limits().slow_call
    }

    /// Records the request. In the audit log's `refuse` mode, a write then waits for its line.
    pub async fn finish(&mut self) -> Result<(), Status> {
        match self.record() {
            Some(line) => Box::pin(line.written()).await,
            None => Ok(()),
        }
    }

    /// Only the first call has an effect.
    fn record(&mut self) -> Option<PendingLine> {
        let (is_slow, was_recorded) = (self.is_slow(), self.is_recorded);
        (self.may_be_slow, self.is_recorded) = (false, false);
        if !was_recorded && !is_slow {
            return None;
        }
        let (hook, call) = (self.member.hook(), &mut self.request.call);
        call.outcome.latency = self.started.elapsed();
        // At the start, this member may not yet have applied the client's login.
        if !was_recorded || (call.client.user.is_none() && self.credentials.token.is_some()) {
            call.client = self.member.client(&self.credentials);
        }
        call.outcome.lacks_login = call.client.name().is_empty() && self.member.store().auth().enabled();
        if is_slow {
            slow::log(call);
        }
        hook.top.record(call);
        // A revocation with an unknown outcome may have deleted its keys. Unlike `top`, the audit search hides them from
        // a client that may not read them.
        if matches!(call.outcome.code, Code::Cancelled | Code::Unavailable) {
            call.keys.extend(effect::deleted_ranges(&self.revoked));
        }
        if matches!(call.kind, Kind::Lease | Kind::Renewal) || self.request.revokes_lease || self.request.acquires_lock
        {
            hook.holders.record(call);
        }
        hook.audit.record(call)
    }
}

impl Drop for PendingCall {
    fn drop(&mut self) {
        self.record();
    }
}
