//! Detects whether another process already runs as this member. Then one of them has a copy of the other's data folder.

use std::sync::Arc;

use tonic::Code;

use super::inquiry;
use super::observer::Unobserved;
use super::timing::Timing;
use super::transport::{Traffic, Transport};
use crate::dial::Dial;
use crate::identity::Identity;

/// Returns whether a process answers as this member at the member's own addresses. To be called before this process listens
/// there.
pub async fn runs_already(identity: Identity, peer_urls: &[String], timing: Timing, dial: Dial) -> bool {
    let member_id = identity.member_id;
    let transport = Transport::new(identity, timing, dial, Arc::new(Unobserved));
    let Ok(client) = transport.client_at(member_id, peer_urls, Traffic::Forward) else { return false };
    // Only a process with this member's id reads the request. It then refuses it because it is empty.
    inquiry::ask_nothing(&transport, member_id, client)
        .await
        .is_some_and(|status| status.code() == Code::InvalidArgument)
}
