//! Read latency metrics and slow read logging.

use std::fmt::Write as _;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use prost::Message;
use quorate_activity::{Client, slow};
use quorate_proto::served::etcdserverpb::response_op::Response;
use quorate_proto::served::etcdserverpb::{self as pb};
use quorate_store::operation::Operation;
use quorate_telemetry::metrics::Metrics;
use tonic::Status;

use super::large::Reply;

/// Records read latency and logs slow reads. Cheap to clone.
#[derive(Clone)]
pub struct ReadTimer {
    metrics: Arc<Metrics>,
    /// Reads that take longer are logged.
    slow_threshold: Duration,
}

impl ReadTimer {
    pub fn new(metrics: Arc<Metrics>, slow_threshold: Duration) -> Self {
        Self { metrics, slow_threshold }
    }

    /// Runs a read, records its latency, and logs it if it is slow. `describe` and `describe_response` format the
    /// request and the response for that log line.
    ///
    /// `read` is borrowed to save memory: an async fn would store a future that is passed by value twice.
    pub async fn timed<T>(
        &self,
        operation: Operation,
        read: Pin<&mut impl Future<Output = Result<T, Status>>>,
        client: impl FnOnce() -> Client,
        describe: impl FnOnce() -> String,
        describe_response: impl FnOnce(&T) -> String,
    ) -> Result<T, Status> {
        let started = Instant::now();
        let outcome = read.await;
        let took = started.elapsed();
        self.metrics.server.request_duration.observe(operation, outcome.is_ok(), took);
        if took > self.slow_threshold {
            self.metrics.server.slow_apply.inc();
            let prefix = if operation == Operation::Range { "read-only range " } else { "read-only txn " };
            let client = client();
            tracing::warn!(
                ?took,
                "expected-duration" = ?self.slow_threshold,
                remote = slow::remote(&client),
                user = slow::user(&client),
                prefix,
                request = describe(),
                response = outcome.as_ref().map_or_else(|_| String::new(), describe_response),
                error = outcome.as_ref().err().map(Status::message),
                "apply request took too long"
            );
        }
        outcome
    }

    /// Times only the store access of a range request.
    pub async fn time_store_read<T>(
        &self,
        read: Pin<&mut impl Future<Output = Result<T, Status>>>,
    ) -> Result<T, Status> {
        let started = Instant::now();
        let outcome = read.await;
        self.metrics.server.range_duration.observe(Operation::Range, outcome.is_ok(), started.elapsed());
        outcome
    }
}

/// Describes a range for a log line.
pub fn describe_range(request: &pb::RangeRequest) -> String {
    let mut text = slow::range(&request.key, &request.range_end);
    for (name, number) in [("limit", request.limit), ("revision", request.revision)] {
        if number != 0 {
            let _ = write!(text, " {name}:{number}");
        }
    }
    for (name, is_set) in [("serializable", request.serializable), ("count_only", request.count_only)] {
        if is_set {
            let _ = write!(text, " {name}:true");
        }
    }
    text
}

/// Returns a function that describes a transaction for a log line. The description contains the number of operations,
/// but no values.
pub fn describe_txn(request: &pb::TxnRequest) -> impl FnOnce() -> String + use<> {
    let (compares, success, failure) = (request.compare.len(), request.success.len(), request.failure.len());
    move || format!("compare:{compares} success:{success} failure:{failure}")
}

/// Describes the response to a range for a log line.
pub fn describe_range_response(reply: &Reply<pb::RangeResponse>) -> String {
    let count = reply.message.kvs.len() + reply.stored_counts().sum::<usize>();
    format!("range_response_count:{count} size:{}", reply.message.encoded_len() + reply.stored_bytes())
}

/// Describes the response to a read-only transaction for a log line.
pub fn describe_txn_response(reply: &Reply<pb::TxnResponse>) -> String {
    let (response, mut stored) = (&reply.message, reply.stored_counts());
    let counts = response.responses.iter().filter_map(|op| match &op.response {
        Some(Response::ResponseRange(range)) => {
            Some(format!("range_response_count:{}", range.kvs.len() + stored.next().unwrap_or(0)))
        }
        _ => None,
    });
    format!(
        "responses:<{}> size:{}",
        counts.collect::<Vec<_>>().join(" "),
        response.encoded_len() + reply.stored_bytes()
    )
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use quorate_proto::EncodedKeyValue;
    use quorate_telemetry::capture::Capture;

    use super::*;

    #[test]
    fn range_log_line_includes_request_options() {
        let request = pb::RangeRequest {
            key: b"a\"\xff"[..].into(),
            range_end: b"b"[..].into(),
            limit: 3,
            count_only: true,
            ..Default::default()
        };
        assert_eq!(describe_range(&request), r#"key:"a\"\xff" range_end:"b" limit:3 count_only:true"#);
    }

    #[test]
    fn responses_are_logged_by_count_and_size_like_etcd() {
        let range = pb::RangeResponse { kvs: vec![EncodedKeyValue::default(); 2], count: 2, ..Default::default() };
        assert_eq!(describe_range_response(&range.clone().into()), "range_response_count:2 size:6");
        let responses = vec![pb::ResponseOp { response: Some(Response::ResponseRange(range)) }; 2];
        let response = pb::TxnResponse { responses, ..Default::default() };
        assert_eq!(
            describe_txn_response(&response.into()),
            "responses:<range_response_count:2 range_response_count:2> size:20"
        );
    }

    #[tokio::test]
    async fn slow_read_is_logged_like_etcd() {
        let capture = Capture::start();
        let reads = ReadTimer::new(Arc::new(Metrics::new(false)), Duration::ZERO);
        let read = pin!(async { Ok(7) });
        reads
            .timed(Operation::Range, read, Client::default, || "key".to_owned(), |response| format!("size:{response}"))
            .await
            .unwrap();
        let refused = pin!(async { Err::<(), _>(Status::internal("no")) });
        reads
            .timed(Operation::ReadonlyTxn, refused, Client::default, String::new, |_| String::new())
            .await
            .unwrap_err();
        let lines = capture.lines();
        assert!(lines[0].ends_with(r#""prefix":"read-only range ","request":"key","response":"size:7"}"#), "{lines:?}");
        assert!(
            lines[1].ends_with(r#""prefix":"read-only txn ","request":"","response":"","error":"no"}"#),
            "{lines:?}"
        );
    }

    #[test]
    fn long_key_is_truncated_in_log() {
        let request = pb::RangeRequest { key: vec![b'k'; 300].into(), ..Default::default() };
        assert_eq!(describe_range(&request), format!("key:\"{}...\"", "k".repeat(256)));
    }
}
