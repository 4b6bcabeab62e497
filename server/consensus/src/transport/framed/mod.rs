//! Framed connections: length-prefixed protobuf messages after an HTTP/1.1 upgrade. They carry the frequent peer
//! messages, for which HTTP/2 and gRPC would cost more CPU time than Raft.
//!
//! They are only an optimisation. A member tries the upgrade once gRPC works, and returns to gRPC after any failure.
//! So only gRPC reports errors. A connection carries either one stream of
//! [`appends`], or concurrent [`calls`]. `proto/proto/quorate/peer.proto` defines their messages.

pub mod appends;
pub mod calls;
pub(crate) mod commits;
pub(crate) mod keepalive;
pub(crate) mod reverse;

use std::io;
use std::marker::PhantomData;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use futures::future::{BoxFuture, try_join};
use http::header::{CONNECTION, HOST, UPGRADE};
use http_body_util::Empty;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use prost::Message;
use quorate_telemetry::traffic::Metered;
use quorate_tls::net::address::Address;
use quorate_tls::net::dial::Io;
use tokio::io::{ReadHalf, WriteHalf};
use tokio::time::Instant;
use tokio_util::codec::{Decoder, Encoder, FramedRead, FramedWrite, LengthDelimitedCodec};

use super::Transport;
use super::addresses::PeerConnector;
use super::wire::MAX_MESSAGE_BYTES;

/// The value of the `Upgrade` header.
pub const PROTOCOL: &str = "quorate-framed/2";
/// Set on the upgrade request and its response. Without it, members of 0.2.0 would take no part in the pings between
/// appends.
pub const PINGS_HEADER: &str = "x-quorate-ping";
pub const APPENDS_PATH: &str = "/quorate/framed/appends";
pub const CALLS_PATH: &str = "/quorate/framed/calls";
/// This upgrade is followed by HTTP/2 instead of frames.
pub const REVERSE_PATH: &str = "/quorate/framed/reverse";

/// How often a frame that is still arriving counts as a ping.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

/// An upgraded connection.
pub type Connection = Box<dyn Io>;

type Reader<M> = FramedRead<ReadHalf<Connection>, Codec<M>>;
type Writer<M> = FramedWrite<WriteHalf<Connection>, Codec<M>>;

pub(crate) fn split<In: Message + Default, Out: Message>(connection: Connection) -> (Reader<In>, Writer<Out>) {
    let (reader, writer) = tokio::io::split(connection);
    (FramedRead::new(reader, Codec::new()), FramedWrite::new(writer, Codec::new()))
}

/// Each frame is a 32-bit big-endian length, followed by a message of that length.
///
/// While a frame arrives slowly, the decoder yields empty messages. They replace the pings that wait behind it.
pub(crate) struct Codec<M> {
    frames: LengthDelimitedCodec,
    /// When the incomplete frame began to arrive, or last counted as a ping.
    last_progress: Option<Instant>,
    message: PhantomData<M>,
}

impl<M> Codec<M> {
    fn new() -> Self {
        let frames = LengthDelimitedCodec::builder().max_frame_length(MAX_MESSAGE_BYTES).new_codec();
        Self { frames, last_progress: None, message: PhantomData }
    }
}

impl<M: Message + Default> Decoder for Codec<M> {
    type Item = M;
    type Error = io::Error;

    fn decode(&mut self, buffer: &mut BytesMut) -> io::Result<Option<M>> {
        if let Some(frame) = self.frames.decode(buffer)? {
            self.last_progress = None;
            return Ok(Some(M::decode(frame.freeze())?));
        }
        if buffer.is_empty() || self.last_progress.get_or_insert_with(Instant::now).elapsed() < PROGRESS_INTERVAL {
            return Ok(None);
        }
        self.last_progress = Some(Instant::now());
        Ok(Some(M::default()))
    }
}

impl<M: Message> Encoder<M> for Codec<M> {
    type Error = io::Error;

    fn encode(&mut self, message: M, buffer: &mut BytesMut) -> io::Result<()> {
        let length = message.encoded_len();
        buffer.reserve(size_of::<u32>() + length);
        buffer.put_u32(length.try_into().map_err(io::Error::other)?);
        Ok(message.encode(buffer)?)
    }
}

impl Transport {
    /// Returns the minimum time between two upgrades for the same traffic.
    fn upgrade_interval(&self) -> Duration {
        2 * self.timing.inactivity
    }

    /// Opens a framed connection. Returns `None` if the peer is unreachable or refuses it.
    async fn open_framed(&self, target: u64, path: &'static str) -> Option<Connection> {
        let opened = tokio::time::timeout(self.timing.inactivity, self.request_upgrade(target, path)).await.ok()?;
        let remote_peer_id = format!("{target:x}");
        match &opened {
            Ok(_) => tracing::info!(remote_peer_id, path, "established framed connection with remote peer"),
            Err(error) => tracing::debug!(remote_peer_id, path, %error, "failed to establish framed connection"),
        }
        opened.ok()
    }

    async fn request_upgrade(&self, target: u64, path: &'static str) -> Result<Connection, tower::BoxError> {
        let connector = PeerConnector { dial: self.dial.clone().with_http1(), ..self.connector(target, &[]) };
        let address = Address::parse(connector.urls().first().ok_or("the member has no peer URL")?, false)?;
        let mut request = http::Request::get(path)
            .header(HOST, address.uri().authority().map_or("", http::uri::Authority::as_str))
            .header(CONNECTION, "upgrade")
            .header(UPGRADE, PROTOCOL)
            .header(PINGS_HEADER, 1)
            .body(Empty::<Bytes>::new())?;
        let (metadata, ..) = self.append_stream_request(target, ()).into_parts();
        request.headers_mut().extend(metadata.into_headers());

        let io = Metered::new(connector.connect().await?, self.observer.meter(target));
        Ok(Box::new(TokioIo::new(switch_protocols(io, request).await?)))
    }
}

/// Sends the upgrade request. Fails unless the response has status 101.
fn switch_protocols(
    io: impl Io + 'static,
    request: http::Request<Empty<Bytes>>,
) -> BoxFuture<'static, hyper::Result<Upgraded>> {
    Box::pin(async move {
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(io)).await?;
        let upgraded = async { hyper::upgrade::on(sender.send_request(request).await?).await };
        Ok(try_join(upgraded, connection.with_upgrades()).await?.0)
    })
}

#[cfg(test)]
mod tests {
    use bytes::BufMut;
    use quorate_proto::peer::LogId;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn frame_is_decoded_once_it_is_complete() {
        let (mut codec, mut encoded, mut buffer) = (Codec::new(), BytesMut::new(), BytesMut::new());
        codec.encode(LogId { term: 2, index: 3 }, &mut encoded).unwrap();
        assert_eq!(encoded[..], [0, 0, 0, 4, 8, 2, 16, 3]);
        for byte in encoded {
            assert_eq!(codec.decode(&mut buffer).unwrap(), None);
            buffer.put_u8(byte);
        }
        assert_eq!(codec.decode(&mut buffer).unwrap(), Some(LogId { term: 2, index: 3 }));
    }

    #[test]
    fn oversized_and_invalid_frames_are_errors() {
        for frame in [&[0x80, 0, 0, 0][..], &[0, 0, 0, 1, 8]] {
            assert!(Codec::<LogId>::new().decode(&mut frame.into()).is_err(), "{frame:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn slow_frame_counts_as_one_ping_per_interval() {
        let (mut codec, mut buffer) = (Codec::new(), BytesMut::from(&[0, 0, 0, 4, 8][..]));
        for byte in [2, 16] {
            assert_eq!(codec.decode(&mut buffer).unwrap(), None);
            tokio::time::advance(PROGRESS_INTERVAL).await;
            buffer.put_u8(byte);
            assert_eq!(codec.decode(&mut buffer).unwrap(), Some(LogId::default()));
        }
    }
}
