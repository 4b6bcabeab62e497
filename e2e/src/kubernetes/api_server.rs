//! A real kube-apiserver whose storage is a cluster under test, and HTTP calls to it.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use futures::StreamExt;
use http_body_util::{BodyExt, Full};
use hyper::body::{Bytes, Incoming};
use hyper::{Method, Request, Response};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, RootCertStore};
use serde_json::Value;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::Error;
use crate::binaries::tool;
use crate::certs::{CertSpec, TestCa};
use crate::port::Port;
use crate::process::Process;
use crate::wait::{self, Check};

/// Timeout for `/readyz` to succeed. kube-apiserver writes a few hundred objects at startup.
const READY_TIMEOUT: Duration = Duration::from_secs(180);
/// Timeout for a call. It includes the time that the cluster may need to elect a leader.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// kube-apiserver closes a connection after 90 idle seconds, which would fail a request that is sent just then.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// Token of the only user, which has all permissions.
const TOKEN: &str = "e2e-admin-token";

#[derive(Debug)]
pub struct ApiServer {
    server: Process,
    port: Port,
    http: HttpsClient,
}

type HttpsClient = Client<HttpsConnector<HttpConnector>, Full<Bytes>>;

impl ApiServer {
    /// Starts a kube-apiserver with these etcd endpoints (`host:port` or URLs) and additional flags. Its files are in
    /// the subdirectory `name` of `dir`.
    pub async fn start(endpoints: &[String], dir: &Path, name: &str, flags: &[&str]) -> Result<ApiServer, Error> {
        let dir = dir.join(name);
        std::fs::create_dir_all(&dir).map_err(Error::io(format!("creating {}", dir.display())))?;
        let key = dir.join("service-account.key");
        generate_key(&key)?;
        let tokens = dir.join("tokens.csv");
        std::fs::write(&tokens, format!("{TOKEN},admin,admin,system:masters\n"))
            .map_err(Error::io(format!("writing {}", tokens.display())))?;

        let mut ca = TestCa::new(&dir, "ca")?;
        let serving = ca.sign("serving", &CertSpec::local(name))?;

        let port = Port::reserve()?;
        let url = |to: &String| if to.contains("://") { to.clone() } else { format!("http://{to}") };
        let servers = endpoints.iter().map(url).collect::<Vec<_>>().join(",");
        let mut command = Command::new(tool("kube-apiserver")?);
        command
            .arg(format!("--etcd-servers={servers}"))
            .arg("--bind-address=127.0.0.1")
            .arg("--advertise-address=10.0.0.1")
            .arg(format!("--secure-port={}", port.number()))
            .arg(format!("--tls-cert-file={}", serving.cert.display()))
            .arg(format!("--tls-private-key-file={}", serving.key.display()))
            .arg(format!("--token-auth-file={}", tokens.display()))
            .arg("--service-account-issuer=https://kubernetes.default.svc")
            .arg(format!("--service-account-key-file={}", key.display()))
            .arg(format!("--service-account-signing-key-file={}", key.display()))
            .arg("--service-cluster-ip-range=10.96.0.0/24")
            .arg("--authorization-mode=RBAC")
            .arg("--disable-admission-plugins=ServiceAccount")
            .args(flags);
        let server = Process::start(name, command, &dir.join("kube-apiserver.log"))?;
        let mut api_server = ApiServer { server, port, http: https_client(&ca)? };
        api_server.ready().await?;
        Ok(api_server)
    }

    /// Waits until `/readyz` succeeds. Returns an error if the process has exited.
    pub async fn ready(&mut self) -> Result<(), Error> {
        wait::slowly_until("readiness of kube-apiserver", READY_TIMEOUT, async || {
            self.check_running()?;
            Ok(match self.call(Method::GET, "/readyz?verbose", None).await {
                Ok((200, _)) => Check::Ready(()),
                Ok((code, response)) => Check::Pending(format!("{code} {response}")),
                Err(error) => Check::Pending(error.to_string()),
            })
        })
        .await
    }

    pub fn pid(&self) -> rustix::process::Pid {
        self.server.pid()
    }

    /// Returns an error if the server has exited. kube-apiserver exits if it can't reach its storage for
    /// too long.
    pub fn check_running(&mut self) -> Result<(), Error> {
        self.server.check_running()
    }

    /// Sends a request and returns the status code and body. A string stands for a body that isn't JSON: YAML in a
    /// request, and any text in a response.
    pub async fn call(&self, method: Method, path: &str, body: Option<&Value>) -> Result<(u16, Value), Error> {
        let what = format!("{method} {path}");
        let exchange = async {
            let response = self.send(method, path, body).await?;
            let code = response.status().as_u16();
            let to_error = |error: hyper::Error| Error::Unexpected { what: what.clone(), detail: error.to_string() };
            let bytes = response.into_body().collect().await.map_err(to_error)?.to_bytes();
            let json = serde_json::from_slice(&bytes);
            Ok((code, json.unwrap_or_else(|_| Value::String(String::from_utf8_lossy(&bytes).into_owned()))))
        };
        tokio::time::timeout(REQUEST_TIMEOUT, exchange).await.unwrap_or_else(|_| {
            Err(Error::Timeout {
                what: what.clone(),
                waited_ms: REQUEST_TIMEOUT.as_millis(),
                last: "no response".into(),
            })
        })
    }

    /// Sends a request that must succeed.
    pub async fn expect(&self, method: Method, path: &str, body: Option<&Value>) -> Result<Value, Error> {
        let what = format!("{method} {path}");
        match self.call(method, path, body).await? {
            (200..300, response) => Ok(response),
            (code, response) => Err(Error::Unexpected { what, detail: format!("{code} {response}") }),
        }
    }

    /// Opens a watch. The query of `path` must contain `watch=1`.
    pub async fn watch(&self, path: &str) -> Result<Watch, Error> {
        let response = self.send(Method::GET, path, None).await?;
        match response.status().as_u16() {
            200 => Ok(Watch::start(response.into_body())),
            code => Err(Error::Unexpected { what: format!("watch {path}"), detail: code.to_string() }),
        }
    }

    async fn send(&self, method: Method, path: &str, body: Option<&Value>) -> Result<Response<Incoming>, Error> {
        let what = format!("{method} {path}");
        let failed = |error: String| Error::Unexpected { what: what.clone(), detail: error };
        let (content_type, bytes) = match body {
            Some(Value::String(manifest)) => ("application/yaml", manifest.clone()),
            _ => ("application/json", body.map(Value::to_string).unwrap_or_default()),
        };
        let request = Request::builder()
            .method(method)
            .uri(format!("https://127.0.0.1:{}{path}", self.port.number()))
            .header("authorization", format!("Bearer {TOKEN}"))
            .header("content-type", content_type)
            .body(Full::new(bytes.into()))
            .map_err(|error| failed(error.to_string()))?;
        self.http.request(request).await.map_err(|error| failed(format!("{error:?}")))
    }
}

fn https_client(ca: &TestCa) -> Result<HttpsClient, Error> {
    let failed = |detail: String| Error::Unexpected { what: "trusting the CA of kube-apiserver".into(), detail };
    let certificate = CertificateDer::from_pem_file(ca.certificate()).map_err(|error| failed(error.to_string()))?;
    let mut roots = RootCertStore::empty();
    roots.add(certificate).map_err(|error| failed(error.to_string()))?;
    let tls = ClientConfig::builder().with_root_certificates(roots).with_no_client_auth();
    let connector = HttpsConnectorBuilder::new().with_tls_config(tls).https_only().enable_http1().build();
    Ok(Client::builder(TokioExecutor::new()).pool_idle_timeout(IDLE_TIMEOUT).build(connector))
}

/// An open watch, which receives one JSON event per line.
#[derive(Debug)]
pub struct Watch {
    chunks: mpsc::UnboundedReceiver<hyper::Result<Bytes>>,
    buffered: Vec<u8>,
    _reader: JoinSet<()>,
}

impl Watch {
    /// Reads `body` in the background, because kube-apiserver ends the watch of a client that doesn't keep up.
    fn start(body: Incoming) -> Watch {
        #[expect(clippy::disallowed_methods, reason = "a test reads all events that it has caused")]
        let ((sender, chunks), mut reader) = (mpsc::unbounded_channel(), JoinSet::new());
        reader.spawn(async move {
            let mut body = body.into_data_stream();
            while body.next().await.is_some_and(|chunk| sender.send(chunk).is_ok()) {}
        });
        Watch { chunks, buffered: Vec::new(), _reader: reader }
    }

    /// Returns the next event, or `None` if the server has closed the watch.
    pub async fn next(&mut self) -> Result<Option<Value>, Error> {
        let bad = |response: String| Error::Unexpected { what: "reading a watch".into(), detail: response };
        loop {
            if let Some(end) = self.buffered.iter().position(|byte| *byte == b'\n') {
                let line: Vec<u8> = self.buffered.drain(..=end).collect();
                return serde_json::from_slice(&line).map(Some).map_err(|error| bad(error.to_string()));
            }
            match self.chunks.recv().await {
                None => return Ok(None),
                Some(Err(error)) => return Err(bad(error.to_string())),
                Some(Ok(chunk)) => self.buffered.extend_from_slice(&chunk),
            }
        }
    }
}

/// Creates a key for signing the tokens of service accounts. Uses openssl, which every machine that runs these tests
/// has.
pub fn generate_key(path: &Path) -> Result<(), Error> {
    let what = || format!("openssl ecparam -genkey for {}", path.display());
    let output = Command::new("openssl")
        .args(["ecparam", "-name", "prime256v1", "-genkey", "-noout", "-out"])
        .arg(path)
        .output()
        .map_err(Error::io(what()))?;
    if output.status.success() {
        return Ok(());
    }
    Err(Error::Unexpected { what: what(), detail: String::from_utf8_lossy(&output.stderr).into_owned() })
}
