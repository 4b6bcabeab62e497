//! Reads the keys for `etcdutl du`. It uses the server's index, so both count history by the same rule.

use std::error::Error;

use quorate_ctl::utl::{Progress, UsageSource};
use quorate_format::bbolt::Reader;
use quorate_format::contents::{self, Contents};
use quorate_format::error_chain;
use quorate_proto::insight::UsageResponse;
use quorate_store::kv::index::{Index, Row};
use quorate_store::kv::row::{KeyValueRef, RowKey};
use quorate_store::kv::usage;
use quorate_usage::TreeBuilder;

pub(crate) fn read(source: UsageSource, tree: TreeBuilder) -> Result<UsageResponse, String> {
    match source {
        UsageSource::Database(reader) => read_database(&reader, tree).map_err(|error| error_chain(&*error)),
        UsageSource::Store(dir) => usage::of_dir(&dir, tree).map_err(|error| error_chain(&error)),
    }
}

fn read_database(reader: &Reader, tree: TreeBuilder) -> Result<UsageResponse, Box<dyn Error>> {
    let Contents { revision, compact_revision } = contents::of(reader)?;
    let bucket = reader.bucket(b"key")?.ok_or("the file has no bucket `key`, so it isn't a database of etcd")?;
    let (mut rows, mut index) = (bucket.rows(), Index::new());
    let mut progress = Progress::new("reading", reader.size_bytes());
    while let Some(row) = rows.next()? {
        progress.add(row.key.len() + row.value.len());
        let parsed = RowKey::parse(&row.key).zip(KeyValueRef::parse(&row.value));
        let (row_key, pair) = parsed.ok_or("the file is corrupt: a row of the bucket `key` cannot be read")?;
        if pair.key.starts_with(tree.prefix()) {
            index.restore(pair.key, Row::from_stored(row_key, &pair));
        }
    }
    Ok(usage::of_index(&index, revision, compact_revision, tree))
}
