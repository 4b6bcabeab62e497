//! The Leases page: each lease's client, TTL and attached keys.

use super::components::{command, note, remarks};
use crate::command::for_lease;
use crate::html::{Html, html};
use crate::link::Link;
use crate::read::holders::Holders;
use crate::read::leases::{Lease, Leases};
use crate::text;

/// Number of keys that are shown for each lease in a list.
const KEYS_PER_ROW: usize = 3;
/// Maximum number of keys shown on the page of a single lease.
const KEYS_MAX: usize = 500;

pub(crate) fn leases(leases: &Leases, holders: &Holders, may_write: bool) -> Html {
    let next = leases.next.map(|next| {
        let link = Link::to("leases").with("after", next.to_string());
        html!(
            "<nav class=\"row\" aria-label=\"Pages of leases\"><a class=\"button\" rel=\"next\" href=\"{}\">Next \
             page</a></nav>",
            link
        )
    });
    let rows = leases.rows.iter().map(|lease| row(lease, KEYS_PER_ROW, holders, may_write));
    let table = if leases.rows.is_empty() {
        html!("<section class=\"card\"><p class=\"empty\">There are no leases.</p></section>")
    } else {
        table(rows.collect())
    };
    html!(
        "<div class=\"head\"><div><h1>Leases</h1><p class=\"muted\">{}. The keys of a lease are deleted when \
         it expires.</p></div></div>{}{}{}{}",
        text::counted(leases.count, "lease"),
        table,
        remarks(&holders.remark),
        next,
        command("etcdctl lease list")
    )
}

/// Renders the permission-denied page.
pub(crate) fn denied() -> Html {
    let explanation = "The cluster shows leases only to users that may read all of their keys. The page of a key links to \
                       its lease.";
    html!("<div class=\"head\"><h1>Leases</h1></div>{}", note("warn", "You may not read these leases", explanation))
}

/// Shows one lease with its keys.
pub(crate) fn lease(lease: &Lease, holders: &Holders, may_write: bool) -> Html {
    let id = text::lease_id(lease.id);
    html!(
        "<div class=\"head\"><div><h1 class=\"crumbs\"><a href=\"leases\">leases</a> <span class=\"muted\">›</span> <b>\
         {}</b></h1></div></div>{}{}{}",
        id,
        table(row(lease, KEYS_MAX, holders, may_write)),
        remarks(&holders.remark),
        command(&for_lease("timetolive --keys", lease.id))
    )
}

fn table(rows: Html) -> Html {
    html!(
        "<section class=\"card\"><div class=\"scroll\"><table><thead><tr><th>Lease and client</th>\
         <th class=\"number\">Remaining TTL</th><th class=\"number wide\">Granted TTL</th>\
         <th class=\"number wide\">Keys</th><th></th><th><span \
         class=\"hidden\">Actions</span></th></tr></thead><tbody>{}</tbody></table></div></section>",
        rows
    )
}

fn row(lease: &Lease, max_keys: usize, holders: &Holders, may_write: bool) -> Html {
    let id = text::lease_id(lease.id);
    let remaining = if lease.ttl_s > 0 {
        html!("<span data-seconds=\"{}\">{}</span>", lease.ttl_s, text::seconds(lease.ttl_s))
    } else {
        html!("<span class=\"badge\">expired</span>")
    };
    let key = |key: &bytes::Bytes| {
        html!("<a class=\"key\" href=\"{}\">{}</a><br>", Link::to("key").with("key", key), text::short_key(key))
    };
    let more = lease.keys.len().saturating_sub(max_keys);
    let link = Link::to("leases").with("id", &id);
    let more = (more > 0).then(|| match max_keys {
        KEYS_MAX => html!("and {} more", text::grouped(more)),
        _ => html!("<a href=\"{}\">{} more</a>", link, text::grouped(more)),
    });
    let revoke = (may_write && lease.ttl_s > 0).then(|| {
        html!("<a class=\"danger\" href=\"{}\">Revoke…</a>", Link::to("act").with("do", "revoke").with("lease", &id))
    });
    html!(
        "<tr><td><a class=\"mono\" href=\"{}\" data-row>{}</a><div class=\"text\">{}</div></td>\
         <td class=\"number\">{}</td><td class=\"number wide\">\
         {}</td><td class=\"number wide\">{}</td><td>{}{}</td><td class=\"number\">{}</td></tr>",
        link,
        id,
        holders.client(lease.id),
        remaining,
        text::seconds(lease.granted_s),
        text::grouped(lease.keys.len()),
        lease.keys.iter().take(max_keys).map(key).collect::<Html>(),
        more,
        revoke
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lease_row_shows_ttl_and_first_keys() {
        let keys = ["/a", "/b", "/c", "/<d>"].map(bytes::Bytes::from).to_vec();
        let one = Lease { id: 0x1f, ttl_s: 90, granted_s: 120, keys };
        let all = Leases { count: 60, rows: vec![one.clone()], next: Some(0x1f) };
        let page = leases(&all, &Holders::default(), true).into_string();
        for text in ["data-seconds=\"90\">1 min 30 s<", ">1 more</a>", "href=\"leases?after=31\"", "Revoke…"] {
            assert!(page.contains(text), "{text}: {page}");
        }
        assert!(page.contains(">60 leases. ") && !page.contains("&lt;d&gt;"));
        let page = lease(&one, &Holders::default(), false).into_string();
        assert!(page.contains("&lt;d&gt;") && !page.contains("Revoke…"));
        let many = Lease { id: -0x1f, keys: vec!["/k".into(); KEYS_MAX + 1], ..one };
        let page = lease(&many, &Holders::default(), false).into_string();
        assert!(page.contains("and 1 more") && page.contains("href=\"leases?id=-00000000000001f\""), "{page}");
    }
}
