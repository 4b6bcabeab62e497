//! Handlers for POST requests, which modify the cluster. The guard has already checked them for CSRF.

use bytes::Bytes;
use hyper::{Response, StatusCode};
use quorate_client::Error;

use super::answer::{self, Body, JSON};
use super::pages::{NO_PAGE, failure, page};
use super::site::Site;
use crate::link::{Fields, Link};
use crate::page::action::outcome;
use crate::page::edit::{Draft, Refusal, edit};
use crate::page::frame::{Page, frame};
use crate::text;
use crate::write::action::{Action, Context, take};
use crate::write::key::{Written, put};
use crate::write::transfer::{Mode, import};

impl Site {
    /// Dispatches a POST to the route `name`.
    pub(super) async fn change(&self, name: &str, fields: &Fields, body: Bytes, theme: &str) -> Response<Body> {
        let mode = match (name, fields.text("mode")) {
            ("import", "add") => Mode::Add,
            ("import", "replace") => Mode::Replace,
            _ => Mode::Look,
        };
        let is_look = name == "import" && mode == Mode::Look;
        if let Some(reason) = self.read_only().filter(|_| !is_look) {
            return self.show(StatusCode::FORBIDDEN, &failure("The console is read-only", &reason), theme);
        }
        let changed = match name {
            "edit" => self.save(fields, &Fields::parse(&body), theme).await,
            "act" => self.act(fields, theme).await,
            "import" => Ok(self.import(&body, mode, fields.number("revision")).await),
            _ => return self.show(StatusCode::NOT_FOUND, &failure(NO_PAGE, ""), theme),
        };
        changed.unwrap_or_else(|error| {
            let title =
                if error.is_uncertain() { "The action may or may not have taken effect" } else { "The action failed" };
            self.show(StatusCode::BAD_GATEWAY, &failure(title, &error.explanation()), theme)
        })
    }

    pub(super) fn show(&self, status: StatusCode, page: &Page, theme: &str) -> Response<Body> {
        answer::page(status, frame(page, &self.connection(), theme))
    }

    /// Saves a key and redirects to it. On failure, renders the form again with the user's input.
    async fn save(&self, fields: &Fields, form: &Fields, theme: &str) -> Result<Response<Body>, Error> {
        let is_new = !fields.has("key");
        let key = Bytes::copy_from_slice(if is_new { form.bytes("key") } else { fields.bytes("key") });
        // Browsers send line breaks as CR LF.
        let value = form.text("value").replace("\r\n", "\n");
        let expected = fields.number("expected");
        if key.is_empty() {
            let refusal = Some(Refusal::Error("The key must not be empty."));
            let draft = Draft { key: &key, is_new: true, value: &value, expected: 0, refusal };
            return Ok(self.show_draft(&draft, theme));
        }
        let written = put(&self.cluster, key.clone(), Bytes::from(value.clone()), expected).await;
        Ok(match written {
            Ok(Written::Done) => answer::see(&Link::to("key").with("key", &key)),
            Ok(Written::Changed(current)) => {
                let refusal = match &current {
                    Some(pair) if expected == 0 => Refusal::Exists(pair),
                    current => Refusal::Changed(current.as_ref()),
                };
                let expected = current.as_ref().map(|pair| pair.mod_revision).unwrap_or_default();
                let draft = Draft { key: &key, is_new: false, value: &value, expected, refusal: Some(refusal) };
                self.show_draft(&draft, theme)
            }
            Err(error) => {
                let text = error.explanation();
                let refusal = if error.is_uncertain() { Refusal::Uncertain(&text) } else { Refusal::Error(&text) };
                self.show_draft(&Draft { key: &key, is_new, value: &value, expected, refusal: Some(refusal) }, theme)
            }
        })
    }

    fn show_draft(&self, draft: &Draft<'_>, theme: &str) -> Response<Body> {
        self.show(StatusCode::CONFLICT, &page(text::shown(draft.key), "keys", edit(draft)), theme)
    }

    async fn act(&self, fields: &Fields, theme: &str) -> Result<Response<Body>, Error> {
        let Some(action) = Action::parse(fields) else {
            return Ok(self.show(StatusCode::NOT_FOUND, &failure(NO_PAGE, ""), theme));
        };
        let picture = self.picture().await;
        let context = Context { cluster: &self.cluster, globals: &self.globals, picture: &picture };
        let done = take(context, &action, fields.number("revision")).await?;
        let page = page(done.title.clone(), action.section(), outcome(&done));
        Ok(self.show(StatusCode::OK, &page, theme))
    }

    /// Imports one chunk of a file, and responds with the key counts as JSON.
    async fn import(&self, lines: &[u8], mode: Mode, revision: i64) -> Response<Body> {
        let imported = import(&self.cluster, &String::from_utf8_lossy(lines), mode, revision).await;
        answer::content(StatusCode::OK, JSON, imported.to_json())
    }
}
