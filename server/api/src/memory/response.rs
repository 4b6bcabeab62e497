//! Charges a response's data to its connection, until the connection has sent it.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use http::Response;
use http_body_util::BodyExt;
use parking_lot::Mutex;
use tonic::body::Body;

use super::{Account, Charge, Part};

/// The charge for an RPC covers smaller data.
const MIN_CHARGED_BYTES: usize = 4 << 10;
/// Streams copy smaller data, instead of sharing it.
const MIN_SHARED_BYTES: usize = 16 << 10;

struct Charged<C> {
    data: Bytes,
    _charge: Arc<C>,
}

impl<C> AsRef<[u8]> for Charged<C> {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

/// The charges for the streams' data, by its address. An event that many streams send is charged to the first.
#[derive(Default)]
pub(super) struct SharedCharges(Mutex<HashMap<usize, Weak<SharedCharge>>>);

struct SharedCharge {
    charge: Charge,
    address: usize,
}

impl Drop for SharedCharge {
    fn drop(&mut self) {
        let mut all = self.charge.account().memory.shared_charges.0.lock();
        if all.get(&self.address).is_some_and(|found| found.strong_count() == 0) {
            all.remove(&self.address);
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
    let (address, charge) = (data.as_ptr().addr(), || account.charge(Part::Connections, data.len()));
    if data.len() < MIN_SHARED_BYTES {
        return Bytes::from_owner(Charged { _charge: Arc::new(charge()), data });
    }
    let mut all = account.memory.shared_charges.0.lock();
    let _charge = all.get(&address).and_then(Weak::upgrade).unwrap_or_else(|| {
        let first = Arc::new(SharedCharge { charge: charge(), address });
        all.insert(address, Arc::downgrade(&first));
        first
    });
    Bytes::from_owner(Charged { data, _charge })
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
}
