//! Reads and edits quotas and user limits, also on servers of release 0.1.2.

use quorate_policy::{Edit, Rule, v1};
use quorate_proto::{policy, tenants};

use crate::{Client, Error};

pub async fn list(client: &mut Client) -> Result<Vec<Rule>, Error> {
    match client.call(tenants::GetRequest {}).await {
        Err(Error::Unsupported) => client.call(policy::GetRequest {}).await.map(v1::rules),
        response => Ok(response?.rules),
    }
}

pub async fn edit(client: &mut Client, edit: Edit) -> Result<(), Error> {
    match client.call(tenants::SetRequest { edits: vec![edit.clone()] }).await {
        Err(Error::Unsupported) => {
            let current = client.call(policy::GetRequest {}).await?;
            client.call(v1::update_request(current, &[edit]).ok_or(Error::Unsupported)?).await.map(drop)
        }
        response => response.map(drop),
    }
}
