//! `quorate-backup verify`

use std::sync::Arc;

use object_store::ObjectStore;
use serde_json::{Value, json};

use super::flags::StoreAccess;
use crate::codec::DecryptionKeys;
use crate::manifest::Encryption;
use crate::report::Failure;
use crate::restore::{SelectedBackup, SelectedState, StateSelector};
use crate::transfer;

/// Verifies a backup by reading all of it; writes nothing
#[derive(clap::Args)]
pub struct Verify {
    #[command(flatten)]
    access: StoreAccess,
    #[command(flatten)]
    choice: StateSelector,
}

impl Verify {
    pub async fn run(self) -> Result<Value, Failure> {
        let (store, keys) = (self.access.open()?, self.access.keys()?);
        let state = self.choice.choose(&store, &keys).await?.ok_or_else(|| self.choice.empty_error())?;
        self.verify(store, keys, &state).await.map_err(|failure| self.choice.explain(failure, &state))
    }

    async fn verify(
        &self,
        store: Arc<dyn ObjectStore>,
        keys: DecryptionKeys,
        state: &SelectedState,
    ) -> Result<Value, Failure> {
        let SelectedState { backup: SelectedBackup { manifest, warning }, segments, .. } = state;
        // Without the private key, only the parts' checksums can be verified. Verifying a PITR target means decoding
        // the change log, so it requires the key.
        let should_decode =
            manifest.encryption == Encryption::None || !keys.identities.is_empty() || !segments.is_empty();
        let read = match should_decode {
            true => transfer::download(&*store, manifest, &keys, std::io::sink()).await.map(drop),
            false => transfer::check_parts(&*store, manifest).await,
        };
        read.map_err(|error| Failure::new(error.reason(), &error))?;
        let checked = if should_decode { "contents" } else { "checksums" };
        let mut report = json!({"verified": manifest.report(), "opened": should_decode, "checked": checked});
        if let Some(last) = segments.last() {
            last.recording(manifest).await?.verify().await?;
        }
        if let Some(reached) = state.dry_run().await? {
            report["reached"] = json!(reached.revision);
            report["reachedTime"] = json!(reached.time().unwrap_or(manifest.taken));
        } else if self.choice.latest {
            report["reached"] = json!(manifest.revision);
            report["reachedTime"] = json!(manifest.taken);
        }
        if let Some(warning) = warning {
            report["warning"] = json!(warning);
        }
        Ok(report)
    }
}
