//! The runtime thread sends the heartbeats, so it must not use the disk. Unlike the server's assertions, `strace` also
//! sees what RocksDB does.

use etcd_client::GetOptions;
use quorate_e2e::binaries::Flavour;
use quorate_e2e::cluster::Cluster;

const KEYS: usize = 200;

#[tokio::test]
#[ignore = "needs tools"]
async fn runtime_thread_reads_no_sst_file() {
    let mut cluster = Cluster::builder(Flavour::Quorate, 1).prepare().unwrap();
    let trace = cluster.dir().join("trace");
    let output = format!("--output={}", trace.display());
    // This traces only the main thread, which then runs all tasks.
    cluster.member(0).environment("GOMAXPROCS", "1");
    cluster.member(0).wrap(&["strace", "--daemonize", "--decode-fds=path", "--trace=pread64,readahead", &output]);
    cluster.launch_all().await.unwrap();
    let (mut client, value) = (cluster.client().await.unwrap(), vec![1; 5000]);
    for number in 0..KEYS {
        let prefix = if number % 50 == 0 { "scattered" } else { "adjacent" };
        client.put(format!("{prefix}/{number:03}"), value.clone(), None).await.unwrap();
    }
    // Moves the rows from the memtable to an SST file.
    client.defragment().await.unwrap();

    let page = || Some(GetOptions::new().with_prefix().with_limit(4));
    // The second round finds the rows in the block cache.
    for _ in 0..2 {
        for (key, options, count) in [("adjacent/077", None, 1), ("adjacent/", page(), 4), ("scattered/", page(), 4)] {
            let response = client.get(key, options).await.unwrap();
            assert_eq!(response.kvs().iter().filter(|kv| kv.value() == value).count(), count, "{key}");
        }
    }
    let calls = std::fs::read_to_string(trace).unwrap();
    assert!(!calls.contains(".sst"), "{calls}");
}
