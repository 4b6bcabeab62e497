//! Fuzz target for etcd's bbolt database and snapshot files.

use std::io::Write;

use quorate_format::bbolt::{Bucket, Error, Reader};
use quorate_format::hash_kv::{Hasher, KeepSet};
use quorate_format::revision::RevisionKey;
use quorate_format::{contents, snapshot_file};

use crate::Verdict;

/// Offset of the metadata in a meta page, after the page's header. `META_BYTES` is its size, without the checksum that
/// follows it.
const META_OFFSET: usize = 16;
const META_BYTES: usize = 56;
/// The smallest page size, so that a small input can have several pages.
pub(crate) const PAGE_BYTES: usize = 1024;
pub(crate) const WORD_BYTES: usize = 4;

/// Fuzzes the bbolt reader. The input is a compact encoding of a database file: for each page, a length byte that
/// counts 4-byte words, and then that much data. Pages are padded with zeros, and both meta pages get valid checksums.
///
/// If the file passes the consistency check, every row must be readable, both by iteration and by key.
pub fn database(input: &[u8]) -> Verdict {
    let mut bytes = expand_pages(input);
    write_meta_checksum(&mut bytes, 0);
    write_meta_checksum(&mut bytes, PAGE_BYTES);
    let size_bytes = bytes.len() as u64;
    if let Err(error) = snapshot_file::verify(&mut &*bytes, size_bytes) {
        assert!(!error.to_string().is_empty());
    }
    let mut file = tempfile::tempfile().expect("a file");
    file.write_all(&bytes).expect("a file that can be written");
    let Ok(reader) = Reader::new(file) else { return Verdict::Rejected };
    let is_valid = reader.check().is_ok();
    let _ = contents::of(&reader);
    let names = match reader.buckets() {
        Ok(names) => names,
        Err(error) => {
            assert!(!is_valid, "{error}");
            return Verdict::Rejected;
        }
    };
    for name in names {
        let bucket = reader.bucket(&name);
        assert!(!is_valid || matches!(bucket, Ok(Some(_))), "{bucket:?}");
        if let Ok(Some(bucket)) = bucket {
            read_bucket(&bucket, is_valid);
        }
    }
    if is_valid { Verdict::Accepted } else { Verdict::Rejected }
}

fn expand_pages(mut input: &[u8]) -> Vec<u8> {
    let mut pages = Vec::new();
    while let [words, rest @ ..] = input {
        let (content, after) = rest.split_at(rest.len().min(usize::from(*words) * WORD_BYTES));
        let end = pages.len() + PAGE_BYTES;
        pages.extend(content);
        pages.resize(end, 0);
        input = after;
    }
    pages
}

fn read_bucket(bucket: &Bucket<'_>, is_valid: bool) {
    let mut keep = KeepSet::new(i64::MAX);
    let mut hasher = Hasher::new(-1, i64::MAX);
    let mut rows = bucket.rows();
    loop {
        let row = match rows.next() {
            Ok(Some(row)) => row,
            Ok(None) => return,
            // The format allows buckets within buckets, but etcd doesn't use them.
            Err(Error::Damaged { reason: "a bucket where a row should be", .. }) => return,
            Err(error) => {
                assert!(!is_valid, "{error}");
                return;
            }
        };
        if is_valid {
            assert_eq!(bucket.get(&row.key).expect("a valid file"), Some(row.value.clone()));
        }
        if let Ok(key) = RevisionKey::parse(&row.key) {
            let _ = keep.row(key, &row.value);
            hasher.row(key, &row.key, &row.value, |_| true);
        }
    }
}

/// Writes the checksum of a meta page: FNV-1a over the bytes before it.
fn write_meta_checksum(bytes: &mut [u8], page: usize) {
    let Some(meta) = bytes.get_mut(page + META_OFFSET..page + META_OFFSET + META_BYTES + 8) else { return };
    let (content, checksum) = meta.split_at_mut(META_BYTES);
    let hash = content
        .iter()
        .fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3));
    checksum.copy_from_slice(&hash.to_le_bytes());
}
