//! Pieces that several pages use.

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

/// Returns the title of a page about a key or a prefix. Each directory is a link.
pub(super) fn crumbs(key: &[u8]) -> Html {
    let mut links = vec![html!("<a href=\"keys\">all keys</a> <span class=\"muted\">›</span> ")];
    let mut begin = 0;
    for (at, _) in key.iter().enumerate().filter(|(_, byte)| **byte == b'/') {
        // A slash at the beginning belongs to the first name.
        if key[..at].iter().any(|byte| *byte != b'/') && at + 1 < key.len() {
            let link = Link::to("keys").with("prefix", &key[..=at]);
            links.push(html!("<a href=\"{}\">{}</a>", link, text::shown(&key[begin..=at])));
            begin = at + 1;
        }
    }
    html!("<h1 class=\"crumbs\">{}<b>{}</b></h1>", links.into_iter().collect::<Html>(), text::shown(&key[begin..]))
}

/// Returns a cell of a table with a number.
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
    fn each_directory_of_a_key_is_a_link() {
        let crumbs = crumbs(b"/a/<b>/c").into_string();
        let wanted =
            "<a href=\"keys?prefix=/a/\">/a/</a><a href=\"keys?prefix=/a/%3Cb%3E/\">&lt;b&gt;/</a><b>c</b></h1>";
        assert!(crumbs.ends_with(wanted), "{crumbs}");
        assert!(super::crumbs(b"/a/").into_string().ends_with("</span> <b>/a/</b></h1>"));
    }
}
