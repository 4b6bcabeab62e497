//! The Overview page: cluster health, problems, a takeover, members, charts and leader history.

use jiff::Timestamp;
use quorate_client::go::format_size;
use quorate_proto::etcdserverpb::AlarmType;

use super::chart::{Chart, Series, colour, format_compact};
use super::components::{button, command, meter};
use super::insight::memory::memory;
use super::problems::{Problem, is_outage, problems, quota_bytes};
use super::takeover::takeover;
use crate::html::{Html, html};
use crate::link::Link;
use crate::read::members::{ClusterState, Member, MemberSample, Probe, ProbeError, Sample};
use crate::read::metrics::Metrics;
use crate::text;

const MEGABYTE: f64 = 1e6;

/// Renders the page, with links to maintenance actions if `may_manage`.
pub(crate) fn overview(state: &ClusterState, may_manage: bool) -> Html {
    let problems = problems(state);
    let id = format!("{:x}", state.cluster_id);
    let id = (state.cluster_id != 0).then(|| html!("<p class=\"muted\">Cluster ID <code>{}</code></p>", id));
    html!(
        "<div class=\"head\"><h1>Overview</h1>{}</div>{}{}{}{}{}{}{}{}",
        id,
        tiles(state, &problems, may_manage),
        problems.iter().map(|problem| problem_note(problem, may_manage)).collect::<Html>(),
        state.takeover.as_ref().map(takeover),
        members(state, may_manage),
        charts(state),
        memory(state),
        without_metrics(state),
        leaders(state),
    )
}

fn tiles(state: &ClusterState, problems: &[Problem], may_manage: bool) -> Html {
    let reachable = state.responding().count();
    let has_status = state.reachable().next().is_some();
    let (class, health) = match problems.first() {
        _ if state.members.is_empty() && state.error.is_none() => ("muted", "Connecting…"),
        _ if is_outage(state) => ("bad", "Unavailable"),
        None => ("good", "Healthy"),
        Some(Problem { is_severe: true, .. }) => ("bad", "Unhealthy"),
        Some(_) if problems.len() == 1 && state.reachable().count() < reachable.max(1) => ("muted", "Unknown"),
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
    let (leader, term) = state.leader();
    let since = state.leader_terms.last().map(|leader_term| text::local_time(leader_term.since)).unwrap_or_default();
    let since =
        if state.leader_terms.len() > 1 { format!("since {since}, term {term}") } else { format!("term {term}") };
    let since = has_status.then_some(since);
    let leader = match leader {
        0 if state.is_leaderless => "none".to_owned(),
        0 => "–".to_owned(),
        id => state.name(id),
    };
    let revision = if state.revision() > 0 { text::grouped(state.revision()) } else { "–".to_owned() };
    let writes = write_rates(state).last().map(|(_, rate)| format_compact(*rate)).unwrap_or_else(|| "0".to_owned());
    let health = html!("<span class=\"{}\"><span class=\"dot\"></span>{}</span>", class, health);
    let members = format!("{reachable} of {} reachable", text::counted(state.members.len(), "member"));
    let members = if state.members.is_empty() { "members unknown".to_owned() } else { members };
    let compact = may_manage.then(|| html!(" · <a href=\"{}\">Compact…</a>", Link::to("act").with("do", "compact")));
    let writes = html!("{} writes per second{}<br><a href=\"load\">Who causes the load?</a>", writes, compact);
    [
        tile("Status", health, html!("{}", members)),
        tile("Leader", html!("{}", leader), html!("{}", since)),
        tile("Revision", html!("{}", revision), writes),
        database(state, tile),
    ]
    .into_iter()
    .collect::<Html>()
    .wrap_in_div("tiles")
}

/// Shows the largest database, because it reaches its quota first.
fn database(state: &ClusterState, tile: impl Fn(&str, Html, Html) -> Html) -> Html {
    let Some((_, largest)) = state.reachable().max_by_key(|(_, probe)| probe.status.db_size) else {
        return tile("DB size", html!("–"), html!(""));
    };
    let size = format_size(largest.status.db_size.unsigned_abs());
    let detail = match quota_bytes(largest) {
        Some(quota) => html!("of {} {}", format_size(quota as u64), meter(largest.status.db_size as f64, quota)),
        None => html!("{} in use", format_size(largest.status.db_size_in_use.unsigned_abs())),
    };
    tile("DB size", html!("{}", size), html!("{}<br><a href=\"usage\">What fills it?</a>", detail))
}

fn problem_note(problem: &Problem, may_manage: bool) -> Html {
    let Problem { is_severe, title, explanation, commands, actions, diagnosis } = problem;
    let links = diagnosis.iter().chain(actions.iter().filter(|_| may_manage));
    let actions: Html = links.map(|(link, title)| button(link.clone(), title)).collect();
    html!(
        "<section class=\"note {}\"><h2>{}</h2><p>{}</p>{}{}</section>",
        if *is_severe { "bad" } else { "warn" },
        title,
        explanation,
        commands.iter().map(|line| command(line)).collect::<Html>(),
        (!actions.as_str().is_empty()).then(|| actions.wrap_in_div("row"))
    )
}

/// Returns the revisions per second between consecutive samples.
fn write_rates(state: &ClusterState) -> Vec<(Timestamp, f64)> {
    let pairs = state.samples.iter().zip(state.samples.iter().skip(1));
    let rate = |(before, after): (&Sample, &Sample)| {
        let seconds = after.at.duration_since(before.at).as_secs_f64();
        (after.at, (after.revision - before.revision).max(0) as f64 / seconds.max(0.001))
    };
    pairs.map(rate).collect()
}

fn charts(state: &ClusterState) -> Html {
    let changes: Vec<Timestamp> = state.leader_terms.iter().skip(1).map(|leader_term| leader_term.since).collect();
    let lines = |value: fn(&MemberSample) -> Option<f64>| -> Vec<Series> {
        let line = |member: &Member| {
            let point = |sample: &Sample| Some((sample.at, value(sample.members.get(&member.id)?)?));
            Series { name: state.name(member.id), points: state.samples.iter().filter_map(point).collect() }
        };
        state.members.iter().map(line).collect()
    };
    let writes = vec![Series { name: "cluster".to_owned(), points: write_rates(state) }];
    [
        ("Writes", "per second", 10.0, writes),
        ("Latency", "ms", 2.0, lines(|point| Some(point.latency_ms))),
        ("Lag", "Raft entries", 50.0, lines(|point| Some(point.lag as f64))),
        ("WAL fsync", "ms", 4.0, lines(|point| point.fsync_ms)),
        ("DB size", "MB", 1.0, lines(|point| Some(point.database_bytes / MEGABYTE))),
        ("Memory", "MB", 50.0, lines(|point| point.memory_bytes.map(|bytes| bytes / MEGABYTE))),
    ]
    .into_iter()
    .map(|(title, unit, min_top, lines)| Chart { title, unit, min_top, lines, leader_changes: &changes }.draw())
    .collect::<Html>()
    .wrap_in_div("charts")
}

/// Renders a note about reachable members that serve no metrics.
fn without_metrics(state: &ClusterState) -> Option<Html> {
    let lacking = state.reachable().filter(|(_, probe)| probe.metrics == Metrics::default());
    let names: Vec<String> = lacking.map(|(member, _)| state.name(member.id)).collect();
    (!names.is_empty()).then(|| {
        html!(
            "<p class=\"muted\">Memory and WAL fsync latency are missing for {}: the client URL doesn't serve \
             <code>/metrics</code>.</p>",
            names.join(", ")
        )
    })
}

fn members(state: &ClusterState, may_manage: bool) -> Html {
    let rows = state.members.iter().enumerate().map(|(index, member)| {
        let cells = match &member.probe {
            Ok(probe) => status_cells(state, member, probe, may_manage),
            Err(error) => error_cells(error),
        };
        html!(
            "<tr><td class=\"nowrap\"><span class=\"dot {}\"></span><b>{}</b> <span class=\"muted mono wide\">{}</span>\
             </td>{}</tr>",
            colour(index),
            state.name(member.id),
            format!("{:x}", member.id),
            cells
        )
    });
    let endpoint = |(address, error): &(String, ProbeError)| {
        html!("<tr><td class=\"nowrap mono\">{}</td>{}</tr>", address, error_cells(error))
    };
    let rows = rows.chain(state.endpoints.iter().map(endpoint));
    html!(
        "<section class=\"card\"><header><h2>Members</h2></header><div class=\"scroll\"><table><thead><tr><th>Name</th>\
         <th>Role</th><th>Version</th><th class=\"number\">DB size</th><th class=\"number\">In use</th><th \
         class=\"number\">Lag</th><th class=\"number\">Latency</th><th class=\"number\">Memory</th><th><span \
         class=\"hidden\">Actions</span></th></tr></thead><tbody>{}</tbody></table></div></section>",
        rows.collect::<Html>()
    )
}

fn error_cells(error: &ProbeError) -> Html {
    let (class, label, reason) = match error {
        ProbeError::Unreachable(reason) => ("badge bad", "unreachable", reason.as_str()),
        ProbeError::PermissionDenied => ("badge", "reachable", "no permission to read its status"),
        ProbeError::NotLoggedIn(reason) => ("badge", "reachable", reason.as_str()),
    };
    html!("<td><span class=\"{}\">{}</span></td><td colspan=\"7\">{}</td>", class, label, reason)
}

fn status_cells(state: &ClusterState, member: &Member, probe: &Probe, may_manage: bool) -> Html {
    let status = &probe.status;
    let (role, class) = match state.leader().0 {
        leader if leader == member.id => ("leader", "badge accent"),
        _ if member.is_learner => ("learner", "badge warn"),
        _ => ("follower", "badge"),
    };
    let id = format!("{:x}", member.id);
    let action = |act: &str, title: &str| {
        html!(" <a href=\"{}\">{}</a>", Link::to("act").with("do", act).with("member", &id), title)
    };
    let alarms = state.alarms().into_iter().filter(|alarm| alarm.member_id == member.id);
    let alarms = alarms.map(|alarm| html!(" <span class=\"badge bad\">{}</span>", alarm_label(alarm.alarm())));
    let quota = quota_bytes(probe).map(|quota| html!(" <span class=\"muted\">of {}</span>", format_size(quota as u64)));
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
        text::grouped(state.lag(status)),
        format_compact(probe.latency_ms),
        probe.metrics.memory_bytes.map_or_else(|| "–".to_owned(), |bytes| format_size(bytes as u64)),
        actions
    )
}

fn alarm_label(alarm: AlarmType) -> &'static str {
    match alarm {
        AlarmType::Nospace => "NOSPACE",
        AlarmType::Corrupt => "CORRUPT",
        AlarmType::None => "alarm",
    }
}

fn leaders(state: &ClusterState) -> Html {
    let name = |id: u64| if id == 0 { "No member".to_owned() } else { state.name(id) };
    let rows = state.leader_terms.iter().enumerate().rev().map(|(at, leader_term)| {
        let before = at.checked_sub(1).and_then(|before| state.leader_terms.get(before));
        let before = match before {
            Some(before) => format!("; previous leader: {}", name(before.leader)),
            None => "; first seen when the console started".to_owned(),
        };
        html!(
            "<tr><td class=\"narrow muted\">{}</td><td><b>{}</b> leads in term {}{}</td></tr>",
            text::local_time(leader_term.since),
            name(leader_term.leader),
            leader_term.term,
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
    use quorate_client::output::TakeoverStatus;
    use quorate_proto::etcdserverpb::{ResponseHeader, StatusResponse};
    use quorate_proto::takeover::{self as pb, Comparison, Server, Stage};

    use super::*;
    use crate::read::members::LeaderTerm;

    fn state() -> ClusterState {
        let status = StatusResponse {
            header: Some(ResponseHeader { member_id: 1, revision: 70, ..Default::default() }),
            version: "3.7.3".to_owned(),
            leader: 1,
            db_size: 20_000,
            db_size_quota: 2_000_000,
            errors: vec!["memberID:2 alarm:NOSPACE".to_owned()],
            ..Default::default()
        };
        let probe = |status| Probe {
            address: String::new(),
            status,
            latency_ms: 0.8,
            metrics: Default::default(),
            fsync_ms: None,
        };
        let member = |id, name: &str, probe| Member { id, name: name.to_owned(), is_learner: false, probe };
        let members = vec![
            member(1, "<m1>", Ok(probe(status.clone()))),
            member(2, "m2", Ok(probe(status))),
            member(3, "m3", Err(ProbeError::Unreachable("refused".to_owned()))),
        ];
        let at = |second| Timestamp::from_second(second).unwrap();
        let sample = |second, revision| Sample { at: at(second), revision, members: Default::default() };
        let leader_term = |second, leader| LeaderTerm { since: at(second), leader, term: 2 };
        ClusterState {
            members,
            samples: [sample(0, 10), sample(2, 70)].into(),
            leader_terms: vec![leader_term(0, 2), leader_term(1, 1)],
            ..ClusterState::default()
        }
    }

    #[test]
    fn overview_shows_members_problems_and_leaders() {
        let page = overview(&state(), true).into_string();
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
        assert!(!overview(&state(), false).into_string().contains("href=\"act"));
    }

    #[test]
    fn overview_shows_takeover_instead_of_version_skew() {
        let mut state = state();
        state.members[0].probe.as_mut().unwrap().status.version = "3.5.16".to_owned();
        let page = overview(&state, true).into_string();
        assert!(page.contains("different versions") && !page.contains("Takeover"), "{page}");
        state.takeover = Some(TakeoverStatus(pb::StatusResponse {
            member_id: 2,
            stage: Stage::Shadow.into(),
            members: vec![pb::Member {
                id: 1,
                name: "<m1>".to_owned(),
                server: Server::Etcd.into(),
                ..Default::default()
            }],
            comparison: Some(Comparison { agreed_revision: 6, differing_revision: 7, differing_member_id: 1 }),
            ..Default::default()
        }));
        let page = overview(&state, true).into_string();
        for text in [">shadow<", "<td>&lt;m1&gt;</td><td>etcd</td>", "have different data", "at revision 7.", "Next:"] {
            assert!(page.contains(text), "{text}: {page}");
        }
        assert!(!page.contains("<m1>") && !page.contains("different versions"), "{page}");
    }

    #[test]
    fn degraded_cluster_looks_different_from_outage() {
        let mut state = state();
        for probe in state.members.iter_mut().flat_map(|member| &mut member.probe) {
            probe.status.errors.clear();
        }
        let page = overview(&state, true).into_string();
        assert!(page.contains("Degraded") && !page.contains("note bad"), "{page}");
        let page = overview(&ClusterState { is_leaderless: true, ..state }, true).into_string();
        assert!(page.contains("Unavailable") && page.contains("note bad\"><h2>No quorum"), "{page}");
    }

    #[test]
    fn denied_status_is_shown_as_missing_permission() {
        let mut state = state();
        for member in &mut state.members {
            let denied = tonic::Status::permission_denied("etcdserver: permission denied");
            member.probe = Err(quorate_client::Error::from(denied).into());
        }
        let page = overview(&state, false).into_string();
        for text in ["You lack the permission", "3 of 3 members reachable", "Unknown"] {
            assert!(page.contains(text), "{text}: {page}");
        }
        assert!(!page.contains("unreachable") && !page.contains("note bad"), "{page}");
    }
}
