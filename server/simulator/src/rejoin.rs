//! Replaces a member that has lost data by a new one on the same machine, as `quorate_server::bootstrap` does.
//!
//! Instead of the member, its machine runs a program that asks the others for this ([`run`]). When they have agreed, the machine begins anew,
//! without data, and gets a snapshot.

use std::sync::Arc;
use std::time::Duration;

use quorate_server::dial::Dial;
use quorate_server::position::Position;
use quorate_server::raft::{Asking, Member, Refused, Replacement, Timing, Unobserved};

use crate::Id;
use crate::member::CLUSTER;
use crate::network::Interface;
use crate::process::{ELECTION, Ended};
use crate::trace::Actor;
use crate::world::World;

const AGAIN: Duration = Duration::from_millis(200);
/// Number of times that all members are asked. After that, the next process asks those that the cluster has then.
const ROUNDS: u32 = 10;

/// Runs until one of `members` has replaced the former member.
pub async fn run(replacement: Replacement, mut members: Vec<Member>, interface: Interface) -> Ended {
    let timing = Timing { connect: ELECTION, call: ELECTION, snapshot_stall: ELECTION };
    let dial = Dial::default().over(Arc::new(interface));
    let asking = Asking::new(CLUSTER, replacement, timing, dial, Arc::new(Unobserved));
    members.retain(|member| ![replacement.former_id, replacement.id].contains(&member.id));
    for _ in 0..ROUNDS {
        for Member { id, peer_urls, .. } in &members {
            match asking.ask(*id, peer_urls).await {
                Ok(()) => return Ended::Replaced,
                Err(Refused::Removed) => return Ended::Removed,
                Err(Refused::CommittedMissing(reason)) => return Ended::OthersLost(reason),
                Err(Refused::Running | Refused::NotNow(_)) => {}
            }
        }
        tokio::time::sleep(AGAIN).await;
    }
    Ended::Failed("the other members have not replaced this one yet".to_owned())
}

impl World {
    /// Lets a member ask the others for its replacement, after it has ended because of `reason`. It knows that the entries up to `committed` are
    /// committed. Returns the reason as an error if fate has taken nothing from the member.
    pub fn replace_member(&mut self, id: Id, committed: Position, reason: String) -> Result<(), String> {
        let has_relapsed = self.relapse.is_of(id);
        match self.members.get_mut(&id) {
            Some(member) if has_relapsed || !member.is_sound() || member.has_successor() => {
                member.give_up(committed);
                self.restart(id)
            }
            _ => Err(reason),
        }
    }

    /// Lets a machine begin as the new member that has replaced the former one.
    pub fn begin_anew(&mut self, id: Id) -> Result<(), String> {
        // If the disk prevents that, the machine asks the others again, and they have done it already.
        if let Some(member) = self.members.get_mut(&id)
            && member.renew()
        {
            self.trace.log(self.now, Actor::Member(id), format_args!("begins anew, as member {}", member.id));
            self.interrupt_next_snapshot(id);
        }
        self.restart(id)
    }
}
