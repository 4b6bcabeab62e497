//! `etcdutl defrag`

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use quorate_client::failure::Failure;
use quorate_client::go::{format_duration, format_size};
use quorate_client::log::info;
use quorate_client::output::Json;

use super::rewrite::{Database, native_store};
use super::{UtlContext, failed, source};

/// Defragments the storage of the etcd
///
/// Works only on etcd's data directories. Quorate frees unused space automatically, or at once with `etcdctl defrag`.
#[derive(clap::Args, Clone, Debug)]
pub(super) struct Defrag {
    /// Required. Defragments a data directory not in use by etcd
    #[arg(long, value_name = "DIR")]
    data_dir: String,
}

impl Defrag {
    pub(super) fn run(self, session: &UtlContext) -> Result<(), Failure> {
        let data_dir = self.data_dir;
        let start = Instant::now();
        source::check_format(Path::new(&data_dir)).map_err(failed)?;
        if let Some(store) = native_store(&data_dir) {
            let path = ("path", store.display().to_string().into());
            info("nothing to defragment: Quorate frees unused space automatically", vec![path]);
            let bytes = dir_bytes(&store);
            info("finished defragmenting directory", result_fields(&store, bytes, bytes, start.elapsed()));
            return Ok(());
        }
        let defragmented = Database::open(&data_dir, session.lock_timeout).and_then(|database| {
            info("defragmenting", size_fields(&database.path, database.file_bytes));
            let size_bytes = database.rewrite("defragmenting", None)?;
            Ok((database, size_bytes))
        });
        let (database, size_bytes) =
            defragmented.map_err(|reason| failed(format!("Failed to defragment etcd data[{data_dir}] ({reason})")))?;
        let result = result_fields(&database.path, database.file_bytes, size_bytes, start.elapsed());
        info("finished defragmenting directory", result);
        Ok(())
    }
}

fn result_fields(path: &Path, bytes_before: u64, bytes: u64, took: Duration) -> Vec<(&'static str, Json)> {
    let mut fields = size_fields(path, bytes);
    let difference = i64::try_from(bytes).unwrap_or(i64::MAX).saturating_sub_unsigned(bytes_before);
    fields.insert(1, ("current-db-size-bytes-diff", difference.into()));
    fields.push(("took", format_duration(took).into()));
    fields
}

fn size_fields(path: &Path, bytes: u64) -> Vec<(&'static str, Json)> {
    vec![
        ("path", path.display().to_string().into()),
        ("current-db-size-bytes", bytes.into()),
        ("current-db-size", format_size(bytes).into()),
    ]
}

/// Returns the size of all files in a directory. Skips files that a running server removes concurrently.
fn dir_bytes(dir: &Path) -> u64 {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let sizes = entries.map(|entry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => dir_bytes(&entry.path()),
        Ok(metadata) => metadata.len(),
        Err(_) => 0,
    });
    sizes.sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defrag_of_native_store_logs_same_fields_as_etcd() {
        let store = tempfile::tempdir().unwrap();
        fs::create_dir(store.path().join("rows-1")).unwrap();
        fs::write(store.path().join("rows-1/1.sst"), [0; 1500]).unwrap();
        fs::write(store.path().join("current"), [0; 500]).unwrap();
        let bytes = dir_bytes(store.path());
        let fields = result_fields("store".as_ref(), bytes, bytes, Duration::from_millis(3));
        assert_eq!(
            Json::Object(fields).to_string(),
            concat!(
                r#"{"path":"store","current-db-size-bytes-diff":0,"current-db-size-bytes":2000,"#,
                r#""current-db-size":"2.0 kB","took":"3ms"}"#
            )
        );
    }
}
