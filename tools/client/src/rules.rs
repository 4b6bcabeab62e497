//! Reads and edits quotas and user limits.

use quorate_policy::{Edit, Rule};
use quorate_proto::tenants::{GetRequest, SetRequest};

use crate::{Client, Error};

pub async fn list(client: &mut Client) -> Result<Vec<Rule>, Error> {
    Ok(client.call(GetRequest {}).await?.rules)
}

pub async fn edit(client: &mut Client, edit: Edit) -> Result<(), Error> {
    client.call(SetRequest { edits: vec![edit] }).await.map(drop)
}
