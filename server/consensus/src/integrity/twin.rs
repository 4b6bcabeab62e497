//! Detects a duplicate member: another process that runs with a copy of the same data directory.

use std::sync::Arc;

use quorate_member::identity::Identity;
use quorate_tls::net::dial::Dialer;

use crate::observer::Unobserved;
use crate::timing::Timing;
use crate::transport::{Traffic, Transport, inquiry};

/// Returns whether another process serves this member's ID at its peer URLs. Call it before listening on them.
pub async fn runs_already(identity: Identity, peer_urls: &[String], timing: Timing, dial: Dialer) -> bool {
    let member_id = identity.member_id;
    let transport = Transport::new(identity, timing, dial, Arc::new(Unobserved));
    let Ok(channel) = transport.channel(member_id, peer_urls, Traffic::Forward) else { return false };
    matches!(inquiry::probe(&transport, member_id, channel).await, Some(Ok(())))
}
