//! Charges a response's data to its connection, until the connection has sent it.

use std::sync::Arc;

use bytes::Bytes;
use http::Response;
use http_body_util::BodyExt;
use tonic::body::Body;

use super::{Account, Charge, Part};

/// The charge for an RPC covers smaller data.
const MIN_CHARGED_BYTES: usize = 4 << 10;

struct Charged {
    data: Bytes,
    _charge: Arc<Charge>,
}

impl AsRef<[u8]> for Charged {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

/// `earlier` is the response extension of a read that has been charged already.
pub fn charged(data: Bytes, account: Option<&Arc<Account>>, earlier: Option<Arc<Charge>>) -> Bytes {
    let Some(account) = account.filter(|_| data.len() >= MIN_CHARGED_BYTES) else { return data };
    let _charge = earlier.unwrap_or_else(|| Arc::new(account.charge(Part::Responses, data.len())));
    Bytes::from_owner(Charged { data, _charge })
}

/// The body also holds the charge for its `rpc`.
pub fn charged_body(mut response: Response<Body>, rpc: Charge) -> Response<Body> {
    let mut earlier = response.extensions_mut().remove();
    response.map(|body| {
        Body::new(
            body.map_frame(move |frame| frame.map_data(|data| charged(data, Some(rpc.account()), earlier.take()))),
        )
    })
}
