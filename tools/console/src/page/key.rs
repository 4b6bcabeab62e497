//! The page of one key: its value, its history, and the diff against the previous version.

use bytes::Bytes;
use quorate_client::go::format_size;
use quorate_proto::mvccpb::KeyValue;

use super::components::{breadcrumbs, button, command, note};
use crate::command::for_key;
use crate::html::{Html, html};
use crate::link::Link;
use crate::read::versions::{History, HistoryEnd};
use crate::text;
use crate::value::{Content, DiffLine, Format, SHOWN_BYTES, diff, highlight, summary};

/// The data for a key's page.
pub(crate) struct KeyView<'a> {
    pub key: &'a Bytes,
    /// The version to show, with all earlier ones. It is empty if the key doesn't exist.
    pub history: &'a History,
    /// The last version of the key, if it was deleted.
    pub last: Option<&'a KeyValue>,
    /// Whether this is the current version.
    pub is_current: bool,
    /// The name of the value's display format.
    pub format: &'a str,
    /// Whether there are links to change the key.
    pub may_write: bool,
}

pub(crate) fn key(view: &KeyView<'_>) -> Html {
    let Some(kv) = view.history.versions.first() else { return missing(view) };
    let content = Content::detect(&kv.value);
    let format = content.format(view.format);
    let text = content.render(&kv.value, format);
    let changes = view.history.versions.get(1).map(|before| changes(before, kv, &text, format));
    let (warning, revision) = if view.is_current {
        (None, String::new())
    } else {
        let title = format!("This is the version at revision {}", text::grouped(kv.mod_revision));
        (
            Some(note("warn", &title, "The key may have changed since, or been deleted.")),
            format!(" --rev={}", kv.mod_revision),
        )
    };
    html!(
        "<div class=\"head\"><div>{}</div>{}</div>{}{}{}{}{}",
        breadcrumbs(view.key),
        actions(view, kv, &content),
        warning,
        value(view, kv, &content, format, &text),
        changes,
        history(view, format),
        for_key(&format!("get{revision}"), view.key).as_deref().map(command),
    )
}

fn actions(view: &KeyView<'_>, kv: &KeyValue, content: &Content) -> Option<Html> {
    let edit = Link::to("edit").with("key", view.key);
    if !view.may_write {
        return None;
    }
    if !view.is_current {
        let restore = edit.with("revision", kv.mod_revision.to_string());
        let restore =
            html!("<div class=\"row\"><a class=\"button\" href=\"{}\">Restore this version…</a></div>", restore);
        return content.is_editable(&kv.value).then_some(restore);
    }
    let edit =
        content.is_editable(&kv.value).then(|| html!("<a class=\"button\" href=\"{}\" data-edit>Edit</a>", edit));
    let delete = Link::to("act").with("do", "delete").with("key", view.key);
    Some(html!("<div class=\"row\">{}<a class=\"button danger\" href=\"{}\">Delete…</a></div>", edit, delete))
}

/// Renders a version with a tab for each format. `text` is its value in the selected format.
fn value(view: &KeyView<'_>, kv: &KeyValue, content: &Content, format: Format, text: &str) -> Html {
    let at = |link: Link| if view.is_current { link } else { link.with("revision", kv.mod_revision.to_string()) };
    let tab = |other: &Format| {
        let (name, title) = other.names();
        let current = (*other == format).then(|| html!(" aria-current=\"true\""));
        let link = at(Link::to("key").with("key", view.key)).with("form", name);
        html!("<a href=\"{}\"{}>{}</a>", link, current, title)
    };
    let end = text.char_indices().map(|(at, _)| at).find(|at| *at >= SHOWN_BYTES).unwrap_or(text.len());
    let truncated = (end < text.len() || (format == Format::Hex && kv.value.len() > SHOWN_BYTES / 4))
        .then(|| html!("<p class=\"empty\">The value is truncated. Download it to see the rest.</p>"));
    let kind = match content {
        Content::Kubernetes(_) => Some(html!("<span class=\"badge accent\">Kubernetes object</span>")),
        Content::Encrypted => Some(html!("<span class=\"badge warn\">encrypted by Kubernetes' API server</span>")),
        _ => None,
    };
    let download = at(Link::to("value").with("key", view.key));
    html!(
        "<section class=\"card\">{}<header><div class=\"tabs\">{}</div><div class=\"row\">{}<a class=\"button\" \
         href=\"{}\" download>Download</a></div></header><pre tabindex=\"0\">{}</pre>{}</section>",
        metadata(kv),
        content.formats().iter().map(tab).collect::<Html>(),
        kind,
        download,
        highlight(&text[..end], format),
        truncated
    )
}

fn metadata(kv: &KeyValue) -> Html {
    let fact = |name: &str, value: Html| html!("<div><dt>{}</dt><dd>{}</dd></div>", name, value);
    let lease = (kv.lease != 0).then(|| {
        let id = text::lease_id(kv.lease);
        fact("Lease", html!("<a class=\"mono\" href=\"{}\">{}</a>", Link::to("leases").with("id", &id), id))
    });
    html!(
        "<dl class=\"facts\">{}{}{}{}{}</dl>",
        fact("Mod revision", html!("{}", text::grouped(kv.mod_revision))),
        fact("Create revision", html!("{}", text::grouped(kv.create_revision))),
        fact("Version", html!("{}", text::grouped(kv.version))),
        fact("Size", html!("{}", format_size(kv.value.len() as u64))),
        lease
    )
}

/// Renders the diff of two versions. `new` is the formatted value of `after`.
fn changes(before: &KeyValue, after: &KeyValue, new: &str, format: Format) -> Html {
    let old = Content::detect(&before.value).render(&before.value, format);
    let line = |line: &DiffLine<'_>| match line {
        DiffLine::Same(text) => html!("<span>  {}</span>", text),
        DiffLine::Removed(text) => html!("<span class=\"minus\">- {}</span>", text),
        DiffLine::Added(text) => html!("<span class=\"plus\">+ {}</span>", text),
        DiffLine::Gap(count) => html!("<span class=\"gap\">… {}</span>", text::counted(count, "unchanged line")),
    };
    let lines: Html = if old.len().max(new.len()) > SHOWN_BYTES {
        html!("<span class=\"gap\">These versions are too long to be compared here.</span>")
    } else {
        diff(&old, new).iter().map(line).collect()
    };
    html!(
        "<section class=\"card\"><header><h2>Changes from version {} to {}</h2></header><pre class=\"diff\" \
         tabindex=\"0\">{}</pre></section>",
        before.version,
        after.version,
        lines
    )
}

fn history(view: &KeyView<'_>, format: Format) -> Html {
    let link_at = |revision: i64| {
        Link::to("key").with("key", view.key).with("form", format.names().0).with("revision", revision.to_string())
    };
    let row = |kv: &KeyValue| {
        html!(
            "<tr><td class=\"nowrap\"><a href=\"{}\" data-row>revision {}</a></td><td>version {}</td><td \
             class=\"number\">{}</td><td><span class=\"value mono\">{}</span></td></tr>",
            link_at(kv.mod_revision),
            text::grouped(kv.mod_revision),
            kv.version,
            format_size(kv.value.len() as u64),
            summary(&kv.value, 80)
        )
    };
    let end = match view.history.end {
        HistoryEnd::Created => html!("<p class=\"empty\">This is the full history since the key was created.</p>"),
        HistoryEnd::Compacted => html!("<p class=\"empty\">Earlier versions have been compacted.</p>"),
        HistoryEnd::More(revision) => {
            html!("<p class=\"empty\"><a href=\"{}\">Earlier versions</a></p>", link_at(revision))
        }
    };
    html!(
        "<section class=\"card\"><header><h2>History</h2><a href=\"{}\">Who changed it?</a></header>\
         <div class=\"scroll\"><table><tbody>{}</tbody></table></div>{}</section>",
        Link::to("audit").with("prefix", view.key).with("kind", "write"),
        view.history.versions.iter().map(row).collect::<Html>(),
        end
    )
}

fn missing(view: &KeyView<'_>) -> Html {
    let last = view.last.map(|last| {
        let link = Link::to("key").with("key", view.key).with("revision", last.mod_revision.to_string());
        html!(
            "<p>It existed at revision {}, and can be restored. <a href=\"{}\">Show its last value</a></p>",
            text::grouped(last.mod_revision),
            link
        )
    });
    let of_key = |page, title: &str| button(Link::to(page).with("key", view.key), title);
    let (title, next) = match view.history.end {
        HistoryEnd::Compacted => ("This version has been compacted", Some(of_key("key", "Show the current version"))),
        HistoryEnd::Created | HistoryEnd::More(_) => {
            ("This key doesn't exist", view.may_write.then(|| of_key("edit", "Create it")))
        }
    };
    html!(
        "<div class=\"head\"><div>{}</div></div><section class=\"note\"><h2>{}</h2>{}<div class=\"row\">{}{}</div>\
         </section>",
        breadcrumbs(view.key),
        title,
        last,
        next,
        (view.history.end != HistoryEnd::Compacted).then(|| button(Link::deletions(view.key), "Who deleted it?"))
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kv(version: i64, value: &'static str) -> KeyValue {
        let revision = version * 1000;
        KeyValue {
            mod_revision: revision,
            create_revision: 1000,
            version,
            value: value.into(),
            lease: 0x1f,
            ..Default::default()
        }
    }

    fn page(versions: Vec<KeyValue>, last: Option<&KeyValue>, is_current: bool, may_write: bool) -> String {
        let end = if versions.is_empty() { HistoryEnd::Created } else { HistoryEnd::Compacted };
        let history = History { versions, end };
        let view = KeyView { key: &"/a/b".into(), history: &history, last, is_current, format: "", may_write };
        key(&view).into_string()
    }

    #[test]
    fn key_page_escapes_value_and_shows_diff() {
        let page = page(vec![kv(2, "{\"a\":\"<script>\"}"), kv(1, "{\"a\":1}")], None, true, true);
        for text in [
            "<span class=\"q\">&quot;&lt;script&gt;&quot;</span>",
            "Changes from version 1 to 2",
            "<span class=\"minus\">-   &quot;a&quot;: 1</span>",
            "href=\"leases?id=000000000000001f\"",
            "href=\"key?key=/a/b&amp;form=yaml\"",
            "Earlier versions have been compacted.",
            "data-edit",
        ] {
            assert!(page.contains(text), "{text}: {page}");
        }
        assert!(!page.contains("<script>"));
    }

    #[test]
    fn old_and_deleted_versions_offer_only_restore() {
        let old = page(vec![kv(1, "x")], None, false, true);
        assert!(
            old.contains("Restore this version…")
                && !old.contains("Delete…")
                && old.contains("etcdctl get --rev=1000 /a/b")
        );
        let gone = page(Vec::new(), Some(&kv(3, "x")), true, false);
        assert!(
            gone.contains("This key doesn&#39;t exist") && gone.contains("href=\"key?key=/a/b&amp;revision=3000\""),
            "{gone}"
        );
        assert!(!gone.contains("Create it"));
    }
}
