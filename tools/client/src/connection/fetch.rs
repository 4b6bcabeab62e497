//! Plain HTTP requests to a member, for example for `/metrics`.

use http_body_util::{BodyExt, Limited};
use tokio::time::timeout;

use crate::globals::Globals;
use crate::{Endpoint, error::chain};

/// Maximum size of a response. It is far above what servers send.
const BODY_BYTES_MAX: usize = 16 << 20;

/// Returns the body of `GET path`, using the same TLS settings as RPCs.
pub async fn fetch(globals: &Globals, endpoint: &str, path: &'static str) -> Result<String, String> {
    let endpoint = Endpoint::parse(endpoint, globals).map_err(|error| error.to_string())?;
    let fetched = async {
        let response = endpoint.get(path).await?;
        if !response.status().is_success() {
            return Err(format!("the server returned {}", response.status()));
        }
        let body = Limited::new(response.into_body(), BODY_BYTES_MAX).collect().await;
        let body = body.map_err(|error| chain(error.as_ref()))?.to_bytes();
        Ok(String::from_utf8_lossy(&body).into_owned())
    };
    timeout(globals.command_timeout, fetched).await.unwrap_or_else(|_| Err("context deadline exceeded".to_owned()))
}
