//! The Overview page: cluster health, problems, members, charts and leader history.

use jiff::Timestamp;
use quorate_client::go::format_size;
use quorate_proto::etcdserverpb::AlarmType;

use super::chart::{Chart, Line, colour, short};
use super::parts::command;
use super::problems::{Problem, problems, quota_bytes};
use crate::html::{Html, html};
use crate::link::Link;
use crate::read::gauges::Gauges;
use crate::read::members::{Answer, Member, Picture, Point, Sample};
use crate::text;

const MEGABYTE: f64 = 1e6;

/// Renders the page, with links to maintenance actions if `may_manage`.
pub(crate) fn overview(picture: &Picture, may_manage: bool) -> Html {
    let problems = problems(picture);
    html!(
        "<div class=\"head\"><h1>Overview</h1></div>{}{}{}{}{}{}",
        tiles(picture, &problems, may_manage),
        problems.iter().map(|problem| show(problem, may_manage)).collect::<Html>(),
        members(picture, may_manage),
        charts(picture),
        without_metrics(picture),
        leaders(picture),
    )
}

fn tiles(picture: &Picture, problems: &[Problem], may_manage: bool) -> Html {
    let answering = picture.answers().count();
    let (class, state) = match problems.first() {
        _ if picture.members.is_empty() && picture.error.is_none() => ("muted", "Connecting…"),
        None => ("good", "Healthy"),
        Some(Problem { is_severe: true, .. }) => ("bad", "Unhealthy"),
        Some(_) => ("warn", "Degraded"),
    };
    let tile = |name: &str, figure: Html, detail: Html| {
        html!(
            "<section class=\"card tile\"><span class=\"muted\">{}</span><span class=\"figure\">{}</span><span \
             class=\"muted\">{}</span></section>",
            name,
            figure,
            detail
        )
    };
    let (leader, term) = picture.leader();
    let since = picture.reigns.last().map(|reign| text::clock(reign.since)).unwrap_or_default();
    let since = if picture.reigns.len() > 1 { format!("since {since}, term {term}") } else { format!("term {term}") };
    let leader = if leader == 0 { "none".to_owned() } else { picture.name(leader) };
    let writes = rates(picture).last().map(|(_, rate)| short(*rate)).unwrap_or_else(|| "0".to_owned());
    let state = html!("<span class=\"{}\"><span class=\"dot\"></span>{}</span>", class, state);
    let members = format!("{answering} of {} reachable", text::counted(picture.members.len(), "member"));
    let compact = may_manage.then(|| html!(" · <a href=\"{}\">Compact…</a>", Link::to("act").with("do", "compact")));
    [
        tile("Status", state, html!("{}", members)),
        tile("Leader", html!("{}", leader), html!("{}", since)),
        tile(
            "Revision",
            html!("{}", text::grouped(picture.revision())),
            html!("{} writes per second{}", writes, compact),
        ),
        database(picture, tile),
    ]
    .into_iter()
    .collect::<Html>()
    .in_class("tiles")
}

/// Shows the largest database, because it reaches its quota first.
fn database(picture: &Picture, tile: impl Fn(&str, Html, Html) -> Html) -> Html {
    let Some((_, largest)) = picture.answers().max_by_key(|(_, answer)| answer.status.db_size) else {
        return tile("DB size", html!("–"), html!(""));
    };
    let size = format_size(largest.status.db_size.unsigned_abs());
    let detail = match quota_bytes(largest) {
        Some(quota) => {
            let share = format!("{:.0}", largest.status.db_size as f64 / quota * 100.0);
            html!(
                "of {} <meter min=\"0\" max=\"100\" low=\"80\" high=\"90\" optimum=\"0\" value=\"{}\">{} %</meter>",
                format_size(quota as u64),
                share,
                share
            )
        }
        None => html!("{} in use", format_size(largest.status.db_size_in_use.unsigned_abs())),
    };
    tile("DB size", html!("{}", size), detail)
}

fn show(problem: &Problem, may_manage: bool) -> Html {
    let Problem { is_severe, title, explanation, command: line, actions } = problem;
    let actions = actions.iter().filter(|_| may_manage);
    let actions = actions.map(|(link, title)| html!("<a class=\"button\" href=\"{}\">{}</a>", link, title));
    html!(
        "<section class=\"note {}\"><h2>{}</h2><p>{}</p><div class=\"row\">{}{}</div></section>",
        if *is_severe { "bad" } else { "warn" },
        title,
        explanation,
        line.as_deref().map(command),
        actions.collect::<Html>()
    )
}

/// Returns the revisions per second between consecutive samples.
fn rates(picture: &Picture) -> Vec<(Timestamp, f64)> {
    let pairs = picture.samples.iter().zip(picture.samples.iter().skip(1));
    let rate = |(before, after): (&Sample, &Sample)| {
        let seconds = after.at.duration_since(before.at).as_secs_f64();
        (after.at, (after.revision - before.revision).max(0) as f64 / seconds.max(0.001))
    };
    pairs.map(rate).collect()
}

fn charts(picture: &Picture) -> Html {
    let changes: Vec<Timestamp> = picture.reigns.iter().skip(1).map(|reign| reign.since).collect();
    let lines = |value: fn(&Point) -> Option<f64>| -> Vec<Line> {
        let line = |member: &Member| {
            let point = |sample: &Sample| Some((sample.at, value(sample.members.get(&member.id)?)?));
            Line { name: picture.name(member.id), points: picture.samples.iter().filter_map(point).collect() }
        };
        picture.members.iter().map(line).collect()
    };
    let writes = vec![Line { name: "cluster".to_owned(), points: rates(picture) }];
    [
        ("Writes", "per second", 10.0, writes),
        ("Latency", "ms", 2.0, lines(|point| Some(point.took_ms))),
        ("Lag", "Raft entries", 50.0, lines(|point| Some(point.behind as f64))),
        ("WAL fsync", "ms", 4.0, lines(|point| point.sync_ms)),
        ("DB size", "MB", 1.0, lines(|point| Some(point.database_bytes / MEGABYTE))),
        ("Memory", "MB", 50.0, lines(|point| point.memory_bytes.map(|bytes| bytes / MEGABYTE))),
    ]
    .into_iter()
    .map(|(title, unit, least, lines)| Chart { title, unit, least, lines, changes: &changes }.draw())
    .collect::<Html>()
    .in_class("charts")
}

/// Renders a note about reachable members that serve no metrics.
fn without_metrics(picture: &Picture) -> Option<Html> {
    let lacking = picture.answers().filter(|(_, answer)| answer.gauges == Gauges::default());
    let names: Vec<String> = lacking.map(|(member, _)| picture.name(member.id)).collect();
    (!names.is_empty()).then(|| {
        html!(
            "<p class=\"muted\">Memory and WAL fsync latency are missing for {}: the client URL doesn't serve \
             <code>/metrics</code>.</p>",
            names.join(", ")
        )
    })
}

fn members(picture: &Picture, may_manage: bool) -> Html {
    let rows = picture.members.iter().enumerate().map(|(place, member)| {
        let cells = match &member.answer {
            Ok(answer) => answered(picture, member, answer, may_manage),
            Err(reason) => html!("<td><span class=\"badge bad\">unreachable</span></td><td colspan=\"7\">{}</td>", reason),
        };
        html!(
            "<tr><td class=\"nowrap\"><span class=\"dot {}\"></span><b>{}</b> <span class=\"muted mono wide\">{}</span>\
             </td>{}</tr>",
            colour(place),
            picture.name(member.id),
            format!("{:x}", member.id),
            cells
        )
    });
    html!(
        "<section class=\"card\"><header><h2>Members</h2></header><div class=\"scroll\"><table><thead><tr><th>Name</th>\
         <th>Role</th><th>Version</th><th class=\"number\">DB size</th><th class=\"number\">In use</th><th \
         class=\"number\">Lag</th><th class=\"number\">Latency</th><th class=\"number\">Memory</th><th><span \
         class=\"hidden\">Actions</span></th></tr></thead><tbody>{}</tbody></table></div></section>",
        rows.collect::<Html>()
    )
}

fn answered(picture: &Picture, member: &Member, answer: &Answer, may_manage: bool) -> Html {
    let status = &answer.status;
    let (role, class) = match picture.leader().0 {
        leader if leader == member.id => ("leader", "badge accent"),
        _ if member.is_learner => ("learner", "badge warn"),
        _ => ("follower", "badge"),
    };
    let id = format!("{:x}", member.id);
    let action = |act: &str, title: &str| {
        html!(" <a href=\"{}\">{}</a>", Link::to("act").with("do", act).with("member", &id), title)
    };
    let alarms = picture.alarms().into_iter().filter(|alarm| alarm.member_id == member.id);
    let alarms = alarms.map(|alarm| html!(" <span class=\"badge bad\">{}</span>", name_of(alarm.alarm())));
    let quota =
        quota_bytes(answer).map(|quota| html!(" <span class=\"muted\">of {}</span>", format_size(quota as u64)));
    let lead = (role == "follower").then(|| action("lead", "Make leader…"));
    let actions = may_manage.then(|| html!("{}{}", lead, action("defragment", "Defragment…")));
    html!(
        "<td><span class=\"{}\">{}</span>{}</td><td>{}</td><td class=\"number\">{}{}</td><td class=\"number\">{}\
         </td><td class=\"number\">{}</td><td class=\"number\">{} ms</td><td class=\"number\">{}</td><td \
         class=\"number\">{}</td>",
        class,
        role,
        alarms.collect::<Html>(),
        status.version,
        format_size(status.db_size.unsigned_abs()),
        quota,
        format_size(status.db_size_in_use.unsigned_abs()),
        text::grouped(picture.behind(status)),
        short(answer.took_ms),
        answer.gauges.memory_bytes.map_or_else(|| "–".to_owned(), |bytes| format_size(bytes as u64)),
        actions
    )
}

fn name_of(alarm: AlarmType) -> &'static str {
    match alarm {
        AlarmType::Nospace => "NOSPACE",
        AlarmType::Corrupt => "CORRUPT",
        AlarmType::None => "alarm",
    }
}

fn leaders(picture: &Picture) -> Html {
    let name = |id: u64| if id == 0 { "No member".to_owned() } else { picture.name(id) };
    let rows = picture.reigns.iter().enumerate().rev().map(|(at, reign)| {
        let before = at.checked_sub(1).and_then(|before| picture.reigns.get(before));
        let before = match before {
            Some(before) => format!("; previous leader: {}", name(before.leader)),
            None => "; first seen when the console started".to_owned(),
        };
        html!(
            "<tr><td class=\"narrow muted\">{}</td><td><b>{}</b> leads in term {}{}</td></tr>",
            text::clock(reign.since),
            name(reign.leader),
            reign.term,
            before
        )
    });
    html!(
        "<section class=\"card\"><header><h2>Leader history</h2></header><div class=\"scroll\"><table><tbody>{}</tbody>\
         </table></div></section>",
        rows.collect::<Html>()
    )
}

#[cfg(test)]
mod tests {
    use quorate_proto::etcdserverpb::{ResponseHeader, StatusResponse};

    use super::*;
    use crate::read::members::Reign;

    fn picture() -> Picture {
        let status = StatusResponse {
            header: Some(ResponseHeader { member_id: 1, revision: 70, ..Default::default() }),
            version: "3.7.3".to_owned(),
            leader: 1,
            db_size: 20_000,
            db_size_quota: 2_000_000,
            errors: vec!["memberID:2 alarm:NOSPACE".to_owned()],
            ..Default::default()
        };
        let answer =
            |status| Answer { address: String::new(), status, took_ms: 0.8, gauges: Default::default(), sync_ms: None };
        let member = |id, name: &str, answer| Member { id, name: name.to_owned(), is_learner: false, answer };
        let members = vec![
            member(1, "<m1>", Ok(answer(status.clone()))),
            member(2, "m2", Ok(answer(status))),
            member(3, "m3", Err("refused".to_owned())),
        ];
        let at = |second| Timestamp::from_second(second).unwrap();
        let sample = |second, revision| Sample { at: at(second), revision, members: Default::default() };
        let reign = |second, leader| Reign { since: at(second), leader, term: 2 };
        Picture {
            members,
            samples: [sample(0, 10), sample(2, 70)].into(),
            reigns: vec![reign(0, 2), reign(1, 1)],
            ..Picture::default()
        }
    }

    #[test]
    fn overview_shows_members_problems_and_leaders() {
        let page = overview(&picture(), true).into_string();
        for text in [
            "Unhealthy",
            "m3 is unreachable from this machine",
            "2 of 3 members reachable",
            "30 writes per second",
            "&lt;m1&gt;</b> leads in term 2; previous leader: m2",
            "href=\"act?do=lead&amp;member=2\"",
            "value=\"1\"",
            "20 kB <span class=\"muted\">of 2.0 MB</span>",
            "follower</span> <span class=\"badge bad\">NOSPACE</span>",
            "<h2>Memory</h2>",
            "0.8 ms",
            "href=\"act?do=compact\"",
            "are missing for &lt;m1&gt;, m2:",
        ] {
            assert!(page.contains(text), "{text}: {page}");
        }
        assert!(!page.contains("<m1>"));
        assert!(!overview(&picture(), false).into_string().contains("href=\"act"));
    }
}
