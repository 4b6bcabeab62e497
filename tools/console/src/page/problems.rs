//! Finds what is wrong with a cluster, and says how to correct it.

use quorate_client::go::format_size;
use quorate_proto::etcdserverpb::AlarmType;

use crate::link::Link;
use crate::read::members::{Answer, Member, Picture, alarm_in};
use crate::text;

/// Share of the quota from which on the database is reported.
const FULL: f64 = 0.8;
/// Unused space that makes a defragmentation worthwhile: more than this, and more than half of the database.
const UNUSED_BYTES: i64 = 256 << 20;
/// Number of log entries from which on a member counts as slow.
const BEHIND: u64 = 5_000;
/// Time of a sync from which on a disk counts as slow, in milliseconds. etcd's documentation recommends less than 10
/// ms.
const SLOW_SYNC_MS: f64 = 25.0;
/// What members of Quorate report while their disk is full.
const FULL_DISK: &str = "no space left on the disk";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Problem {
    /// Whether the cluster, or a part of it, doesn't work.
    pub is_severe: bool,
    pub title: String,
    pub explanation: String,
    /// The command that corrects it, and the pages that do so.
    pub command: Option<String>,
    pub actions: Vec<(Link, &'static str)>,
}

impl Problem {
    fn new(is_severe: bool, title: impl Into<String>, explanation: impl Into<String>) -> Self {
        Self { is_severe, title: title.into(), explanation: explanation.into(), command: None, actions: Vec::new() }
    }

    fn command(self, command: impl Into<String>) -> Self {
        Self { command: Some(command.into()), ..self }
    }

    fn action(mut self, link: Link, title: &'static str) -> Self {
        self.actions.push((link, title));
        self
    }
}

/// Returns the problems of a cluster, the severe ones first.
pub(super) fn problems(picture: &Picture) -> Vec<Problem> {
    let mut found = Vec::new();
    if let Some(error) = &picture.error {
        let has_answers = picture.answers().next().is_some();
        let title = if has_answers { "This console's endpoints don't answer" } else { "The cluster doesn't answer" };
        found.push(Problem::new(true, title, error));
    }
    found.extend(silent_members(picture));
    found.extend(picture.alarms().iter().map(|alarm| of_alarm(picture, alarm.member_id, alarm.alarm())));
    for (member, answer) in picture.answers() {
        found.extend(of_member(picture, member, answer));
    }
    found.extend(versions(picture));
    found.sort_by_key(|problem| !problem.is_severe);
    found
}

fn silent_members(picture: &Picture) -> Vec<Problem> {
    let voters = picture.members.iter().filter(|member| !member.is_learner).count();
    let answering = picture.answers().filter(|(member, _)| !member.is_learner).count();
    let mut found = Vec::new();
    if picture.answers().next().is_some() && picture.leader().0 == 0 {
        let explanation = format!(
            "{answering} of {} reached, and the cluster needs {}. Until there is a leader, nothing can be written. \
             Start the missing members.",
            text::counted(voters, "voting member"),
            voters / 2 + 1
        );
        found.push(Problem::new(true, "There is no leader", explanation));
    }
    for member in &picture.members {
        if let Err(reason) = &member.answer {
            let title = format!("{} can't be reached from here", picture.name(member.id));
            let explanation =
                format!("The reason: {reason}. Check that it runs, and that this machine may connect to it.");
            found.push(
                Problem::new(!member.is_learner, title, explanation).command("etcdctl endpoint health --cluster"),
            );
        }
    }
    found
}

fn of_alarm(picture: &Picture, member: u64, kind: AlarmType) -> Problem {
    let name = picture.name(member);
    match kind {
        AlarmType::Nospace => {
            let explanation = "Its database has reached the quota. Delete keys that aren't needed, compact the history, \
                               defragment the members, and then disarm the alarm.";
            Problem::new(true, format!("{name} has no space: the cluster refuses writes"), explanation)
                .command("etcdctl alarm disarm")
                .action(Link::to("act").with("do", "compact"), "Compact…")
                .action(Link::to("act").with("do", "disarm"), "Disarm…")
        }
        AlarmType::Corrupt if member == 0 => {
            let explanation = "The cluster refuses calls about keys. Compare the hashes of the members, keep the data \
                               that is right, and then disarm the alarm.";
            Problem::new(true, "The members have different data, and no majority agrees", explanation)
                .command("etcdctl endpoint hashkv --cluster")
                .action(Link::to("act").with("do", "disarm"), "Disarm…")
        }
        AlarmType::Corrupt => {
            let explanation = "The cluster refuses calls about keys. Remove the member, move its data directory away, \
                               and add it again. Then disarm the alarm.";
            Problem::new(true, format!("The data of {name} differs from that of the others"), explanation)
                .command(format!("etcdctl member remove {member:x}"))
                .action(Link::to("act").with("do", "disarm"), "Disarm…")
        }
        AlarmType::None => {
            Problem::new(true, format!("{name} has raised an alarm"), "This version doesn't know its kind.")
        }
    }
}

fn of_member(picture: &Picture, member: &Member, answer: &Answer) -> Vec<Problem> {
    let (name, status) = (picture.name(member.id), &answer.status);
    let mut found = Vec::new();
    let quota = quota_bytes(answer).unwrap_or_default();
    let share = status.db_size as f64 / quota.max(1.0);
    if quota > 0.0 && share >= FULL && picture.alarms().is_empty() {
        let revision = picture.revision();
        let explanation = "At the quota, the cluster refuses writes. Compact the history, and then defragment the \
                           members to free the space.";
        found.push(
            Problem::new(
                false,
                format!("The database of {name} has reached {:.0} % of its quota", share * 100.0),
                explanation,
            )
            .command(format!("etcdctl compaction {revision}"))
            .action(Link::to("act").with("do", "compact"), "Compact…"),
        );
    }
    let unused = status.db_size - status.db_size_in_use;
    if status.db_size_in_use > 0 && unused > UNUSED_BYTES && unused > status.db_size / 2 {
        let size = format_size(unused.unsigned_abs());
        let explanation = "They stay on the disk until the member is defragmented. It answers nothing meanwhile.";
        found.push(
            Problem::new(false, format!("{size} of the database of {name} are unused"), explanation)
                .command(format!("etcdctl --endpoints={} defrag", answer.address))
                .action(
                    Link::to("act").with("do", "defragment").with("member", format!("{:x}", member.id)),
                    "Defragment…",
                ),
        );
    }
    let behind = picture.behind(status);
    if behind > BEHIND {
        let explanation = "It needs more time for changes than the others, or has just started. Compare its disk and \
                           its network with theirs.";
        found.push(Problem::new(false, format!("{name} is {} log entries behind", text::grouped(behind)), explanation));
    }
    if let Some(sync_ms) = answer.sync_ms.filter(|sync_ms| *sync_ms > SLOW_SYNC_MS) {
        let explanation = "Each write waits for that. Give the member a faster disk, or one that it needn't share.";
        found.push(Problem::new(false, format!("The disk of {name} takes {sync_ms:.0} ms for a sync"), explanation));
    }
    // These two have explanations of their own.
    let is_other = |error: &&String| !error.starts_with("etcdserver: no leader") && alarm_in(error).is_none();
    found.extend(status.errors.iter().filter(is_other).map(|error| {
        if error.contains(FULL_DISK) {
            let explanation = "It accepts no writes until there is space. Delete other files, or enlarge the disk.";
            Problem::new(true, format!("The disk of {name} is full"), explanation)
        } else {
            Problem::new(false, format!("{name} reports a problem"), error)
        }
    }));
    found
}

fn versions(picture: &Picture) -> Option<Problem> {
    let mut versions: Vec<&str> = picture.answers().map(|(_, answer)| answer.status.version.as_str()).collect();
    versions.sort_unstable();
    versions.dedup();
    let explanation =
        "That is fine during an upgrade. Finish it, because the cluster has the features of the oldest version.";
    (versions.len() > 1).then(|| {
        Problem::new(false, format!("The members have different versions: {}", versions.join(", ")), explanation)
    })
}

/// Returns the quota from the status, or from the metrics of etcd 3.5.
pub(super) fn quota_bytes(answer: &Answer) -> Option<f64> {
    let told = answer.status.db_size_quota;
    if told > 0 { Some(told as f64) } else { answer.gauges.quota_bytes.filter(|quota| *quota > 0.0) }
}

#[cfg(test)]
mod tests {
    use quorate_proto::etcdserverpb::StatusResponse;

    use super::*;

    fn member(id: u64, status: StatusResponse) -> Member {
        let answer = Answer {
            address: "a:1".to_owned(),
            status: StatusResponse { leader: 1, version: "3.7.3".to_owned(), ..status },
            took_ms: 1.0,
            gauges: Default::default(),
            sync_ms: None,
        };
        Member { id, name: format!("m{id}"), is_learner: false, answer: Ok(answer) }
    }

    fn titles(picture: &Picture) -> Vec<String> {
        problems(picture).into_iter().map(|problem| problem.title).collect()
    }

    #[test]
    fn a_healthy_cluster_has_no_problems() {
        let members = vec![member(1, StatusResponse::default()), member(2, StatusResponse::default())];
        assert_eq!(titles(&Picture { members, ..Picture::default() }), [""; 0]);
    }

    #[test]
    fn each_problem_is_named_and_the_severe_ones_come_first() {
        let full = StatusResponse { db_size: 900, db_size_quota: 1000, raft_index: 9000, ..Default::default() };
        let mut gone = member(3, StatusResponse::default());
        gone.answer = Err("connection refused".to_owned());
        let picture = |status| Picture { members: vec![member(1, status), gone.clone()], ..Picture::default() };
        let wanted = [
            "m3 can't be reached from here",
            "The database of m1 has reached 90 % of its quota",
            "m1 is 9,000 log entries behind",
        ];
        assert_eq!(titles(&picture(full.clone())), wanted);
        let errors = vec!["memberID:1 alarm:NOSPACE ".to_owned(), format!("memberID:1 {FULL_DISK}")];
        let found = problems(&picture(StatusResponse { errors, ..full }));
        assert_eq!(found[1].title, "m1 has no space: the cluster refuses writes");
        assert_eq!(found[1].command.as_deref(), Some("etcdctl alarm disarm"));
        let actions: Vec<&str> = found[1].actions.iter().map(|(_, title)| *title).collect();
        assert_eq!(actions, ["Compact…", "Disarm…"], "the alarm returns if nothing was removed");
        assert_eq!((found[2].title.as_str(), found.len()), ("The disk of m1 is full", 4));
        for (error, command) in [
            ("alarm:CORRUPT", "etcdctl endpoint hashkv --cluster"),
            ("memberID:1 alarm:CORRUPT", "etcdctl member remove 1"),
        ] {
            let errors = vec![error.to_owned()];
            let found = problems(&picture(StatusResponse { errors, ..Default::default() }));
            assert!(found.iter().any(|problem| problem.command.as_deref() == Some(command)), "{found:?}");
        }
    }

    #[test]
    fn members_may_answer_although_the_endpoints_do_not() {
        let error = Some("refused".to_owned());
        let members = vec![member(1, StatusResponse::default())];
        assert_eq!(
            titles(&Picture { members, error: error.clone(), ..Picture::default() })[0],
            "This console's endpoints don't answer"
        );
        assert_eq!(titles(&Picture { error, ..Picture::default() }), ["The cluster doesn't answer"]);
    }
}
