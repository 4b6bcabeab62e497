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

use super::tls_secret::CaBundle;

/// Current and desired state of a TLS Secret that members or clients mount.
#[derive(Clone, Debug, PartialEq)]
pub struct SecretState {
    pub secret: String,
    /// Whether the Secret is for peer TLS, whose CAs are independent of client TLS.
    pub is_peer: bool,
    pub current: Option<CurrentContents>,
    /// The desired CA bundle.
    pub ca_bundle: CaBundle,
}

#[derive(Clone, Debug, PartialEq)]
pub struct CurrentContents {
    pub ca_bundle: CaBundle,
    /// Whether the Secret holds the desired leaf certificate.
    pub is_desired: bool,
}

/// A precondition for the next phase, verified by TLS handshakes with the members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberCheck {
    /// Every member accepts a certificate from the new CA.
    TrustsNewCa,
    /// Every member presents its new certificate.
    PresentsNewCert,
}

#[derive(Clone, Debug, PartialEq)]
pub struct SecretWrite {
    pub secret: String,
    /// Whether to write the desired leaf certificate instead of keeping the current one.
    pub use_desired_cert: bool,
    pub ca_bundle: CaBundle,
}

#[derive(Clone, Debug, PartialEq)]
pub enum RotationStep {
    Settled,
    Write(Vec<SecretWrite>),
    /// Every member must pass this check before the next write.
    Probe(MemberCheck),
    /// Clients have until this time to reload the changed Secrets.
    Wait(Timestamp),
}

/// Returns the next action. `changed` is when a CA bundle was last written. `passed` is the check that all members just
/// passed.
pub fn next(
    states: &[SecretState],
    changed: Option<Timestamp>,
    grace: SignedDuration,
    now: Timestamp,
    passed: Option<MemberCheck>,
) -> RotationStep {
    let missing = states.iter().filter(|state| state.current.is_none());
    let missing: Vec<SecretWrite> =
        missing.map(|state| write(state, true, bundle_for_missing(states, state))).collect();
    if !missing.is_empty() {
        return RotationStep::Write(missing);
    }
    let found: Vec<(&SecretState, &CurrentContents)> =
        states.iter().filter_map(|state| state.current.as_ref().map(|current| (state, current))).collect();
    let add_new_ca: Vec<SecretWrite> = found
        .iter()
        .filter(|(state, current)| !current.ca_bundle.contains(&state.ca_bundle))
        .map(|(state, current)| write(state, current.is_desired, current.ca_bundle.union(&state.ca_bundle)))
        .collect();
    if !add_new_ca.is_empty() {
        return RotationStep::Write(add_new_ca);
    }
    let has_old = found.iter().any(|(state, current)| current.ca_bundle != state.ca_bundle);
    let replace_leaf: Vec<SecretWrite> = found
        .iter()
        .filter(|(_, current)| !current.is_desired)
        .map(|(state, current)| write(state, true, current.ca_bundle.clone()))
        .collect();
    if !has_old {
        return if replace_leaf.is_empty() { RotationStep::Settled } else { RotationStep::Write(replace_leaf) };
    }
    let check = if replace_leaf.is_empty() { MemberCheck::PresentsNewCert } else { MemberCheck::TrustsNewCa };
    let affects_clients = found.iter().any(|(state, current)| !state.is_peer && current.ca_bundle != state.ca_bundle);
    if let Some(end) = changed.map(|changed| changed + grace).filter(|end| affects_clients && *end > now) {
        return RotationStep::Wait(end);
    }
    if passed != Some(check) {
        return RotationStep::Probe(check);
    }
    if !replace_leaf.is_empty() {
        return RotationStep::Write(replace_leaf);
    }
    let with_old_ca = found.iter().filter(|(state, current)| current.ca_bundle != state.ca_bundle);
    RotationStep::Write(with_old_ca.map(|(state, _)| write(state, true, state.ca_bundle.clone())).collect())
}

fn write(state: &SecretState, use_desired_cert: bool, ca_bundle: CaBundle) -> SecretWrite {
    SecretWrite { secret: state.secret.clone(), use_desired_cert, ca_bundle }
}

/// Returns the CA bundle for recreating a deleted Secret. During a rotation it must include every CA of the other
/// Secrets on its side (client or peer).
fn bundle_for_missing(states: &[SecretState], lost: &SecretState) -> CaBundle {
    let same_side = states.iter().filter(|state| state.is_peer == lost.is_peer);
    same_side
        .filter_map(|state| state.current.as_ref())
        .fold(lost.ca_bundle.clone(), |ca_bundle, current| ca_bundle.union(&current.ca_bundle))
}

#[cfg(test)]
mod tests {
    use jiff::{SignedDuration, Timestamp};
    use proptest::prelude::*;

    use super::{CurrentContents, MemberCheck, RotationStep, SecretState, next};
    use crate::certificates::contents::tests::new_ca_bundle;
    use crate::certificates::tls_secret::CaBundle;

    const NAMES: [&str; 3] = ["server", "client", "peer"];

    fn now() -> Timestamp {
        Timestamp::from_second(1_800_000_000).unwrap()
    }

    /// One process's copy of a Secret: the CAs it trusts, and the CA that issued its certificate.
    #[derive(Clone, PartialEq)]
    struct SecretCopy {
        ca_bundle: CaBundle,
        issuer: CaBundle,
    }

    /// Simulates processes that reload Secrets at arbitrary times. Members read the server and peer Secrets, clients
    /// the client Secret.
    struct Sim {
        secrets: Vec<SecretCopy>,
        wanted: CaBundle,
        /// For each member, its copies of the two Secrets that it reads.
        members: Vec<[SecretCopy; 2]>,
        clients: Vec<SecretCopy>,
        changed: Option<Timestamp>,
        now: Timestamp,
    }

    impl Sim {
        fn new(ca: CaBundle) -> Self {
            let copy = SecretCopy { ca_bundle: ca.clone(), issuer: ca.clone() };
            Self {
                secrets: vec![copy.clone(); 3],
                wanted: ca,
                members: vec![[copy.clone(), copy.clone()]; 3],
                clients: vec![copy; 2],
                changed: None,
                now: now(),
            }
        }

        fn states(&self) -> Vec<SecretState> {
            let state = |(index, copy): (usize, &SecretCopy)| SecretState {
                secret: NAMES[index].to_owned(),
                is_peer: index == 2,
                current: Some(CurrentContents {
                    ca_bundle: copy.ca_bundle.clone(),
                    is_desired: copy.issuer == self.wanted,
                }),
                ca_bundle: self.wanted.clone(),
            };
            self.secrets.iter().enumerate().map(state).collect()
        }

        fn passes(&self, check: MemberCheck) -> bool {
            self.members.iter().flatten().all(|copy| match check {
                MemberCheck::TrustsNewCa => copy.ca_bundle.contains(&self.wanted),
                MemberCheck::PresentsNewCert => copy.issuer == self.wanted,
            })
        }

        /// Runs one reconcile that stops after at most `writes` writes. Returns true if nothing is left to do.
        fn reconcile(&mut self, writes: usize) -> bool {
            let grace = SignedDuration::from_secs(60);
            match next(&self.states(), self.changed, grace, self.now, None) {
                RotationStep::Settled => return true,
                RotationStep::Wait(_) => {}
                RotationStep::Write(all) => self.write(&all[..writes.min(all.len())]),
                RotationStep::Probe(check) if self.passes(check) => {
                    let RotationStep::Write(all) = next(&self.states(), self.changed, grace, self.now, Some(check))
                    else {
                        panic!("agreed, and nothing is written")
                    };
                    self.write(&all[..writes.min(all.len())]);
                }
                RotationStep::Probe(_) => {}
            }
            false
        }

        fn write(&mut self, writes: &[super::SecretWrite]) {
            for write in writes {
                let index = NAMES.iter().position(|name| *name == write.secret).unwrap();
                let issuer =
                    if write.use_desired_cert { self.wanted.clone() } else { self.secrets[index].issuer.clone() };
                self.secrets[index] = SecretCopy { ca_bundle: write.ca_bundle.clone(), issuer };
                self.changed = Some(self.now);
            }
        }

        /// Checks that all connections work: between clients and members, and among members.
        fn check(&self) {
            for [server, peer] in &self.members {
                for client in &self.clients {
                    assert!(client.ca_bundle.contains(&server.issuer), "a client refuses a member");
                    assert!(server.ca_bundle.contains(&client.issuer), "a member refuses a client");
                }
                for [_, other] in &self.members {
                    assert!(peer.ca_bundle.contains(&other.issuer), "a member refuses another");
                }
            }
        }
    }

    #[derive(Clone, Debug)]
    enum Event {
        Reconcile(usize),
        MemberReads(usize, usize),
        ClientsRead,
        RotateCa(usize),
    }

    fn event() -> impl Strategy<Value = Event> {
        prop_oneof![
            4 => (1usize..=3).prop_map(Event::Reconcile),
            4 => (0usize..3, 0usize..2).prop_map(|(member, secret)| Event::MemberReads(member, secret)),
            // All clients read their Secret within the grace period.
            2 => Just(Event::ClientsRead),
            1 => (0usize..3).prop_map(Event::RotateCa),
        ]
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 200, ..ProptestConfig::default() })]
        #[test]
        fn ca_rotation_breaks_no_connection_under_any_interleaving(events in prop::collection::vec(event(), 0..120)) {
            let cas: Vec<CaBundle> = (0..3).map(|_| new_ca_bundle()).collect();
            let mut sim = Sim::new(cas[0].clone());
            for event in events {
                match event {
                    Event::Reconcile(writes) => drop(sim.reconcile(writes)),
                    Event::MemberReads(member, secret) => sim.members[member][secret] = sim.secrets[secret * 2].clone(),
                    Event::ClientsRead => {
                        sim.clients = vec![sim.secrets[1].clone(); 2];
                        sim.now += SignedDuration::from_secs(60);
                    }
                    // The CA changes only after the previous rotation has finished.
                    Event::RotateCa(which) if sim.states().iter().all(|state| state.current.as_ref().is_some_and(|current| current.ca_bundle == state.ca_bundle && current.is_desired)) => {
                        sim.wanted = cas[which].clone();
                    }
                    Event::RotateCa(_) => {}
                }
                sim.check();
            }
            // Liveness: the rotation must finish.
            for _ in 0..20 {
                sim.reconcile(3);
                sim.members = vec![[sim.secrets[0].clone(), sim.secrets[2].clone()]; 3];
                sim.clients = vec![sim.secrets[1].clone(); 2];
                sim.now += SignedDuration::from_secs(60);
                sim.check();
            }
            prop_assert!(sim.reconcile(3));
            prop_assert!(sim.secrets.iter().all(|copy| copy.ca_bundle == sim.wanted && copy.issuer == sim.wanted));
        }
    }

    fn secret_state(secret: &str, current: Option<(&CaBundle, bool)>, ca_bundle: &CaBundle) -> SecretState {
        let current =
            current.map(|(ca_bundle, is_desired)| CurrentContents { ca_bundle: ca_bundle.clone(), is_desired });
        SecretState { secret: secret.to_owned(), is_peer: secret == "peer", current, ca_bundle: ca_bundle.clone() }
    }

    #[test]
    fn renewal_under_same_ca_skips_member_probes() {
        let own = new_ca_bundle();
        let states =
            [secret_state("server", Some((&own, false)), &own), secret_state("peer", Some((&own, true)), &own)];
        let RotationStep::Write(writes) = next(&states, Some(now()), SignedDuration::from_secs(60), now(), None) else {
            panic!("nothing is written")
        };
        assert_eq!(writes.len(), 1);
        assert!(writes[0].use_desired_cert && writes[0].secret == "server" && writes[0].ca_bundle == own);
    }

    #[test]
    fn secret_deleted_during_rotation_is_recreated_with_both_cas() {
        let (old, new) = (new_ca_bundle(), new_ca_bundle());
        let both = old.union(&new);
        let states = [
            secret_state("server", Some((&both, false)), &new),
            secret_state("client", None, &new),
            secret_state("peer", Some((&new, true)), &new),
        ];
        let RotationStep::Write(writes) = next(&states, None, SignedDuration::ZERO, now(), None) else {
            panic!("nothing is written")
        };
        assert_eq!(writes.len(), 1);
        assert!(writes[0].use_desired_cert && writes[0].secret == "client" && writes[0].ca_bundle == both);
    }

    #[test]
    fn rotation_waits_for_client_grace_period() {
        let (old, new) = (new_ca_bundle(), new_ca_bundle());
        let both = old.union(&new);
        let grace = SignedDuration::from_secs(60);
        let waits = |is_desired: bool| {
            let states = [secret_state("server", Some((&both, is_desired)), &new)];
            let passed = Some(if is_desired { MemberCheck::PresentsNewCert } else { MemberCheck::TrustsNewCa });
            assert_eq!(next(&states, Some(now()), grace, now(), passed), RotationStep::Wait(now() + grace));
            assert!(matches!(next(&states, Some(now()), grace, now() + grace, passed), RotationStep::Write(_)));
        };
        waits(false);
        waits(true);
    }

    #[test]
    fn peers_leave_ca_of_clients_without_grace_period_or_change_for_clients() {
        let (shared, own) = (new_ca_bundle(), new_ca_bundle());
        let both = shared.union(&own);
        for (peer, passed, expected) in [
            ((&shared, false), None, (false, &both)),
            ((&both, false), Some(MemberCheck::TrustsNewCa), (true, &both)),
            ((&both, true), Some(MemberCheck::PresentsNewCert), (true, &own)),
        ] {
            let states =
                [secret_state("client", Some((&shared, true)), &shared), secret_state("peer", Some(peer), &own)];
            let step = |passed| next(&states, Some(now()), SignedDuration::from_secs(60), now(), passed);
            assert_eq!(
                step(passed),
                RotationStep::Write(vec![super::write(&states[1], expected.0, expected.1.clone())])
            );
            assert!(passed.is_none_or(|check| step(None) == RotationStep::Probe(check)));
        }
    }
}
