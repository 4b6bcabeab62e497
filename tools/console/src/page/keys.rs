//! The Keys page: the keys under a prefix, as a tree split at `/`.

use bytes::Bytes;
use quorate_client::key_range::KeyRange;

use super::components::{breadcrumbs, button, command, note, number, prefix_search};
use crate::command::for_key;
use crate::html::{Html, html};
use crate::link::Link;
use crate::read::Listing;
use crate::read::listing::{Child, ChildKind};
use crate::text;

/// Renders the page, with editing links if `may_write`.
pub(crate) fn keys(listing: &Listing, may_write: bool) -> Html {
    let prefix = &listing.prefix;
    let is_first = listing.start == *prefix || *listing.start == *b"\0";
    let title = if prefix.is_empty() { html!("<h1>Keys</h1>") } else { breadcrumbs(prefix) };
    let suffix = if is_first { "" } else { " from here on" };
    html!(
        "<div class=\"head\"><div>{}<p class=\"muted\">{}{} at revision {} · <a href=\"{}\">Show \
         their size and history</a></p></div>{}</div>{}{}{}{}",
        title,
        text::counted(listing.keys, "key"),
        suffix,
        text::grouped(listing.current_revision),
        Link::to("usage").with("prefix", prefix),
        actions(prefix, listing, may_write),
        prefix_search("keys", prefix, None),
        table(listing, may_write),
        pagination(listing, is_first),
        for_key("get --prefix --keys-only --limit=100", prefix).as_deref().map(command),
    )
}

/// Renders the permission-denied page, with links to the ranges that the user may read.
pub(crate) fn denied(prefix: &Bytes, readable: &[KeyRange]) -> Html {
    let links = (!readable.is_empty()).then(|| {
        html!(
            "<section class=\"card\"><header><h2>You may read</h2></header><ul>{}</ul></section>",
            readable.iter().map(permitted).collect::<Html>()
        )
    });
    let title = if prefix.is_empty() { html!("<h1>Keys</h1>") } else { breadcrumbs(prefix) };
    let heading = if prefix.is_empty() { "You may not read all keys" } else { "You may not read these keys" };
    html!(
        "<div class=\"head\"><div>{}</div></div>{}{}{}",
        title,
        prefix_search("keys", prefix, None),
        note("warn", heading, "Search for a prefix that you may read."),
        links
    )
}

/// Describes keys that the user may read. The tree can show only prefixes, so other ranges have no link.
fn permitted(range: &KeyRange) -> Html {
    let first = text::short_key(&range.key);
    let link = |link: Link| html!("<a class=\"key\" href=\"{}\" data-row>{}</a>", link, first);
    match range.end() {
        _ if range.range_end.is_empty() => html!("<li>the key {}</li>", link(Link::to("key").with("key", &range.key))),
        _ if *range == KeyRange::with_prefix(range.key.clone()) => {
            html!("<li>the prefix {}</li>", link(Link::to("keys").with("prefix", &range.key)))
        }
        Some(end) => {
            html!("<li>keys from <code>{}</code> to before <code>{}</code></li>", first, text::short_key(&end))
        }
        None => html!("<li>keys from <code>{}</code> on</li>", first),
    }
}

fn actions(prefix: &Bytes, listing: &Listing, may_write: bool) -> Html {
    let of_prefix = |page| Link::to(page).with("prefix", prefix);
    let changes = may_write.then(|| {
        let new = button(Link::to("edit").with("key", prefix).with("new", "1"), "New key");
        let remove = Link::to("act").with("do", "remove").with("prefix", prefix);
        let is_possible = listing.keys > 0 && !prefix.is_empty();
        let remove = is_possible.then(|| html!("<a class=\"button danger\" href=\"{}\">Delete all…</a>", remove));
        html!("{}{}{}", new, button(of_prefix("import"), "Import"), remove)
    });
    html!(
        "<div class=\"row\">{}{}{}{}</div>",
        button(of_prefix("audit"), "Audit"),
        button(of_prefix("watch"), "Watch"),
        button(of_prefix("export"), "Export"),
        changes
    )
}

fn table(listing: &Listing, may_write: bool) -> Html {
    if listing.children.is_empty() {
        return html!(
            "<section class=\"note\"><p>No keys with this prefix.</p><div class=\"row\">{}{}</div></section>",
            button(Link::deletions(&listing.prefix), "Who deleted keys?"),
            may_write.then(|| button(Link::restore(&listing.prefix, 0), "Restore deleted keys…"))
        );
    }
    let dir_len = listing.dir_len();
    html!(
        "<section class=\"card\"><div class=\"scroll\"><table><thead><tr><th>Key</th><th class=\"number\">Keys</th><th \
         class=\"number\">Mod revision</th><th class=\"number\">Version</th></tr></thead><tbody>{}</tbody></table></div>\
         </section>",
        listing.children.iter().map(|child| row(child, dir_len)).collect::<Html>()
    )
}

fn row(child: &Child, dir_len: usize) -> Html {
    let name = text::short_key(child.key.get(dir_len..).filter(|name| !name.is_empty()).unwrap_or(&child.key));
    let class = if child.is_fresh { "fresh" } else { "" };
    let (link, cells) = match child.kind {
        ChildKind::Directory { keys } => {
            (Link::to("keys").with("prefix", &child.key), html!("{}<td></td><td></td>", number(keys)))
        }
        ChildKind::Key { revision, version, lease } => {
            let lease = (lease != 0).then(|| html!(" <span class=\"badge\">lease</span>"));
            let cells = html!("<td class=\"number\">{}</td>{}{}", lease, number(revision), number(version));
            (Link::to("key").with("key", &child.key), cells)
        }
    };
    html!("<tr class=\"{}\"><td class=\"key\"><a href=\"{}\" data-row>{}</a></td>{}</tr>", class, link, name, cells)
}

fn pagination(listing: &Listing, is_first: bool) -> Option<Html> {
    let page = |rel: &str, link: Link, title: &str| {
        html!("<a class=\"button\" rel=\"{}\" href=\"{}\">{}</a>", rel, link, title)
    };
    let all = Link::to("keys").with("prefix", &listing.prefix);
    let next = listing.next_page().map(|next| page("next", all.clone().with("start", next), "Next page"));
    let first = (!is_first).then(|| page("first", all, "First page"));
    (next.is_some() || first.is_some())
        .then(|| html!("<nav class=\"row\" aria-label=\"Pages of keys\">{}{}</nav>", first, next))
}

#[cfg(test)]
mod tests {
    use quorate_proto::etcdserverpb::{RangeResponse, ResponseHeader};
    use quorate_proto::mvccpb::KeyValue;

    use super::*;

    fn listing(prefix: &'static str, keys: &[&'static str], count: i64) -> Listing {
        let kv =
            |key: &&'static str| KeyValue { key: (*key).into(), mod_revision: 5, version: 2, ..Default::default() };
        let header = Some(ResponseHeader { revision: 1234, ..Default::default() });
        let mut listing = Listing::new(prefix.into(), Bytes::new());
        listing.on_response(RangeResponse { header, kvs: keys.iter().map(kv).collect(), count, ..Default::default() });
        listing
    }

    #[test]
    fn directories_and_keys_are_links() {
        let page = keys(&listing("/a/", &["/a/<x>", "/a/b/1", "/a/b/2"], 3), true).into_string();
        for text in [
            "3 keys at revision 1,234",
            "<a href=\"key?key=/a/%3Cx%3E\" data-row>&lt;x&gt;</a>",
            "<a href=\"keys?prefix=/a/b/\" data-row>b/</a></td><td class=\"number\">2</td>",
            "href=\"act?do=remove&amp;prefix=/a/\"",
            "value=\"/a/\"",
        ] {
            assert!(page.contains(text), "{text}: {page}");
        }
        assert!(!page.contains("Next page"));
        let page = keys(&listing("/a/", &["/a/x"], 1), false).into_string();
        assert!(page.contains("1 key at") && !page.contains("Delete all") && !page.contains("Import"));
    }

    #[test]
    fn empty_prefix_has_no_delete_all_button() {
        let page = keys(&listing("", &["a", "b"], 2), true).into_string();
        assert!(page.contains("New key") && !page.contains("Delete all"), "{page}");
    }

    #[test]
    fn denied_page_lists_readable_ranges() {
        let range = |key: &'static str, end: &'static str| KeyRange { key: key.into(), range_end: end.into() };
        let readable = [KeyRange::with_prefix("/app/<a>".into()), range("/b", ""), range("c", "m"), range("x", "\0")];
        let page = denied(&Bytes::new(), &readable).into_string();
        for text in [
            "href=\"keys?prefix=/app/%3Ca%3E\" data-row>/app/&lt;a&gt;</a>",
            "href=\"key?key=/b\" data-row>/b</a>",
            "from <code>c</code> to before <code>m</code>",
            "from <code>x</code> on",
        ] {
            assert!(page.contains(text), "{text}: {page}");
        }
        assert!(!denied(&"/b".into(), &[]).into_string().contains("You may read</h2>"));
    }

    #[test]
    fn prefix_without_keys_shows_notice() {
        assert!(keys(&listing("/z", &[], 0), true).into_string().contains("No keys with this prefix."));
    }
}
