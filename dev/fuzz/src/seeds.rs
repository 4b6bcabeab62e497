//! Seeds: valid inputs from which the fuzzer starts. They are generated with the current protocol and formats.
//!
//! `QUORATE_WRITE_SEEDS=1 cargo test --package quorate-fuzz seeds` writes them to the corpus. Run this for a new
//! target, or after a format has changed.

use std::io::Cursor;
use std::path::Path;

use prost::Message;
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};
use quorate_api::gateway::Routes;
use quorate_config::{Command, Sources};
use quorate_format::revision::Revision;
use quorate_format::{bbolt, wal};
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::{etcdserverpb as pb, mvccpb, peer, raftpb, walpb};
use serde_json::{Map, Value, json};

use super::database::{PAGE_BYTES, WORD_BYTES};
use super::{TARGETS, Verdict};

type Seeds = Vec<Vec<u8>>;

/// Offsets of two fields in a meta page: the page size, and the number of pages.
const PAGE_SIZE_FIELD: usize = 24;
const PAGES_FIELD: usize = 56;

#[test]
fn every_target_accepts_its_seeds() {
    for (name, target) in TARGETS {
        let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("corpus").join(name);
        let seeds = seeds(name);
        assert!(!seeds.is_empty(), "{name} has no seeds");
        for (number, seed) in seeds.iter().enumerate() {
            assert_eq!(target(seed), Verdict::Accepted, "{name}: {}", seed.escape_ascii());
            if std::env::var_os("QUORATE_WRITE_SEEDS").is_some() {
                std::fs::create_dir_all(&dir).unwrap();
                std::fs::write(dir.join(format!("seed-{number}")), seed).unwrap();
            }
        }
    }
}

fn seeds(target: &str) -> Seeds {
    match target {
        "config_sources" => sources(),
        "config_values" => string_seeds(&[
            "http://127.0.0.1:2379",
            "HTTPS://[::1]:2380",
            "unix:///run/etcd.sock",
            "1h30m0.5s",
            "-100ms",
            "0x1_f",
            "CompactHashCheck=true,AllBeta=false",
        ]),
        "database" => vec![pack_pages(&database()), pack_pages(&deep_database())],
        "gateway_body" => bodies(),
        "gateway_headers" => string_seeds(&[
            "authorization: Bearer a.7\ngrpc-metadata-hasleader: true\ngrpc-timeout: 5S",
            "connection: keep-alive, Upgrade\nupgrade: websocket\nsec-websocket-protocol: Bearer, a.7",
            "cookie: a=b; token=a.7\ngrpc-metadata-x-bin: AAA=",
        ]),
        "peer" => peers(),
        "stored" => vec![pair("key", "value").encode_to_vec(), mvccpb::KeyValue::default().encode_to_vec()],
        "text" => string_seeds(&[
            r#"mod("key") > "7""#,
            r#"value("k\x00") != "a b""#,
            r#"lease("k") = "ff""#,
            r#"put key "a \"b\"" --lease=10"#,
            "get --prefix key --limit 3 --sort-by MODIFY --order DESCEND",
            "del 'a b' c --prev-kv",
        ]),
        "token" => string_seeds(&[
            r#"{"username":"root","revision":7,"exp":99999999999}"#,
            r#"{"username":"a","revision":3.5,"nbf":1,"aud":["x"],"iss":"y"}"#,
        ]),
        "txn" => txns().iter().map(Message::encode_to_vec).collect(),
        "value" => vec![
            br#"{"name": "a<b>", "sizes": [1, -2.50, {}], "on": true}"#.to_vec(),
            b"plain: text\n- with 'lines' & \"quotes\"\n".to_vec(),
            // A Kubernetes ConfigMap in protobuf.
            b"k8s\0\n\x0f\n\x02v1\x12\tConfigMap\x12\r\n\x03\n\x01a\x12\x06\n\x01k\x12\x01v".to_vec(),
        ],
        "wal_log" => vec![wal_records()],
        "wal_segment" => vec![segment()],
        _ => Vec::new(),
    }
}

fn string_seeds(strings: &[&str]) -> Seeds {
    strings.iter().map(|text| text.as_bytes().to_vec()).collect()
}

/// Returns configurations: all flags with their defaults from the help text, and examples of flags that can't all be
/// used together.
fn sources() -> Seeds {
    let help = Command::read(&Sources {
        args: vec!["--help".to_owned()],
        env: Vec::new(),
        read_file: Box::new(|_| Err(std::io::ErrorKind::NotFound.into())),
        default_host: Box::new(|| None),
        exists: Box::new(|_| false),
    });
    let Command::Print(help) = help else { panic!("{help:?}") };
    let flags = help.stdout.lines().filter_map(|line| line.trim().strip_prefix("--")?.split_once(" '"));
    let flags: Vec<String> = flags
        .map(|(name, default)| format!("--{name}={}", default.split('\'').next().unwrap()))
        .filter(|flag| !flag.ends_with('=') && !flag.contains('$'))
        .collect();
    let mut seeds = string_seeds(&[
        "--name=a\n--listen-client-urls=http://0.0.0.0:2379\n--advertise-client-urls=http://10.0.0.1:2379\n--auth-token=jwt,sign-method=HS256",
        "ETCD_NAME=a\nETCD_INITIAL_CLUSTER=a=http://10.0.0.1:2380\nETCD_AUTO_COMPACTION_RETENTION=30m\nETCD_ENABLE_V2=false",
        "--log-outputs=a.log\n--enable-log-rotation=true\n--log-rotation-config-json={\"maxsize\": 1, \"compress\": true}",
        "--discovery=https://discovery.example/token\n--discovery-fallback=proxy\n--discovery-proxy=http://proxy:80",
        "--config-file=f\n\nname: a\nheartbeat-interval: 50\nlisten-client-urls: [http://127.0.0.1:1, unix://s]\ncorrupt-check-time: 60000000000\n\
         client-transport-security:\n  cert-file: c\n  client-cert-auth: true\nsocket-options: {reuse-port: true}\n",
        "ETCD_CONFIG_FILE=f\n\n{\"discovery-config\": {\"token\": \"t\", \"client\": {\"endpoints\": [\"e\"], \"secure\": {\"cacert\": \"c\"}}}}",
    ]);
    seeds.push(flags.join("\n").into_bytes());
    seeds
}

/// Returns a request for each path of the gateway, with a body that sets all fields.
fn bodies() -> Seeds {
    let routes = Routes::load().unwrap();
    routes.iter().map(|(path, route)| format!("{path}\n{}", example(&route.input(), 3)).into_bytes()).collect()
}

fn example(message: &MessageDescriptor, depth: usize) -> Value {
    let mut object = Map::new();
    for field in message.fields().filter(|_| depth > 0) {
        // Only the first field of a `oneof` can be set.
        let is_first = field.containing_oneof().is_none_or(|oneof| oneof.fields().next().as_ref() == Some(&field));
        if is_first {
            let value = value(&field, depth);
            object.insert(field.name().to_owned(), if field.is_list() { json!([value]) } else { value });
        }
    }
    object.into()
}

fn value(field: &FieldDescriptor, depth: usize) -> Value {
    match field.kind() {
        Kind::Message(inner) => example(&inner, depth - 1),
        Kind::Enum(kind) => kind.values().last().unwrap().name().into(),
        Kind::Bool => true.into(),
        Kind::String | Kind::Bytes => "YWJj".into(),
        _ => "7".into(),
    }
}

fn txns() -> Vec<pb::TxnRequest> {
    use pb::compare::{CompareResult, CompareTarget, TargetUnion};
    let op = |request| pb::RequestOp { request: Some(request) };
    let put = |key: &'static str| {
        op(Request::RequestPut(pb::PutRequest { key: key.into(), value: "v".into(), ..Default::default() }))
    };
    let range = |key: &'static str, end: &'static str| {
        op(Request::RequestRange(pb::RangeRequest {
            key: key.into(),
            range_end: end.into(),
            limit: 2,
            sort_order: 2,
            sort_target: 3,
            ..Default::default()
        }))
    };
    let delete = op(Request::RequestDeleteRange(pb::DeleteRangeRequest {
        key: "c".into(),
        range_end: "e".into(),
        prev_kv: true,
    }));
    let compare = |target: CompareTarget, union| pb::Compare {
        result: CompareResult::Greater.into(),
        target: target.into(),
        key: "a".into(),
        target_union: Some(union),
        ..Default::default()
    };
    let inner = pb::TxnRequest {
        compare: vec![compare(CompareTarget::Version, TargetUnion::Version(1))],
        success: vec![put("b"), delete.clone()],
        failure: vec![put("d"), range("a", "\0")],
    };
    vec![
        pb::TxnRequest { success: vec![range("a", "z"), range("b", "")], ..Default::default() },
        pb::TxnRequest {
            compare: vec![
                compare(CompareTarget::Mod, TargetUnion::ModRevision(0)),
                compare(CompareTarget::Value, TargetUnion::Value("u".into())),
                compare(CompareTarget::Lease, TargetUnion::Lease(-1)),
            ],
            success: vec![range("a", "c"), op(Request::RequestTxn(inner))],
            failure: vec![put("a"), put("c1")],
        },
    ]
}

fn pair(key: &'static str, value: &'static str) -> mvccpb::KeyValue {
    mvccpb::KeyValue {
        key: key.into(),
        value: value.into(),
        create_revision: 2,
        mod_revision: 300,
        version: 3,
        lease: -1,
    }
}

fn peers() -> Seeds {
    let voted = peer::Vote { term: 2, node_id: Some(7), committed: true };
    let vote = Some(voted);
    let last = Some(peer::LogId { term: 2, index: 9 });
    let members = quorate_consensus::membership_entry(vec![
        (7, vec!["http://10.0.0.1:2380".to_owned()], false),
        (8, vec!["http://10.0.0.2:2380".to_owned()], true),
    ]);
    let members = members.unwrap();
    let payloads = [
        peer::log_entry::Payload::Blank(true),
        peer::log_entry::Payload::Request("request".into()),
        peer::log_entry::Payload::Membership(members.clone()),
    ];
    let entries =
        (10..).zip(payloads).map(|(index, payload)| peer::LogEntry { term: 2, index, payload: Some(payload) });
    let checksum = Some(peer::RowSum { index: 7, lineage: 1, sum: u64::MAX });
    let heartbeat =
        Some(peer::Beat { refuses_growth: true, sum: checksum, lacks_committed: true, ..Default::default() });
    let append = peer::AppendRequest {
        vote,
        prev: last,
        entries: entries.collect(),
        committed: last,
        beat: heartbeat,
        sum: None,
    };
    let conflict = peer::append_response::Result::HigherVote(voted);
    let added = peer::Member { id: 9, peer_urls: vec!["http://10.0.0.3:2380".to_owned()], wants_vote: true };
    let messages = [
        append.encode_to_vec(),
        peer::AppendResponse {
            result: Some(conflict),
            beat: Some(peer::BeatAnswer { disk_is_full: true, sum: checksum, applied: 9, asks_for_delay: false }),
        }
        .encode_to_vec(),
        peer::VoteRequest { vote, last_log_id: last, leadership_transfer: true }.encode_to_vec(),
        peer::VoteResponse { vote, last_log_id: last, granted: true }.encode_to_vec(),
        peer::TransferLeaderRequest { from_leader: vote, to_node_id: 8, last_log_id: last }.encode_to_vec(),
        peer::MemberChange { change: Some(peer::member_change::Change::Add(added)) }.encode_to_vec(),
        members.to_vec(),
    ];
    (0..).zip(messages).map(|(kind, message)| [vec![kind], message].concat()).collect()
}

/// Returns records in the input format of [`crate::wal::log`].
fn wal_records() -> Vec<u8> {
    let voters = Some(raftpb::ConfState { voters: vec![1], ..Default::default() });
    let snapshot = |index, term, conf_state| walpb::Snapshot { index: Some(index), term: Some(term), conf_state };
    let entry = |term, index| raftpb::Entry {
        term: Some(term),
        index: Some(index),
        r#type: Some(0),
        data: Some("data".into()),
    };
    let state = |term, commit| raftpb::HardState {
        term: Some(term),
        vote: Some(1),
        commit: Some(commit),
        ..Default::default()
    };
    let records = [
        (5, snapshot(0, 0, None).encode_to_vec()),
        (2, entry(1, 1).encode_to_vec()),
        (2, entry(1, 2).encode_to_vec()),
        (3, state(1, 1).encode_to_vec()),
        (2, entry(2, 2).encode_to_vec()),
        (5, snapshot(1, 1, voters).encode_to_vec()),
    ];
    records.into_iter().flat_map(|(kind, data)| [vec![kind, data.len() as u8], data].concat()).collect()
}

fn segment() -> Vec<u8> {
    let mut encoder = wal::Encoder::new(0);
    let mut bytes = Vec::new();
    let members = wal::ConfState { voters: vec![1, 2], learners: vec![3], ..Default::default() };
    let entry = |index, data: &'static str| {
        wal::Record::Entry(wal::Entry { entry_type: wal::EntryType::Normal, term: 1, index, data: data.into() })
    };
    for record in [
        wal::Record::Crc(0),
        wal::Record::Metadata { node_id: 1, cluster_id: 2 },
        wal::Record::Snapshot(wal::Snapshot { index: 1, term: 1, conf_state: Some(members) }),
        entry(2, ""),
        entry(3, "some data"),
        wal::Record::State(wal::State { term: 1, vote: 2, commit: 3, vote_committed: true }),
    ] {
        encoder.append(&record, &mut bytes);
    }
    bytes
}

/// Returns an etcd database with several revisions of a key. Its pages are mostly empty, so they are truncated to the
/// minimum page size.
fn database() -> Vec<u8> {
    let mut writer = bbolt::Writer::create(Cursor::new(Vec::new())).unwrap();
    let mut keys = writer.bucket("key").unwrap();
    for main in 2..10 {
        keys.put(&Revision::new(main, 0).to_bytes(), &pair("k", "v").encode_to_vec()).unwrap();
    }
    keys.finish().unwrap();
    let mut meta = writer.bucket("meta").unwrap();
    meta.put(b"finishedCompactRev", &Revision::new(2, 0).to_bytes()).unwrap();
    meta.finish().unwrap();
    let (file, _) = writer.finish().unwrap();
    let mut pages: Vec<_> = file.get_ref().chunks(bbolt::PAGE_BYTES).map(|page| page[..PAGE_BYTES].to_vec()).collect();
    for meta in &mut pages[..2] {
        meta[PAGE_SIZE_FIELD..][..4].copy_from_slice(&(PAGE_BYTES as u32).to_le_bytes());
    }
    pages.concat()
}

/// Returns the pages in the input format of the target `database`, which omits the zeros at the end of each page.
fn pack_pages(pages: &[u8]) -> Vec<u8> {
    let page = |page: &[u8]| {
        let used = page.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1).next_multiple_of(WORD_BYTES);
        [&[(used / WORD_BYTES) as u8], &page[..used]].concat()
    };
    pages.chunks(PAGE_BYTES).flat_map(page).collect()
}

/// Returns [`database`] with a branch page added to the `key` bucket. A real file needs hundreds of revisions to get
/// one.
fn deep_database() -> Vec<u8> {
    const LEAF: u64 = 3;
    let mut bytes = database();
    let branch = (bytes.len() / PAGE_BYTES) as u64;
    // The header of the page: its id, then its type, number of keys and overflow. After it, the offset and length of
    // the only key, and the id of the child page.
    let mut page = [branch, 0x1_0001, 16 | 17 << 32, LEAF].map(u64::to_le_bytes).concat();
    page.extend(Revision::new(2, 0).to_bytes());
    page.resize(PAGE_BYTES, 0);
    let bucket = [&b"key"[..], &LEAF.to_le_bytes()].concat();
    let at = bytes.windows(bucket.len()).position(|part| part == bucket).unwrap();
    bytes[at + 3..][..8].copy_from_slice(&branch.to_le_bytes());
    for meta in [0, PAGE_BYTES] {
        bytes[meta + PAGES_FIELD..][..8].copy_from_slice(&(branch + 1).to_le_bytes());
    }
    bytes.extend(page);
    bytes
}
