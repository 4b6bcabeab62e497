//! Detects whether another process already runs as this member. Then one of them has a copy of the other's data directory.

use std::sync::Arc;

use quorate_member::identity::Identity;
use quorate_tls::net::dial::Dial;

use crate::observer::Unobserved;
use crate::timing::Timing;
use crate::transport::{Traffic, Transport, inquiry};

/// Returns whether a process answers as this member at the member's own addresses. To be called before this process listens
/// there.
pub async fn runs_already(identity: Identity, peer_urls: &[String], timing: Timing, dial: Dial) -> bool {
    let member_id = identity.member_id;
    let transport = Transport::new(identity, timing, dial, Arc::new(Unobserved));
    let Ok(channel) = transport.channel(member_id, peer_urls, Traffic::Forward) else { return false };
    matches!(inquiry::probe(&transport, member_id, channel).await, Some(Ok(())))
}
