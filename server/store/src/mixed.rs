//! Rows for the state that only a mixed member has. They change atomically with an entry, and are opaque to the store.

use bytes::Bytes;

use crate::backend::{Family, try_scan};
use crate::{Error, ExportView};

const PREFIX: &str = "mixed/";
const END: &str = "mixed0";

/// A row's name and its new value. `None` deletes it.
pub type MixedRow = (String, Option<Bytes>);

pub(crate) fn encode((name, value): MixedRow) -> (Family, Bytes, Option<Bytes>) {
    (Family::Meta, format!("{PREFIX}{name}").into(), value)
}

impl ExportView<'_> {
    /// Passes each row's name and value to `decode`.
    pub fn mixed_rows(&self, mut decode: impl FnMut(&str, &[u8]) -> serde_json::Result<()>) -> Result<(), Error> {
        try_scan(self.0, Family::Meta, PREFIX.as_bytes(), Some(END.as_bytes()), |key, value| {
            let key = String::from_utf8_lossy(key);
            decode(&key[PREFIX.len()..], value).map_err(|_| crate::state::meta::corrupt(&key))
        })
    }
}
