//! Fuzz target for peer messages.

use std::fmt::Debug;

use prost::Message;
use quorate_consensus as consensus;
use quorate_consensus::transport::wire;
use quorate_proto::peer;

use crate::{Verdict, rejected};

/// Fuzzes a peer message. The first byte selects the type, and the rest is the encoded message. Valid messages must
/// round-trip.
pub fn message(input: &[u8]) -> Verdict {
    let Some((kind, message)) = input.split_first() else { return Verdict::Rejected };
    match kind % 7 {
        0 => check(message, |request| wire::append_request_from_wire(request).map(wire::append_request)),
        1 => check(message, |response| {
            let prev = wire::log_id_from_wire(Some(peer::LogId { term: 1, index: 1 }))?;
            wire::append_response(response, prev, prev).map(wire::append_response_to_wire)
        }),
        2 => check(message, |request| wire::vote_request_from_wire(request).map(wire::vote_request)),
        3 => check(message, |response| wire::vote_response(response).map(wire::vote_response_to_wire)),
        4 => check(message, |request| {
            wire::transfer_request_from_wire(request).map(|request| wire::transfer_request(&request))
        }),
        5 => check(message, |change| wire::member_change_from_wire(change).map(wire::member_change)),
        _ => match consensus::members_of(message) {
            Ok(_) => Verdict::Accepted,
            Err(error) => rejected(error),
        },
    }
}

fn check<M>(message: &[u8], round_trip: impl Fn(M) -> Result<M, wire::Error>) -> Verdict
where
    M: Message + Default + Clone + PartialEq + Debug,
{
    let Ok(message) = M::decode(message) else { return Verdict::Rejected };
    match round_trip(message) {
        Ok(sent) => {
            assert_eq!(round_trip(sent.clone()).as_ref().ok(), Some(&sent));
            Verdict::Accepted
        }
        Err(error) => rejected(error),
    }
}
