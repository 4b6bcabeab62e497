//! Runs the import of a data directory that etcd or `etcdutl snapshot restore` wrote.

use quorate_config::Config;
use quorate_member::data_dir::DataDir;
use quorate_takeover::{Import, ImportOptions, Layout};

use super::Error;
use crate::memory_budget::MemoryBudget;

/// Converts etcd's files, if there are any, but doesn't replace them yet. Works on another thread, so that the member
/// can serve probes and handle signals meanwhile.
pub async fn prepare_import(config: &Config, data_dir: &DataDir) -> Result<Option<Import>, Error> {
    let (data_dir, layout) = (data_dir.clone(), Layout::new(&config.data_dir, config.wal_dir.as_deref()));
    let options = ImportOptions {
        max_learners: config.max_learners,
        discard_v2_keys: config.discard_v2_keys,
        write_buffer_bytes: MemoryBudget::new(config).store_options().write_buffer_bytes,
    };
    let prepared = tokio::task::spawn_blocking(move || Import::prepare(data_dir, layout, options)).await;
    Ok(prepared.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))?)
}
