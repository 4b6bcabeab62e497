//! Plans a zero-downtime CA rotation. The functions are pure.
//!
//! No process may be presented a certificate that it doesn't trust, and processes reload Secrets at unknown times. A
//! rotation therefore has three phases:
//!
//! 1. Add the new CA to the bundle in every Secret.
//! 2. Once every member trusts it, replace the leaf certificates.
//! 3. Once every member presents its new certificate, remove the old CA.
//!
//! The phase is derived from the Secrets, so an interrupted rotation resumes.

use jiff::{SignedDuration, Timestamp};

use super::material::Trust;

/// Current and desired state of a TLS Secret that members or clients mount.
#[derive(Clone, Debug, PartialEq)]
pub struct Place {
    pub secret: String,
    /// Whether the Secret is for peer TLS, whose CAs are independent of client TLS.
    pub is_of_peers: bool,
    pub has: Option<Has>,
    /// The desired CA bundle.
    pub trust: Trust,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Has {
    pub trust: Trust,
    /// Whether the Secret holds the desired leaf certificate.
    pub is_wanted: bool,
}

/// A precondition for the next phase, verified by TLS handshakes with the members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Question {
    /// Every member accepts a certificate from the new CA.
    Accepts,
    /// Every member presents its new certificate.
    Shows,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Write {
    pub secret: String,
    /// Whether to write the desired leaf certificate instead of keeping the current one.
    pub takes_wanted: bool,
    pub trust: Trust,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Next {
    Settled,
    Write(Vec<Write>),
    /// Every member must pass this check before the next write.
    Ask(Question),
    /// Clients have until this time to reload the changed Secrets.
    Wait(Timestamp),
}

/// Returns the next action. `changed` is when a CA bundle was last written. `agreed` is the check that all members just
/// passed.
pub fn next(
    places: &[Place],
    changed: Option<Timestamp>,
    grace: SignedDuration,
    now: Timestamp,
    agreed: Option<Question>,
) -> Next {
    let missing = places.iter().filter(|place| place.has.is_none());
    let missing: Vec<Write> = missing.map(|place| write(place, true, others(places, place))).collect();
    if !missing.is_empty() {
        return Next::Write(missing);
    }
    let found: Vec<(&Place, &Has)> =
        places.iter().filter_map(|place| place.has.as_ref().map(|has| (place, has))).collect();
    let narrow: Vec<Write> = found
        .iter()
        .filter(|(place, has)| !has.trust.contains(&place.trust))
        .map(|(place, has)| write(place, has.is_wanted, has.trust.with(&place.trust)))
        .collect();
    if !narrow.is_empty() {
        return Next::Write(narrow);
    }
    let has_old = found.iter().any(|(place, has)| has.trust != place.trust);
    let unshown: Vec<Write> = found
        .iter()
        .filter(|(_, has)| !has.is_wanted)
        .map(|(place, has)| write(place, true, has.trust.clone()))
        .collect();
    if !has_old {
        return if unshown.is_empty() { Next::Settled } else { Next::Write(unshown) };
    }
    let question = if unshown.is_empty() { Question::Shows } else { Question::Accepts };
    if let Some(end) = changed.map(|changed| changed + grace).filter(|end| *end > now) {
        return Next::Wait(end);
    }
    if agreed != Some(question) {
        return Next::Ask(question);
    }
    if !unshown.is_empty() {
        return Next::Write(unshown);
    }
    let wide = found.iter().filter(|(place, has)| has.trust != place.trust);
    Next::Write(wide.map(|(place, _)| write(place, true, place.trust.clone())).collect())
}

fn write(place: &Place, takes_wanted: bool, trust: Trust) -> Write {
    Write { secret: place.secret.clone(), takes_wanted, trust }
}

/// Returns the CA bundle for recreating a deleted Secret. During a rotation it must include every CA of the other
/// Secrets on its side (client or peer).
fn others(places: &[Place], lost: &Place) -> Trust {
    let kin = places.iter().filter(|place| place.is_of_peers == lost.is_of_peers);
    kin.filter_map(|place| place.has.as_ref()).fold(lost.trust.clone(), |trust, has| trust.with(&has.trust))
}

#[cfg(test)]
mod tests {
    use jiff::{SignedDuration, Timestamp};
    use proptest::prelude::*;

    use super::{Has, Next, Place, Question, next};
    use crate::certificates::material::Trust;
    use crate::certificates::wanted::tests::authority;

    const NAMES: [&str; 3] = ["server", "client", "peer"];

    fn now() -> Timestamp {
        Timestamp::from_second(1_800_000_000).unwrap()
    }

    /// One process's copy of a Secret: the CAs it trusts, and the CA that issued its certificate.
    #[derive(Clone, PartialEq)]
    struct Held {
        trust: Trust,
        shows: Trust,
    }

    /// Simulates processes that reload Secrets at arbitrary times. Members read the server and peer Secrets, clients
    /// the client Secret.
    struct Sim {
        secrets: Vec<Held>,
        wanted: Trust,
        /// For each member, its copies of the two Secrets that it reads.
        members: Vec<[Held; 2]>,
        clients: Vec<Held>,
        changed: Option<Timestamp>,
        now: Timestamp,
    }

    impl Sim {
        fn new(authority: Trust) -> Self {
            let held = Held { trust: authority.clone(), shows: authority.clone() };
            Self {
                secrets: vec![held.clone(); 3],
                wanted: authority,
                members: vec![[held.clone(), held.clone()]; 3],
                clients: vec![held; 2],
                changed: None,
                now: now(),
            }
        }

        fn places(&self) -> Vec<Place> {
            let place = |(index, held): (usize, &Held)| Place {
                secret: NAMES[index].to_owned(),
                is_of_peers: index == 2,
                has: Some(Has { trust: held.trust.clone(), is_wanted: held.shows == self.wanted }),
                trust: self.wanted.clone(),
            };
            self.secrets.iter().enumerate().map(place).collect()
        }

        fn agrees(&self, question: Question) -> bool {
            self.members.iter().flatten().all(|held| match question {
                Question::Accepts => held.trust.contains(&self.wanted),
                Question::Shows => held.shows == self.wanted,
            })
        }

        /// Runs one reconcile that stops after at most `writes` writes. Returns true if nothing is left to do.
        fn look(&mut self, writes: usize) -> bool {
            let grace = SignedDuration::from_secs(60);
            match next(&self.places(), self.changed, grace, self.now, None) {
                Next::Settled => return true,
                Next::Wait(_) => {}
                Next::Write(all) => self.write(&all[..writes.min(all.len())]),
                Next::Ask(question) if self.agrees(question) => {
                    let Next::Write(all) = next(&self.places(), self.changed, grace, self.now, Some(question)) else {
                        panic!("agreed, and nothing is written")
                    };
                    self.write(&all[..writes.min(all.len())]);
                }
                Next::Ask(_) => {}
            }
            false
        }

        fn write(&mut self, writes: &[super::Write]) {
            for write in writes {
                let index = NAMES.iter().position(|name| *name == write.secret).unwrap();
                let shows = if write.takes_wanted { self.wanted.clone() } else { self.secrets[index].shows.clone() };
                self.secrets[index] = Held { trust: write.trust.clone(), shows };
                self.changed = Some(self.now);
            }
        }

        /// Checks that all connections work: between clients and members, and among members.
        fn check(&self) {
            for [server, peer] in &self.members {
                for client in &self.clients {
                    assert!(client.trust.contains(&server.shows), "a client refuses a member");
                    assert!(server.trust.contains(&client.shows), "a member refuses a client");
                }
                for [_, other] in &self.members {
                    assert!(peer.trust.contains(&other.shows), "a member refuses another");
                }
            }
        }
    }

    #[derive(Clone, Debug)]
    enum Event {
        Looks(usize),
        MemberReads(usize, usize),
        ClientsRead,
        AnotherAuthority(usize),
    }

    fn event() -> impl Strategy<Value = Event> {
        prop_oneof![
            4 => (1usize..=3).prop_map(Event::Looks),
            4 => (0usize..3, 0usize..2).prop_map(|(member, secret)| Event::MemberReads(member, secret)),
            // All clients read their Secret within the grace period.
            2 => Just(Event::ClientsRead),
            1 => (0usize..3).prop_map(Event::AnotherAuthority),
        ]
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 200, ..ProptestConfig::default() })]
        #[test]
        fn ca_rotation_breaks_no_connection_under_any_interleaving(events in prop::collection::vec(event(), 0..120)) {
            let authorities: Vec<Trust> = (0..3).map(|_| authority()).collect();
            let mut sim = Sim::new(authorities[0].clone());
            for event in events {
                match event {
                    Event::Looks(writes) => drop(sim.look(writes)),
                    Event::MemberReads(member, secret) => sim.members[member][secret] = sim.secrets[secret * 2].clone(),
                    Event::ClientsRead => {
                        sim.clients = vec![sim.secrets[1].clone(); 2];
                        sim.now += SignedDuration::from_secs(60);
                    }
                    // The CA changes only after the previous rotation has finished.
                    Event::AnotherAuthority(which) if sim.places().iter().all(|place| place.has.as_ref().is_some_and(|has| has.trust == place.trust && has.is_wanted)) => {
                        sim.wanted = authorities[which].clone();
                    }
                    Event::AnotherAuthority(_) => {}
                }
                sim.check();
            }
            // Liveness: the rotation must finish.
            for _ in 0..20 {
                sim.look(3);
                sim.members = vec![[sim.secrets[0].clone(), sim.secrets[2].clone()]; 3];
                sim.clients = vec![sim.secrets[1].clone(); 2];
                sim.now += SignedDuration::from_secs(60);
                sim.check();
            }
            prop_assert!(sim.look(3));
            prop_assert!(sim.secrets.iter().all(|held| held.trust == sim.wanted && held.shows == sim.wanted));
        }
    }

    fn place(secret: &str, has: Option<(&Trust, bool)>, trust: &Trust) -> Place {
        let has = has.map(|(trust, is_wanted)| Has { trust: trust.clone(), is_wanted });
        Place { secret: secret.to_owned(), is_of_peers: secret == "peer", has, trust: trust.clone() }
    }

    #[test]
    fn renewal_under_same_ca_skips_member_probes() {
        let own = authority();
        let places = [place("server", Some((&own, false)), &own), place("peer", Some((&own, true)), &own)];
        let Next::Write(writes) = next(&places, Some(now()), SignedDuration::from_secs(60), now(), None) else {
            panic!("nothing is written")
        };
        assert_eq!(writes.len(), 1);
        assert!(writes[0].takes_wanted && writes[0].secret == "server" && writes[0].trust == own);
    }

    #[test]
    fn secret_deleted_during_rotation_is_recreated_with_both_cas() {
        let (old, new) = (authority(), authority());
        let both = old.with(&new);
        let places = [
            place("server", Some((&both, false)), &new),
            place("client", None, &new),
            place("peer", Some((&new, true)), &new),
        ];
        let Next::Write(writes) = next(&places, None, SignedDuration::ZERO, now(), None) else {
            panic!("nothing is written")
        };
        assert_eq!(writes.len(), 1);
        assert!(writes[0].takes_wanted && writes[0].secret == "client" && writes[0].trust == both);
    }

    #[test]
    fn rotation_waits_for_client_grace_period() {
        let (old, new) = (authority(), authority());
        let both = old.with(&new);
        let grace = SignedDuration::from_secs(60);
        let waits = |is_wanted: bool| {
            let places = [place("server", Some((&both, is_wanted)), &new)];
            let agreed = Some(if is_wanted { Question::Shows } else { Question::Accepts });
            assert_eq!(next(&places, Some(now()), grace, now(), agreed), Next::Wait(now() + grace));
            assert!(matches!(next(&places, Some(now()), grace, now() + grace, agreed), Next::Write(_)));
        };
        waits(false);
        waits(true);
    }
}
