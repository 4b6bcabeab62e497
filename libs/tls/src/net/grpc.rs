//! Settings of gRPC connections to members.

use std::time::Duration;

use tonic::transport::Endpoint;

use super::address::Address;

/// Interval between HTTP/2 keepalive pings, and the shortest that clients may use, as in grpc-go. Members close
/// connections that ping more often than every 5 s.
pub const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
/// The connection is closed if a ping isn't acknowledged within this time.
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the endpoint for a member. Callers set the connect timeout, and connect with
/// [`Dialer::connector`](super::dial::Dialer::connector).
///
/// The connector does the TLS handshake, so tonic gets a dummy `http` URI, and the real address is only the origin of
/// requests. If any crate enables tonic's TLS feature, tonic rejects an `https` URI without TLS settings of its own.
pub fn endpoint(address: &Address) -> Endpoint {
    Endpoint::from_static("http://member")
        .origin(address.uri().clone())
        .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
        .keep_alive_timeout(KEEPALIVE_TIMEOUT)
        // Disable h2's limit on stream resets. Late responses to cancelled RPCs count toward it, so h2 would eventually
        // close a healthy, long-lived connection.
        .http2_max_local_error_reset_streams(None::<usize>)
}

#[cfg(test)]
mod tests {
    use std::io;

    use hyper_util::rt::TokioIo;
    use tokio::io::DuplexStream;
    use tonic::transport::Uri;

    use super::*;

    async fn open(endpoint: Endpoint) {
        let (ours, _theirs) = tokio::io::duplex(1024);
        let mut ours = Some(TokioIo::new(ours));
        let connect = tower::service_fn(move |_: Uri| {
            let opened = ours.take().ok_or_else(|| io::Error::other("once is enough"));
            async move { opened as io::Result<TokioIo<DuplexStream>> }
        });
        endpoint.connect_with_connector(connect).await.unwrap();
    }

    #[tokio::test]
    async fn https_endpoint_leaves_tls_to_custom_connector() {
        let member = "https://member:2380";
        open(endpoint(&Address::parse(member, false).unwrap())).await;
    }
}
