//! Serializes responses to JSON. The pairs of a large response are serialized page by page, as the client reads them.

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use prost::Message;
use quorate_machine::background::{self, YieldTimer};
use quorate_proto::EncodedKeyValue;
use quorate_proto::mvccpb::KeyValue;
use tonic::Status;

use super::codec::Encoded;
use super::responses::{self, ErrorFormat, Line};
use crate::client::kv::large::{Frames, LargeMessage, PLACEHOLDER, Section, Sections, Writer};

/// Largest message that is converted inline on the async runtime. This takes about a millisecond.
pub const MAX_INLINE_BYTES: usize = 128 << 10;

/// A message serialized as JSON.
pub enum JsonBody {
    Buffered(Bytes),
    Chunked(Frames),
}

impl JsonBody {
    pub async fn serialize(message: Encoded, large: Option<LargeMessage>) -> Result<Self, Status> {
        let text = convert(message.bytes(), || responses::message(&message.decode()?)).await?;
        let Some((sections, recipient)) = large.and_then(LargeMessage::take) else { return Ok(Self::Buffered(text)) };
        Ok(Self::Chunked(recipient.send(|writer| write_with_pairs(text, sections, writer))))
    }
}

/// Serializes one message of a streaming response as a JSON line.
pub async fn line(message: Encoded, format: ErrorFormat) -> Line {
    convert(message.bytes(), || Ok(Line::result(&message.decode()?)))
        .await
        .unwrap_or_else(|status| Line::error(&status, format))
}

async fn convert<T: Send + 'static>(
    bytes: usize,
    work: impl FnOnce() -> Result<T, Status> + Send + 'static,
) -> Result<T, Status> {
    if bytes <= MAX_INLINE_BYTES { work() } else { in_background(work).await }
}

async fn in_background<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Status> + Send + 'static,
) -> Result<T, Status> {
    background::run("json", work).await.map_err(|error| Status::internal(error.to_string()))?
}

/// Replaces each placeholder in `text` by its pairs. Without pairs, a KV response has no text from users.
async fn write_with_pairs(text: Bytes, sections: Sections, mut writer: Writer) -> Result<(), Status> {
    let placeholder = serialize_pairs(vec![Bytes::from_static(PLACEHOLDER).into()])?;
    let text = String::from_utf8_lossy(&text);
    let mut around = text.split(&*placeholder).map(str::as_bytes).collect::<Vec<_>>().into_iter();
    for section in writer.begin(sections) {
        let Section::Pairs(_, mut pairs) = section else { continue };
        let mut before = around.next().unwrap_or_default();
        while let Some(page) = writer.next_page(&mut pairs).await? {
            writer.write(std::mem::replace(&mut before, b",")).await?;
            let json = in_background(move || serialize_pairs(page)).await?;
            writer.write(json.as_bytes()).await?;
        }
    }
    writer.write(around.next().unwrap_or_default()).await?;
    writer.finish().await
}

/// Avoids serde_json, which spends most of its time searching base64 for characters to escape.
fn serialize_pairs(pairs: Vec<EncodedKeyValue>) -> Result<String, Status> {
    let (mut json, mut timer) = (String::new(), YieldTimer::start());
    for pair in pairs {
        let KeyValue { key, create_revision, mod_revision, version, value, lease } =
            KeyValue::decode(pair.into_bytes()).map_err(|error| responses::serialize_error(&error))?;
        let number = |number: i64| if number == 0 { String::new() } else { number.to_string() };
        let fields = [
            ("key", BASE64_STANDARD.encode(key)),
            ("create_revision", number(create_revision)),
            ("mod_revision", number(mod_revision)),
            ("version", number(version)),
            ("value", BASE64_STANDARD.encode(value)),
            ("lease", number(lease)),
        ];
        json.push_str(if json.is_empty() { "{" } else { ",{" });
        for (at, (name, text)) in fields.iter().filter(|(_, text)| !text.is_empty()).enumerate() {
            json.extend([if at == 0 { "\"" } else { ",\"" }, name, "\":\"", text, "\""]);
        }
        json.push('}');
        timer.maybe_yield();
    }
    Ok(json)
}

#[cfg(test)]
mod tests {
    use futures::TryStreamExt;
    use prost_reflect::DescriptorPool;
    use quorate_proto::served::etcdserverpb::{self as pb, response_op::Response as Op};

    use super::*;
    use crate::client::kv::large::{self, Recipient, Reply};

    fn encoded(response: Vec<u8>) -> Encoded {
        let pool = DescriptorPool::decode(quorate_proto::DESCRIPTORS).unwrap();
        Encoded::new(pool.get_message_by_name("etcdserverpb.TxnResponse").unwrap(), response.into())
    }

    fn txn(operations: impl IntoIterator<Item = Op>) -> pb::TxnResponse {
        let responses = operations.into_iter().map(|response| pb::ResponseOp { response: Some(response) }).collect();
        pb::TxnResponse { header: None, succeeded: true, responses }
    }

    #[tokio::test]
    async fn large_message_is_chunked_without_changing_json() {
        // The last pair equals the placeholder.
        for (pairs, value_bytes) in [(10_000, 10), (1, 1 << 20), (1, 0)] {
            let [create_revision, mod_revision, version, lease] = [1, 2, 3, -4].map(|n| n * value_bytes as i64);
            let (key, value) = ("?".into(), vec![0xff; value_bytes].into());
            let pair = KeyValue { key, create_revision, mod_revision, version, value, lease };
            let pair = EncodedKeyValue::from(&pair);
            let range = |kvs| Op::ResponseRange(pb::RangeResponse { kvs, count: 7, ..Default::default() });
            let response = txn([
                range(Vec::new()),
                Op::ResponseTxn(txn([range(vec![pair.clone(); pairs])])),
                Op::ResponsePut(pb::PutResponse { header: None, prev_kv: Some(pair.clone()) }),
                Op::ResponseDeleteRange(pb::DeleteRangeResponse { header: None, deleted: 2, prev_kvs: vec![pair; 2] }),
            ]);
            let expected = responses::message(&encoded(response.encode_to_vec()).decode().unwrap()).unwrap();
            let (_, message, mut extensions) =
                large::respond(Reply::from(response), Recipient::for_test()).await.unwrap().into_parts();
            let json = JsonBody::serialize(encoded(message.encode_to_vec()), extensions.remove()).await;
            let Ok(JsonBody::Chunked(chunks)) = json else { panic!("not chunked") };
            assert!(
                chunks.try_collect::<Vec<_>>().await.unwrap().concat() == expected,
                "{pairs} pairs of {value_bytes} bytes"
            );
        }
    }

    #[tokio::test]
    async fn invalid_protobuf_fails_at_any_size() {
        for bytes in [10, 1 << 20] {
            assert!(JsonBody::serialize(encoded(vec![0xff; bytes]), None).await.is_err());
        }
    }
}
