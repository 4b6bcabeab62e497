//! `etcdctl lease holders`

use std::collections::BTreeMap;
use std::ffi::OsString;

use clap::value_parser;
use quorate_client::failure::Failure;
use quorate_client::key_range::{KeyRange, to_bytes};
use quorate_client::output::{Json, Object, OutputLines, Printable, Style, Table, counted, printable};
use quorate_proto::etcdserverpb::RangeRequest;
use quorate_proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use quorate_proto::insight::{Client, LeaseHoldersRequest, MissingMember};
use quorate_proto::mvccpb::KeyValue;

use crate::command::Setup;

const HEADER: [&str; 5] = ["create revision", "lease", "user", "address", "key"];

/// Shows who holds the leased keys under a prefix, oldest first; the oldest key of a lock holds it
#[derive(clap::Args, Clone, Debug)]
pub(crate) struct Holders {
    /// Maximum number of keys to read, with or without a lease, up to 10000
    #[arg(long, default_value = "1000", value_parser = value_parser!(u32).range(1..=10_000))]
    limit: u32,
    #[arg(value_name = "PREFIX")]
    args: Vec<OsString>,
}

impl Holders {
    pub(crate) async fn run(self, setup: Setup) -> Result<(), Failure> {
        let [prefix] = self.args.as_slice() else {
            return Err(Failure::bad_args("lease holders command needs one argument: a prefix, such as LOCK_NAME/"));
        };
        let KeyRange { key, range_end } = KeyRange::with_prefix(to_bytes(prefix));
        // A response to `keys_only` would lack the leases.
        let oldest = RangeRequest {
            key,
            range_end,
            limit: self.limit.into(),
            sort_order: SortOrder::Ascend.into(),
            sort_target: SortTarget::Create.into(),
            ..Default::default()
        };
        let (session, mut client) = setup.open().await?;
        let range = client.call(oldest).await?;
        let keys: Vec<KeyValue> = range.kvs.into_iter().filter(|pair| pair.lease != 0).collect();
        let response = client.call(LeaseHoldersRequest { ids: keys.iter().map(|pair| pair.lease).collect() }).await?;
        let clients = response.holders.into_iter().filter_map(|holder| Some((holder.id, holder.client?))).collect();
        let report = Report { keys, clients, more: range.more, missing: response.missing };
        session.output.print(&report)?;
        if report.more {
            eprintln!("Read only the oldest {}. Raise --limit, or narrow the prefix.", counted(self.limit, "key"));
        }
        for MissingMember { name, reason } in &report.missing {
            eprintln!("{}", printable(format!("Member {name} is missing: {reason}").as_bytes()));
        }
        Ok(())
    }
}

struct Report {
    keys: Vec<KeyValue>,
    /// By lease ID.
    clients: BTreeMap<i64, Client>,
    more: bool,
    missing: Vec<MissingMember>,
}

impl Report {
    fn client(&self, pair: &KeyValue) -> Client {
        self.clients.get(&pair.lease).cloned().unwrap_or_default()
    }

    fn rows(&self) -> Table {
        let cell = |text: String| if text.is_empty() { "-".to_owned() } else { printable(text.as_bytes()) };
        let row = |pair: &KeyValue| {
            let Client { user, certificate, address } = self.client(pair);
            let user = if user.is_empty() { certificate } else { user };
            vec![pair.create_revision.to_string(), lease(pair), cell(user), cell(address), printable(&pair.key)]
        };
        Table { header: &HEADER, rows: self.keys.iter().map(row).collect() }
    }
}

/// Formats the lease ID as the other lease commands parse it.
fn lease(pair: &KeyValue) -> String {
    format!("{}{:016x}", if pair.lease < 0 { "-" } else { "" }, pair.lease.unsigned_abs())
}

impl Printable for Report {
    fn simple(&self, _: Style) -> OutputLines {
        let mut text = OutputLines::new();
        if self.keys.is_empty() {
            text.line("Found no key with a lease.");
        } else {
            text.append(self.rows().columns());
            text.line("\nOldest first. The oldest key of a lock holds it, and the others wait.");
        }
        text
    }

    fn json(&self, _: Style) -> Option<Json> {
        let key = |pair: &KeyValue| {
            let Client { user, certificate, address } = self.client(pair);
            Object::new()
                .always("key", printable(&pair.key))
                .always("key_base64", Json::bytes(&pair.key))
                .always("create_revision", pair.create_revision)
                .always("lease", lease(pair))
                .nonzero("user", user)
                .nonzero("certificate", certificate)
                .nonzero("address", address)
        };
        let missing = |member: &MissingMember| {
            Object::new().always("name", member.name.as_str()).always("reason", member.reason.as_str())
        };
        let object = Object::new()
            .always("keys", Vec::from_iter(self.keys.iter().map(key)))
            .always("more", self.more)
            .always("missing", Vec::from_iter(self.missing.iter().map(missing)));
        Some(object.into())
    }

    fn table(&self) -> Option<Table> {
        Some(self.rows().align_left(HEADER.len() - 1))
    }
}
