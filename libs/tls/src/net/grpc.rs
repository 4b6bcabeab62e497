//! Settings of gRPC connections to members.

use std::time::Duration;

use http::uri::Scheme;
use tonic::transport::{Endpoint, Uri};

use super::address::Address;

/// HTTP/2 keepalive interval. As in grpc-go, it is also the minimum: members close connections that ping more often
/// than every 5 s.
pub const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
/// The connection is closed if a ping isn't acknowledged within this time.
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the endpoint for a member. Callers set the connect timeout, and connect with
/// [`Dialer::connector`](super::dial::Dialer::connector).
///
/// Requests contain the member's address, but tonic never sees it: if any crate in the build enables tonic's TLS
/// feature, tonic refuses `https` addresses without TLS settings of its own.
pub fn endpoint(address: &Address) -> Endpoint {
    Endpoint::from_static("http://member")
        .origin(address.uri().clone())
        .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
        .keep_alive_timeout(KEEPALIVE_TIMEOUT)
        // h2 counts responses to cancelled RPCs over a connection's lifetime, and would close it at the limit.
        .http2_max_local_error_reset_streams(None::<usize>)
}

/// Prepares an endpoint for a connector that does the TLS handshake itself. Call this first: other settings are lost.
/// For an [`Address`], use [`endpoint`].
pub fn with_external_tls(endpoint: Endpoint) -> Endpoint {
    let address = endpoint.uri().clone();
    let mut parts = address.clone().into_parts();
    if parts.scheme.replace(Scheme::HTTP) != Some(Scheme::HTTPS) {
        return endpoint;
    }
    Uri::from_parts(parts).map_or(endpoint, |plain| Endpoint::from(plain).origin(address))
}

#[cfg(test)]
mod tests {
    use std::io;

    use hyper_util::rt::TokioIo;
    use tokio::io::DuplexStream;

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
        open(with_external_tls(Endpoint::from_static(member))).await;
    }
}
