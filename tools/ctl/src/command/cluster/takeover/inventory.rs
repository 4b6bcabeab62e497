//! Reads the users, roles and leases of Quorate and of etcd into one form.

use std::collections::HashMap;
use std::fmt;

use futures::{StreamExt, stream};
use quorate_client::{Client, Error};
use quorate_proto::authpb::Permission;
use quorate_proto::authpb::permission::Type;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::takeover::InventoryRequest;

const CONCURRENT_READS: usize = 16;

/// Maps each item to a description of its details, if they were read.
pub(super) type Inventory = HashMap<Item, Option<String>>;

#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) enum Item {
    Auth,
    User(String),
    Role(String),
    Lease(i64),
}

impl fmt::Display for Item {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Auth => f.write_str("authentication"),
            Self::User(name) => write!(f, "user {name:?}"),
            Self::Role(name) => write!(f, "role {name:?}"),
            Self::Lease(id) => write!(f, "lease {id:016x}"),
        }
    }
}

pub(super) async fn of_quorate(client: &mut Client) -> Result<Inventory, Error> {
    let all = client.call(InventoryRequest {}).await?;
    let mut items = Inventory::from([(Item::Auth, Some(auth(all.auth_enabled, all.auth_revision)))]);
    items.extend(all.users.into_iter().map(|user| (Item::User(user.name), Some(roles(user.roles)))));
    for role in all.roles {
        let details = permissions(&role.name, &role.permissions);
        items.insert(Item::Role(role.name), Some(details));
    }
    items.extend(all.leases.iter().map(|lease| (Item::Lease(lease.id), Some(ttl(lease.granted_ttl_s)))));
    Ok(items)
}

/// A voter that runs etcd.
pub(super) struct Etcd {
    pub name: String,
    pub client: Client,
    pub is_leader: bool,
}

impl Etcd {
    /// Lists all items, and reads the details of `detailed`. Each read is linearizable, but they aren't atomic.
    pub(super) async fn read(&mut self, detailed: &[Item]) -> Result<Inventory, Error> {
        // This goes through the Raft log. So the list of leases, which is a local read, isn't stale either.
        let status = self.client.call(pb::AuthStatusRequest {}).await?;
        let leases = self.client.call(pb::LeaseLeasesRequest {}).await?.leases;
        let users = self.client.call(pb::AuthUserListRequest {}).await?.users;
        let roles = self.client.call(pb::AuthRoleListRequest {}).await?.roles;
        let mut items = Inventory::from([(Item::Auth, Some(auth(status.enabled, status.auth_revision)))]);
        items.extend(leases.iter().map(|lease| (Item::Lease(lease.id), None)));
        items.extend(users.into_iter().map(|name| (Item::User(name), None)));
        items.extend(roles.into_iter().map(|name| (Item::Role(name), None)));
        let reads: Vec<_> = detailed.iter().map(|item| read_details(self.client.clone(), item.clone())).collect();
        let mut reads = stream::iter(reads).buffer_unordered(CONCURRENT_READS);
        while let Some(read) = reads.next().await {
            match read {
                Ok((item, details)) => {
                    items.entry(item).and_modify(|listed| *listed = details);
                }
                Err(error) if error.message().is_some_and(|text| text.ends_with(" not found")) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(items)
    }
}

async fn read_details(mut client: Client, item: Item) -> Result<(Item, Option<String>), Error> {
    let details = match &item {
        Item::Auth => None,
        Item::User(name) => Some(roles(client.call(pb::AuthUserGetRequest { name: name.clone() }).await?.roles)),
        Item::Role(name) => {
            let granted = client.call(pb::AuthRoleGetRequest { role: name.clone() }).await?.perm;
            Some(permissions(name, &granted))
        }
        Item::Lease(id) => {
            let ttl_s = client.call(pb::LeaseTimeToLiveRequest { id: *id, keys: false }).await?.granted_ttl;
            // 0 means that the lease is gone.
            (ttl_s != 0).then(|| ttl(ttl_s))
        }
    };
    Ok((item, details))
}

fn auth(is_enabled: bool, revision: u64) -> String {
    format!("is {} at auth revision {revision}", if is_enabled { "enabled" } else { "disabled" })
}

fn roles(mut names: Vec<String>) -> String {
    names.sort();
    format!("has the roles {names:?}")
}

fn permissions(role: &str, granted: &[Permission]) -> String {
    // etcd doesn't return what is stored for root.
    if role == "root" {
        return "permits everything".to_owned();
    }
    let mut granted: Vec<_> = granted.iter().map(permission).collect();
    granted.sort();
    format!("permits [{}]", granted.join(", "))
}

fn permission(Permission { perm_type, key, range_end }: &Permission) -> String {
    let access =
        Type::try_from(*perm_type).map_or_else(|_| perm_type.to_string(), |known| known.as_str_name().to_owned());
    let end = if range_end.is_empty() { String::new() } else { format!(" to \"{}\"", range_end.escape_ascii()) };
    format!("{access} \"{}\"{end}", key.escape_ascii())
}

fn ttl(ttl_s: i64) -> String {
    format!("has a TTL of {ttl_s} s")
}
