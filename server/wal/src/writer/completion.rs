//! Adapts a command's completion callback to a future.

use std::io;

use tokio::sync::oneshot;

/// Returns a command's `done` callback, and a future that resolves when it is called. For callers that wait until their
/// command is durable.
pub fn completion() -> (impl FnOnce(io::Result<()>) + Send + 'static, impl Future<Output = io::Result<()>> + Send) {
    let (done, written) = oneshot::channel();
    let done = move |result| {
        // The caller may have stopped waiting.
        let _ = done.send(result);
    };
    (done, async { written.await.unwrap_or_else(|_| Err(io::Error::other("the WAL is closed"))) })
}
