//! The Load page: current requests by key, user, address, prefix and method, and the user limits.

use quorate_client::Error;
use quorate_client::output::top;
use quorate_proto::insight::{Load, Order, TopResponse, TopRow};
use quorate_proto::policy::{GetResponse, UserLimit};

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

    pub(crate) fn render(&self, measured: &Result<TopResponse, Error>, policy: &Result<GetResponse, String>) -> Html {
        let Filter { prefix, user } = &self.filter;
        let flags = [("prefix", &prefix[..]), ("by-user", user.as_bytes()), ("sort", self.sort.as_bytes())];
        let content = match measured {
            Ok(response) => html!(
                "{}{}{}{}",
                remarks(top::warnings(response)),
                self.measurement(response),
                with_flags("etcdctl top", &flags).as_deref().map(command),
                card("User limits, per member", self.limits(policy))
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

    fn measurement(&self, response: &TopResponse) -> Html {
        let tab = |(name, order): (&str, Order)| {
            let current = (order == self.order).then(|| html!(" aria-current=\"true\""));
            html!("<a href=\"{}\"{}>{}</a>", self.filter.link("load").with("sort", name), current, name)
        };
        let of_user = |row: &TopRow| Some(self.user_link(&String::from_utf8_lossy(&row.name)));
        let of_prefix = |row: &TopRow| Some(self.link(Filter { prefix: row.name.clone(), ..self.filter.clone() }));
        let ms = response.duration_ms;
        let rows = [
            html!("<tr><td><b>Total</b></td>{}</tr>", cells(response.total, ms)),
            group("Keys", &response.keys, ms, |row| Some(Link::to("key").with("key", &row.name))),
            group("Users", &response.users, ms, of_user),
            group("Addresses", &response.addresses, ms, |_| None),
            group("Prefixes", &response.prefixes, ms, of_prefix),
            group("Methods", &response.methods, ms, |_| None),
            group("Connections", &response.connections, ms, |_| None),
        ];
        html!(
            "<section class=\"card\"><header><h2>Sorted by</h2><div class=\"tabs\">{}</div></header>{}</section>",
            ORDERS.into_iter().map(tab).collect::<Html>(),
            table(header("Name and busiest client"), rows.into_iter().collect())
        )
    }

    fn limits(&self, policy: &Result<GetResponse, String>) -> Html {
        let limits = match policy {
            Ok(policy) => &policy.user_limits,
            Err(cause) => return empty(&format!("Not available: {cause}.")),
        };
        if limits.is_empty() {
            let example = command("etcdctl limit set USER --writes-per-second=100");
            return html!("<p>No limit applies. To set one:</p>{}", example).wrap_in_div("body");
        }
        let cell = |max: u32| html!("<td>{}</td>", if max == 0 { "no limit".to_owned() } else { text::grouped(max) });
        let row = |limit: &UserLimit| {
            html!(
                "<tr><td class=\"name\"><a href=\"{}\">{}</a></td>{}{}{}</tr>",
                self.user_link(&limit.user),
                text::short_key(limit.user.as_bytes()),
                cell(limit.reads_per_second),
                cell(limit.writes_per_second),
                cell(limit.max_expensive_ranges)
            )
        };
        let header = html!("<th>User</th><th>Reads/s</th><th>Writes/s</th><th>Concurrent expensive ranges</th>");
        table(header, limits.iter().map(row).collect())
    }

    fn user_link(&self, user: &str) -> Link {
        self.link(Filter { user: user.to_owned(), ..self.filter.clone() })
    }

    fn link(&self, filter: Filter) -> Link {
        filter.link("load").with("sort", self.sort)
    }
}

fn group(title: &str, rows: &[TopRow], duration_ms: u32, link: impl Fn(&TopRow) -> Option<Link>) -> Html {
    let row = |row: &TopRow| {
        let name = match link(row).filter(|_| !matches!(*row.name, [] | [0])) {
            Some(link) => html!("<a class=\"key\" href=\"{}\" data-row>{}</a>", link, text::short_key(&row.name)),
            None => html!("<span class=\"key\">{}</span>", top::name(row)),
        };
        html!(
            "<tr><td class=\"name\">{} <span class=\"client muted\">{}</span></td>{}</tr>",
            name,
            row.client.as_ref().map(top::client),
            cells(row.load, duration_ms)
        )
    };
    let header = (!rows.is_empty()).then(|| html!("<tr class=\"group\">{}</tr>", header(title)));
    header.into_iter().chain(rows.iter().map(row)).collect()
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
        let row =
            TopRow { name: user.clone().into(), load: Some(Load { requests: 500, ..Default::default() }), client };
        let response = TopResponse { duration_ms: 2000, users: vec![row], ..Default::default() };
        let user_limits = vec![UserLimit { user, writes_per_second: 70, ..Default::default() }];
        let view = LoadView::parse(&Fields::parse(b"prefix=/a/&sort=bytes"));
        let page = view.render(&Ok(response), &Ok(GetResponse { user_limits, ..Default::default() })).into_string();
        for text in [
            "load?prefix=/a/&amp;caller=%3Ci%3E%1B&amp;sort=bytes",
            "load?prefix=/a/&amp;caller=&amp;sort=latency",
            "&lt;i&gt;\\u{1b} 10.0.0.7:1",
            ">250<",
            "<td>no limit</td><td>70</td>",
            "etcdctl top --prefix=/a/ --sort=bytes",
        ] {
            assert!(page.contains(text), "{text}: {page}");
        }
        assert!(!page.contains("<i>") && !page.contains('\x1b'), "{page}");
    }
}
