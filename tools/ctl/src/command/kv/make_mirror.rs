//! `etcdctl make-mirror`

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use clap::ArgAction;
use quorate_client::failure::Failure;
use quorate_client::globals::Globals;
use quorate_client::key_range::{KeyRange, next_key};
use quorate_client::output::write_line;
use quorate_client::watch_stream::WatchStream;
use quorate_client::{self as client, Call, Client, Error, go};
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::{
    DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest, WatchCreateRequest, WatchResponse,
};
use quorate_proto::mvccpb::event::EventType;
use tokio::time::Instant;

use crate::command::Setup;

/// Interval between lines with the number of written keys.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(30);
/// Page size of the initial sync, in keys.
const PAGE_SIZE: i64 = 1000;
/// Effectively no timeout: the mirror waits for an unreachable cluster.
const UNBOUNDED_TIMEOUT: Duration = Duration::from_secs(365 * 86_400);
const COMPACTED: &str = "etcdserver: mvcc: required revision has been compacted";

/// Makes a mirror at the destination etcd cluster
///
/// Copies the existing keys, then all later changes. Leases and revisions are not copied.
#[derive(clap::Args, Clone, Debug)]
#[command(override_usage = "etcdctl make-mirror [OPTIONS] <DESTINATION>")]
pub(crate) struct MakeMirror {
    /// Key-value prefix to mirror
    #[arg(long, default_value = "", hide_default_value = true, value_name = "PREFIX")]
    prefix: String,
    /// Specify the kv revision to start to mirror
    #[arg(long, default_value = "0", hide_default_value = true, value_name = "REVISION", value_parser = go::parse_flag_int)]
    rev: i64,
    /// Maximum number of operations permitted in a transaction during syncing updates
    #[arg(long, default_value = "128", value_name = "N", value_parser = go::parse_flag_uint)]
    max_txn_ops: u64,
    /// Destination prefix to mirror a prefix to a different prefix in the destination cluster
    #[arg(long, default_value = "", hide_default_value = true, value_name = "PREFIX")]
    dest_prefix: String,
    /// Mirror key-values to the root of the destination cluster
    #[arg(long)]
    no_dest_prefix: bool,
    /// Identify secure client using this TLS certificate file for the destination cluster
    #[arg(long, value_name = "FILE")]
    dest_cert: Option<String>,
    /// Identify secure client using this TLS key file
    #[arg(long, value_name = "FILE")]
    dest_key: Option<String>,
    /// Verify certificates of TLS enabled secure servers using this CA bundle
    #[arg(long, value_name = "FILE")]
    dest_cacert: Option<String>,
    /// Destination username[:password] for authentication (prompt if password is not supplied)
    #[arg(long, default_value = "", hide_default_value = true, value_name = "NAME[:PASSWORD]")]
    dest_user: String,
    /// Destination password for authentication (if this option is used, --user option shouldn't include password)
    #[arg(long, default_value = "", hide_default_value = true, value_name = "TEXT")]
    dest_password: String,
    /// Disable transport security for client connections
    #[arg(long, action = ArgAction::Set, default_value = "true", num_args = 0..=1, require_equals = true,
          default_missing_value = "true", value_name = "BOOL", value_parser = go::parse_bool)]
    dest_insecure_transport: bool,
    #[arg(hide = true)]
    args: Vec<String>,
}

/// Rewrites the source's key prefix to the destination's.
struct PrefixRewrite {
    prefix: String,
    destination: String,
}

/// The cluster to which keys are written.
struct Destination {
    client: Client,
    rewrite: PrefixRewrite,
    written: Arc<AtomicU64>,
    operations_max: usize,
}

impl MakeMirror {
    pub(crate) async fn run(self, setup: Setup) -> Result<(), Failure> {
        let [destination] = self.args.as_slice() else {
            return Err(Failure::bad_args("make-mirror takes one destination argument"));
        };
        let destination = Client::open(&self.destination(&setup.globals, destination)?).await?;
        let (_, source) = setup.open().await?;
        if self.no_dest_prefix && !self.dest_prefix.is_empty() {
            return Err(Failure::bad_args(
                "`--dest-prefix` and `--no-dest-prefix` cannot be set at the same time, choose one",
            ));
        }
        let written = Arc::new(AtomicU64::new(0));
        let mirror = self.mirror(source, destination, written.clone());
        tokio::select! {
            failure = mirror => failure,
            failure = print_progress(&written) => failure,
        }
    }

    /// Returns the global flags for the destination's client.
    fn destination(&self, globals: &Globals, endpoint: &str) -> Result<Globals, Failure> {
        Ok(Globals {
            endpoints: vec![endpoint.to_owned()],
            insecure_transport: self.dest_insecure_transport,
            insecure_skip_tls_verify: false,
            cert: self.dest_cert.clone(),
            key: self.dest_key.clone(),
            cacert: self.dest_cacert.clone(),
            user: client::complete_user(&self.dest_user, &self.dest_password, "Destination Password: ")?,
            password: self.dest_password.clone(),
            auth_jwt_token: String::new(),
            discovery_srv: String::new(),
            ..globals.clone()
        })
    }

    /// Copies keys until an error occurs.
    async fn mirror(&self, mut source: Client, client: Client, written: Arc<AtomicU64>) -> Result<(), Failure> {
        let operations_max = usize::try_from(self.max_txn_ops).unwrap_or(usize::MAX);
        let keeps_prefix = !self.no_dest_prefix && self.dest_prefix.is_empty();
        let dest_prefix = if keeps_prefix { &self.prefix } else { &self.dest_prefix };
        let rewrite = PrefixRewrite { prefix: self.prefix.clone(), destination: dest_prefix.clone() };
        let mut destination = Destination { client, rewrite, written, operations_max };
        let KeyRange { key, range_end } = KeyRange::with_prefix(self.prefix.clone().into());
        let mut revision = (self.rev - 1).max(0);
        if revision == 0 {
            revision = destination.copy(&mut source, key.clone(), range_end.clone()).await?;
        }
        let mut stream = WatchStream::with_failover(source);
        let start_revision = revision + 1;
        stream.add(WatchCreateRequest { key, range_end, start_revision, ..WatchCreateRequest::default() }, Vec::new());
        loop {
            let update = stream.next().await?;
            if update.response.compact_revision != 0 {
                return Err(Failure::error(COMPACTED));
            }
            destination.apply_events(update.response).await?;
            if let Some(reason) = update.cancel_reason {
                return Err(Failure::error(reason));
            }
        }
    }
}

impl Destination {
    /// Copies the existing keys. Returns the revision at which they were read.
    async fn copy(&mut self, source: &mut Client, mut key: Bytes, range_end: Bytes) -> Result<i64, Failure> {
        let mut revision = 0;
        loop {
            let (key_now, range_end) = (key.clone(), range_end.clone());
            let page = RangeRequest { key: key_now, range_end, limit: PAGE_SIZE, revision, ..RangeRequest::default() };
            let page = call(source, page).await?;
            if revision == 0 {
                revision = page.header.unwrap_or_default().revision;
            }
            let Some(last) = page.kvs.last() else { return Ok(revision) };
            key = next_key(&last.key);
            for pair in page.kvs {
                let put = PutRequest { key: self.rewrite.apply(&pair.key), value: pair.value, ..PutRequest::default() };
                call(&mut self.client, put).await?;
                self.written.fetch_add(1, Ordering::Relaxed);
            }
            if !page.more {
                return Ok(revision);
            }
        }
    }

    /// Writes the events of each revision in one transaction, or in several if there are too many.
    async fn apply_events(&mut self, response: WatchResponse) -> Result<(), Failure> {
        let mut operations = Vec::new();
        let mut last = 0;
        for event in response.events {
            let kind = event.r#type();
            let pair = event.kv.unwrap_or_default();
            let is_full = self.operations_max > 0 && operations.len() >= self.operations_max;
            if !operations.is_empty() && (pair.mod_revision > last || is_full) {
                self.commit(std::mem::take(&mut operations)).await?;
            }
            last = pair.mod_revision;
            let key = self.rewrite.apply(&pair.key);
            operations.push(match kind {
                EventType::Put => Request::RequestPut(PutRequest { key, value: pair.value, ..PutRequest::default() }),
                EventType::Delete => {
                    Request::RequestDeleteRange(DeleteRangeRequest { key, ..DeleteRangeRequest::default() })
                }
            });
            self.written.fetch_add(1, Ordering::Relaxed);
        }
        if operations.is_empty() { Ok(()) } else { self.commit(operations).await }
    }

    async fn commit(&mut self, operations: Vec<Request>) -> Result<(), Failure> {
        let success = operations.into_iter().map(|request| RequestOp { request: Some(request) }).collect();
        call(&mut self.client, TxnRequest { success, ..TxnRequest::default() }).await?;
        Ok(())
    }
}

impl PrefixRewrite {
    /// Returns the key with its leading `--prefix` replaced by the destination's prefix.
    fn apply(&self, key: &Bytes) -> Bytes {
        match key.strip_prefix(self.prefix.as_bytes()) {
            Some(rest) => [self.destination.as_bytes(), rest].concat().into(),
            None => key.clone(),
        }
    }
}

async fn call<C: Call>(client: &mut Client, request: C) -> Result<C::Response, Error> {
    client.call_until(request, Instant::now() + UNBOUNDED_TIMEOUT).await
}

/// Prints the number of written keys at intervals, until standard output is closed.
async fn print_progress(written: &AtomicU64) -> Result<(), Failure> {
    loop {
        tokio::time::sleep(PROGRESS_INTERVAL).await;
        write_line(&written.load(Ordering::Relaxed).to_string())?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dest_prefix_replaces_only_leading_prefix() {
        let apply = |prefix: &str, destination: &str, key: &'static str| {
            let rewrite = PrefixRewrite { prefix: prefix.to_owned(), destination: destination.to_owned() };
            String::from_utf8(rewrite.apply(&Bytes::from_static(key.as_bytes())).to_vec()).unwrap()
        };
        assert_eq!(apply("a/", "b/", "a/a/1"), "b/a/1");
        assert_eq!(apply("a/", "", "a/1"), "1");
        assert_eq!(apply("", "b/", "a/1"), "b/a/1");
        assert_eq!(apply("a/", "a/", "a/1"), "a/1");
    }
}
