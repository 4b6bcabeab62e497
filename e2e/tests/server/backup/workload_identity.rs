//! Tests cloud workload identity: `quorate-backup` must fetch credentials and then use them at the object store. A
//! local mock plays both services. The environment variables are those that each cloud injects into a pod, pointed at
//! the mock.

use std::path::Path;
use std::sync::Arc;

use http_body_util::{BodyExt, Full};
use hyper::body::{Bytes, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use quorate_e2e::binaries;
use quorate_e2e::certs::{CertSpec, TestCa};
use quorate_e2e::client::ctl::{Ctl, Output};
use quorate_e2e::port::Port;
use rustls::ServerConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio_rustls::TlsAcceptor;

/// First byte of a TLS handshake. No HTTP request begins with it.
const TLS_HANDSHAKE: u8 = 0x16;
const TOKEN: &str = "token-of-the-pod";

/// Pairs of a URI substring and the mock's response body. The first match wins. The last two are listings of empty
/// object stores.
const RESPONSES: [(&str, &str); 6] = [
    (
        "/sts",
        "<AssumeRoleWithWebIdentityResponse><AssumeRoleWithWebIdentityResult><Credentials><AccessKeyId>temporary</AccessKeyId>\
         <SecretAccessKey>s</SecretAccessKey><SessionToken>session</SessionToken><Expiration>2099-01-01T00:00:00Z</Expiration>\
         </Credentials></AssumeRoleWithWebIdentityResult></AssumeRoleWithWebIdentityResponse>",
    ),
    (
        "/v1/credentials",
        r#"{"AccessKeyId": "temporary", "SecretAccessKey": "s", "Token": "session", "Expiration": "2099-01-01T00:00:00Z"}"#,
    ),
    ("/computeMetadata/", r#"{"access_token": "temporary", "expires_in": 3600, "token_type": "Bearer"}"#),
    ("/oauth2/", r#"{"access_token": "temporary", "expires_in": 3600, "token_type": "Bearer"}"#),
    ("restype=container", "<EnumerationResults><Blobs></Blobs></EnumerationResults>"),
    ("", "<ListBucketResult></ListBucketResult>"),
];

/// A mock cloud API that serves HTTP and HTTPS on one port and records every request.
struct MockCloud {
    port: Port,
    requests: Arc<Mutex<Vec<String>>>,
    task: JoinHandle<()>,
}

impl Drop for MockCloud {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn respond(
    request: Request<Incoming>,
    requests: Arc<Mutex<Vec<String>>>,
) -> hyper::Result<Response<Full<Bytes>>> {
    let (head, body) = request.into_parts();
    let mut text = format!("{} {}\n", head.method, head.uri);
    for (name, value) in &head.headers {
        text += &format!("{name}: {}\n", value.to_str().unwrap_or_default());
    }
    text += &String::from_utf8_lossy(&body.collect().await?.to_bytes());
    requests.lock().push(text);
    let uri = head.uri.to_string();
    let (_, response) = RESPONSES.into_iter().find(|(part, _)| uri.contains(part)).unwrap();
    Ok(Response::new(Full::new(Bytes::from_static(response.as_bytes()))))
}

async fn accept(listener: TcpListener, tls: TlsAcceptor, requests: Arc<Mutex<Vec<String>>>) {
    while let Ok((stream, _)) = listener.accept().await {
        let (tls, requests) = (tls.clone(), requests.clone());
        tokio::spawn(async move {
            let service = service_fn(|request| respond(request, requests.clone()));
            let mut first = [0];
            let is_secured = stream.peek(&mut first).await.is_ok() && first[0] == TLS_HANDSHAKE;
            // Ignore errors: clients close their connections in different ways, and only the requests matter.
            if !is_secured {
                let _ = http1::Builder::new().serve_connection(TokioIo::new(stream), service).await;
            } else if let Ok(stream) = tls.accept(stream).await {
                let _ = http1::Builder::new().serve_connection(TokioIo::new(stream), service).await;
            }
        });
    }
}

impl MockCloud {
    /// Starts the mock and writes its CA certificate to `ca.crt` in the directory.
    async fn start(dir: &Path) -> MockCloud {
        let signed = TestCa::new(dir, "ca").unwrap().sign("cloud", &CertSpec::local("cloud")).unwrap();
        let chain = vec![CertificateDer::from_pem_file(&signed.cert).unwrap()];
        let key = PrivateKeyDer::from_pem_file(&signed.key).unwrap();
        let config = ServerConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()));
        let config = config.with_safe_default_protocol_versions().unwrap();
        let config = config.with_no_client_auth().with_single_cert(chain, key).unwrap();
        let port = Port::reserve().unwrap();
        let listener = TcpListener::bind(port.address()).await.unwrap();
        let requests = Arc::new(Mutex::new(Vec::new()));
        let task = tokio::spawn(accept(listener, TlsAcceptor::from(Arc::new(config)), requests.clone()));
        MockCloud { port, requests, task }
    }

    /// Runs `quorate-backup list` and returns the requests that it sent. The mock is also the HTTP proxy for all other
    /// hosts, so no request can leave this machine.
    async fn list(&self, dir: &Path, store: &[String], variables: &[(&str, String)]) -> Vec<String> {
        let mut cli = Ctl::new(binaries::backup().unwrap()).variable("NO_PROXY", "127.0.0.1");
        for name in ["HTTP_PROXY", "HTTPS_PROXY"] {
            cli = cli.variable(name, self.port.url());
        }
        for (name, value) in variables {
            cli = cli.variable(*name, value);
        }
        let ca_flag = format!("--store-ca-file={}", dir.join("ca.crt").display());
        let arguments = [&["list".to_owned(), ca_flag][..], store].concat();
        let Output { stdout, stderr, code } = cli.run(&arguments).await.unwrap();
        let requests = std::mem::take(&mut *self.requests.lock());
        assert_eq!(code, 0, "{stdout}{stderr}{requests:#?}");
        requests
    }
}

#[track_caller]
fn assert_contains(request: &str, parts: &[&str]) {
    for part in parts {
        assert!(request.contains(part), "no {part:?} in {request}");
    }
}

#[tokio::test]
async fn s3_uses_irsa_or_eks_pod_identity_credentials() {
    let dir = tempfile::tempdir().unwrap();
    let cloud = MockCloud::start(dir.path()).await;
    let (secured, plain) = (format!("https://{}", cloud.port.address()), cloud.port.url());
    let token = dir.path().join("token");
    std::fs::write(&token, TOKEN).unwrap();
    let token = token.display().to_string();
    let store = ["--store=s3://backups/ns/sample".to_owned(), format!("--store-option=aws_endpoint={secured}")];
    let region = ("AWS_REGION", "eu-central-1".to_owned());

    let roles_for_service_accounts = [
        region.clone(),
        ("AWS_ROLE_ARN", "arn:aws:iam::111122223333:role/backups".to_owned()),
        ("AWS_WEB_IDENTITY_TOKEN_FILE", token.clone()),
        ("AWS_STS_REGIONAL_ENDPOINTS", "regional".to_owned()),
        ("AWS_ENDPOINT_URL_STS", format!("{secured}/sts")),
    ];
    let requests = cloud.list(dir.path(), &store, &roles_for_service_accounts).await;
    assert_contains(&requests[0], &["POST /sts?", "Action=AssumeRoleWithWebIdentity", "role%2Fbackups", TOKEN]);
    let used = ["GET /backups?", "Credential=temporary/", "/eu-central-1/s3/", "x-amz-security-token: session"];
    assert_contains(&requests[1], &used);

    let pod_identity = [
        region,
        ("AWS_CONTAINER_CREDENTIALS_FULL_URI", format!("{plain}/v1/credentials")),
        ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", token),
    ];
    let requests = cloud.list(dir.path(), &store, &pod_identity).await;
    assert_contains(&requests[0], &["GET /v1/credentials", &format!("authorization: {TOKEN}")]);
    assert_contains(&requests[1], &used);
}

#[tokio::test]
async fn gcs_uses_token_from_metadata_server() {
    let dir = tempfile::tempdir().unwrap();
    let cloud = MockCloud::start(dir.path()).await;
    let base = format!("--store-option=google_base_url=https://{}", cloud.port.address());
    let store = ["--store=gs://backups/ns/sample".to_owned(), base];
    let server = ["GCE_METADATA_HOST", "GCE_METADATA_IP"].map(|name| (name, cloud.port.address().to_string()));
    let requests = cloud.list(dir.path(), &store, &server).await;
    assert_contains(
        &requests[0],
        &["GET /computeMetadata/v1/instance/service-accounts/default/token", "metadata-flavor: Google"],
    );
    assert_contains(&requests[1], &["GET /backups?", "authorization: Bearer temporary"]);
}

/// `AZURE_AUTHORITY_HOST` has a trailing slash, as it does on Azure.
#[tokio::test]
async fn azure_uses_federated_workload_identity_token() {
    let dir = tempfile::tempdir().unwrap();
    let cloud = MockCloud::start(dir.path()).await;
    let secured = format!("https://{}", cloud.port.address());
    let token = dir.path().join("azure-identity-token");
    std::fs::write(&token, TOKEN).unwrap();
    let store = [
        "--store=az://backups/ns/sample".to_owned(),
        "--store-option=azure_storage_account_name=account".to_owned(),
        format!("--store-option=azure_storage_endpoint={secured}"),
    ];
    let variables = [
        ("AZURE_CLIENT_ID", "client".to_owned()),
        ("AZURE_TENANT_ID", "tenant".to_owned()),
        ("AZURE_FEDERATED_TOKEN_FILE", token.display().to_string()),
        ("AZURE_AUTHORITY_HOST", format!("{secured}/")),
    ];
    let requests = cloud.list(dir.path(), &store, &variables).await;
    assert_contains(
        &requests[0],
        &["POST /tenant/oauth2/v2.0/token", "client_id=client", &format!("client_assertion={TOKEN}")],
    );
    assert_contains(&requests[1], &["GET /backups?", "restype=container", "authorization: Bearer temporary"]);
}

/// Nothing listens at the S3 endpoint, so the request can succeed only through the proxy.
#[tokio::test]
async fn store_requests_honor_http_proxy() {
    let dir = tempfile::tempdir().unwrap();
    let cloud = MockCloud::start(dir.path()).await;
    let elsewhere = Port::reserve().unwrap();
    let store = [
        "--store=s3://backups/ns/sample".to_owned(),
        format!("--store-option=aws_endpoint={}", elsewhere.url()),
        "--store-option=aws_allow_http=true".to_owned(),
    ];
    let variables = [
        ("AWS_ACCESS_KEY_ID", "user".to_owned()),
        ("AWS_SECRET_ACCESS_KEY", "not-a-secret".to_owned()),
        ("NO_PROXY", String::new()),
    ];
    let requests = cloud.list(dir.path(), &store, &variables).await;
    assert_contains(&requests[0], &[&format!("GET {}/backups?", elsewhere.url())]);
}

#[tokio::test]
async fn env_vars_configure_s3_endpoint_and_allow_http() {
    let dir = tempfile::tempdir().unwrap();
    let cloud = MockCloud::start(dir.path()).await;
    let variables = [
        ("AWS_ACCESS_KEY_ID", "user".to_owned()),
        ("AWS_SECRET_ACCESS_KEY", "not-a-secret".to_owned()),
        ("AWS_ENDPOINT", cloud.port.url()),
        ("AWS_ALLOW_HTTP", "true".to_owned()),
    ];
    for store in ["s3://backups/ns/sample", "s3://backups//ns//sample/"] {
        let requests = cloud.list(dir.path(), &[format!("--store={store}")], &variables).await;
        assert_contains(&requests[0], &["GET /backups?", "prefix=ns%2Fsample%2Fbackups%2F"]);
    }
}
