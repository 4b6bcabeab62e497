//! Confines a decoding error to one field.

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// A field that may fail to decode without making its resource undecodable, which would stop all repairs of a cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Lenient<T> {
    Decoded(T),
    /// The stored value, which is serialized unchanged.
    Undecodable(Value),
}

impl<T> Lenient<T> {
    pub fn ok(self) -> Option<T> {
        match self {
            Self::Decoded(value) => Some(value),
            Self::Undecodable(_) => None,
        }
    }
}

impl<T: Default> Default for Lenient<T> {
    fn default() -> Self {
        Self::Decoded(T::default())
    }
}
