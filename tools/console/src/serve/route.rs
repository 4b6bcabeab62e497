//! Routes HTTP requests.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use hyper::{HeaderMap, Method, Request, Response, StatusCode, header};
use quorate_client::Error;
use quorate_client::output::write_line;

use super::guard::Access;
use super::live;
use super::outage::needs_quorum;
use super::pages::{NOT_FOUND_TITLE, error_page};
use super::response::{self, Body, EVENTS};
use super::site::{Site, theme};
use crate::link::Fields;
use crate::page::layout::Page;

/// Maximum size of a request body. etcd accepts values of 1.5 MiB by default, and form encoding can expand one byte to
/// six.
const BODY_BYTES_MAX: usize = 10 << 20;
/// Interval between leader checks while a page loads. Members notice a lost quorum only after an election timeout.
pub(super) const LEADER_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Static assets: name, content type and content.
const ASSETS: [(&str, &str, &[u8]); 3] = [
    ("console.css", "text/css; charset=utf-8", include_bytes!("../assets/console.css")),
    ("console.js", "text/javascript; charset=utf-8", include_bytes!("../assets/console.js")),
    ("icon.svg", "image/svg+xml", include_bytes!("../assets/icon.svg")),
];

impl Site {
    pub(super) async fn handle(self: Rc<Self>, request: Request<Incoming>) -> Response<Body> {
        let (head, body) = request.into_parts();
        let name = match self.guard.check(&head.method, &head.uri, &head.headers) {
            Ok(Access::Page(name)) => name,
            Ok(Access::Cookie(cookie)) => {
                drop(self.redirect_file.take());
                // Print a new login URL, because each one works only once. Ignore write errors: a closed terminal must
                // not fail the login.
                let _ = write_line(&format!("Opened. For another browser: {}", self.guard.login_url()));
                return response::start_session(&cookie, &self.guard.base_path());
            }
            Err(rejection) => return response::reject(rejection),
        };
        self.wake().await;
        let fields = Fields::parse_query(head.uri.query().unwrap_or_default());
        let theme = theme(&head.headers);
        match head.method {
            Method::GET if wants_events(&head.headers) => live::stream(self, name, fields),
            Method::GET => self.get(&name, &fields, theme).await,
            Method::POST => match Limited::new(body, BODY_BYTES_MAX).collect().await {
                Ok(body) => self.post(&name, &fields, body.to_bytes(), theme).await,
                Err(_) => self.render(StatusCode::PAYLOAD_TOO_LARGE, &error_page("Request too large", ""), theme),
            },
            _ => response::content(StatusCode::METHOD_NOT_ALLOWED, response::HTML, ""),
        }
    }

    async fn get(&self, name: &str, fields: &Fields, theme: &str) -> Response<Body> {
        if let Some(&(_, kind, content)) = ASSETS.iter().find(|(file, _, _)| *file == name) {
            let file = response::content(StatusCode::OK, kind, Bytes::from_static(content));
            // Browsers may cache static assets without revalidation. Their URLs have a random prefix that differs for
            // each console process, so a cached asset is never stale.
            return response::with_header(file, header::CACHE_CONTROL, "private, max-age=86400, immutable");
        }
        let bad_gateway = |error: Error| {
            self.render(StatusCode::BAD_GATEWAY, &error_page("This page can't be shown", &error.explanation()), theme)
        };
        match name {
            "export" => self.export(fields.bytes("prefix")).await.unwrap_or_else(bad_gateway),
            "value" => self.value(fields).await.unwrap_or_else(bad_gateway),
            _ => match self.page_or_fallback(name, fields).await {
                Some(Ok((status, page))) => self.render(status, &page, theme),
                Some(Err(error)) => bad_gateway(error),
                None => self.render(StatusCode::NOT_FOUND, &error_page(NOT_FOUND_TITLE, ""), theme),
            },
        }
    }

    async fn page_or_fallback(&self, name: &str, fields: &Fields) -> Option<Result<(StatusCode, Page), Error>> {
        let read = Box::pin(self.page(&self.cluster, name, fields));
        let read = if needs_quorum(name, fields) {
            self.cluster.with_leader(LEADER_CHECK_INTERVAL, read).await
        } else {
            Some(read.await)
        };
        Some(match read {
            Some(page) => page?.map(|page| (StatusCode::OK, page)),
            None => Ok(self.page_without_quorum(name, fields).await),
        })
    }
}

fn wants_events(headers: &HeaderMap) -> bool {
    headers.get(header::ACCEPT).is_some_and(|accept| accept.as_bytes() == EVENTS.as_bytes())
}
