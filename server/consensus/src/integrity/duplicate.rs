//! Detects a duplicate member: another process that runs with a copy of the same data directory.

use std::sync::Arc;

use quorate_member::identity::Identity;
use quorate_tls::net::dial::Dialer;

use crate::observer::NoopObserver;
use crate::timing::Timing;
use crate::transport::{Traffic, Transport, probe};

/// Returns whether another process serves this member's ID at its peer URLs. Call it before listening on them.
pub async fn is_already_running(identity: Identity, peer_urls: &[String], timing: Timing, dial: Dialer) -> bool {
    let member_id = identity.member_id;
    let transport = Transport::new(identity, timing, dial, Arc::new(NoopObserver));
    let Ok(channel) = transport.channel(member_id, peer_urls, Traffic::Forward) else { return false };
    matches!(probe::probe_peer(&transport, member_id, channel).await, Some(Ok(())))
}
