//! The space that keys use, by prefix, for `du` and the console.

mod kubernetes;
mod report;
mod scan;

pub use kubernetes::kubernetes_resource;
use quorate_proto::insight::UsageRequest;
pub use report::{Report, omitted};

use crate::{Client, Error};

/// Requests the tree from the server. If the server doesn't have that RPC, reads all keys with the prefix.
pub async fn fetch(client: &mut Client, request: UsageRequest) -> Result<Report, Error> {
    match client.call(request.clone()).await {
        Err(Error::Unsupported) => scan::scan(client, &request).await,
        response => response.map(Report::from),
    }
}
