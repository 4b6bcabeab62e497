//! HTML components shared by several pages.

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
    let mut links = vec![html!("<a href=\"keys\">all keys</a> <span class=\"muted\">›</span> ")];
    let mut start = 0;
    for (at, _) in key.iter().enumerate().filter(|(_, byte)| **byte == b'/') {
        // Leading slashes belong to the first segment.
        if key[..at].iter().any(|byte| *byte != b'/') && at + 1 < key.len() {
            let link = Link::to("keys").with("prefix", &key[..=at]);
            links.push(html!("<a href=\"{}\">{}</a>", link, text::key(&key[start..=at])));
            start = at + 1;
        }
    }
    html!("<h1 class=\"crumbs\">{}<b>{}</b></h1>", links.into_iter().collect::<Html>(), text::key(&key[start..]))
}

/// Renders a numeric table cell.
pub(super) fn number(number: i64) -> Html {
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
