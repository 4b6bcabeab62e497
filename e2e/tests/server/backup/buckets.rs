//! Tests backups against object store emulators: S3 buckets with Object Lock, with and without versioning, and Azure
//! Blob Storage.

use std::process::Command;
use std::time::Duration;

use http_body_util::{BodyExt, Full};
use hyper::{Method, Request};
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use object_store::aws::{AwsAuthorizer, AwsCredential};
use object_store::azure::{AzureAccessKey, AzureAuthorizer, AzureCredential};
use object_store::client::{HttpRequest, HttpRequestBody};
use quorate_e2e::binaries::{self, Flavour, tool};
use quorate_e2e::client::ctl::Ctl;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::port::Port;
use quorate_e2e::process::Process;
use quorate_e2e::wait::{self, Check};
use serde_json::{Value, json};
use tempfile::TempDir;

const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
const USER: &str = "quorate";
const SECRET: &str = "not-a-secret";
/// Object Lock configuration that retains each new object for a day, even against its owner.
const OBJECT_LOCK: &str = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule><DefaultRetention>\
    <Mode>COMPLIANCE</Mode><Days>1</Days></DefaultRetention></Rule></ObjectLockConfiguration>";
/// The SHA-256 of [`OBJECT_LOCK`] in base64.
const OBJECT_LOCK_SHA256: &str = "b156tXDDyAwzmV+oC2aoDSpBkIjF+Y/NsfMEiz6jz4Q=";
/// Azurite's well-known account name and key.
const ACCOUNT: &str = "devstoreaccount1";
const ACCOUNT_KEY: &str = "Eby8vdM02xNOcqFlqUwJPLlmEtlCDXJ1OUzFT50uSRZ6IFsuFq2UVErCz4I6tq/K1SZFPTOtr/KBHBeksoGMGw==";

/// Sends a signed request, which must succeed, and returns the body of the response.
async fn send(request: HttpRequest) -> String {
    let (parts, body) = request.into_parts();
    let body = Full::new(body.as_bytes().cloned().unwrap_or_default());
    let client = Client::builder(TokioExecutor::new()).build_http();
    let response = client.request(Request::from_parts(parts, body)).await.unwrap();
    let status = response.status();
    let bytes = response.into_body().collect().await.unwrap().to_bytes();
    let text = String::from_utf8_lossy(&bytes).into_owned();
    assert!(status.is_success(), "{status}: {text}");
    text
}

fn request(method: Method, url: String, headers: &[(&str, &str)], body: &str) -> HttpRequest {
    let request = Request::builder().method(method).uri(url);
    let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
    request.body(HttpRequestBody::from(body.to_owned())).unwrap()
}

/// A running object store emulator.
struct Emulator {
    // Declared first, so that the process is killed before its directory is removed.
    process: Process,
    port: Port,
    dir: TempDir,
}

impl Emulator {
    /// Runs the command that `build_command` builds for a free port and a temporary directory, and waits until it
    /// accepts connections.
    async fn start(name: &str, build_command: impl FnOnce(&Port, &TempDir) -> Command) -> Emulator {
        let (port, dir) = (Port::reserve().unwrap(), tempfile::tempdir().unwrap());
        let log = dir.path().join("server.log");
        let mut process = Process::start(name, build_command(&port, &dir), &log).unwrap();
        wait::until(name, WAIT_TIMEOUT, async || {
            process.check_running()?;
            Ok(Check::from_result(tokio::net::TcpStream::connect(port.address()).await.map(drop)))
        })
        .await
        .unwrap();
        Emulator { process, port, dir }
    }

    async fn s3(keeps_versions: bool) -> Emulator {
        Emulator::start("versitygw", |port, dir| {
            let (buckets, versions) = (dir.path().join("buckets"), dir.path().join("versions"));
            std::fs::create_dir(&buckets).unwrap();
            std::fs::create_dir(&versions).unwrap();
            let mut command = Command::new(tool("versitygw").unwrap());
            command.args(["--access", USER, "--secret", SECRET, "--port", &port.address().to_string(), "posix"]);
            if keeps_versions {
                command.arg("--versioning-dir").arg(versions);
            }
            command.arg(buckets);
            command
        })
        .await
    }

    /// Sends a request to the S3 store.
    async fn s3_request(&self, method: Method, path: &str, headers: &[(&str, &str)], body: &str) -> String {
        let mut request = request(method, format!("{}{path}", self.port.url()), headers, body);
        let owner = AwsCredential { key_id: USER.to_owned(), secret_key: SECRET.to_owned(), token: None };
        AwsAuthorizer::new(&owner, "s3", "us-east-1").try_authorize(&mut request, None).unwrap();
        send(request).await
    }
}

/// `quorate-backup` with the options for a store.
struct BackupCli {
    cli: Ctl,
    store: Vec<String>,
}

impl BackupCli {
    fn new(url: &str, options: &[String], variables: &[(&str, &str)]) -> BackupCli {
        let cli = Ctl::new(binaries::backup().unwrap());
        let cli = variables.iter().fold(cli, |cli, (name, value)| cli.variable(*name, *value));
        let options = options.iter().map(|option| format!("--store-option={option}"));
        BackupCli { cli, store: std::iter::once(format!("--store={url}")).chain(options).collect() }
    }

    /// Runs a command, and returns the lines of its output.
    async fn run(&self, command: &str, arguments: Vec<String>) -> Vec<Value> {
        let all = [vec![command.to_owned()], self.store.clone(), arguments].concat();
        let output = self.cli.run(&all).await.unwrap().success().unwrap();
        output.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    /// Takes a backup, prunes all others, and returns the report.
    async fn take(&self, cluster: &Cluster, id: &str) -> Value {
        let status = cluster.client().await.unwrap().status().await.unwrap();
        let arguments = vec![
            format!("--id={id}"),
            format!("--cluster-id={:x}", status.header().unwrap().cluster_id()),
            format!("--endpoints={}", cluster.members()[0].client_url()),
            format!("--spool={}", cluster.dir().display()),
            "--keep-last=1".to_owned(),
        ];
        self.run("take", arguments).await.pop().unwrap()
    }

    /// Verifies every backup and returns their IDs.
    async fn ids(&self) -> Vec<String> {
        let listed = self.run("list", Vec::new()).await;
        let ids: Vec<String> = listed.iter().filter_map(|line| line["id"].as_str()).map(str::to_owned).collect();
        for id in &ids {
            self.run("verify", vec![format!("--id={id}")]).await;
        }
        ids
    }
}

async fn cluster() -> Cluster {
    let cluster = Cluster::single(Flavour::Quorate).await.unwrap();
    cluster.client().await.unwrap().put("greeting", "hello", None).await.unwrap();
    cluster
}

#[tokio::test]
#[ignore = "needs tools"]
async fn object_lock_bucket_accepts_backups_and_retains_pruned_ones() {
    let cluster = cluster().await;
    for keeps_versions in [true, false] {
        let server = Emulator::s3(keeps_versions).await;
        server.s3_request(Method::PUT, "/backups", &[("x-amz-bucket-object-lock-enabled", "true")], "").await;
        server
            .s3_request(
                Method::PUT,
                "/backups?object-lock=",
                &[("x-amz-checksum-sha256", OBJECT_LOCK_SHA256)],
                OBJECT_LOCK,
            )
            .await;
        let options = [format!("aws_endpoint={}", server.port.url()), "aws_allow_http=true".to_owned()];
        let owner = [("AWS_ACCESS_KEY_ID", USER), ("AWS_SECRET_ACCESS_KEY", SECRET)];
        let variables = [&owner[..], &[("AWS_CHECKSUM_ALGORITHM", "sha256")]].concat();
        let backups = BackupCli::new("s3://backups/x", &options, &variables);

        backups.take(&cluster, "first").await;
        let second = backups.take(&cluster, "second").await;
        let prune_error = second["pruneTrouble"].as_str().unwrap_or_default();
        if keeps_versions {
            // Pruning only adds delete markers. A lifecycle rule has to delete the old versions.
            assert_eq!((&second["pruned"], prune_error), (&json!(1), ""), "{second:#}");
            assert_eq!(backups.ids().await, ["second"]);
            let versions = server.s3_request(Method::GET, "/backups?versions=", &[], "").await;
            assert!(versions.contains("x/backups/first/"), "{versions}");
        } else {
            assert!(prune_error.contains("an object lock or a retention rule of the store protects it"), "{second:#}");
            assert_eq!(backups.ids().await, ["second", "first"]);
            let prune = [vec!["prune".to_owned(), "--keep-last=1".to_owned()], backups.store.clone()].concat();
            let refused = backups.cli.run(&prune).await.unwrap();
            assert!(refused.code == 1 && refused.stdout.contains("StoreDenied"), "{refused:?}");
        }
    }
}

#[tokio::test]
#[ignore = "needs tools"]
async fn snapshot_is_downloaded_with_range_requests() {
    let (cluster, server) = (cluster().await, Emulator::s3(false).await);
    let mut client = cluster.client().await.unwrap();
    for number in 0..9 {
        client.put(format!("large/{number}"), vec![7; 1 << 20], None).await.unwrap();
    }
    server.s3_request(Method::PUT, "/backups", &[], "").await;
    let file = server.dir.path().join("buckets/backups/saved.db");
    let etcdctl = Ctl::etcdctl(Flavour::Quorate, &cluster.endpoints()).unwrap();
    etcdctl.run(&["snapshot", "save", file.to_str().unwrap()]).await.unwrap().success().unwrap();

    let options = [format!("aws_endpoint={}", server.port.url()), "aws_allow_http=true".to_owned()];
    let owner = [("AWS_ACCESS_KEY_ID", USER), ("AWS_SECRET_ACCESS_KEY", SECRET)];
    let flags = "--snapshot=saved.db --name=a --initial-cluster=a=http://127.0.0.1:1 --initial-cluster-token=t \
        --initial-advertise-peer-urls=http://127.0.0.1:1";
    let dir = format!("--data-dir={}", cluster.dir().join("restored").display());
    let flags = flags.split(' ').map(str::to_owned).chain([dir]).collect();
    let report = BackupCli::new("s3://backups", &options, &owner).run("restore", flags).await;
    assert_eq!(report[0]["restored"]["keys"], 10);
    // Range requests let each part have its own timeout. 206 is Partial Content.
    wait::until("two ranges in the store's log", WAIT_TIMEOUT, async || {
        let log = server.process.log();
        Ok(if log.matches("| 206 |").count() == 2 { Check::Ready(()) } else { Check::Pending(log) })
    })
    .await
    .unwrap();
}

#[tokio::test]
#[ignore = "needs node, tools"]
async fn azure_blob_storage_supports_take_and_prune() {
    let server = Emulator::start("azurite", |port, dir| {
        let mut command = Command::new(tool("azurite-blob").unwrap());
        command.args(["--blobHost", "127.0.0.1", "--blobPort", &port.number().to_string()]);
        command.args(["--skipApiVersionCheck", "--silent", "--location"]).arg(dir.path());
        command
    })
    .await;
    let container = format!("{}/{ACCOUNT}/backups?restype=container", server.port.url());
    let mut create = request(Method::PUT, container, &[], "");
    let owner = AzureCredential::AccessKey(AzureAccessKey::try_new(ACCOUNT_KEY).unwrap());
    AzureAuthorizer::new(&owner, ACCOUNT).try_authorize(&mut create).unwrap();
    send(create).await;

    let url = server.port.url();
    let emulator = [("AZURITE_BLOB_STORAGE_URL", url.as_str())];
    let backups = BackupCli::new("az://backups/x", &["azure_storage_use_emulator=true".to_owned()], &emulator);
    let cluster = cluster().await;
    backups.take(&cluster, "first").await;
    let second = backups.take(&cluster, "second").await;
    assert_eq!((&second["pruned"], &second["pruneTrouble"]), (&json!(1), &Value::Null), "{second:#}");
    assert_eq!(backups.ids().await, ["second"]);
}
