//! Applies etcd's raw entries to the store, with the effect that they have in etcd.
//!
//! - [`request`]: normal entries, including the v2 requests of etcd 3.5.
//! - [`membership`]: membership changes, and the finalize entry.
//!
//! The differences that depend on the data are in the store's [`Rules`].

mod membership;
mod request;

use std::collections::BTreeSet;
use std::time::Duration;

use jiff::Timestamp;
use quorate_consensus::{self as consensus, ChangeRefusal};
use quorate_member::takeover::EtcdVersion;
use quorate_store::apply::{Entry, Payload, Response, Rules};
use quorate_store::{self as store, PreparedSnapshot, RequestError, Store, Writer};
use quorate_takeover::MixedState;
use quorate_takeover::etcd::lenient;
use quorate_wal::{self as wal, EntryKind};
use tokio::sync::watch;

pub use membership::encode_change;

use crate::compare::Digests;

pub const V2_KEYS: &str = "the cluster has keys of the v2 API, which finalizing would lose, so delete them through a \
                           member that runs etcd with --enable-v2";

/// This member's ID, and the flags that affect how etcd applies entries. Those must be the same on all members.
#[derive(Debug, Clone, Copy)]
pub struct Settings {
    pub member_id: u64,
    pub max_learners: usize,
    pub heartbeat: Duration,
    pub election: Duration,
}

/// The ID of a request or membership change, or 0, and its result.
pub type Applied = (u64, Result<Response, consensus::Error>);

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(
        "run `etcdutl takeover revert --data-dir DIR` and start etcd, which needs no quorum, because this member can't \
         apply entry {index} as etcd {version} does"
    )]
    Entry { index: u64, version: EtcdVersion, source: Unsupported },
    #[error(transparent)]
    Store(#[from] store::Error),
}

/// Why an entry can't have the same effect here.
#[derive(Debug, thiserror::Error)]
pub enum Unsupported {
    #[error("the entry is malformed: {0}")]
    Malformed(String),
    #[error("the entry has an unknown kind of request")]
    UnknownRequest,
    #[error(transparent)]
    Request(#[from] lenient::Error),
    #[error("the entry leaves no voter")]
    NoVoter,
}

fn malformed(reason: impl ToString) -> Unsupported {
    Unsupported::Malformed(reason.to_string())
}

/// What an entry does.
enum Effect {
    Apply(Payload),
    /// Nothing, because etcd skips the membership change.
    Refuse(ChangeRefusal),
    /// Nothing, but the member records its digest under this marker's ID.
    RecordDigest(u64),
    /// Later entries follow this release's rules.
    SetVersion(EtcdVersion),
    /// Like `Apply`, for an entry that has changed the [`MixedState`].
    ApplyWithState(Payload),
}

/// What other tasks need to know of the [`MixedState`] and the applied entries.
#[derive(Default)]
pub struct Summary {
    pub has_v2_keys: bool,
    pub next_v2_expiration: Option<Timestamp>,
    pub mislisted: BTreeSet<u64>,
    /// The last compaction that failed because this member lacked its revision, or 0.
    pub future_compaction: i64,
}

pub struct Applier {
    pub digests: Digests,
    pub summary: watch::Sender<Summary>,
    state: MixedState,
    writer: Writer,
    store: Store,
    settings: Settings,
}

impl Applier {
    pub fn new(mut writer: Writer, settings: Settings) -> Result<Self, Error> {
        // Peers may request a HashKV before the first entry. It is the same in all releases.
        writer.set_rules(Rules::Etcd { minor: 7, patch: 0 });
        let store = writer.store();
        let (digests, state) = (Digests::new(store.clone()), store.with_export_view(MixedState::load)?);
        let applier = Self { digests, summary: watch::Sender::default(), state, writer, store, settings };
        applier.publish_summary();
        Ok(applier)
    }

    /// Returns one result per entry. Stops before an entry that sets another version, and also returns that. After an
    /// error, the member must stop.
    pub fn apply(
        &mut self,
        version: EtcdVersion,
        entries: Vec<wal::Entry>,
    ) -> Result<(Vec<Applied>, Option<EtcdVersion>), Error> {
        self.writer.set_rules(version.into());
        let mut results = Vec::with_capacity(entries.len());
        let mut batch = Vec::with_capacity(entries.len());
        for wal::Entry { kind, position, data } in entries {
            let unsupported = |source| Error::Entry { index: position.index, version, source };
            let decoded = match kind {
                EntryKind::Normal => {
                    request::decode(&self.store, &mut self.state, self.settings, position.index, &data)
                }
                EntryKind::ConfChange => membership::change(&self.store, &mut self.state, self.settings, version, data),
                EntryKind::ConfChangeV2 => membership::finalize(&self.store, data).map(|effect| (0, effect)),
            };
            if !matches!(decoded, Ok((_, Effect::Apply(_)))) {
                self.write(&mut batch, &mut results)?;
            }
            let (id, effect) = decoded.map_err(unsupported)?;
            let (payload, refusal) = match effect {
                Effect::Apply(payload) => (payload, None),
                Effect::ApplyWithState(payload) => {
                    // etcd 3.6 has dropped any v2 keys, and panics on a snapshot that has some.
                    if version.minor > 5 {
                        self.state.v2.clear();
                    }
                    self.writer.set_mixed_rows(self.state.take_rows());
                    self.publish_summary();
                    (payload, None)
                }
                Effect::SetVersion(next) if next != version => return Ok((results, Some(next))),
                Effect::SetVersion(_) => (Payload::Blank, None),
                Effect::Refuse(refusal) => (Payload::Blank, Some(refusal)),
                Effect::RecordDigest(marker) => {
                    self.digests.record(marker, &membership::applied(&self.store).map_err(unsupported)?);
                    (Payload::Blank, None)
                }
            };
            batch.push(((id, refusal), Entry { position, payload }));
            // The next entries are validated against the store's membership.
            if kind != EntryKind::Normal {
                self.write(&mut batch, &mut results)?;
            }
        }
        self.write(&mut batch, &mut results)?;
        Ok((results, None))
    }

    fn publish_summary(&self) {
        let MixedState { v2, mislisted, .. } = &self.state;
        let has_v2_keys = v2.keys().next().is_some();
        let (next_v2_expiration, future_compaction) = (v2.next_expiration(), self.summary.borrow().future_compaction);
        let summary = Summary { has_v2_keys, next_v2_expiration, mislisted: mislisted.clone(), future_compaction };
        if !self.summary.send_replace(summary).has_v2_keys && has_v2_keys {
            tracing::warn!("{V2_KEYS}");
        }
    }

    fn write(&mut self, batch: &mut Batch, results: &mut Vec<Applied>) -> Result<(), Error> {
        let with_compaction = |(request, entry)| ((request, compaction(&entry)), entry);
        let (requests, entries): (Vec<_>, _) = batch.drain(..).map(with_compaction).unzip();
        for (((id, refusal), compaction), outcome) in requests.into_iter().zip(self.writer.apply(entries)?) {
            if let (Some(revision), Err(RequestError::FutureRevision)) = (compaction, &outcome) {
                self.summary.send_modify(|summary| summary.future_compaction = revision);
            }
            results.push((id, refusal.map_or(outcome.map_err(Into::into), |refusal| Err(refusal.into()))));
        }
        Ok(())
    }

    pub fn install_snapshot(&mut self, prepared: PreparedSnapshot) -> Result<(), Error> {
        self.writer.install_snapshot(prepared)?;
        self.state = self.store.with_export_view(MixedState::load)?;
        self.publish_summary();
        Ok(())
    }

    /// Returns the writer, with the native rules.
    pub fn into_writer(mut self) -> Writer {
        self.writer.set_rules(Rules::Native);
        self.writer
    }
}

/// Returns the revision at which an entry compacts.
fn compaction(entry: &Entry) -> Option<i64> {
    let Payload::Request(request) = &entry.payload else { return None };
    request.compaction.as_ref().map(|compaction| compaction.revision)
}

/// Decoded entries, each with its ID and the reason why it is skipped, if it is.
type Batch = Vec<((u64, Option<ChangeRefusal>), Entry)>;

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bytes::Bytes;
    use prost::Message;
    use quorate_consensus::{Change, members_of, membership_entry};
    use quorate_format::position::Position;
    use quorate_proto::served::etcdserverpb::{self as pb, request_op::Request as Op};
    use quorate_store::backend::MemoryBackend;

    use super::lenient::{MAX_TXN_DEPTH, wrap};
    use super::*;

    struct Fixture(Applier, EtcdVersion);

    impl Fixture {
        /// Starts with voter 1 and learner 2, added in one batch.
        fn new(version: &str) -> Self {
            let (_, writer) = Store::open_on(Arc::new(MemoryBackend::default()), store::Options::default()).unwrap();
            let settings = Settings {
                member_id: 1,
                max_learners: 2,
                heartbeat: Duration::from_millis(100),
                election: Duration::from_secs(1),
            };
            let mut this = Self(Applier::new(writer, settings).unwrap(), EtcdVersion::parse(version).unwrap());
            let entries = [1, 2].map(|id| wal::Entry {
                kind: EntryKind::ConfChange,
                position: Position::new(1, id),
                data: encode_change(0, &add(id, id == 2), &[]).unwrap(),
            });
            this.0.apply(this.1, entries.into()).unwrap();
            this
        }

        fn apply(&mut self, kind: EntryKind, data: impl Into<Bytes>) -> Result<Applied, Unsupported> {
            let position = Position::new(1, self.0.store.applied().index + 1);
            match self.0.apply(self.1, vec![wal::Entry { kind, position, data: data.into() }]) {
                Ok((mut results, _)) => Ok(results.remove(0)),
                Err(Error::Entry { source, .. }) => Err(source),
                Err(error) => panic!("{error}"),
            }
        }

        fn restart(self) -> Self {
            Self(Applier::new(self.0.writer, self.0.settings).unwrap(), self.1)
        }

        fn request(&mut self, data: Vec<u8>) -> Result<(), Unsupported> {
            self.apply(EntryKind::Normal, data).map(drop)
        }

        fn members(&self) -> Vec<consensus::Member> {
            members_of(&self.0.store.membership().unwrap().1).unwrap()
        }

        fn change(&mut self, change: &Change) -> Result<Option<ChangeRefusal>, Unsupported> {
            match self.apply(EntryKind::ConfChange, encode_change(7, change, &self.members()).unwrap())? {
                (7, Ok(_)) => Ok(None),
                (7, Err(consensus::Error::Change(refusal))) => Ok(Some(refusal)),
                other => panic!("{other:?}"),
            }
        }
    }

    fn urls(host: u64) -> Vec<String> {
        vec![format!("http://m{host}:2380")]
    }

    fn add(id: u64, learner: bool) -> Change {
        Change::Add { id, peer_urls: urls(id), learner }
    }

    #[test]
    fn invalid_membership_changes_are_skipped_with_their_reason() {
        let mut fixture = Fixture::new("3.5.16");
        for (change, expected) in [
            (add(1, false), Some(ChangeRefusal::IdExists)),
            (add(3, true), Some(ChangeRefusal::TooManyLearners)),
            (Change::Update { id: 2, peer_urls: urls(1) }, Some(ChangeRefusal::PeerUrlExists)),
            (Change::Update { id: 2, peer_urls: urls(9) }, None),
            (Change::Promote(2), None),
            (Change::Promote(2), Some(ChangeRefusal::NotLearner)),
            (Change::Remove(3), Some(ChangeRefusal::NotFound)),
            (Change::Remove(1), None),
            (add(1, false), Some(ChangeRefusal::IdRemoved)),
        ] {
            assert_eq!(fixture.change(&change).unwrap(), expected, "{change:?}");
        }
        assert_eq!(fixture.members(), [consensus::Member { id: 2, peer_urls: urls(9), is_learner: false }]);
        assert!(matches!(fixture.change(&Change::Remove(2)), Err(Unsupported::NoVoter)));
        assert_eq!(Fixture::new("3.6.0").change(&add(3, true)).unwrap(), None);
    }

    #[test]
    fn updated_learner_is_validated_as_voter_if_etcd_clears_its_flag() {
        let update = encode_change(1, &Change::Update { id: 2, peer_urls: urls(9) }, &[]).unwrap();
        for (version, is_cleared) in [("3.5.30", true), ("3.5.31", false), ("3.6.11", true), ("3.6.12", false)] {
            let mut fixture = Fixture::new(version);
            fixture.apply(EntryKind::ConfChange, update.clone()).unwrap().1.unwrap();
            let mut fixture = fixture.restart();
            fixture.0.settings.max_learners = 1;
            assert_eq!(fixture.change(&add(3, true)).unwrap(), (!is_cleared).then_some(ChangeRefusal::TooManyLearners));
            assert_eq!(fixture.change(&Change::Promote(2)).unwrap(), is_cleared.then_some(ChangeRefusal::NotLearner));
            assert_eq!(fixture.members()[1], consensus::Member { id: 2, peer_urls: urls(9), is_learner: is_cleared });
        }
    }

    #[test]
    fn batch_ends_before_entry_that_sets_another_version() {
        let (Fixture(mut applier, old), new) = (Fixture::new("3.5.16"), EtcdVersion::new(3, 6, 300));
        let entries = [(3, old), (4, new), (5, new)].map(|(index, version)| wal::Entry {
            kind: EntryKind::Normal,
            position: Position::new(1, index),
            data: crate::version::marker(index, version).encode_to_vec().into(),
        });
        assert_eq!((applier.apply(old, entries.to_vec()).unwrap().1, applier.store.applied().index), (Some(new), 3));
        assert_eq!((applier.apply(new, entries[1..].to_vec()).unwrap().1, applier.store.applied().index), (None, 5));

        let Fixture(mut joiner, _) = Fixture::new("3.5.16");
        joiner.settings.member_id = 9;
        assert_eq!(joiner.apply(old, entries.to_vec()).unwrap().1, None);
    }

    #[test]
    fn finalize_intent_lasts_until_blank_entry() {
        let (mut fixture, put) = (Fixture::new("3.7.0"), wrap(4, &wrap(1, b"key")));
        for (data, expected) in [(quorate_takeover::FINALIZE_INTENT, true), (&put, true), (&[], false)] {
            fixture.request(data.to_vec()).unwrap();
            fixture = fixture.restart();
            assert_eq!(fixture.0.state.is_finalizing, expected);
        }
    }

    #[test]
    fn finalize_entry_removes_members_that_it_lacks() {
        let mut fixture = Fixture::new("3.7.0");
        fixture
            .apply(EntryKind::ConfChangeV2, membership_entry(vec![(1, urls(1), false)]).unwrap())
            .unwrap()
            .1
            .unwrap();
        assert_eq!((fixture.members().len(), fixture.0.store.is_removed_member(2)), (1, true));
    }

    #[test]
    fn v2_requests_apply() {
        let mut fixture = Fixture::new("3.5.16");
        let mut v2 = |method: &str, path: &str, value: &str| {
            fixture.request([(2, method), (3, path), (4, value)].map(|(tag, text)| wrap(tag, text.as_bytes())).concat())
        };
        v2("PUT", "/0/version", "3.5.0").unwrap();
        v2("PUT", "/0/members/1/attributes", r#"{"name":"known"}"#).unwrap();
        v2("PUT", "/0/members/f/attributes", r#"{"name":"unknown"}"#).unwrap();
        v2("SYNC", "", "").unwrap();
        v2("QGET", "/1/key", "").unwrap();
        v2("DELETE", "/1/key", "").unwrap();
        v2("PUT", "/1/key", "value").unwrap();
        let fixture = fixture.restart();
        assert_eq!((fixture.0.state.v2.index, fixture.0.summary.borrow().has_v2_keys), (5, true));
        let names: Vec<_> = fixture.0.store.member_attributes().into_iter().map(|(_, own)| own.name).collect();
        assert_eq!((names, fixture.0.store.cluster_version()), (vec!["known".into()], Some("3.5.0".into())));
    }

    #[test]
    fn short_lease_gets_minimum_ttl() {
        let mut fixture = Fixture::new("3.7.0");
        fixture.request(wrap(8, &pb::LeaseGrantRequest { id: 1, ttl: -1 }.encode_to_vec())).unwrap();
        assert_eq!(fixture.0.store.lease(1).unwrap().ttl, 2);
    }

    #[test]
    fn nested_transactions_apply_up_to_the_limit() {
        let nested = |depth| {
            let put = pb::PutRequest { key: "key".into(), ..Default::default() };
            let op = pb::RequestOp { request: Some(Op::RequestPut(put)) }.encode_to_vec();
            wrap(6, &wrap(2, &(1..depth).fold(op, |op, _| wrap(4, &wrap(2, &op)))))
        };
        let mut fixture = Fixture::new("3.7.0");
        fixture.request(nested(MAX_TXN_DEPTH)).unwrap();
        assert_eq!(fixture.0.store.key_count(), 1);
        assert!(matches!(
            fixture.request(nested(MAX_TXN_DEPTH + 1)),
            Err(Unsupported::Request(lenient::Error::TooDeep))
        ));
    }

    #[test]
    fn malformed_requests_stop_member_only_if_their_effect_is_unknown() {
        let mut fixture = Fixture::new("3.7.0");
        // A put whose lease is a string, and whose key appears again as a number and as a group.
        fixture
            .request(wrap(4, &[wrap(1, b"key"), wrap(3, b"lease"), vec![0x08, 1, 0x0b, 0x18, 1, 0x0c]].concat()))
            .unwrap();
        assert_eq!(fixture.0.store.key_count(), 1);
        let [add_user, delete_user, unknown] = [1100, 1101, 5000].map(|tag| wrap(tag, &wrap(1, b"\xff")));
        for (request, users) in [(add_user, 1), (delete_user, 0)] {
            fixture.request(request).unwrap();
            assert_eq!(fixture.0.store.auth().users().count(), users);
        }
        assert!(matches!(fixture.request(unknown), Err(Unsupported::UnknownRequest)));
        assert!(matches!(fixture.request(vec![0x22, 9]), Err(Unsupported::Malformed(_))));
    }
}
