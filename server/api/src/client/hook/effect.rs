//! What a request has done, if its response message doesn't tell the hook.

use bytes::Bytes;
use quorate_activity::{Access, Call, KeyRange};
use quorate_store::Store;
use quorate_store::lease::RevokedKeys;
use tokio::sync::mpsc;
use tonic::{Response, Status};

/// A response extension.
#[derive(Clone)]
pub enum Effect {
    Deleted(i64),
    Revoked(RevokedKeys),
    /// A lock or leadership. It is given up if this is dropped without [`Effect::acknowledge`].
    Acquired {
        key: Bytes,
        lost_error: fn() -> Status,
        acknowledge: mpsc::Sender<()>,
    },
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
            Self::Acquired { .. } => {}
        }
    }

    /// Notes that the client gets a successful response. Fails if a lock was lost during the wait for the audit log.
    pub(super) fn acknowledge(self, store: &Store) -> Result<(), Status> {
        if let Self::Acquired { key, lost_error, acknowledge } = self {
            // Fails if an earlier request has acquired it.
            let _ = acknowledge.try_send(());
            if store.try_count(&key, &[]) == Some(0) {
                return Err(lost_error());
            }
        }
        Ok(())
    }
}

pub(super) fn deleted_ranges(keys: &RevokedKeys) -> Vec<KeyRange> {
    keys.ranges.iter().cloned().map(|(key, range_end)| KeyRange { access: Access::Delete, key, range_end }).collect()
}
