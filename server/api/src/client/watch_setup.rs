//! Creates the Watch service for this member.

use std::sync::Arc;

use bytes::Bytes;
use quorate_config::Config;
use quorate_store::auth;
use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::auth::Credentials;
use super::member::Member;
use super::watch::{Authorizer, Options, Service, StreamContext};

/// Checks read permission on the key range when a watcher is created.
struct ReadAuthorizer(Member);

#[tonic::async_trait]
impl Authorizer for ReadAuthorizer {
    async fn check(&self, caller: &StreamContext, key: &[u8], range_end: &[u8]) -> Result<(), Status> {
        let credentials = Credentials::from_parts(&caller.metadata, &caller.extensions);
        let key = Bytes::copy_from_slice(key);
        let authorize =
            |caller: &auth::Caller, registry: &auth::AuthStore| caller.check_read(registry, &key, range_end);
        self.0.authorize(&credentials, authorize).await?.confirm(&self.0)
    }
}

/// Creates the service. `stop` ends all streams.
pub fn watch_service(config: &Config, member: &Member, stop: CancellationToken) -> Service {
    let (has_leader, has_leader_rx) = tokio::sync::watch::channel(member.raft().leader() != 0);
    let mut changes = member.raft().watch_status();
    let stopped = stop.clone();
    tokio::spawn(async move {
        loop {
            tokio::select! {
                changed = changes.changed() => if changed.is_err() { return },
                () = stopped.cancelled() => return,
            }
            let leader = changes.borrow_and_update().leader;
            has_leader.send_if_modified(|before| std::mem::replace(before, leader != 0) != (leader != 0));
        }
    });
    let header = member.clone();
    let options = Options {
        progress_interval: config.watch_progress_notify_interval,
        max_request_bytes: config.max_request_bytes,
        no_leader_timeout: 3 * config.election_timeout,
    };
    Service::new(
        member.store().watch().clone(),
        Arc::new(member.store().clone()),
        Arc::new(move |revision| header.header(revision)),
        Arc::new(ReadAuthorizer(member.clone())),
        has_leader_rx,
        stop,
        options,
    )
}
