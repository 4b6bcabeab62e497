//! Pages during quorum loss, when the cluster has no leader. Pages of keys fall back to serializable reads, which may
//! be stale. Other pages fail fast.

use hyper::StatusCode;

use super::pages::{error_page, page};
use super::site::Site;
use crate::html::html;
use crate::link::Fields;
use crate::page::layout::Page;
use crate::page::locks;

pub(super) const NO_QUORUM_TITLE: &str = "No quorum";
pub(super) const NO_QUORUM: &str = "there is no quorum: none of the console's endpoints has a leader";

/// Returns whether a page or action sends RPCs that would block without a leader.
pub(super) fn needs_quorum(name: &str, fields: &Fields) -> bool {
    match name {
        "keys" | "key" | "edit" | "leases" | "locks" | "access" => true,
        "act" => fields.text("do") != "defragment",
        _ => false,
    }
}

impl Site {
    /// Renders the substitute for a page that [needs quorum](needs_quorum).
    pub(super) async fn page_without_quorum(&self, name: &str, fields: &Fields) -> (StatusCode, Page) {
        let read = match name {
            "locks" if fields.bytes("name").is_empty() => {
                return (StatusCode::OK, page("Locks", "locks", locks::search_only()));
            }
            "keys" | "key" | "locks" => self.page(&self.cluster.serializable(), name, fields).await,
            _ => None,
        };
        let detail = match read {
            Some(Ok(page)) => return (StatusCode::OK, mark_stale(page)),
            Some(Err(error)) if error.is_no_leader() => "The console logs in when quorum returns.".to_owned(),
            Some(Err(error)) => format!("A serializable read failed too: {}.", error.explanation()),
            None => "This page needs one.".to_owned(),
        };
        let page = error_page(NO_QUORUM_TITLE, &format!("None of the console's endpoints has a leader. {detail}"));
        (StatusCode::SERVICE_UNAVAILABLE, Page { is_live: matches!(name, "keys" | "key" | "leases"), ..page })
    }
}

fn mark_stale(page: Page) -> Page {
    let main = html!(
        "<section class=\"note bad\" role=\"alert\"><h2>No quorum: this data may be stale</h2><p>None of the console's \
         endpoints has a leader, so this is a serializable read from one member, like <code>etcdctl get \
         --consistency=s</code>. The <a href=\"overview\">overview</a> shows which members are down.</p></section>{}",
        page.main
    );
    Page { main, ..page }
}
