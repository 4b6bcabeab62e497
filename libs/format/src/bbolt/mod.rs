//! Reader and writer of the bbolt file format, which etcd uses for its database and for the body of snapshot files.
//!
//! A file consists of pages of equal size. Pages 0 and 1 are meta pages. The valid one with the higher transaction id
//! points to the root bucket, a B+tree of branch and leaf pages. The values of that tree are the headers of the other
//! buckets' trees. If a page's content doesn't fit, it continues in the following pages (overflow). The layout is
//! version 2 of bbolt's.
//!
//! [`Writer`] takes each bucket's rows in key order and writes the file front to back, with the meta pages last. So an
//! unfinished file is invalid. [`Reader`] trusts nothing in the file: corrupt or malicious content results in an
//! [`Error`].

mod check;
mod layout;
mod reader;
mod rows;
mod sequential;
mod tree;
mod writer;

pub use check::UnderfullNodes;
pub use layout::{KEY_BYTES_MAX, PAGE_BYTES, VALUE_BYTES_MAX};
pub use reader::{Bucket, Reader};
pub use rows::{Row, Rows};
pub use sequential::{FileLayout, SequentialFile};
pub use writer::{BucketWriter, RowWriter, Writer};

use std::io;

/// Error of reading or writing a database file.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("reading the database file")]
    Read(#[source] io::Error),
    #[error("writing the database file")]
    Write(#[source] io::Error),
    /// Neither meta page is valid.
    #[error("invalid database: no valid meta page (not a bbolt file, or its header is corrupt)")]
    Invalid,
    /// The file is shorter than its meta page records.
    #[error("invalid database: {want_bytes} bytes expected, the file has {have_bytes}")]
    CutShort { want_bytes: u64, have_bytes: u64 },
    #[error("corrupt database: page {page}: {reason}")]
    Damaged { page: u64, reason: &'static str },
    /// The rows of a bucket must be put in strictly ascending key order.
    #[error("keys out of order in bucket {bucket:?}")]
    KeyOrder { bucket: String },
    #[error("a key of {key_bytes} bytes (1 to {KEY_BYTES_MAX} allowed) in bucket {bucket:?}")]
    KeySize { bucket: String, key_bytes: usize },
    #[error("a value of {value_bytes} bytes (at most {VALUE_BYTES_MAX} allowed) in bucket {bucket:?}")]
    ValueSize { bucket: String, value_bytes: usize },
    #[error("bucket {bucket:?} was written twice")]
    BucketTwice { bucket: String },
}
