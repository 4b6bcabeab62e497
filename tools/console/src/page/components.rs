//! HTML components shared by several pages.

use std::fmt::Display;

use crate::html::{Html, html};
use crate::link::Link;
use crate::text;

/// Shows a command for a terminal, with a button that copies it.
pub(super) fn command(command: &str) -> Html {
    html!(
        "<div class=\"command\"><code>{}</code><button type=\"button\" data-copy=\"{}\">Copy</button></div>",
        command,
        command
    )
}

/// Renders the breadcrumbs of a key or prefix, with a link for each parent prefix.
pub(super) fn breadcrumbs(key: &[u8]) -> Html {
    breadcrumbs_in("keys", key)
}

/// Renders breadcrumbs that link to this page.
pub(super) fn breadcrumbs_in(page: &'static str, key: &[u8]) -> Html {
    let mut links = vec![html!("<a href=\"{}\">all keys</a> <span class=\"muted\">›</span> ", page)];
    let mut start = 0;
    for (at, _) in key.iter().enumerate().filter(|(_, byte)| **byte == b'/') {
        // Leading slashes belong to the first segment.
        if key[..at].iter().any(|byte| *byte != b'/') && at + 1 < key.len() {
            let link = Link::to(page).with("prefix", &key[..=at]);
            links.push(html!("<a href=\"{}\">{}</a>", link, text::key(&key[start..=at])));
            start = at + 1;
        }
    }
    html!("<h1 class=\"crumbs\">{}<b>{}</b></h1>", links.into_iter().collect::<Html>(), text::key(&key[start..]))
}

/// Renders the prefix search form.
pub(super) fn prefix_search(page: &'static str, prefix: &[u8], other_fields: Option<Html>) -> Html {
    html!(
        "<form class=\"search\" role=\"search\" action=\"{}\"><input type=\"search\" name=\"prefix\" value=\"{}\" \
         placeholder=\"key prefix\" aria-label=\"Key prefix\" autocomplete=\"off\" \
         spellcheck=\"false\" data-search>{}<button \
         name=\"escaped\" value=\"1\">Show</button></form>",
        page,
        text::key(prefix),
        other_fields
    )
}

pub(super) fn hidden_field(name: &str, value: &str) -> Html {
    html!("<input type=\"hidden\" name=\"{}\" value=\"{}\">", name, value)
}

pub(super) fn button(link: Link, title: &str) -> Html {
    html!("<a class=\"button\" href=\"{}\">{}</a>", link, title)
}

pub(super) fn card(title: &str, content: Html) -> Html {
    html!("<section class=\"card\"><header><h2>{}</h2></header>{}</section>", title, content)
}

/// Renders the content of a card that has no data.
pub(super) fn empty(message: &str) -> Html {
    html!("<p class=\"empty\">{}</p>", message)
}

pub(super) fn table(header_cells: Html, rows: Html) -> Html {
    html!("<div class=\"scroll\"><table><thead><tr>{}</tr></thead><tbody>{}</tbody></table></div>", header_cells, rows)
}

/// Shows how much of a quota is used.
pub(super) fn meter(used: f64, quota: f64) -> Html {
    let share = format!("{:.0}", if quota > 0.0 { used / quota * 100.0 } else { 100.0 });
    html!("<meter min=\"0\" max=\"100\" low=\"80\" high=\"90\" optimum=\"0\" value=\"{}\">{} %</meter>", share, share)
}

/// Renders the reasons why a page's data is incomplete.
pub(super) fn remarks(lines: impl IntoIterator<Item = impl AsRef<str>>) -> Html {
    lines.into_iter().map(|line| html!("<p class=\"note warn\">{}</p>", line.as_ref())).collect()
}

/// Renders a numeric table cell.
pub(super) fn number(number: impl Display) -> Html {
    html!("<td class=\"number\">{}</td>", text::grouped(number))
}

/// Returns a message for the top of a page. `kind` is `good`, `warn`, `bad` or empty.
pub(super) fn note(kind: &'static str, title: &str, explanation: &str) -> Html {
    html!("<section class=\"note {}\" role=\"status\"><h2>{}</h2><p>{}</p></section>", kind, title, explanation)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn breadcrumbs_link_each_parent_prefix() {
        let breadcrumbs = breadcrumbs(b"/a/<b>/c").into_string();
        let expected =
            "<a href=\"keys?prefix=/a/\">/a/</a><a href=\"keys?prefix=/a/%3Cb%3E/\">&lt;b&gt;/</a><b>c</b></h1>";
        assert!(breadcrumbs.ends_with(expected), "{breadcrumbs}");
        assert!(super::breadcrumbs(b"/a/").into_string().ends_with("</span> <b>/a/</b></h1>"));
    }
}
