//! `quorate-backup verify`

use serde_json::{Value, json};

use super::flags::At;
use crate::carry;
use crate::changes::ChunkStore;
use crate::manifest::Encryption;
use crate::report::Failure;
use crate::restore::{self, Base, Choice, Chosen};

/// Verifies a backup by reading all of it; writes nothing
#[derive(clap::Args)]
pub struct Verify {
    #[command(flatten)]
    at: At,
    #[command(flatten)]
    choice: Choice,
}

impl Verify {
    pub async fn run(self) -> Result<Value, Failure> {
        let (store, keys, goal) = (self.at.open()?, self.at.keys()?, self.choice.goal());
        let Chosen { manifest, warning } = restore::choose(&*store, &self.choice).await?;
        // Without the private key, only the parts' checksums can be verified. Verifying a PITR target means decoding
        // the change log, so it requires the key.
        let is_opened = manifest.encryption == Encryption::None || !keys.identities.is_empty() || goal.is_some();
        let read = match is_opened {
            true => carry::down(&*store, &manifest, &keys, std::io::sink()).await.map(drop),
            false => carry::check_parts(&*store, &manifest).await,
        };
        read.map_err(|error| Failure::new(error.reason(), &error))?;
        let checked = if is_opened { "contents" } else { "checksums" };
        let mut report = json!({"verified": manifest.report(), "opened": is_opened, "checked": checked});
        if let Some(goal) = goal {
            let chunk_store = ChunkStore::after(&manifest, store, keys);
            restore::await_recorder(&chunk_store, manifest.revision, goal).await;
            let reached = restore::reach(chunk_store, &Base::at(manifest.revision), goal).await;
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
