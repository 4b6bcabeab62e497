//! Handlers for POST requests, which modify the cluster. The guard has already checked them for CSRF.

use bytes::Bytes;
use hyper::{Response, StatusCode};
use quorate_client::Error;

use super::outage::{NO_QUORUM, NO_QUORUM_TITLE, needs_quorum};
use super::pages::{NOT_FOUND_TITLE, error_page, page};
use super::response::{self, Body, JSON};
use super::site::Site;
use crate::link::{Fields, Link};
use crate::page::action::outcome;
use crate::page::edit::{Draft, SaveError, edit};
use crate::page::layout::{Page, layout};
use crate::text;
use crate::write::action::{Action, Context, execute};
use crate::write::key::{WriteOutcome, put};
use crate::write::transfer::{ImportMode, import};

impl Site {
    /// Dispatches a POST to the route `name`.
    pub(super) async fn post(&self, name: &str, fields: &Fields, body: Bytes, theme: &str) -> Response<Body> {
        let mode = match (name, fields.text("mode")) {
            ("import", "add") => ImportMode::Add,
            ("import", "replace") => ImportMode::Replace,
            _ => ImportMode::DryRun,
        };
        let is_dry_run = name == "import" && mode == ImportMode::DryRun;
        if let Some(reason) = self.read_only().filter(|_| !is_dry_run) {
            return self.render(StatusCode::FORBIDDEN, &error_page("The console is read-only", &reason), theme);
        }
        let changed = match name {
            "edit" => self.save(fields, &Fields::parse(&body), theme).await,
            "act" => self.act(fields, theme).await,
            "import" => Ok(self.import(&body, mode, fields.number("revision")).await),
            _ => return self.render(StatusCode::NOT_FOUND, &error_page(NOT_FOUND_TITLE, ""), theme),
        };
        changed.unwrap_or_else(|error| {
            let title =
                if error.is_uncertain() { "The action may or may not have taken effect" } else { "The action failed" };
            self.render(StatusCode::BAD_GATEWAY, &error_page(title, &error.explanation()), theme)
        })
    }

    pub(super) fn render(&self, status: StatusCode, page: &Page, theme: &str) -> Response<Body> {
        response::page(status, layout(page, &self.connection(), theme))
    }

    /// Saves a key and redirects to it. On failure, renders the form again with the user's input.
    async fn save(&self, fields: &Fields, form: &Fields, theme: &str) -> Result<Response<Body>, Error> {
        let is_new = !fields.has("key");
        let key = Bytes::copy_from_slice(if is_new { form.bytes("key") } else { fields.bytes("key") });
        // Browsers send line breaks as CR LF.
        let value = form.text("value").replace("\r\n", "\n");
        let expected = fields.number("expected");
        if key.is_empty() {
            let save_error = Some(SaveError::Error("The key must not be empty."));
            let draft = Draft { key: &key, is_new: true, value: &value, expected: 0, save_error };
            return Ok(self.render_draft(&draft, theme));
        }
        if self.cluster.is_leaderless().await {
            let save_error = Some(SaveError::Error(NO_QUORUM));
            return Ok(self.render_draft(&Draft { key: &key, is_new, value: &value, expected, save_error }, theme));
        }
        let written = put(&self.cluster, key.clone(), Bytes::from(value.clone()), expected).await;
        Ok(match written {
            Ok(WriteOutcome::Done) => response::see_other(&Link::to("key").with("key", &key)),
            Ok(WriteOutcome::Conflict(current)) => {
                let save_error = match &current {
                    Some(kv) if expected == 0 => SaveError::Exists(kv),
                    current => SaveError::Changed(current.as_ref()),
                };
                let expected = current.as_ref().map(|kv| kv.mod_revision).unwrap_or_default();
                let draft = Draft { key: &key, is_new: false, value: &value, expected, save_error: Some(save_error) };
                self.render_draft(&draft, theme)
            }
            Err(error) => {
                let text = error.explanation();
                let save_error =
                    if error.is_uncertain() { SaveError::Uncertain(&text) } else { SaveError::Error(&text) };
                self.render_draft(
                    &Draft { key: &key, is_new, value: &value, expected, save_error: Some(save_error) },
                    theme,
                )
            }
        })
    }

    fn render_draft(&self, draft: &Draft<'_>, theme: &str) -> Response<Body> {
        self.render(StatusCode::CONFLICT, &page(text::short_key(draft.key), "keys", edit(draft)), theme)
    }

    async fn act(&self, fields: &Fields, theme: &str) -> Result<Response<Body>, Error> {
        let Some(action) = Action::parse(fields) else {
            return Ok(self.render(StatusCode::NOT_FOUND, &error_page(NOT_FOUND_TITLE, ""), theme));
        };
        if needs_quorum("act", fields) && self.cluster.is_leaderless().await {
            let page = error_page(NO_QUORUM_TITLE, &format!("Nothing was changed, because {NO_QUORUM}."));
            return Ok(self.render(StatusCode::SERVICE_UNAVAILABLE, &page, theme));
        }
        let state = self.state().await;
        let context = Context { cluster: &self.cluster, globals: &self.globals, state: &state };
        let done = execute(context, &action, fields.number("revision")).await?;
        let page = page(done.title.clone(), action.section(), outcome(&done));
        Ok(self.render(StatusCode::OK, &page, theme))
    }

    /// Imports one chunk of a file, and responds with the key counts as JSON.
    async fn import(&self, lines: &[u8], mode: ImportMode, revision: i64) -> Response<Body> {
        if self.cluster.is_leaderless().await {
            return response::content(StatusCode::OK, JSON, serde_json::json!({ "error": NO_QUORUM }).to_string());
        }
        let imported = import(&self.cluster, &String::from_utf8_lossy(lines), mode, revision).await;
        response::content(StatusCode::OK, JSON, imported.to_json())
    }
}
