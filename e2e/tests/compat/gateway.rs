//! Compares the JSON gateway's streams, WebSockets, headers and limits with upstream's, and runs the commands of
//! docs/reference/json-gateway.md.

use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use futures::{SinkExt, StreamExt};
use quorate_e2e::binaries::{self, Flavour};
use quorate_e2e::client::ctl::Ctl;
use quorate_e2e::client::gateway::{self, Gateway, start_both};
use quorate_e2e::client::health;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::tls_cluster::TlsCluster;
use quorate_e2e::wait::{self, Check};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio_tungstenite::tungstenite::client::IntoClientRequest;
use tokio_tungstenite::tungstenite::{self, Message};

const WAIT_TIMEOUT: Duration = Duration::from_secs(10);

#[tokio::test]
async fn oversized_request_is_rejected() {
    let [(_theirs, upstream), (_ours, own)] = start_both().await.unwrap();
    let put = |bytes: usize| json!({ "key": "Zm9v", "value": BASE64_STANDARD.encode(vec![7; bytes]) }).to_string();
    // The first body is within all limits, the second exceeds `--max-request-bytes`, and the third exceeds gRPC's
    // message size limit.
    for (bytes, code) in [(1 << 20, 200), (1600 << 10, 400), (2 << 20, 429)] {
        let expected = upstream.send("POST", "/v3/kv/put", put(bytes)).await.unwrap();
        let got = own.send("POST", "/v3/kv/put", put(bytes)).await.unwrap();
        assert_eq!((expected.code, expected.comparable()), (code, got.comparable()));
    }
    // Quorate rejects these bodies without reading them completely.
    for body in [put(16 << 20), format!("{{\"later\":\"{}\"}}", "x".repeat(16 << 20))] {
        let refused = own.send("POST", "/v3/kv/put", body).await.unwrap();
        assert!(refused.code == 429 && refused.body.contains("larger than max"), "{}", refused.body);
    }
}

#[tokio::test]
async fn response_headers_match_etcd() {
    let [(_theirs, upstream), (_ours, own)] = start_both().await.unwrap();
    let origin = &[("origin", "http://a.b")];
    for (method, path, headers) in [
        ("POST", "/v3/kv/range", origin.as_slice()),
        ("OPTIONS", "/v3/kv/range", origin),
        ("POST", "/v3/lease/leases", &[("grpc-timeout", "soon")]),
        ("POST", "/v3/lease/leases", &[("grpc-timeout", "10S")]),
        ("POST", "/v3/lease/leases", &[("grpc-metadata-hasleader", "true")]),
        ("POST", "/v3/lease/leases", &[("content-type", "text/plain"), ("accept", "text/html")]),
    ] {
        let expected = upstream.send_with_headers(method, path, headers, String::new()).await.unwrap();
        let got = own.send_with_headers(method, path, headers, String::new()).await.unwrap();
        assert_eq!(got.comparable(), expected.comparable(), "{method} {path} {headers:?}");
        // Ignore the headers that depend on the HTTP library.
        let stable_headers = |response: &gateway::HttpResponse| {
            let mut names = response.headers.clone();
            names.retain(|(name, _)| {
                !matches!(name.as_str(), "date" | "content-length" | "transfer-encoding" | "allow")
            });
            names.sort();
            names
        };
        assert_eq!(stable_headers(&got), stable_headers(&expected), "{method} {path} {headers:?}");
    }
}

/// Watch requests in sending order, each with its expected number of responses.
const WATCH: &[(&str, usize)] = &[
    (r#"{"create_request":{"key":"Zm9v","prev_kv":true}}"#, 1),
    (r#"{"createRequest":{"key":"YQ==","range_end":"eg==","start_revision":"1","watch_id":7}}"#, 2),
    (r#"{"create_request":{"key":"YQ==","watch_id":"7"}}"#, 1),
    (r#"{"create_request":{"key":"eg==","range_end":"YQ=="}}"#, 1),
    (r#"{"create_request":{"key":"YQ==","start_revision":-1}}"#, 1),
    (r#"{"cancel_request":{"watch_id":7}}"#, 1),
    (r#"{"progress_request":{}}"#, 1),
];

/// Writes that follow the watch requests. Each must produce one watch event.
const WRITES: &[(&str, &str)] =
    &[("/v3/kv/put", r#"{"key":"Zm9v","value":"Mg=="}"#), ("/v3/kv/deleterange", r#"{"key":"Zm9v"}"#)];

async fn write(gateway: &Gateway, path: &str, body: &str) {
    assert_eq!(gateway.send("POST", path, body.to_owned()).await.unwrap().code, 200);
}

async fn watch_over_websocket(cluster: &Cluster, gateway: &Gateway) -> Vec<Value> {
    write(gateway, "/v3/kv/put", r#"{"key":"Zm9v","value":"MQ=="}"#).await;
    let mut watch = open_websocket(&cluster.endpoints()[0], "/v3/watch").await;
    let mut responses = Vec::new();
    for (request, response_count) in WATCH {
        watch.send(Message::text(*request)).await.unwrap();
        for _ in 0..*response_count {
            responses.push(next_message(&mut watch).await.unwrap());
        }
    }
    for (path, body) in WRITES {
        write(gateway, path, body).await;
        responses.push(next_message(&mut watch).await.unwrap());
    }
    responses
}

async fn watch_over_http(gateway: &Gateway) -> Vec<Value> {
    write(gateway, "/v3/kv/put", r#"{"key":"Zm9v","value":"MQ=="}"#).await;
    let mut watch = gateway.open("/v3/watch");
    let mut responses = Vec::new();
    for (request, response_count) in WATCH {
        watch.send(request).await.unwrap();
        for _ in 0..*response_count {
            responses.push(watch.line().await.unwrap().unwrap());
        }
    }
    for (path, body) in WRITES {
        write(gateway, path, body).await;
        responses.push(watch.line().await.unwrap().unwrap());
    }
    responses
}

/// Compares the JSON gateway's watch responses with etcd's. The test uses a WebSocket to interleave requests and
/// responses, because over HTTP/1.1 etcd responds only after the request body is complete.
#[tokio::test]
async fn watch_responses_match_etcd() {
    let [(theirs, upstream), (ours, own)] = start_both().await.unwrap();
    let mut expected = watch_over_websocket(&theirs, &upstream).await;
    if Flavour::under_test() == Flavour::Quorate {
        // etcd creates the second watcher with a header that is ahead of its backlog.
        expected[1]["result"]["header"]["revision"] = "1".into();
    }
    let got = watch_over_websocket(&ours, &own).await;
    for (expected, got) in expected.iter().zip(&got) {
        assert_eq!(got, expected);
    }
    if Flavour::under_test() == Flavour::Quorate {
        let fresh = Cluster::single(Flavour::Quorate).await.unwrap();
        assert_eq!(watch_over_http(&Gateway::new(&fresh.endpoints()[0])).await, expected);
    }
}

/// curl sends its whole request body at once and then only reads. The watch must keep delivering events to such a
/// client.
#[tokio::test]
async fn watch_stays_open_after_request_body_ends() {
    let [(_theirs, upstream), (_ours, own)] = start_both().await.unwrap();
    let mut responses = Vec::new();
    for gateway in [&upstream, &own] {
        let mut watch = gateway.open("/v3/watch");
        watch.send(r#"{"create_request":{"key":"Zm9v"}}"#).await.unwrap();
        watch.close_send();
        let mut lines = vec![watch.line().await.unwrap()];
        write(gateway, "/v3/kv/put", r#"{"key":"Zm9v","value":"MQ=="}"#).await;
        lines.push(watch.line().await.unwrap());
        responses.push(lines);
    }
    assert_eq!(responses[1], responses[0]);
    assert_eq!(responses[1][1].as_ref().unwrap()["result"]["events"][0]["kv"]["key"], "Zm9v");
}

/// etcd3gw parses each chunk by itself.
#[tokio::test]
async fn large_watch_response_is_one_http_chunk() {
    for (cluster, gateway) in start_both().await.unwrap() {
        let value = BASE64_STANDARD.encode(vec![1; 500_000]);
        write(&gateway, "/v3/kv/put", &json!({"key": "Zm9v", "value": value}).to_string()).await;
        let body = r#"{"create_request":{"key":"Zm9v","start_revision":2}}"#;
        let request =
            format!("POST /v3/watch HTTP/1.1\r\nHost: localhost\r\nContent-Length: {}\r\n\r\n{body}", body.len());
        let mut socket = TcpStream::connect(&cluster.endpoints()[0]).await.unwrap();
        socket.write_all(request.as_bytes()).await.unwrap();
        // Each chunk ends with a line break.
        let (mut lines, mut line) = (BufReader::new(socket).lines(), String::new());
        while !line.contains("events") {
            line = tokio::time::timeout(Duration::from_secs(30), lines.next_line()).await.unwrap().unwrap().unwrap();
        }
        assert!(serde_json::from_str::<Value>(&line).unwrap()["result"]["events"][0]["kv"]["value"] == value);
    }
}

async fn watcher_count(cluster: &Cluster) -> String {
    let (_, text) = health::get(cluster.endpoints()[0].parse().unwrap(), "/metrics").await.unwrap();
    let line = text.lines().find(|line| line.starts_with("etcd_debugging_mvcc_watcher_total "));
    line.unwrap().rsplit(' ').next().unwrap().to_owned()
}

#[tokio::test]
async fn client_disconnect_cancels_watch() {
    let cluster = Cluster::single(Flavour::under_test()).await.unwrap();
    let gateway = Gateway::new(&cluster.endpoints()[0]);
    let mut watch = gateway.open("/v3/watch");
    watch.send(r#"{"create_request":{"key":"Zm9v"}}"#).await.unwrap();
    watch.close_send();
    watch.line().await.unwrap().unwrap();
    let mut socket = open_websocket(&cluster.endpoints()[0], "/v3/watch").await;
    socket.send(Message::text(r#"{"create_request":{"key":"Zm9v"}}"#)).await.unwrap();
    next_message(&mut socket).await.unwrap();
    assert_eq!(watcher_count(&cluster).await, "2");
    drop((watch, socket));
    wait::until("the end of the watches", WAIT_TIMEOUT, async || {
        Ok(match watcher_count(&cluster).await.as_str() {
            "0" => Check::Ready(()),
            count => Check::Pending(format!("{count} watchers")),
        })
    })
    .await
    .unwrap();
}

type Socket = tokio_tungstenite::WebSocketStream<TcpStream>;

async fn open_websocket(endpoint: &str, path: &str) -> Socket {
    let mut request = format!("ws://{endpoint}{path}").into_client_request().unwrap();
    request.headers_mut().insert("sec-websocket-protocol", "Bearer, nobody".parse().unwrap());
    let stream = TcpStream::connect(endpoint).await.unwrap();
    let (socket, response) = tokio_tungstenite::client_async(request, stream).await.unwrap();
    assert_eq!(response.headers()["sec-websocket-protocol"], "Bearer");
    socket
}

/// Returns the next text message, normalised, or `None` if the connection has been closed.
async fn next_message(socket: &mut Socket) -> Option<Value> {
    match tokio::time::timeout(WAIT_TIMEOUT, socket.next()).await.unwrap()? {
        Ok(Message::Text(text)) => Some(gateway::normalise_json(serde_json::from_str(&text).unwrap())),
        Ok(Message::Close(_)) | Err(tungstenite::Error::Protocol(_) | tungstenite::Error::Io(_)) => None,
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn websocket_responses_match_etcd() {
    let [(theirs, upstream), (ours, own)] = start_both().await.unwrap();
    let mut responses = Vec::new();
    for (cluster, gateway) in [(&theirs, &upstream), (&ours, &own)] {
        let endpoint = &cluster.endpoints()[0];
        let mut watch = open_websocket(endpoint, "/v3/watch").await;
        watch.send(Message::text(r#"{"create_request":{"key":"Zm9v"}}"#)).await.unwrap();
        let mut messages = vec![next_message(&mut watch).await];
        write(gateway, "/v3/kv/put", r#"{"key":"Zm9v","value":"MQ=="}"#).await;
        messages.push(next_message(&mut watch).await);
        watch.send(Message::text("{\"create_request\":\n{\"key\":\"YQ==\"}}")).await.unwrap();
        messages.push(next_message(&mut watch).await);

        let mut nowhere = open_websocket(endpoint, "/v3beta/nowhere").await;
        messages.push(next_message(&mut nowhere).await);
        messages.push(next_message(&mut nowhere).await);
        responses.push(messages);
    }
    assert_eq!(responses[1], responses[0]);
}

/// Sends a frame with a reserved bit, a frame of an unknown type, and a fragmented ping.
#[tokio::test]
async fn websocket_protocol_violation_closes_with_code_1002() {
    const MASKED: u8 = 0x80;
    let [(theirs, _), (ours, _)] = start_both().await.unwrap();
    let mut codes = Vec::new();
    for cluster in [&theirs, &ours] {
        for frame in [[0xc1, MASKED, 0, 0, 0, 0], [0x83, MASKED, 0, 0, 0, 0], [0x09, MASKED, 0, 0, 0, 0]] {
            let mut watch = open_websocket(&cluster.endpoints()[0], "/v3/watch").await;
            watch.get_mut().write_all(&frame).await.unwrap();
            let response = tokio::time::timeout(WAIT_TIMEOUT, watch.next()).await.unwrap();
            let Some(Ok(Message::Close(Some(close)))) = response else { panic!("{frame:x?}: {response:?}") };
            codes.push(u16::from(close.code));
        }
    }
    assert_eq!(codes, [1002; 6]);
}

#[tokio::test]
async fn shutdown_closes_open_streams() {
    let mut cluster = Cluster::single(Flavour::under_test()).await.unwrap();
    let gateway = Gateway::new(&cluster.endpoints()[0]);
    let mut watch = gateway.open("/v3/watch");
    watch.send(r#"{"create_request":{"key":"Zm9v"}}"#).await.unwrap();
    watch.close_send();
    watch.line().await.unwrap().unwrap();
    let mut idle = open_websocket(&cluster.endpoints()[0], "/v3/lease/keepalive").await;
    cluster.member(0).terminate().await.unwrap();
    assert_eq!(next_message(&mut idle).await, None);
}

#[tokio::test]
async fn snapshot_stream_ends_with_checksum() {
    let [(_theirs, upstream), (_ours, own)] = start_both().await.unwrap();
    for gateway in [&upstream, &own] {
        let mut snapshot = gateway.open("/v3/maintenance/snapshot");
        snapshot.close_send();
        let (mut bytes, mut remaining) = (0, Vec::new());
        while let Some(line) = snapshot.line().await.unwrap() {
            let part = &line["result"];
            bytes += BASE64_STANDARD.decode(part["blob"].as_str().unwrap()).unwrap().len();
            remaining.push(part["remaining_bytes"].as_str().unwrap_or("0").to_owned());
        }
        assert_eq!((bytes % 512, remaining.last().map(String::as_str)), (32, Some("0")));
    }
}

/// The observer sees the leader's current value and then its update.
#[tokio::test]
async fn election_observe_matches_etcd() {
    let [(_theirs, upstream), (_ours, own)] = start_both().await.unwrap();
    let mut responses = Vec::new();
    for gateway in [&upstream, &own] {
        write(gateway, "/v3/lease/grant", r#"{"ID":9,"TTL":600}"#).await;
        write(gateway, "/v3/election/campaign", r#"{"name":"ZQ==","lease":9,"value":"YQ=="}"#).await;
        let mut elections = gateway.open("/v3/election/observe");
        elections.send(r#"{"name":"ZQ=="}"#).await.unwrap();
        elections.close_send();
        let mut lines = vec![elections.line().await.unwrap()];
        write(gateway, "/v3/kv/put", r#"{"key":"ZS85","value":"Yg=="}"#).await;
        lines.push(elections.line().await.unwrap());
        responses.push(lines);
    }
    assert_eq!(responses[1], responses[0]);
}

/// With authentication enabled, a client certificate's common name identifies a user. The gateway can't forward the
/// certificate, so it must reject the request.
#[tokio::test]
async fn client_cert_with_cn_is_rejected_when_auth_is_enabled() {
    let mut responses = Vec::new();
    for flavour in [Flavour::Upstream, Flavour::under_test()] {
        let mut secured = TlsCluster::prepare(flavour, 1, &[]).unwrap();
        secured.start().await.unwrap();
        let (ca, client) = (secured.ca.certificate(), &secured.client);
        let mut curl = Ctl::new("curl".into()).argument("-sw").argument("%{http_code}");
        for (name, file) in [("--cacert", &ca), ("--cert", &client.cert), ("--key", &client.key)] {
            curl = curl.argument(name).argument(file.display().to_string());
        }
        let url = secured.cluster.members()[0].client_url();
        for (path, body) in [
            ("/v3/auth/user/add", r#"{"name":"root","password":"r"}"#),
            ("/v3/auth/user/grant", r#"{"user":"root","role":"root"}"#),
            ("/v3/auth/enable", ""),
        ] {
            let response = curl.run(&[format!("{url}{path}").as_str(), "-d", body]).await.unwrap().success().unwrap();
            assert!(response.ends_with("200"), "{path}: {response}");
        }
        responses
            .push(curl.run(&[format!("{url}/v3/auth/status").as_str(), "-d", ""]).await.unwrap().success().unwrap());
    }
    assert_eq!(responses[1], responses[0]);
    assert!(responses[0].ends_with("400"), "{}", responses[0]);
}

/// Returns the language and content of each code block in a Markdown page.
fn code_blocks(page: &str) -> Vec<(&str, &str)> {
    page.split("\n```").skip(1).step_by(2).map(|block| block.split_once('\n').unwrap()).collect()
}

#[tokio::test]
async fn documented_commands_print_documented_output() {
    let page = std::fs::read_to_string(binaries::repository().join("docs/reference/json-gateway.md")).unwrap();
    let blocks = code_blocks(&page);
    for flavour in [Flavour::Upstream, Flavour::under_test()] {
        let cluster = Cluster::single(flavour).await.unwrap();
        let mut printed = Vec::new();
        for (language, text) in &blocks {
            if *language == "json" {
                let expected = gateway::lines(text);
                assert_eq!(printed, expected, "on {flavour}, before {text}");
                continue;
            }
            // Upstream's server has no OpenAPI description.
            if text.contains("openapi") && flavour == Flavour::Upstream {
                continue;
            }
            let script = text.replace("localhost:2379", &cluster.endpoints()[0]);
            let output = tokio::process::Command::new("/bin/sh").args(["-euc", &script]).output().await.unwrap();
            assert!(output.status.success(), "{text}\n{output:?}");
            printed = gateway::lines(&String::from_utf8(output.stdout).unwrap());
        }
    }
    assert!(blocks.len() >= 8, "{blocks:?}");
}
