//! The layout shared by all pages: navigation, connection details and keyboard help.

use crate::command::ConnectionFlags;
use crate::html::{Html, html};

/// Navigation entries: URL, title, and the shortcut key that follows `g`.
const PAGES: [(&str, &str, &str); 9] = [
    ("overview", "Overview", "o"),
    ("keys", "Keys", "k"),
    ("usage", "Usage", "u"),
    ("load", "Load", "t"),
    ("audit", "Audit", "d"),
    ("watch", "Watch", "w"),
    ("leases", "Leases", "l"),
    ("locks", "Locks", "c"),
    ("access", "Access", "a"),
];

/// Connection details for the sidebar.
#[derive(Clone, Debug, Default)]
pub(crate) struct Connection {
    /// The name of the cluster, or its endpoints.
    pub name: String,
    pub user: Option<String>,
    /// Why the console is read-only, if it is.
    pub read_only: Option<String>,
    pub flags: ConnectionFlags,
}

/// A page's content, without the layout.
pub(crate) struct Page {
    pub title: String,
    /// The navigation entry to highlight.
    pub section: &'static str,
    /// Whether the browser subscribes to live updates.
    pub is_live: bool,
    pub main: Html,
}

/// Returns the whole document. `theme` is empty for the system's setting.
pub(crate) fn layout(page: &Page, connection: &Connection, theme: &str) -> Html {
    let entry = |(address, title, shortcut): &(&str, &str, &str)| {
        let current = (*address == page.section).then(|| html!(" aria-current=\"page\""));
        html!(
            "<li><a href=\"{}\" data-letter=\"{}\"{}>{}<kbd aria-hidden=\"true\">g {}</kbd></a></li>",
            address,
            shortcut,
            current,
            title,
            shortcut
        )
    };
    let user = connection.user.as_ref().map(|user| html!("<span>user <b>{}</b></span>", user));
    let read_only = connection.read_only.as_ref();
    let read_only = read_only.map(|reason| html!("<span class=\"badge warn\" title=\"{}\">read-only</span>", reason));
    html!(
        r##"<!doctype html>
<html lang="en" data-theme="{}">
<head>
<meta charset="utf-8">
<meta name="viewport" content="width=device-width">
<title>{} · {}</title>
<link rel="icon" href="icon.svg">
<link rel="stylesheet" href="console.css">
<script src="console.js" defer></script>
</head>
<body data-endpoints="{}" data-flags="{}">
<a class="skip" href="#main">Skip to the content</a>
<header class="side">
<a class="brand" href="overview"><img src="icon.svg" alt=""><span>etcd console<b>{}</b></span></a>
<nav aria-label="Pages"><ul>{}</ul></nav>
<div class="connection">{}{}<span>from <b>Quorate</b> {}</span><span class="row">
<button type="button" data-theme-switch>Light or dark</button>
<button type="button" class="wide" data-help>Keyboard</button></span></div>
</header>
<main id="main" tabindex="-1"{}>{}</main>
<p class="note warn" role="alert" id="stale" hidden></p>
<p class="hidden" role="status" id="announcement"></p>
{}</body>
</html>
"##,
        theme,
        page.title,
        connection.name,
        connection.flags.endpoints,
        connection.flags.others,
        connection.name,
        PAGES.iter().map(entry).collect::<Html>(),
        user,
        read_only,
        env!("CARGO_PKG_VERSION"),
        page.is_live.then(|| html!(" data-live")),
        page.main,
        help(),
    )
}

/// Returns a document that redirects to `address`.
pub(crate) fn redirect_page(address: &str) -> Html {
    html!(
        "<!doctype html><html lang=\"en\"><title>etcd console</title><meta http-equiv=\"refresh\" content=\"0;url={}\">\
         <a href=\"{}\">Open the console</a></html>",
        address,
        address
    )
}

/// Renders the dialog of keyboard shortcuts, which `console.js` opens.
fn help() -> Html {
    let rows = [
        ("/", "search"),
        ("j  k", "next and previous row"),
        ("Enter", "open the row"),
        ("u", "up to the parent"),
        ("e", "edit"),
        ("g and a letter", "go to a page"),
        ("?", "this help"),
    ];
    let rows = rows.iter().map(|(key, effect)| html!("<dt><kbd>{}</kbd></dt><dd>{}</dd>", key, effect));
    html!(
        "<dialog id=\"help\" aria-labelledby=\"help-title\"><h2 id=\"help-title\">Keyboard</h2><dl>{}</dl><form \
         method=\"dialog\"><button class=\"primary\">Close</button></form></dialog>",
        rows.collect::<Html>()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn layout_highlights_section_and_escapes_data() {
        let main = html!("<h1>here</h1>");
        let page = Page { title: "<b>".to_owned(), section: "keys", is_live: true, main };
        let user = Some("<i>root</i>".to_owned());
        let flags = ConnectionFlags { endpoints: "--endpoints='a&b'".to_owned(), others: String::new() };
        let connection = Connection { name: "db/<main>".to_owned(), user, read_only: None, flags };
        let page = layout(&page, &connection, "dark").into_string();
        assert!(page.contains("<a href=\"keys\" data-letter=\"k\" aria-current=\"page\">Keys"));
        assert!(page.contains("data-theme=\"dark\"") && page.contains("data-live><h1>here</h1>"));
        assert!(page.contains("<title>&lt;b&gt; · db/&lt;main&gt;</title>") && page.contains("<b>db/&lt;main&gt;</b>"));
        assert!(page.contains("data-endpoints=\"--endpoints=&#39;a&amp;b&#39;\" data-flags=\"\""), "{page}");
        assert!(!page.contains("<b><") && !page.contains("<i>") && !page.contains("read-only"));
    }
}
