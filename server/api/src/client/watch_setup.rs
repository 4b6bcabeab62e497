//! Creates the Watch service for this member.

use std::sync::Arc;

use bytes::Bytes;
use quorate_activity::{Access, Call, KeyRange, Kind};
use quorate_config::Config;
use quorate_store::apply::Rules;
use quorate_store::auth;
use quorate_store::watch::Range;
use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::auth::Credentials;
use super::hook::{PendingCall, open};
use super::member::Member;
use super::watch::{Admitted, Authorizer, Options, Service, StreamContext};
use crate::status;

/// Checks read permission on a watcher's key range and its user's limit, and records its creation.
struct ReadAuthorizer(Member);

impl ReadAuthorizer {
    /// Returns the end of the range for which a watcher needs permission.
    fn checked_end<'a>(&self, range_end: &'a [u8]) -> &'a [u8] {
        if matches!(range_end, [0]) && self.0.skips_key_check(Rules::authorizes_open_watches) { &[] } else { range_end }
    }
}

#[tonic::async_trait]
impl Authorizer for ReadAuthorizer {
    async fn check(&self, caller: &StreamContext, key: &[u8], range_end: &[u8]) -> Result<Admitted, Status> {
        let credentials = Credentials::from_parts(&caller.metadata, &caller.extensions);
        let range = KeyRange {
            access: Access::Read,
            key: Bytes::copy_from_slice(key),
            range_end: Bytes::copy_from_slice(range_end),
        };
        let call =
            Call { path: "/etcdserverpb.Watch/Watch", kind: Kind::Watch, keys: vec![range.clone()], ..Call::default() };
        let mut call = PendingCall::start(&self.0, credentials.clone(), call.into());
        let authorize = |user: &auth::Caller, registry: &auth::AuthStore| {
            if user.check_read(registry, &range.key, range_end).is_err() {
                user.check_read(registry, &range.key, self.checked_end(range_end))?;
                self.0.count_tolerated(&credentials, "Watch");
            }
            if !user.name.is_empty() {
                caller.user.get_or_init(|| user.name.clone());
            }
            Ok(())
        };
        let result = self.0.authorize(&credentials, authorize).await.and_then(|permit| permit.confirm(&self.0));
        let result = result.and_then(|()| {
            let client = caller.client.get_or_init(|| Arc::new(self.0.client(&credentials)));
            let permit = open::admit_watcher(&self.0, client, &credentials.remote)?;
            let is_root = self.0.store().auth().is_root(client.name());
            Ok(Admitted { top: self.0.hook().top.watcher(client, &range), permit, is_root })
        });
        call.observe(result.as_ref().map(|_| &()));
        result
    }

    fn version(&self) -> u64 {
        let registry = self.0.store().auth();
        // Neither enabling authentication nor the last etcd member's departure increases the auth revision.
        if registry.enabled() {
            2 * registry.revision() + u64::from(!self.0.skips_key_check(Rules::authorizes_open_watches))
        } else {
            0
        }
    }

    fn recheck(&self, caller: &StreamContext, range: &Range) -> Result<(), Status> {
        let registry = self.0.store().auth();
        let (key, range_end) = range.as_request();
        let range_end = self.checked_end(range_end);
        if let Some(name) = caller.user.get() {
            let user = auth::Caller { name: name.clone(), revision: registry.revision() };
            return user.check_read(&registry, key, range_end).map_err(status::auth);
        }
        // The watcher was created while authentication was disabled, so a client with a password got no token. It logs
        // in when it reopens the stream.
        let credentials = Credentials::from_parts(&caller.metadata, &caller.extensions);
        let user = self.0.authenticator().certificate_user(&credentials, &registry);
        user.check_read(&registry, key, range_end)
            .map_err(|_| Status::unavailable("etcdserver: authentication was enabled: log in and watch again"))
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
    let (mut auth_changes, hub) = (member.store().auth_changes(), member.store().watch().clone());
    tokio::spawn(stop.clone().run_until_cancelled_owned(async move {
        while auth_changes.changed().await.is_ok() {
            hub.wake_all();
        }
    }));
    let header = member.clone();
    let options = Options {
        progress_interval: config.watch_progress_notify_interval,
        max_request_bytes: config.max_request_bytes,
        no_leader_timeout: 3 * config.election_timeout,
        reads: member.watched_reads().clone(),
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
