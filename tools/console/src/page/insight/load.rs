//! The Load page: current requests by key, user, address, prefix and method, and the user limits.

use quorate_client::Error;
use quorate_client::output::top;
use quorate_policy::{DEFAULT_USER, Kind, Maximum, Rule};
use quorate_proto::insight::{Load, Order, TopResponse, TopRow};

use super::Filter;
use crate::command::with_flags;
use crate::html::{Html, html};
use crate::link::{Fields, Link};
use crate::page::components::{button, card, command, empty, hidden_field, note, remarks, table};
use crate::text;

/// The values of `etcdctl top --sort`, the default first.
const ORDERS: [(&str, Order); 5] = [
    ("requests", Order::Requests),
    ("bytes", Order::Bytes),
    ("latency", Order::Latency),
    ("watchers", Order::Watchers),
    ("renewals", Order::LeaseRenewals),
];

pub(crate) struct LoadView {
    pub filter: Filter,
    pub order: Order,
    sort: &'static str,
}

impl LoadView {
    pub(crate) fn parse(fields: &Fields) -> Self {
        let (sort, order) = ORDERS.into_iter().find(|(name, _)| *name == fields.text("sort")).unwrap_or(ORDERS[0]);
        Self { filter: Filter::parse(fields), order, sort }
    }

    pub(crate) fn render(&self, measured: &Result<TopResponse, Error>, policy: &Result<Vec<Rule>, String>) -> Html {
        let Filter { prefix, user } = &self.filter;
        let flags = [("prefix", &prefix[..]), ("by-user", user.as_bytes()), ("sort", self.sort.as_bytes())];
        let content = match measured {
            Ok(response) => html!(
                "{}{}{}{}{}",
                self.headline(response),
                remarks(top::warnings(response)),
                self.measurement(response),
                with_flags("etcdctl top", &flags).as_deref().map(command),
                card("User limits", self.limits(policy))
            ),
            Err(error) => html!(
                "{}{}",
                note("warn", "The load can't be measured", &text::cause(error)),
                button(Link::to("watch").with("prefix", prefix), "Watch which keys are written").wrap_in_div("row")
            ),
        };
        html!(
            "<div class=\"head\"><div><h1>Load</h1><p class=\"muted\">Who sends requests now, to any member. Select \
             text in the table to pause it.</p></div></div>{}{}",
            self.filter.form("load", hidden_field("sort", self.sort)),
            content
        )
    }

    /// Returns a row's percentage of the figure that the page is sorted by.
    fn share(&self, row: &TopRow, response: &TopResponse) -> f64 {
        let figure = |load: Load| match self.order {
            Order::Requests => load.requests,
            Order::Bytes => load.received_bytes + load.sent_bytes,
            Order::Latency => load.latency_us,
            Order::Watchers => load.watchers,
            Order::LeaseRenewals => load.lease_renewals,
        };
        let [part, total] = [row.load, response.total].map(|load| load.map_or(0, figure));
        part as f64 * 100.0 / total.max(part).max(1) as f64
    }

    /// Names the busiest user, or its address if it is anonymous.
    fn headline(&self, response: &TopResponse) -> Option<Html> {
        let is_named = |row: &&TopRow| !row.name.is_empty() && self.share(row, response) > 0.0;
        let busiest = response.users.first().filter(is_named).or(response.addresses.first().filter(is_named))?;
        let percent = |row| format!("{:.0}%", self.share(row, response));
        let prefix = response.prefixes.first().filter(is_named).map(|row| {
            html!("<p>The busiest prefix is <span class=\"key\">{}</span>, with {}.</p>", top::name(row), percent(row))
        });
        Some(html!(
            "<section class=\"note\"><h2><span class=\"key\">{}</span> has {} of the {}</h2>{}</section>",
            text::short_key(&busiest.name),
            percent(busiest),
            self.sort,
            prefix
        ))
    }

    fn group(
        &self,
        title: &str,
        rows: &[TopRow],
        response: &TopResponse,
        link: impl Fn(&TopRow) -> Option<Link>,
    ) -> Html {
        let row = |row: &TopRow| {
            let name = match link(row).filter(|_| !matches!(*row.name, [] | [0])) {
                Some(link) => html!("<a class=\"key\" href=\"{}\" data-row>{}</a>", link, text::short_key(&row.name)),
                None => html!("<span class=\"key\">{}</span>", top::name(row)),
            };
            let mut client = row.client.clone().unwrap_or_default();
            for part in [&mut client.user, &mut client.certificate, &mut client.address] {
                if *part == row.name {
                    part.clear();
                }
            }
            html!(
                "<tr><td class=\"name\">{} <span class=\"client muted\">{}</span><svg class=\"bar\" \
                 aria-hidden=\"true\"><rect class=\"s0\" width=\"{}\" height=\"100%\"/></svg></td>{}</tr>",
                name,
                top::client(&client),
                format!("{:.1}%", self.share(row, response)),
                cells(row.load, response.duration_ms)
            )
        };
        let header = (!rows.is_empty()).then(|| html!("<tr class=\"group\">{}</tr>", header(title)));
        header.into_iter().chain(rows.iter().map(row)).collect()
    }

    fn measurement(&self, response: &TopResponse) -> Html {
        let tab = |(name, order): (&str, Order)| {
            let current = (order == self.order).then(|| html!(" aria-current=\"true\""));
            html!("<a href=\"{}\"{}>{}</a>", self.filter.link("load").with("sort", name), current, name)
        };
        let of_user = |row: &TopRow| Some(self.user_link(&String::from_utf8_lossy(&row.name)));
        let of_prefix = |row: &TopRow| Some(self.link(Filter { prefix: row.name.clone(), ..self.filter.clone() }));
        let rows = [
            html!("<tr><td><b>Total</b></td>{}</tr>", cells(response.total, response.duration_ms)),
            self.group("Keys", &response.keys, response, |row| Some(Link::to("key").with("key", &row.name))),
            self.group("Users", &response.users, response, of_user),
            self.group("Addresses", &response.addresses, response, |_| None),
            self.group("Prefixes", &response.prefixes, response, of_prefix),
            self.group("Methods", &response.methods, response, |_| None),
            self.group("Connections", &response.connections, response, |_| None),
        ];
        html!(
            "<section class=\"card\"><header><h2>Sorted by</h2><div class=\"tabs\">{}</div></header>{}</section>",
            ORDERS.into_iter().map(tab).collect::<Html>(),
            table(header("Name and busiest client"), rows.into_iter().collect())
        )
    }

    fn limits(&self, policy: &Result<Vec<Rule>, String>) -> Html {
        let limits: Vec<_> = match policy {
            Ok(policy) => policy.iter().filter(|rule| rule.kind() == Kind::Limit).collect(),
            Err(cause) => return empty(&format!("Not available: {cause}.")),
        };
        if limits.is_empty() {
            let example = command("etcdctl limit set USER --writes-per-second=100");
            return html!("<p>No limit applies. To set one:</p>{}", example).wrap_in_div("body");
        }
        let default = limits.iter().find(|limit| limit.subject == DEFAULT_USER);
        let row = |limit: &&Rule| {
            let cell = |maximum: Maximum| {
                let unset =
                    if default.and_then(|rule| maximum.value_in(rule)).is_some() { "default" } else { "no limit" };
                html!("<td>{}</td>", maximum.value_in(limit).map_or(unset.to_owned(), text::grouped))
            };
            html!(
                "<tr><td class=\"name\"><a href=\"{}\">{}</a></td>{}</tr>",
                self.user_link(&String::from_utf8_lossy(&limit.subject)),
                if limit.subject == DEFAULT_USER { "(default)".to_owned() } else { text::short_key(&limit.subject) },
                Maximum::all(Kind::Limit).map(cell).collect::<Html>()
            )
        };
        let header = html!(
            "<th>User</th><th>Reads/s</th><th>Writes/s</th><th>Expensive ranges</th><th>Watchers</th><th>Leases</th>\
             <th>Connections</th>"
        );
        table(header, limits.iter().map(row).collect())
    }

    fn user_link(&self, user: &str) -> Link {
        self.link(Filter { user: user.to_owned(), ..self.filter.clone() })
    }

    fn link(&self, filter: Filter) -> Link {
        filter.link("load").with("sort", self.sort)
    }
}

fn header(title: &str) -> Html {
    let columns = top::COLUMNS.iter().map(|column| html!("<th class=\"number\">{}</th>", column));
    html!("<th>{}</th>{}", title, columns.collect::<Html>())
}

fn cells(load: Option<Load>, duration_ms: u32) -> Html {
    let cells = top::cells(&load.unwrap_or_default(), duration_ms);
    cells.iter().map(|cell| html!("<td class=\"number\">{}</td>", cell)).collect()
}

#[cfg(test)]
mod tests {
    use quorate_proto::insight::Client;

    use super::*;

    #[test]
    fn links_keep_filter_and_order_and_names_stay_text() {
        let user = "<i>\x1b".to_owned();
        let client = Some(Client { user: user.clone(), address: "10.0.0.7:1".to_owned(), ..Default::default() });
        let row = TopRow {
            name: user.clone().into(),
            load: Some(Load { requests: 500, sent_bytes: 3, ..Default::default() }),
            client,
        };
        let total = Some(Load { sent_bytes: 4, ..Default::default() });
        let response = TopResponse { duration_ms: 2000, total, users: vec![row], ..Default::default() };
        let maxima = [("writes-per-second".to_owned(), 70)].into();
        let limit = Rule { kind: Kind::Limit.into(), subject: user.into(), maxima, ..Default::default() };
        let view = LoadView::parse(&Fields::parse(b"prefix=/a/&sort=bytes"));
        let page = view.render(&Ok(response), &Ok(vec![limit])).into_string();
        for text in [
            "load?prefix=/a/&amp;caller=%3Ci%3E%1B&amp;sort=bytes",
            "load?prefix=/a/&amp;caller=&amp;sort=latency",
            "&lt;i&gt;\\u{1b}</span> has 75% of the bytes",
            ">10.0.0.7:1<",
            "width=\"75.0%\"",
            ">250<",
            "<td>no limit</td><td>70</td>",
            "etcdctl top --prefix=/a/ --sort=bytes",
        ] {
            assert!(page.contains(text), "{text}: {page}");
        }
        assert!(!page.contains("<i>") && !page.contains('\x1b'), "{page}");
    }
}
