//! The Overview's card that shows where each member's memory goes, and who waits for it.

use quorate_client::go::format_size;

use crate::html::{Html, html};
use crate::page::components::{card, meter};
use crate::read::members::ClusterState;
use crate::read::metrics::Metrics;

const SHOWN_PARTS: usize = 4;

pub(crate) fn memory(state: &ClusterState) -> Option<Html> {
    let rows: Html =
        state.reachable().filter_map(|(member, probe)| row(&state.name(member.id), &probe.metrics)).collect();
    (!rows.as_str().is_empty()).then(|| {
        let table = html!(
            "<div class=\"scroll\"><table><thead><tr><th>Name</th><th>Used or reserved</th><th>Largest parts</th>\
             <th>Waiting requests</th></tr></thead><tbody>{}</tbody></table></div>",
            rows
        );
        card("Memory budget", table)
    })
}

fn row(name: &str, metrics: &Metrics) -> Option<Html> {
    let (budget, used) = (metrics.budget_bytes?, metrics.bytes_by_part.iter().map(|(_, bytes)| bytes).sum::<f64>());
    let part = |(part, bytes): &(String, f64)| format!("{} {}", part.replace('_', " "), format_size(*bytes as u64));
    let parts: Vec<_> = metrics.bytes_by_part.iter().take(SHOWN_PARTS).map(part).collect();
    let waiting: Vec<_> =
        metrics.waiting_by_client.iter().map(|(client, count)| format!("{count} from {client}")).collect();
    Some(html!(
        "<tr><td class=\"nowrap\"><b>{}</b></td><td class=\"nowrap\">{} of {} {}</td><td>{}</td><td>{}</td></tr>",
        name,
        format_size(used as u64),
        format_size(budget as u64),
        meter(used, budget),
        parts.join(", "),
        if waiting.is_empty() { "none".to_owned() } else { waiting.join(", ") }
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn row_names_largest_parts_and_waiting_clients() {
        let text = "quorate_memory_budget_bytes 100000000\n\
                    quorate_memory_used_bytes{part=\"index\"} 10000000\n\
                    quorate_memory_used_bytes{part=\"requests\"} 0\n\
                    quorate_memory_used_bytes{part=\"block_cache\"} 30000000\n\
                    quorate_memory_waiting_by_client{client=\"<i>\"} 7\n";
        let page = row("a", &Metrics::parse(text)).unwrap().into_string();
        for expected in ["40 MB of 100 MB", ">block cache 30 MB, index 10 MB<", "7 from &lt;i&gt;"] {
            assert!(page.contains(expected), "{page}");
        }
        assert!(row("etcd", &Metrics::default()).is_none());
    }
}
