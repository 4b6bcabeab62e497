//! The console's HTTP server.
//!
//! - [`listener`]: accepts connections. [`guard`]: authentication and CSRF protection.
//! - [`route`]: dispatches requests. [`site`]: state shared by all requests.
//! - [`pages`], [`insight`] and [`changes`]: GET and POST handlers. [`outage`]: their fallback without quorum.
//! - [`live`]: live updates of open pages. [`watches`]: the shared watches that drive them.
//! - [`response`]: builds responses with security headers.

mod changes;
mod guard;
mod insight;
mod listener;
mod live;
mod outage;
mod pages;
mod response;
mod route;
mod site;
mod watches;

pub(crate) use listener::Listener;
pub use listener::Options;

/// Tests the console over HTTP, against a fake member that implements only the KV service.
#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::future;
    use std::sync::{Arc, Mutex, PoisonError};
    use std::time::Duration;

    use bytes::Bytes;
    use futures::stream::BoxStream;
    use http_body_util::{BodyExt, Full};
    use hyper::client::conn::http1;
    use hyper::{HeaderMap, Request};
    use hyper_util::rt::TokioIo;
    use quorate_client::globals::Globals;
    use quorate_proto::mvccpb::KeyValue;
    use quorate_proto::served::etcdserverpb::compare::{CompareResult, TargetUnion};
    use quorate_proto::served::etcdserverpb::kv_server::{Kv, KvServer};
    use quorate_proto::served::etcdserverpb::{self as pb, request_op};
    use tokio::net::{TcpListener, TcpStream};
    use tokio::sync::Notify;
    use tokio::time::{self, timeout};
    use tokio_stream::wrappers::TcpListenerStream;
    use tonic::transport::Server;
    use tonic::{Response, Status};

    use super::{Listener, Options};

    /// A fake member that supports Range, and Txn with a mod revision comparison.
    #[derive(Default)]
    struct FakeMember {
        /// Mod revision and value, by key.
        keys: Mutex<BTreeMap<Bytes, (i64, Bytes)>>,
        /// Whether it accepts RPCs but never responds.
        is_unresponsive: bool,
        /// Notified for each RPC that is left hanging.
        ignored: Arc<Notify>,
    }

    impl FakeMember {
        fn with(keys: &[(&'static str, &'static str)]) -> Self {
            let kv = |(at, (key, value)): (i64, &(&'static str, &'static str))| ((*key).into(), (at, (*value).into()));
            Self { keys: Mutex::new((1..).zip(keys).map(kv).collect()), ..Self::default() }
        }

        async fn wait(&self) {
            if self.is_unresponsive {
                self.ignored.notify_one();
                future::pending().await
            }
        }

        fn read(&self, request: &pb::RangeRequest) -> pb::RangeResponse {
            let keys = self.keys.lock().unwrap_or_else(PoisonError::into_inner);
            let is_in_range = |key: &Bytes| match &request.range_end[..] {
                b"" => *key == request.key,
                b"\0" => *key >= request.key,
                _ => *key >= request.key && *key < request.range_end,
            };
            let kv = |(key, (revision, value)): (&Bytes, &(i64, Bytes))| KeyValue {
                key: key.clone(),
                value: value.clone(),
                mod_revision: *revision,
                create_revision: *revision,
                version: 1,
                ..Default::default()
            };
            let found: Vec<KeyValue> = keys.iter().filter(|(key, _)| is_in_range(key)).map(kv).collect();
            let count = found.len() as i64;
            assert!(request.sort_target == 0 || count <= 2000, "etcd would load {count} values to sort them");
            let header = Some(pb::ResponseHeader { revision: 100, ..Default::default() });
            pb::RangeResponse { header, kvs: found.iter().map(Into::into).collect(), count, ..Default::default() }
        }
    }

    fn unsupported<T>() -> Result<Response<T>, Status> {
        Err(Status::unimplemented("the test doesn't need this"))
    }

    #[tonic::async_trait]
    impl Kv for FakeMember {
        type RangeStreamStream = BoxStream<'static, Result<pb::RangeStreamResponse, Status>>;

        async fn range(
            &self,
            request: tonic::Request<pb::RangeRequest>,
        ) -> Result<Response<pb::RangeResponse>, Status> {
            self.wait().await;
            Ok(Response::new(self.read(request.get_ref())))
        }

        /// Applies the first operation if the first comparison, which must be on the mod revision, holds.
        async fn txn(&self, request: tonic::Request<pb::TxnRequest>) -> Result<Response<pb::TxnResponse>, Status> {
            self.wait().await;
            let pb::TxnRequest { compare, success, .. } = request.into_inner();
            let Some(TargetUnion::ModRevision(expected)) = &compare[0].target_union else { return unsupported() };
            let mut keys = self.keys.lock().unwrap_or_else(PoisonError::into_inner);
            let current = keys.get(&compare[0].key).map_or(0, |(revision, _)| *revision);
            let succeeded = match compare[0].result() {
                CompareResult::Less => current < *expected,
                _ => current == *expected,
            };
            if let (true, Some(request_op::Request::RequestPut(put))) = (succeeded, success[0].request.clone()) {
                keys.insert(put.key, (101, put.value));
            }
            Ok(Response::new(pb::TxnResponse { succeeded, ..Default::default() }))
        }

        async fn range_stream(
            &self,
            _: tonic::Request<pb::RangeRequest>,
        ) -> Result<Response<Self::RangeStreamStream>, Status> {
            unsupported()
        }

        async fn put(&self, _: tonic::Request<pb::PutRequest>) -> Result<Response<pb::PutResponse>, Status> {
            unsupported()
        }

        async fn delete_range(
            &self,
            _: tonic::Request<pb::DeleteRangeRequest>,
        ) -> Result<Response<pb::DeleteRangeResponse>, Status> {
            unsupported()
        }

        async fn compact(
            &self,
            _: tonic::Request<pb::CompactionRequest>,
        ) -> Result<Response<pb::CompactionResponse>, Status> {
            unsupported()
        }
    }

    struct HttpResponse {
        code: u16,
        headers: HeaderMap,
        /// The whole body, or the first event of an open SSE stream.
        content: String,
    }

    /// An HTTP client with a session cookie.
    struct Browser {
        host: String,
        base_path: String,
        cookie: String,
    }

    impl Browser {
        async fn open(address: &str) -> Self {
            let (host, path) = address.strip_prefix("http://").unwrap().split_once('/').unwrap();
            let login = send_request(host, "GET", &format!("/{path}"), &[("host", host)], "").await;
            assert_eq!(login.code, 200, "{}", login.content);
            let cookie = login.headers["set-cookie"].to_str().unwrap();
            let (cookie, attributes) = cookie.split_once(';').unwrap();
            let base_path = attributes.split(';').find_map(|attribute| attribute.trim().strip_prefix("Path=")).unwrap();
            assert!(login.content.contains(&format!("url={base_path}")), "{}", login.content);
            Self { host: host.to_owned(), base_path: base_path.to_owned(), cookie: cookie.to_owned() }
        }

        async fn get(&self, page: &str, accept: &str) -> HttpResponse {
            let headers = [("host", self.host.as_str()), ("cookie", &self.cookie), ("accept", accept)];
            send_request(&self.host, "GET", &format!("{}{page}", self.base_path), &headers, "").await
        }

        async fn post(&self, page: &str, content: &str) -> HttpResponse {
            let origin = format!("http://{}", self.host);
            let headers = [("host", self.host.as_str()), ("cookie", &self.cookie), ("origin", &origin)];
            send_request(&self.host, "POST", &format!("{}{page}", self.base_path), &headers, content).await
        }
    }

    async fn send_request(
        host: &str,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        content: &str,
    ) -> HttpResponse {
        let stream = TcpStream::connect(host).await.unwrap();
        let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await.unwrap();
        tokio::spawn(connection);
        let mut request = Request::builder().method(method).uri(path);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request.body(Full::new(Bytes::from(content.to_owned()))).unwrap();
        let (head, mut body) = sender.send_request(request).await.unwrap().into_parts();
        let mut content = Vec::new();
        while let Some(frame) = body.frame().await {
            content.extend_from_slice(&frame.unwrap().into_data().unwrap());
            if content.starts_with(b"event: main") {
                break;
            }
        }
        let content = String::from_utf8_lossy(&content).into_owned();
        HttpResponse { code: head.status.as_u16(), headers: head.headers, content }
    }

    /// Starts a member, and returns its endpoint.
    async fn start(member: FakeMember) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = listener.local_addr().unwrap().to_string();
        let server = Server::builder().add_service(KvServer::new(member));
        tokio::spawn(server.serve_with_incoming(TcpListenerStream::new(listener)));
        endpoint
    }

    /// Serves a console for a member with these keys, while the test uses it.
    async fn serve(keys: &[(&'static str, &'static str)], options: Options, test: impl AsyncFnOnce(String)) {
        let endpoints = vec![start(FakeMember::with(keys)).await];
        serve_at(Globals { endpoints, ..Globals::default() }, options, test).await;
    }

    async fn serve_at(globals: Globals, options: Options, test: impl AsyncFnOnce(String)) {
        let console = Listener::open(globals, &options).await.unwrap();
        let address = console.login_url();
        tokio::select! {
            () = console.serve() => panic!("the console has exited"),
            () = test(address) => {}
        }
    }

    const KEYS: [(&str, &str); 4] =
        [("/app/<i>", "<script>alert(1)</script>"), ("/app/a", "1"), ("/b", "2"), ("/binary", "\0")];

    #[tokio::test]
    async fn pages_escape_keys_and_set_content_security_policy() {
        serve(&KEYS, Options::default(), async |address| {
            let browser = Browser::open(&address).await;
            let page = browser.get("keys?prefix=/app/", "text/html").await;
            assert!(page.content.contains("&lt;i&gt;</a>") && !page.content.contains("<i>"), "{}", page.content);
            let policy = page.headers["content-security-policy"].to_str().unwrap();
            assert!(
                policy.starts_with("default-src 'none'; script-src 'self';") && !policy.contains("unsafe"),
                "{policy}"
            );
            let value = browser.get("key?key=/app/%3Ci%3E", "text/html").await;
            assert!(value.content.contains("&lt;script&gt;alert(1)") && !value.content.contains("<script>alert"));
            assert_eq!(browser.get("console.js", "*/*").await.code, 200);
            assert_eq!(browser.get("nothing", "text/html").await.code, 404);
            let live = browser.get("keys?prefix=/app/", "text/event-stream").await;
            assert!(live.content.starts_with("event: main\ndata: <div"), "{}", live.content);
        })
        .await;
    }

    #[tokio::test]
    async fn unauthenticated_and_cross_origin_requests_are_rejected() {
        serve(&KEYS, Options::default(), async |address| {
            let browser = Browser::open(&address).await;
            let (host, path) = address.strip_prefix("http://").unwrap().split_once('/').unwrap();
            let page = format!("{}keys", browser.base_path);
            let (own, cookie) = (("host", host), ("cookie", browser.cookie.as_str()));
            let other = ("origin", "http://evil.example");
            for (path, headers, code) in [
                (format!("/{path}"), vec![own], 403),
                ("/?token=wrong".to_owned(), vec![own], 403),
                ("/".to_owned(), vec![own], 401),
                (page.clone(), vec![own], 401),
                (page.clone(), vec![("host", "evil.example"), cookie], 421),
                (page.clone(), vec![own, cookie, other], 403),
                (page, vec![own, cookie], 200),
            ] {
                let response = send_request(host, "GET", &path, &headers, "").await;
                assert_eq!(response.code, code, "{path} {headers:?}: {}", response.content);
                assert!(code == 200 || !response.content.contains("/app"));
            }
        })
        .await;
    }

    #[tokio::test]
    async fn save_succeeds_only_if_mod_revision_matches() {
        serve(&KEYS, Options::default(), async |address| {
            let browser = Browser::open(&address).await;
            let stale = browser.post("edit?key=/app/a&expected=1", "value=mine").await;
            assert!(
                stale.code == 409 && stale.content.contains("\nmine</textarea>"),
                "{} {}",
                stale.code,
                stale.content
            );
            let saved = browser.post("edit?key=/app/a&expected=2", "value=a%0D%0Ab").await;
            assert_eq!((saved.code, saved.headers["location"].to_str().unwrap()), (303, "key?key=/app/a"));
            assert_eq!(browser.get("value?key=/app/a", "*/*").await.content, "a\nb");
            let export = browser.get("export?prefix=/app/", "*/*").await.content;
            assert!(export.ends_with("{\"key\":\"/app/a\",\"value\":\"a\\nb\"}\n"), "{export}");
            let binary = browser.get("edit?key=/binary", "text/html").await.content;
            assert!(!binary.contains("<textarea"), "a form would corrupt the value: {binary}");
        })
        .await;
    }

    #[tokio::test]
    async fn read_only_console_rejects_writes() {
        let options = Options { is_read_only: true, ..Options::default() };
        serve(&KEYS, options, async |address| {
            let browser = Browser::open(&address).await;
            for change in ["edit?key=/b&expected=3", "act?do=compact", "import?mode=add"] {
                let refused = browser.post(change, "value=x").await;
                assert!(refused.code == 403 && refused.content.contains("--read-only"), "{change} {}", refused.content);
            }
            assert_eq!(browser.get("value?key=/b", "*/*").await.content, "2");
            assert!(!browser.get("keys", "text/html").await.content.contains("New key"));
            let plan = browser.get("act?do=remove&prefix=/app/", "text/html").await.content;
            assert!(plan.contains("This deletes 2 keys") && !plan.contains("Delete these keys"), "{plan}");
        })
        .await;
    }

    #[tokio::test]
    async fn import_skips_keys_modified_after_preview() {
        serve(&KEYS, Options::default(), async |address| {
            let browser = Browser::open(&address).await;
            let lines = "{\"key\":\"/b\",\"value\":\"mine\"}\n{\"key\":\"/new\",\"value\":\"1\"}\n";
            let preview = browser.post("import?mode=look", lines).await.content;
            assert!(preview.contains("\"new\":1") && preview.contains("\"other\":1"), "{preview}");
            let imported = browser.post("import?mode=replace&revision=2", lines).await.content;
            assert!(imported.contains("\"new\":1") && imported.contains("\"kept\":1"), "{imported}");
            assert_eq!(browser.get("value?key=/b", "*/*").await.content, "2");
            assert_eq!(browser.get("value?key=/new", "*/*").await.content, "1");
        })
        .await;
    }

    /// An RPC timeout that never elapses in real time. Tests trigger it by advancing tokio's clock with [`expire`].
    const COMMAND_TIMEOUT: Duration = Duration::from_secs(3600);

    /// Forces an RPC timeout: waits until the fake member leaves an RPC hanging, then advances tokio's clock. The clock
    /// is paused only now, because a paused clock jumps ahead whenever all tasks wait for socket I/O.
    async fn expire(ignored: &Notify) {
        ignored.notified().await;
        time::pause();
        time::advance(COMMAND_TIMEOUT).await;
        time::resume();
    }

    #[tokio::test]
    async fn console_fails_over_after_member_times_out() {
        let unresponsive = FakeMember { is_unresponsive: true, ..FakeMember::default() };
        let ignored = unresponsive.ignored.clone();
        let endpoints = vec![start(unresponsive).await, start(FakeMember::with(&KEYS)).await];
        let globals = Globals { endpoints, command_timeout: COMMAND_TIMEOUT, ..Globals::default() };
        serve_at(globals, Options::default(), async |address| {
            let browser = Browser::open(&address).await;
            let (late, ()) = tokio::join!(browser.get("keys", "text/html"), expire(&ignored));
            assert!(late.code == 502 && late.content.contains(" in time"), "{} {}", late.code, late.content);
            assert_eq!(browser.get("keys", "text/html").await.code, 200);
        })
        .await;
    }

    #[tokio::test]
    async fn unresponsive_cluster_does_not_delay_startup() {
        // The kernel accepts connections, but nothing serves them.
        let cluster = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoints = vec![cluster.local_addr().unwrap().to_string()];
        let open = async { Listener::open(Globals { endpoints, ..Globals::default() }, &Options::default()).await };
        assert!(timeout(Duration::from_secs(1), open).await.unwrap().is_ok());
    }

    #[tokio::test]
    async fn write_timeout_is_reported_as_unknown_outcome() {
        let endpoints = vec![start(FakeMember { is_unresponsive: true, ..FakeMember::default() }).await];
        let globals = Globals { endpoints, command_timeout: Duration::from_millis(300), ..Globals::default() };
        serve_at(globals, Options::default(), async |address| {
            let browser = Browser::open(&address).await;
            let saved = browser.post("edit?expected=0", "key=/a&value=mine").await.content;
            assert!(saved.contains("may not have been saved") && saved.contains("\nmine</textarea>"), "{saved}");
            assert!(
                browser.post("act?do=delete&key=/a&revision=1", "").await.content.contains("may not have taken effect")
            );
            assert_eq!(browser.get("export?prefix=/a", "*/*").await.code, 502, "a download would end without a reason");
        })
        .await;
    }

    #[tokio::test]
    async fn event_stream_reports_watch_error() {
        serve(&KEYS, Options::default(), async |address| {
            let browser = Browser::open(&address).await;
            // The fake member doesn't implement the Watch service.
            let events = browser.get("watch?prefix=/app/", "text/event-stream").await.content;
            assert!(events.starts_with("event: rows\ndata: \n\n") && events.contains("Changes may be missing here"));
            assert!(events.contains("event: trouble\ndata: rpc error: code = Unimplemented"), "{events}");
        })
        .await;
    }

    async fn serve_keys(keys: impl Iterator<Item = Bytes>, test: impl AsyncFnOnce(String)) {
        let keys = Mutex::new(keys.map(|key| (key, (1, Bytes::new()))).collect());
        let endpoints = vec![start(FakeMember { keys, ..FakeMember::default() }).await];
        serve_at(Globals { endpoints, ..Globals::default() }, Options::default(), test).await;
    }

    #[tokio::test]
    async fn lock_search_neither_sorts_nor_watches_large_prefix() {
        serve_keys((0..2001).map(|number| format!("/registry/{number}").into()), async |address| {
            let page = Browser::open(&address).await.get("locks?name=/registry", "text/html").await.content;
            assert!(page.contains("/registry/ has 2,001 keys") && !page.contains("data-live"), "{page}");
        })
        .await;
    }

    #[tokio::test]
    async fn key_escapes_are_decoded_in_search_input_but_not_in_links() {
        let keys = [&b"/bad\xff"[..], br"/bad\xff", b"/space ", &[b'x'; 3000]];
        serve_keys(keys.into_iter().map(Bytes::copy_from_slice), async |address| {
            let browser = Browser::open(&address).await;
            for (path, text) in [
                ("keys?prefix=/bad%5Cxff&escaped=1", r#"key=/bad%FF" data-row"#),
                ("keys?prefix=/bad%5Cxff", r#"key=/bad%5Cxff" data-row"#),
                ("keys?prefix=/space", r"space\x20</a>"),
                ("keys?prefix=x", "x…x"),
                ("watch?prefix=%5Cxff&escaped=1", r#"value="\xff""#),
                ("locks?name=%5Cxff&escaped=1", r#"value="\xff""#),
                ("access?user=a&key=%5Cx3cb%5Cxff&escaped=1", r#"value="&lt;b\xff""#),
            ] {
                let page = browser.get(path, "text/html").await.content;
                assert!(page.contains(text) && page.contains("name=\"escaped\""), "{path}: {page}");
            }
        })
        .await;
    }
}
