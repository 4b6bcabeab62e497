//! What a request has done, if its response message doesn't tell the hook.

use quorate_activity::{Access, Call, KeyRange};
use quorate_store::lease::RevokedKeys;
use tokio::sync::mpsc;
use tonic::Response;

/// A response extension.
#[derive(Clone)]
pub enum Effect {
    Deleted(i64),
    Revoked(RevokedKeys),
    /// A lock or leadership. It is given up if this is dropped without [`Effect::acknowledge`].
    Acquired(mpsc::Sender<()>),
}

impl Effect {
    pub fn attach<T>(self, message: T) -> Response<T> {
        let mut response = Response::new(message);
        response.extensions_mut().insert(self);
        response
    }

    pub(super) fn describe(&self, call: &mut Call) {
        match self {
            Self::Deleted(keys) => call.outcome.deleted = *keys,
            Self::Revoked(keys) => (call.outcome.deleted, call.keys) = (keys.count as i64, deleted_ranges(keys)),
            Self::Acquired(_) => {}
        }
    }

    /// Notes that the client gets a successful response.
    pub(super) fn acknowledge(self) {
        if let Self::Acquired(acknowledged) = self {
            // Fails if an earlier request has acquired it.
            let _ = acknowledged.try_send(());
        }
    }
}

pub(super) fn deleted_ranges(keys: &RevokedKeys) -> Vec<KeyRange> {
    keys.ranges.iter().cloned().map(|(key, range_end)| KeyRange { access: Access::Delete, key, range_end }).collect()
}
