//! `quorate-backup verify`

use serde_json::{Value, json};

use super::flags::StoreAccess;
use crate::changes::ChunkStore;
use crate::manifest::Encryption;
use crate::report::Failure;
use crate::restore::{self, BackupSelector, ReplayBase, SelectedBackup};
use crate::transfer;

/// Verifies a backup by reading all of it; writes nothing
#[derive(clap::Args)]
pub struct Verify {
    #[command(flatten)]
    access: StoreAccess,
    #[command(flatten)]
    choice: BackupSelector,
}

impl Verify {
    pub async fn run(self) -> Result<Value, Failure> {
        let (store, keys, target) = (self.access.open()?, self.access.keys()?, self.choice.recovery_target());
        let SelectedBackup { manifest, warning } = restore::choose(&*store, &self.choice).await?;
        // Without the private key, only the parts' checksums can be verified. Verifying a PITR target means decoding
        // the change log, so it requires the key.
        let should_decode = manifest.encryption == Encryption::None || !keys.identities.is_empty() || target.is_some();
        let read = match should_decode {
            true => transfer::download(&*store, &manifest, &keys, std::io::sink()).await.map(drop),
            false => transfer::check_parts(&*store, &manifest).await,
        };
        read.map_err(|error| Failure::new(error.reason(), &error))?;
        let checked = if should_decode { "contents" } else { "checksums" };
        let mut report = json!({"verified": manifest.report(), "opened": should_decode, "checked": checked});
        if let Some(target) = target {
            let chunk_store = ChunkStore::for_backup(&manifest, store, keys);
            restore::await_recorder(&chunk_store, manifest.revision, target).await;
            let reached =
                restore::verify_replay(chunk_store, &ReplayBase::from_revision(manifest.revision), target).await;
            let reached = reached.map_err(|error| Failure::new(error.reason(), &error))?;
            report["reached"] = json!(reached.revision);
            report["reachedTime"] = json!(reached.time().unwrap_or(manifest.taken));
        }
        if let Some(warning) = warning {
            report["warning"] = json!(warning);
        }
        Ok(report)
    }
}
