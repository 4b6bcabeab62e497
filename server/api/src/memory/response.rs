//! Charges a response's data to its connection, until the connection has sent it.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use bytes::Bytes;
use http::Response;
use http_body_util::BodyExt;
use parking_lot::Mutex;
use tonic::body::Body;

use super::{Account, Charge, Part};

/// The charge for an RPC covers smaller data.
const MIN_CHARGED_BYTES: usize = 4 << 10;
/// Streams copy smaller data, instead of sharing it.
const MIN_SHARED_BYTES: usize = 32 << 10;

struct Charged<C> {
    data: Bytes,
    _charge: C,
}

impl<C> AsRef<[u8]> for Charged<C> {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

/// The streams' large data, by its address. An event that many streams send is charged once, to the connection that has
/// held it longest.
#[derive(Default)]
pub(super) struct SharedCharges(Mutex<HashMap<usize, SharedCharge>>);

struct SharedCharge {
    /// Numbered in the order of their arrival. The first has the charge.
    holders: BTreeMap<u64, Arc<Account>>,
    _charge: Charge,
}

struct Holder {
    account: Arc<Account>,
    address: usize,
    bytes: usize,
    number: u64,
}

impl Holder {
    fn new(account: &Arc<Account>, data: &Bytes) -> Self {
        let (address, bytes) = (data.as_ptr().addr(), data.len());
        let first = || SharedCharge { holders: BTreeMap::new(), _charge: account.charge(Part::Connections, bytes) };
        let mut all = account.memory.shared_charges.0.lock();
        let holders = &mut all.entry(address).or_insert_with(first).holders;
        let number = holders.last_key_value().map_or(0, |(last, _)| last + 1);
        holders.insert(number, Arc::clone(account));
        Self { account: Arc::clone(account), address, bytes, number }
    }
}

impl Drop for Holder {
    fn drop(&mut self) {
        let mut all = self.account.memory.shared_charges.0.lock();
        let Some(shared) = all.get_mut(&self.address) else { return };
        shared.holders.remove(&self.number);
        match shared.holders.first_key_value() {
            None => drop(all.remove(&self.address)),
            Some((first, next)) if *first > self.number => shared._charge = next.charge(Part::Connections, self.bytes),
            Some(_) => {}
        }
    }
}

/// `earlier` is the response extension of a read that has been charged already.
pub fn charged(data: Bytes, account: Option<&Arc<Account>>, earlier: Option<Arc<Charge>>) -> Bytes {
    let Some(account) = account.filter(|_| data.len() >= MIN_CHARGED_BYTES) else { return data };
    let _charge = earlier.unwrap_or_else(|| Arc::new(account.charge(Part::Responses, data.len())));
    Bytes::from_owner(Charged { data, _charge })
}

/// Charges data of the response to `rpc`. A stream's data counts for its connection, not among the responses: those
/// make other clients wait, and a stream may stay unread for ever.
pub fn charged_for(rpc: &Charge, data: Bytes, earlier: Option<Arc<Charge>>) -> Bytes {
    let account = rpc.account();
    if !rpc.is_for_stream() || earlier.is_some() || data.len() < MIN_CHARGED_BYTES {
        return charged(data, Some(account), earlier);
    }
    match data.len() {
        bytes @ ..MIN_SHARED_BYTES => {
            Bytes::from_owner(Charged { _charge: account.charge(Part::Connections, bytes), data })
        }
        _ => Bytes::from_owner(Charged { _charge: Holder::new(account, &data), data }),
    }
}

/// The body also holds the charge for its `rpc`.
pub fn charged_body(mut response: Response<Body>, rpc: Charge) -> Response<Body> {
    let mut earlier = response.extensions_mut().remove();
    response.map(|body| {
        Body::new(body.map_frame(move |frame| frame.map_data(|data| charged_for(&rpc, data, earlier.take()))))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::account;

    #[test]
    fn event_of_stalled_streams_is_charged_once_and_delays_no_response() {
        let [stalled, other] = account::for_test([1, 2]);
        let (rpc, held) = (stalled.charge_rpc(true), || other.memory.accounts.bytes.total());
        let (event, before) = (Bytes::from(vec![0; 8 << 20]), held());
        let mut unsent: Vec<_> = (0..40).map(|_| charged_for(&rpc, event.clone(), None)).collect();
        unsent.remove(0);
        assert_eq!(held() - before, event.len());
        let responses: Option<Vec<_>> = (0..10).map(|_| other.try_charge_response(140_000)).collect();
        assert!(responses.is_some());
        drop((unsent, responses));
        assert!(held() == before && other.memory.shared_charges.0.lock().is_empty());
    }

    #[test]
    fn charge_moves_to_the_connection_that_has_not_sent_the_event() {
        let (accounts, event) = (account::for_test([1, 2]), Bytes::from(vec![0; 8 << 20]));
        let [sent, _unsent] = accounts.each_ref().map(|one| charged_for(&one.charge_rpc(true), event.clone(), None));
        let are_charged = || accounts.each_ref().map(|account| account.bytes.total() >= event.len());
        assert_eq!(are_charged(), [true, false]);
        drop(sent);
        assert_eq!(are_charged(), [false, true]);
    }
}
