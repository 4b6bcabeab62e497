//! Runs the same commands with our etcdctl and upstream's, on both servers. The output must be the same.

use quorate_e2e::binaries::Flavour;
use quorate_e2e::client::ctl::Ctl;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::transcript::{Step, difference, record, step, steps, with_stdin};

/// Commands for keys, values and revisions in every output format.
const KV: &[Step] = &[
    step("put foo bar"),
    step("put foo baz --prev-kv"),
    step("get foo"),
    step("get foo -w json"),
    step("get foo -w fields"),
    step("get foo -w simple --print-value-only"),
    step("get foo --hex"),
    step("get missing"),
    step("get missing -w json"),
    step("put a/1 one"),
    step("put a/2 two"),
    step("put a/3 three"),
    with_stdin("put a/4", "from standard input"),
    step("get a/ --prefix"),
    step("get a/ --prefix --keys-only"),
    step("get a/ --prefix --count-only -w fields"),
    step("get a/ --prefix --limit 2 -w json"),
    step("get a/ --prefix --sort-by MODIFY --order DESCEND"),
    step("get a/1 a/3"),
    step("get a/2 --from-key --keys-only"),
    step("get foo --rev 2"),
    step("get foo --rev 1000"),
    step("put foo --ignore-value --lease=1"),
    step("put missing --ignore-value"),
    step("del a/1 a/3 --prev-kv"),
    step("del a/ --prefix -w json"),
    step("del missing"),
    step("compaction 5"),
    step("compaction 5"),
    step("compaction 1000"),
    step("get foo --rev 2"),
    step("watch foo --rev 2"),
];

/// Transactions on standard input.
const TXN: &[Step] = &[
    step("put k 1"),
    with_stdin("txn", "value(\"k\") = \"1\"\n\nput k 2\nget k\n\nget k\n\n"),
    with_stdin("txn -w json", "mod(\"k\") > \"100\"\n\nput k 3\n\nget k\ndel k\n\n"),
    with_stdin("txn -w fields", "version(\"k\") = \"0\"\n\nput k 4\n\n\n"),
    with_stdin("txn", "create(\"k\") = \"x\"\n\n\n\n"),
    with_stdin("txn", "\nput k 1\nput k 2\n\n\n"),
];

/// Commands for leases whose output doesn't depend on the clock.
const LEASE: &[Step] = &[
    step("lease grant 600"),
    step("lease grant 600 -w json"),
    step("lease grant 0"),
    step("lease revoke 1"),
    step("lease timetolive 1"),
    step("put leased v --lease=1"),
    step("lease keep-alive --once 1"),
];

/// Commands for members, status, alarms and maintenance.
const CLUSTER: &[Step] = &[
    step("member list"),
    step("member list -w json"),
    step("member list -w fields"),
    step("member list -w table"),
    step("endpoint health"),
    step("endpoint hashkv -w fields"),
    step("alarm list"),
    step("alarm disarm"),
    step("defrag"),
    step("move-leader 1"),
    step("version"),
];

/// Invalid command lines, rejected either by the argument parser or by the command itself.
const USAGE: &[Step] = &steps([
    "put",
    "put a b --lease=x",
    "put a b --ignore-value",
    "get",
    "get a b --prefix",
    "get a --prefix --from-key",
    "get a --keys-only --count-only",
    "get a --order UP",
    "get a --sort-by size",
    "get a --consistency x",
    "get a --min-mod-rev 5 --max-mod-rev 2",
    "del",
    "txn a",
    "lease grant",
    "lease grant x",
    "lease revoke zz",
    "lease keep-alive",
    "member add",
    "member add a http://127.0.0.1:1",
    "member add a --peer-urls=http://x",
    "member update 1 --peer-urls=x",
    "member remove",
    "member remove x",
    "move-leader x",
    "compaction",
    "compaction x",
    "alarm list x",
    "lock",
    "elect a",
    "make-mirror",
    "watch a --",
    "snapshot save",
    "snapshot save /nowhere/file",
    // Unknown output formats. etcdctl reports them only if the command's arguments are valid.
    "get a -w nonsense",
    "get -w nonsense",
    "put a b -w table",
    "version -w nonsense",
    // Arguments that the command ignores.
    "member list extra",
    "endpoint health extra",
    "lease list extra",
    "downgrade cancel extra",
    "version extra",
    // Unknown commands, abbreviated commands, and groups without a command.
    "nonsense",
    "memer list",
    "m",
    "member nonsense",
    "member",
    "endpoint --cluster",
    "mem li",
    "",
    "-- get a",
    "help",
    "help member nonsense",
    "help nonsense a",
    "get --help",
    // Unusual and invalid flags.
    "put a b --nonsense",
    "member --nonsense",
    "get -x a",
    "get a --limit",
    "get a --limit x",
    "get a --limit=",
    "get a --limit 99999999999999999999",
    "get a --limit 0x1_0 --rev=-1",
    "get a --limit x --nonsense",
    "get --help --nonsense",
    "get a --prefix=maybe",
    "watch --interactive=maybe",
    "get a -w",
    "get a ---",
    "get -1",
    "get a --dial-timeout 5",
    "get a --dial-timeout x",
    "get a --dial-timeout=-5s",
    "get a --max-request-bytes=-1",
    "get a --max-request-bytes=100 --max-recv-bytes=10",
    "get a --cert=",
    "get a --cert=/nowhere",
    "get a --cacert=/nowhere",
    "get a --user root",
    "user add x",
    // Environment variables.
    "ETCDCTL_API=2 get a",
    "ETCDCTL_NONSENSE=1 get a",
    "ETCDCTL_HEX=maybe get a",
    "ETCDCTL_DIAL_TIMEOUT=x get a",
    "ETCDCTL_WRITE_OUT=nonsense get a",
    "ETCDCTL_WRITE_OUT=json get a -w simple",
    "ETCDCTL_WRITE_OUT=json version -w simple",
    "ETCDCTL_CLUSTER=true endpoint health",
    "ETCDCTL_WATCH_RANGE_END=b watch",
    "ETCDCTL_WATCH_KEY=a watch b",
]);

/// Commands whose endpoints are missing, invalid or unreachable.
const UNREACHABLE: &[Step] = &steps([
    "get a --endpoints=",
    "member list --endpoints=",
    "endpoint health --endpoints=",
    "endpoint health --cluster --endpoints=",
    "defrag --endpoints=",
    "move-leader 1 --endpoints=",
    "snapshot save x --endpoints=",
    "get a --endpoints=127.0.0.1:1 --command-timeout=100ms",
    "get a --endpoints=ftp://127.0.0.1:1 --command-timeout=100ms",
    "get a --endpoints=127.0.0.1:x --command-timeout=100ms",
    "endpoint status --endpoints=127.0.0.1:1 --endpoints=ftp://x --command-timeout=100ms",
    "endpoint health --endpoints=127.0.0.1:1 --command-timeout=100ms",
    "get a --endpoints=127.0.0.1:1 --user=root:x --dial-timeout=100ms",
]);

/// Invalid lines in a command's input.
const INPUT: &[Step] = &[
    with_stdin("txn", "nonsense\n\n\n\n"),
    with_stdin("txn", "mod(\"a\") =\n\n\n\n"),
    with_stdin("txn", "mod(\"a\") = \"x\"\n\n\n\n"),
    with_stdin("txn", "size(\"a\") = \"1\"\n\n\n\n"),
    with_stdin("txn", "\nput a b --nonsense\n\n\n"),
    with_stdin("txn", "\nmove a b\n\n\n"),
    with_stdin("txn", "\nget a --limit x\n\n\n"),
    with_stdin("txn", "\nge a\n\n\n"),
    with_stdin("watch -i", "nonsense\nwatch\n\nwatch a b --prefix\n"),
    with_stdin("watch -i", "watch a --nonsense\n"),
    with_stdin("watch -i", "watch a --\n"),
];

async fn record_transcript(server: Flavour, client: Flavour, steps: &[Step]) -> String {
    let cluster = Cluster::single(server).await.unwrap();
    let ctl = Ctl::etcdctl(client, &cluster.endpoints()).unwrap();
    record(&ctl, steps).await.unwrap()
}

async fn check(server: Flavour, client: Flavour) {
    let parts = [("kv", KV), ("txn", TXN), ("lease", LEASE), ("cluster", CLUSTER), ("usage", USAGE), ("input", INPUT)];
    let mut differences = String::new();
    for (name, steps) in parts {
        let expected = record_transcript(Flavour::Upstream, Flavour::Upstream, steps).await;
        let got = record_transcript(server, client, steps).await;
        // Test output is shown only if the test fails.
        println!("=== {name}\n{expected}");
        differences += &difference(name, &expected, &got);
    }
    assert!(
        differences.is_empty(),
        "etcdctl of {client} on a server of {server} differs from upstream:\n{differences}"
    );
}

#[tokio::test]
async fn upstream_etcdctl_output_is_identical_on_quorate() {
    check(Flavour::under_test(), Flavour::Upstream).await;
}

#[tokio::test]
async fn etcdctl_output_matches_upstream_on_etcd() {
    check(Flavour::Upstream, Flavour::under_test()).await;
}

#[tokio::test]
async fn etcdctl_output_matches_upstream_on_quorate() {
    check(Flavour::under_test(), Flavour::under_test()).await;
}

#[tokio::test]
async fn unreachable_endpoint_errors_match_upstream() {
    let [expected, got] = [Flavour::Upstream, Flavour::under_test()]
        .map(async |client| record(&Ctl::new(client.etcdctl().unwrap()), UNREACHABLE).await.unwrap());
    let differences = difference("nowhere", &expected.await, &got.await);
    assert!(differences.is_empty(), "{differences}");
}

#[tokio::test]
async fn debug_flag_prints_settings_like_upstream_but_hides_password() {
    let cluster = Cluster::single(Flavour::under_test()).await.unwrap();
    let settings = async |client: Flavour, user: &str| {
        let ctl = Ctl::etcdctl(client, &cluster.endpoints()).unwrap().variable("ETCDCTL_HEX", "true");
        let stderr = ctl.run(&["endpoint", "health", "--debug", user]).await.unwrap().stderr;
        stderr.lines().filter(|line| line.starts_with("ETCDCTL_")).map(str::to_owned).collect::<Vec<_>>()
    };
    let expected = settings(Flavour::Upstream, "--user=").await;
    assert!(expected.len() > 20, "{expected:?}");
    assert_eq!(settings(Flavour::under_test(), "--user=").await, expected);
    assert!(!settings(Flavour::Quorate, "--user=root:hush").await.concat().contains("hush"));
}
