//! Checks the gateway against its own OpenAPI description. schemathesis sends valid and invalid requests, which are the
//! same in every run.

use std::time::Duration;

use quorate_e2e::binaries::{Flavour, repository, tool};
use quorate_e2e::cluster::Cluster;
use quorate_e2e::resource_usage::ResourceUsage;

/// Time limit for schemathesis. It sends 3,400 requests, which take half a minute on an idle machine.
const RUN_TIMEOUT: Duration = Duration::from_secs(300);
/// Limit on the member's RSS after all requests. An empty member uses less than 100 MiB, and invalid requests must not
/// leak memory.
const MEMORY_LIMIT_BYTES: u64 = 300 << 20;
/// Minimum number of requests that the API fuzzer, schemathesis, must send: on average 15 for each of the gateway's 44
/// operations. It keeps a run that checked almost nothing from passing.
const MIN_REQUESTS: u64 = 44 * 15;

/// Returns the number in a line such as `  3394 generated, …`.
fn request_count(printed: &str) -> Option<u64> {
    let line = printed.lines().find(|line| line.contains(" generated,"))?;
    line.trim().split(' ').next()?.parse().ok()
}

/// Only our server is tested, because upstream's gateway has no OpenAPI description.
#[tokio::test]
#[ignore = "needs python, tools, time"]
async fn gateway_conforms_to_openapi_spec_under_fuzzing() {
    let mut server = Cluster::single(Flavour::Quorate).await.unwrap();
    let url = format!("http://{}", server.endpoints()[0]);
    let configuration = repository().join("e2e/schemathesis");
    let dir = tempfile::tempdir().unwrap();
    let mut command = tokio::process::Command::new(tool("schemathesis").unwrap());
    // schemathesis writes files to its working directory.
    command.kill_on_drop(true).current_dir(dir.path());
    command.env("SCHEMATHESIS_HOOKS", configuration.join("checks.py"));
    command.arg("--config-file").arg(configuration.join("schemathesis.toml"));
    command.args(["run", &format!("{url}/v3/openapi.json"), "--url", &url, "--no-color"]);
    command.args(["--phases", "examples,coverage,fuzzing"]);
    let output = tokio::time::timeout(RUN_TIMEOUT, command.output()).await.unwrap().unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{printed}\n{}", String::from_utf8_lossy(&output.stderr));
    assert!(request_count(&printed).unwrap() > MIN_REQUESTS, "{printed}");

    let process = server.member(0).running().unwrap();
    process.check_running().unwrap();
    assert!(!process.log().contains("panicked"), "{}", process.log());
    let used = ResourceUsage::from_pid(process.pid()).unwrap().rss_bytes;
    assert!(used < MEMORY_LIMIT_BYTES, "{used} bytes");
}

#[test]
fn request_count_is_parsed_from_schemathesis_output() {
    let printed =
        "Warnings:\n  20 operations mostly rejected generated data\nTest cases:\n  3394 generated, 50 found\n";
    assert_eq!(request_count(printed), Some(3394));
    assert_eq!(request_count("Test cases:\n"), None);
}
