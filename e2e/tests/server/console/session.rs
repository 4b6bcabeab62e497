//! Drives the console over plain HTTP.

use quorate_e2e::cluster::Cluster;
use quorate_e2e::process::Process;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::{WAIT_TIMEOUT, serve};

/// A console with an HTTP session instead of a browser.
pub(super) struct Session {
    _process: Process,
    host: String,
    base_path: String,
    cookie: String,
}

impl Session {
    pub(super) async fn start(cluster: &Cluster, user: &str) -> Session {
        let mut flags = vec![format!("--endpoints={}", cluster.endpoints().join(",")), format!("--user={user}")];
        // Console pages must respond without waiting for an RPC to time out. With timeouts of an hour, a page that does
        // wait fails the test.
        flags.extend(["--dial-timeout=1h", "--command-timeout=1h"].map(str::to_owned));
        let process = serve(cluster.dir(), &flags).await;
        let log = process.log();
        let url = log.split_whitespace().find_map(|word| word.strip_prefix("http://")).unwrap();
        let (host, login) = url.split_once('/').unwrap();
        let session =
            Session { _process: process, host: host.to_owned(), base_path: "/".to_owned(), cookie: String::new() };
        let response = session.shows(login, "</html>").await;
        let cookie = response.lines().find_map(|line| line.strip_prefix("set-cookie: ")).unwrap();
        let base_path = cookie.split("; ").find_map(|part| part.strip_prefix("Path=")).unwrap().to_owned();
        Session { base_path, cookie: cookie.split(';').next().unwrap().to_owned(), ..session }
    }

    pub(super) async fn send(&self, method: &str, page: &str, accept: &str) -> TcpStream {
        let Session { host, base_path, cookie, .. } = self;
        let request = format!(
            "{method} {base_path}{page} HTTP/1.0\r\nhost: {host}\r\norigin: http://{host}\r\ncookie: {cookie}\r\n\
             accept: {accept}\r\ncontent-length: 0\r\n\r\n"
        );
        let mut stream = TcpStream::connect(host).await.unwrap();
        stream.write_all(request.as_bytes()).await.unwrap();
        stream
    }

    pub(super) async fn shows(&self, page: &str, text: &str) -> String {
        read_until(&mut self.send("GET", page, "text/html").await, text).await
    }

    pub(super) async fn follow(&self, page: &str) -> TcpStream {
        self.send("GET", page, "text/event-stream").await
    }
}

pub(super) async fn read_until(stream: &mut TcpStream, text: &str) -> String {
    let deadline = tokio::time::Instant::now() + WAIT_TIMEOUT;
    let mut bytes = Vec::new();
    loop {
        let read = tokio::time::timeout_at(deadline, stream.read_buf(&mut bytes)).await;
        let response = String::from_utf8_lossy(&bytes);
        if response.contains(text) {
            return response.into_owned();
        }
        assert!(matches!(read, Ok(Ok(1..))), "{text} is missing: {response}");
    }
}
