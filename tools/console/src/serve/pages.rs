//! Handlers for GET requests: they fetch a page's data and render it.

use std::io;

use bytes::Bytes;
use hyper::{Response, StatusCode};
use quorate_client::Error;
use quorate_client::key_range::KeyRange;
use tokio::sync::mpsc;
use tokio::task::spawn_local;

use super::insight::FIRST_MEASUREMENT;
use super::response::{self, BYTES, Body};
use super::site::Site;
use crate::html::{Html, html};
use crate::link::Fields;
use crate::page::access::{PermissionCheck, access};
use crate::page::action::plan;
use crate::page::edit::{Draft, edit, not_editable};
use crate::page::key::{KeyView, key};
use crate::page::keys::{denied, keys};
use crate::page::layout::Page;
use crate::page::leases::{self, lease, leases};
use crate::page::locks::{self, locks};
use crate::page::overview::overview;
use crate::page::transfer::{file_name, import};
use crate::page::watch::watch;
use crate::read::Cluster;
use crate::read::accounts::{accounts, user_permissions};
use crate::read::holders::Holders;
use crate::read::locks::{Lock, Locks, lock};
use crate::read::permissions::PERMISSION_DENIED;
use crate::read::versions::{history, last_before};
use crate::value::Content;
use crate::write::action::{self, Action, Context};
use crate::write::transfer::export;
use crate::{read, text};

/// Number of versions of a key on its page.
const VERSIONS_PER_PAGE: usize = 10;
/// Title of the 404 page.
pub(super) const NOT_FOUND_TITLE: &str = "Page not found";
/// Number of export chunks buffered for the browser.
const CHANNEL_CAPACITY: usize = 2;

/// Returns a page without live updates.
pub(super) fn page(title: impl Into<String>, section: &'static str, main: Html) -> Page {
    Page { title: title.into(), section, is_live: false, main }
}

/// Replaces a permission-denied error with the page from `explain`.
fn or_denied(result: Result<Page, Error>, explain: impl FnOnce() -> Page) -> Result<Page, Error> {
    match result {
        Err(error) if error.message() == Some(PERMISSION_DENIED) => Ok(explain()),
        result => result,
    }
}

impl Site {
    /// Renders the page with this name. Returns `None` if there is no such page.
    pub(super) async fn page(&self, cluster: &Cluster, name: &str, fields: &Fields) -> Option<Result<Page, Error>> {
        let prefix = Bytes::copy_from_slice(fields.bytes("prefix"));
        Some(match name {
            "" | "overview" => Ok(self.overview().await),
            "keys" => self.keys(cluster, prefix, Bytes::copy_from_slice(fields.bytes("start"))).await,
            "key" => self.key(cluster, fields).await,
            "edit" => self.edit(fields).await,
            "usage" => Ok(self.usage(prefix, fields.has("scan")).await),
            "load" => Ok(self.load(fields, FIRST_MEASUREMENT).await),
            "audit" => Ok(self.audit(fields).await),
            "watch" => Ok(Page { is_live: true, ..page("Watch", "watch", watch(&prefix)) }),
            "leases" => or_denied(self.leases(fields).await, || page("Leases", "leases", leases::denied())),
            "locks" => {
                let name = fields.bytes("name");
                or_denied(self.locks(cluster, name).await, || page("Locks", "locks", locks::denied(name)))
            }
            "access" => Ok(self.access(fields).await),
            "import" => Ok(page("Import", "keys", import(&prefix))),
            "act" => self.plan(fields).await?,
            _ => return None,
        })
    }

    async fn overview(&self) -> Page {
        let state = self.state().await;
        Page { is_live: true, ..page("Overview", "overview", overview(&state, self.may_manage())) }
    }

    async fn keys(&self, cluster: &Cluster, prefix: Bytes, start: Bytes) -> Result<Page, Error> {
        let title = if prefix.is_empty() { "Keys".to_owned() } else { text::short_key(&prefix) };
        let may_write = !cluster.is_serializable() && self.may_write(&KeyRange::with_prefix(prefix.clone()));
        let listing = cluster.list(prefix.clone(), start).await;
        let result = listing.map(|listing| Page { is_live: true, ..page(&title, "keys", keys(&listing, may_write)) });
        or_denied(result, || page(&title, "keys", denied(&prefix, &self.readable())))
    }

    pub(super) async fn key(&self, cluster: &Cluster, fields: &Fields) -> Result<Page, Error> {
        let name = Bytes::copy_from_slice(fields.bytes("key"));
        let revision = fields.number("revision");
        let found = history(cluster, &name, revision, VERSIONS_PER_PAGE).await?;
        let shown = found.versions.first().map(|kv| kv.mod_revision);
        let (mut is_current, mut last) = (revision == 0, None);
        if revision > 0 || shown.is_none() {
            let (current, now) = cluster.get(&name, 0).await?;
            is_current |= shown.is_some() && shown == current.map(|kv| kv.mod_revision);
            if shown.is_none() {
                last = last_before(cluster, &name, if revision > 0 { revision } else { now }).await?;
            }
        }
        let main = key(&KeyView {
            key: &name,
            history: &found,
            last: last.as_ref(),
            is_current,
            format: fields.text("form"),
            may_write: !cluster.is_serializable() && self.may_write(&KeyRange::single(name.clone())),
        });
        Ok(Page { is_live: is_current, ..page(text::short_key(&name), "keys", main) })
    }

    /// Shows the form for a new key, for a change, or for an earlier version to be restored.
    async fn edit(&self, fields: &Fields) -> Result<Page, Error> {
        let name = Bytes::copy_from_slice(fields.bytes("key"));
        if let Some(reason) = self.read_only() {
            return Ok(error_page("Keys can't be changed", &format!("This console is read-only, because {reason}.")));
        }
        if fields.has("new") {
            let draft = Draft { key: &name, is_new: true, value: "", expected: 0, save_error: None };
            return Ok(page("New key", "keys", edit(&draft)));
        }
        let (current, _) = self.cluster.get(&name, 0).await?;
        let expected = current.as_ref().map(|kv| kv.mod_revision).unwrap_or_default();
        let shown = match fields.number("revision") {
            0 => current,
            revision => self.cluster.get(&name, revision).await?.0,
        };
        let value = shown.map(|kv| kv.value).unwrap_or_default();
        if !Content::detect(&value).is_editable(&value) {
            return Ok(page(text::short_key(&name), "keys", not_editable(&name)));
        }
        let value = String::from_utf8_lossy(&value);
        let draft = Draft { key: &name, is_new: false, value: &value, expected, save_error: None };
        Ok(page(text::short_key(&name), "keys", edit(&draft)))
    }

    pub(super) async fn leases(&self, fields: &Fields) -> Result<Page, Error> {
        let may_write = self.read_only().is_none();
        let main = match i64::from_str_radix(fields.text("id"), 16) {
            Ok(id) => {
                let found = read::leases::lease(&self.cluster, id).await?;
                lease(&found, &Holders::read(&self.cluster, [id]).await, may_write)
            }
            Err(_) => {
                let after = fields.text("after").parse().ok();
                let found = read::leases::leases(&self.cluster, after).await?;
                let holders = Holders::read(&self.cluster, found.rows.iter().map(|lease| lease.id)).await;
                leases(&found, &holders, may_write)
            }
        };
        Ok(Page { is_live: true, ..page("Leases", "leases", main) })
    }

    pub(super) async fn locks(&self, cluster: &Cluster, name: &[u8]) -> Result<Page, Error> {
        let found = if name.is_empty() {
            read::locks::locks(cluster).await?
        } else {
            let found = lock(cluster, Bytes::copy_from_slice(name)).await?;
            Locks { locks: Some(found).filter(Lock::is_shown).into_iter().collect(), is_truncated: false }
        };
        let contenders = found.locks.iter().flat_map(|lock| &lock.contenders);
        let holders = Holders::read(cluster, contenders.map(|kv| kv.lease)).await;
        // There is no watch for all locks, because they share no prefix.
        let is_live = !name.is_empty() && !found.locks.iter().any(Lock::is_too_large);
        Ok(Page { is_live, ..page("Locks", "locks", locks(&found, &holders, name)) })
    }

    async fn access(&self, fields: &Fields) -> Page {
        let found = accounts(&self.cluster, fields.text("users"), fields.text("roles"))
            .await
            .map_err(|error| error.explanation());
        let user = fields.text("user");
        let check = if user.is_empty() {
            None
        } else {
            let permissions = user_permissions(&self.cluster, user).await.map_err(|error| error.explanation());
            Some(PermissionCheck { user, key: fields.bytes("key"), is_prefix: fields.has("prefix"), permissions })
        };
        page("Access", "access", access(&found, check.as_ref()))
    }

    /// Shows what an action will do. Returns `None` if the link names no action.
    async fn plan(&self, fields: &Fields) -> Option<Result<Page, Error>> {
        let action = Action::parse(fields)?;
        let state = self.state().await;
        let context = Context { cluster: &self.cluster, globals: &self.globals, state: &state };
        let planned = action::plan(context, &action).await;
        let may_act = self.read_only().is_none();
        Some(planned.map(|mut planned| {
            planned.button = planned.button.filter(|_| may_act);
            page(planned.title.clone(), action.section(), plan(&planned))
        }))
    }

    /// Returns the cluster handle for a download, and the suffix that marks its file name if there is no quorum.
    async fn download_source(&self) -> (Cluster, &'static str) {
        if self.cluster.is_leaderless().await {
            (self.cluster.serializable(), ".possibly-stale")
        } else {
            (self.cluster.clone(), "")
        }
    }

    /// Serves a raw value as a download.
    pub(super) async fn value(&self, fields: &Fields) -> Result<Response<Body>, Error> {
        let name = Bytes::copy_from_slice(fields.bytes("key"));
        let (cluster, suffix) = self.download_source().await;
        let (found, _) = cluster.get(&name, fields.number("revision")).await?;
        let last = name.rsplit(|byte| *byte == b'/').next().unwrap_or_default();
        Ok(match found {
            Some(kv) => {
                response::as_attachment(response::content(StatusCode::OK, BYTES, kv.value), &(file_name(last) + suffix))
            }
            None => response::content(StatusCode::NOT_FOUND, BYTES, ""),
        })
    }

    /// Streams all keys under `prefix` as a JSON Lines download.
    pub(super) async fn export(&self, prefix: &[u8]) -> Result<Response<Body>, Error> {
        let (cluster, suffix) = self.download_source().await;
        let name = file_name(prefix) + suffix;
        let prefix = Bytes::copy_from_slice(prefix);
        // Browsers don't show why a download was aborted, so catch the common errors before it starts.
        cluster.first_keys(&prefix, 1).await?;
        let (out, content) = mpsc::channel(CHANNEL_CAPACITY);
        spawn_local(async move {
            if let Err(error) = export(cluster, prefix, out.clone()).await {
                let _ = out.send(Err(io::Error::other(error.explanation()))).await;
            }
        });
        Ok(response::as_attachment(response::stream("application/jsonl", content), &format!("{name}.jsonl")))
    }
}

/// Renders an error page.
pub(super) fn error_page(title: &str, reason: &str) -> Page {
    let main = html!(
        "<div class=\"head\"><h1>{}</h1></div><section class=\"note bad\" role=\"alert\"><p>{}</p><div class=\"row\"><a \
         class=\"button\" href=\"overview\">Overview</a></div></section>",
        title,
        reason
    );
    page(title, "", main)
}
