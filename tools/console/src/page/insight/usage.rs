//! The Usage page: live and history bytes by prefix, and the prefix quotas.

use quorate_client::Error;
use quorate_client::go::format_size;
use quorate_client::usage::{Report, kubernetes_resource, omitted};
use quorate_policy::{Kind, Maximum, Rule};
use quorate_proto::insight::UsageNode;
use quorate_usage::Usage;

use crate::command::for_key;
use crate::html::{Html, html};
use crate::link::Link;
use crate::page::components::{
    breadcrumbs_in, button, card, command, empty, meter, note, number, prefix_search, remarks, table,
};
use crate::text;

pub(crate) fn usage(report: &Report, policy: &Result<Vec<Rule>, String>, may_manage: bool) -> Html {
    let Report { revision, root, .. } = report;
    let header = html!(
        "<th>Prefix</th><th class=\"wide\">Share</th><th class=\"number\"><span class=\"dot s0\"></span>Live</th><th \
         class=\"number\"><span class=\"dot s1\"></span>History</th><th class=\"number\">Keys</th>"
    );
    let rows = html!("{}{}", row(report, html!("<b>Total</b>"), root.into()), children(report, root));
    let title = format!("Bytes of keys and values at revision {}", text::grouped(revision));
    let content = html!(
        "{}{}{}{}{}",
        report.dominant().map(|node| finding(report, node, may_manage)),
        remarks(report.caveats()),
        card(&title, table(header, rows)),
        for_key("du", &root.prefix).as_deref().map(command),
        card("Prefix quotas", quotas(policy, &root.prefix))
    );
    with_search(&root.prefix, content)
}

/// Asks before the console reads all values of a large database.
pub(crate) fn scan_warning(prefix: &[u8]) -> Html {
    let explanation = "The server is etcd, which doesn't report sizes. The console can read every \
                       value with this prefix instead. In a large database, that slows down other clients.";
    let scan = button(Link::to("usage").with("prefix", prefix).with("scan", "1"), "Read all values");
    with_search(prefix, html!("{}{}", note("warn", "This needs a full scan", explanation), scan.wrap_in_div("row")))
}

pub(crate) fn unavailable(prefix: &[u8], error: &Error) -> Html {
    with_search(prefix, note("warn", "The usage of this prefix can't be shown", &text::cause(error)))
}

fn with_search(prefix: &[u8], content: Html) -> Html {
    html!(
        "<div class=\"head\"><div>{}<p class=\"muted\">What fills the database. History is the overwritten and deleted \
         versions since the last compaction.</p></div>{}</div>{}{}",
        if prefix.is_empty() { html!("<h1>Usage</h1>") } else { breadcrumbs_in("usage", prefix) },
        button(Link::to("keys").with("prefix", prefix), "Show the keys"),
        prefix_search("usage", prefix, None),
        content
    )
}

/// Names the node that has most of the bytes, which may be several levels down.
fn finding(report: &Report, node: &UsageNode, may_manage: bool) -> Html {
    let [bytes, total] = [node, &report.root].map(|node| format_size(Usage::from(node).total_bytes()));
    let is_history = node.history_bytes > node.live_bytes;
    let advice = if is_history {
        "Most of that is history, which a compaction discards."
    } else {
        "Most of that is live data, which a compaction keeps."
    };
    html!(
        "<section class=\"note\"><h2>{} uses {} of {}, with {}</h2>{}<div class=\"row\">{}{}</div></section>",
        name(node),
        bytes,
        total,
        text::counted(node.keys, "key"),
        report.has_history.then(|| html!("<p>{}</p>", advice)),
        button(Link::to("load").with("prefix", &node.prefix).with("sort", "bytes"), "Who uses it now?"),
        (is_history && may_manage).then(|| button(Link::to("act").with("do", "compact"), "Compact…"))
    )
}

/// Renders a row for each child. `/` is replaced by its own children, as on the Keys page.
fn children(report: &Report, parent: &UsageNode) -> Html {
    let child = |node: &UsageNode| {
        if node.prefix == "/" && !node.is_key { children(report, node) } else { row(report, name(node), node.into()) }
    };
    let more = html!("<span class=\"muted\">{} more</span>", text::grouped(parent.omitted_children));
    let rest = (parent.omitted_children > 0).then(|| row(report, more, omitted(parent)));
    parent.children.iter().map(child).chain(rest).collect()
}

fn name(node: &UsageNode) -> Html {
    let (page, field) = if node.is_key { ("key", "key") } else { ("usage", "prefix") };
    let badge = |resource: String| html!(" <span class=\"badge accent\">Kubernetes {}</span>", resource);
    html!(
        "<a class=\"key\" href=\"{}\" data-row>{}</a>{}",
        Link::to(page).with(field, &node.prefix),
        text::short_key(&node.prefix),
        kubernetes_resource(&node.prefix).map(badge)
    )
}

/// The bar is an SVG image, because the CSP forbids inline styles.
fn row(report: &Report, name: Html, usage: Usage) -> Html {
    let all = Usage::from(&report.root).total_bytes().max(1);
    let share = |bytes: u64| format!("{:.1}%", bytes as f64 * 100.0 / all as f64);
    let total = share(usage.total_bytes());
    html!(
        "<tr><td class=\"name\">{}<svg class=\"bar\" aria-hidden=\"true\"><rect class=\"s1\" width=\"{}\" \
         height=\"100%\"/><rect class=\"s0\" width=\"{}\" height=\"100%\"/></svg></td><td class=\"narrow muted wide\">\
         {}</td><td class=\"number\">{}</td><td class=\"number\">{}</td>{}</tr>",
        name,
        total,
        share(usage.live_bytes),
        total,
        format_size(usage.live_bytes),
        if report.has_history { format_size(usage.history_bytes) } else { "unknown".to_owned() },
        number(usage.keys)
    )
}

/// Lists the quotas that apply to some key with the prefix.
fn quotas(policy: &Result<Vec<Rule>, String>, prefix: &[u8]) -> Html {
    let rows: Html = match policy {
        Ok(policy) => policy.iter().filter_map(|rule| quota(rule, prefix)).collect(),
        Err(cause) => return empty(&format!("Not available: {cause}.")),
    };
    if rows.as_str().is_empty() {
        let example = command("etcdctl quota set PREFIX --max-bytes=100MB");
        return html!("<p>No quota applies to these keys. To set one:</p>{}", example).wrap_in_div("body");
    }
    table(html!("<th>Prefix</th><th>Live</th><th>History</th><th>With overhead</th><th>Keys</th>"), rows)
}

fn quota(rule: &Rule, prefix: &[u8]) -> Option<Html> {
    if rule.kind() != Kind::Quota || !(rule.subject.starts_with(prefix) || prefix.starts_with(&rule.subject)) {
        return None;
    }
    let cell = |maximum: Maximum| {
        let format: fn(u64) -> String = if maximum == Maximum::Keys { text::grouped } else { format_size };
        let used = maximum.usage_in(rule);
        let max = used
            .zip(maximum.value_in(rule))
            .map(|(used, max)| html!(" of {} {}", format(max), meter(used as f64, max as f64)));
        html!("<td class=\"nowrap\">{}{}</td>", used.map_or("unknown".to_owned(), format), max)
    };
    Some(html!(
        "<tr><td class=\"name\"><a class=\"key\" href=\"{}\">{}</a></td>{}</tr>",
        Link::to("usage").with("prefix", &rule.subject),
        if rule.subject.is_empty() { "(all keys)".to_owned() } else { text::short_key(&rule.subject) },
        [Maximum::Bytes, Maximum::HistoryBytes, Maximum::DbBytes, Maximum::Keys]
            .into_iter()
            .map(cell)
            .collect::<Html>()
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(prefix: &'static str, live_bytes: u64, history_bytes: u64) -> UsageNode {
        UsageNode { prefix: prefix.into(), keys: 8, live_bytes, history_bytes, ..Default::default() }
    }

    #[test]
    fn largest_prefix_is_named_and_bars_are_shares_of_total() {
        let children = vec![node("/<b>\n/", 100, 700), node("/registry/minions/", 150, 0)];
        let slash = UsageNode { children, omitted_children: 3, ..node("/", 300, 700) };
        let root = UsageNode { children: vec![slash], ..node("", 300, 700) };
        let report = Report { revision: 9, root, is_partial: false, has_history: true };
        let page = usage(&report, &Ok(Vec::new()), false).into_string();
        for text in [
            "href=\"usage?prefix=/%3Cb%3E%0A/\" data-row>/&lt;b&gt;\\n/</a> uses 800 B of",
            "Most of that is history",
            "class=\"s1\" width=\"80.0%\"",
            "class=\"s0\" width=\"10.0%\"",
            "Kubernetes nodes",
            "3 more",
            ">50 B<",
        ] {
            assert!(page.contains(text), "{text}: {page}");
        }
        assert!(!page.contains("Compact…"));
    }

    #[test]
    fn quota_is_shown_above_and_below_its_prefix() {
        let keys = |count| [(Maximum::Keys.name().to_owned(), count)].into();
        let status = Rule { subject: "/a/".into(), maxima: keys(10), usage: keys(9), ..Rule::default() };
        for prefix in ["", "/a/b/"] {
            let row = quota(&status, prefix.as_bytes()).unwrap().into_string();
            assert!(row.contains("9 of 10 <meter") && row.contains("value=\"90\""), "{row}");
        }
        assert_eq!(quota(&status, b"/b/"), None);
    }
}
