//! Routes HTTP requests.

use std::rc::Rc;

use bytes::Bytes;
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use hyper::{HeaderMap, Method, Request, Response, StatusCode, header};
use quorate_client::Error;
use quorate_client::output::write_line;

use super::answer::{self, Body, EVENTS};
use super::guard::Access;
use super::live;
use super::pages::{NO_PAGE, failure};
use super::site::{Site, theme};
use crate::link::Fields;

/// Maximum size of a request body. etcd accepts values of 1.5 MiB by default, and form encoding can expand one byte to
/// six.
const BODY_BYTES_MAX: usize = 10 << 20;

/// Static assets: name, content type and content.
const FILES: [(&str, &str, &[u8]); 3] = [
    ("console.css", "text/css; charset=utf-8", include_bytes!("../assets/console.css")),
    ("console.js", "text/javascript; charset=utf-8", include_bytes!("../assets/console.js")),
    ("icon.svg", "image/svg+xml", include_bytes!("../assets/icon.svg")),
];

impl Site {
    pub(super) async fn answer(self: Rc<Self>, request: Request<Incoming>) -> Response<Body> {
        let (head, body) = request.into_parts();
        let name = match self.guard.check(&head.method, &head.uri, &head.headers) {
            Ok(Access::Page(name)) => name,
            Ok(Access::Cookie(cookie)) => {
                drop(self.lead.take());
                // A closed terminal must not fail the login.
                let _ = write_line(&format!("Opened. For another browser: {}", self.guard.address()));
                return answer::enter(&cookie, &self.guard.folder());
            }
            Err(refusal) => return answer::refuse(refusal),
        };
        self.wake().await;
        let fields = Fields::parse(head.uri.query().unwrap_or_default().as_bytes());
        let theme = theme(&head.headers);
        match head.method {
            Method::GET if wants_events(&head.headers) => live::stream(self, name, fields),
            Method::GET => self.get(&name, &fields, theme).await,
            Method::POST => match Limited::new(body, BODY_BYTES_MAX).collect().await {
                Ok(body) => self.change(&name, &fields, body.to_bytes(), theme).await,
                Err(_) => self.show(StatusCode::PAYLOAD_TOO_LARGE, &failure("Request too large", ""), theme),
            },
            _ => answer::content(StatusCode::METHOD_NOT_ALLOWED, answer::HTML, ""),
        }
    }

    async fn get(&self, name: &str, fields: &Fields, theme: &str) -> Response<Body> {
        if let Some(&(_, kind, content)) = FILES.iter().find(|(file, _, _)| *file == name) {
            let file = answer::content(StatusCode::OK, kind, Bytes::from_static(content));
            // The base path is unique to this process, so the content at this URL never changes.
            return answer::with_header(file, header::CACHE_CONTROL, "private, max-age=86400, immutable");
        }
        let refused = |error: Error| {
            self.show(StatusCode::BAD_GATEWAY, &failure("This page can't be shown", &error.explanation()), theme)
        };
        match name {
            "export" => self.export(fields.bytes("prefix")).await.unwrap_or_else(refused),
            "value" => self.value(fields).await.unwrap_or_else(refused),
            _ => match self.page(name, fields).await {
                Some(Ok(page)) => self.show(StatusCode::OK, &page, theme),
                Some(Err(error)) => refused(error),
                None => self.show(StatusCode::NOT_FOUND, &failure(NO_PAGE, ""), theme),
            },
        }
    }
}

fn wants_events(headers: &HeaderMap) -> bool {
    headers.get(header::ACCEPT).is_some_and(|accept| accept.as_bytes() == EVENTS.as_bytes())
}
