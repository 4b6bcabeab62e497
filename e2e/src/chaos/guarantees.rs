//! Checks what must hold under any fault.

use std::collections::BTreeMap;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;

use super::clients::{Delivery, Progress, Results};
use super::cluster::Cluster;
use crate::Error;
use crate::history::{self, Committed, HistoryStats};

/// Checks that the operations are strictly serializable, and that all watches agree.
pub fn check_history(results: &Results) -> Result<HistoryStats, String> {
    let committed = merge(&results.deliveries)?;
    results.progress.iter().try_for_each(|progress| check_progress(progress, &committed))?;
    history::check(&results.operations, &committed).map_err(|violation| violation.to_string())
}

/// Checks that a progress notification hasn't overtaken an event.
fn check_progress(Progress { target, after, revision }: &Progress, committed: &Committed) -> Result<(), String> {
    let next = committed.events.get(committed.events.partition_point(|event| event.revision <= *after));
    match next.filter(|event| event.revision <= *revision) {
        Some(event) => Err(format!("the watch through {target} got progress to revision {revision} before {event:?}")),
        None => Ok(()),
    }
}

/// Returns the events of all watches, unless one has skipped, repeated or changed an event.
fn merge(deliveries: &[Delivery]) -> Result<Committed, String> {
    let events: BTreeMap<_, _> = deliveries.iter().map(|delivery| (delivery.event.revision, &delivery.event)).collect();
    for Delivery { target, after, event } in deliveries {
        let expected = events.range(after + 1..).next().map(|(_, event)| *event);
        if expected != Some(event) {
            return Err(format!("after revision {after}, the watch through {target} got {event:?}, not {expected:?}"));
        }
    }
    let revision = events.keys().last().copied().unwrap_or(0);
    Ok(Committed { events: events.into_values().cloned().collect(), revision })
}

/// Returns the voters' hashes at a revision if they differ.
pub async fn differing_hashes(cluster: &mut Cluster, revision: i64) -> Result<Option<String>, Error> {
    let line = format!("endpoint hashkv --rev={revision}");
    let output = cluster.retry("hashkv", async |cluster| cluster.etcdctl(&line).await).await?;
    let hashes: Vec<_> = output.lines().map(|line| line.split(", ").nth(1)).collect();
    Ok(hashes.iter().any(|hash| *hash != hashes[0]).then(|| format!("the members' data differs: {output}")))
}

/// Returns the first failed assertion in a member's log.
pub fn panic(log: &str) -> Option<&str> {
    log.lines().find(|line| line.contains(r#""msg":"panicked""#) || line.contains("panicked at"))
}

/// Returns whether the violation is the early expiry of a renewed lease, and the log shows that an etcd leader took
/// seconds to revoke a lease between that renewal and the expiry.
///
/// etcd holds its lessor's lock meanwhile. A renewal checks the expiry before it waits for that lock, so it can succeed
/// although the leader has decided to revoke its lease.
pub fn is_expiry_race_of_etcd(violation: &str, log: &str) -> bool {
    let period = violation.split_once(" early, between ").and_then(|(_, period)| period.split_once(" and "));
    let Some((renewed, expired)) = period else { return false };
    let mut is_leader = false;
    log.lines().take_while(|line| !line.contains(r#""msg":"starting Quorate""#)).any(|line| {
        is_leader = line.contains(" became leader at ") || is_leader && !line.contains(" became follower at ");
        let field = |name: &str| line.split_once(&format!(r#""{name}":""#))?.1.split('"').next();
        let took_seconds = || field("took").is_some_and(|took| took.trim_end_matches('s').parse::<f64>().is_ok());
        let is_in_period = || field("ts").is_some_and(|time| (renewed..=expired).contains(&time));
        is_leader && line.contains(" lease_revoke:") && took_seconds() && is_in_period()
    })
}

/// Returns whether a member has panicked or crashed. etcd's panics, which it also uses for full disks, exit with 2.
pub fn is_crash(status: ExitStatus) -> bool {
    status.code() == Some(101)
        || status.signal().is_some_and(|signal| ![libc::SIGKILL, libc::SIGTERM, libc::SIGINT].contains(&signal))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Event;

    fn delivery(after: i64, revision: i64, key: &str) -> Delivery {
        Delivery { target: "m0".into(), after, event: Event { revision, key: key.into(), value: None } }
    }

    #[test]
    fn watch_may_miss_only_compacted_events() {
        let merged = |other| merge(&[delivery(0, 2, "a"), delivery(2, 5, "b"), other]);
        assert_eq!(merged(delivery(3, 5, "b")).unwrap().events.len(), 2);
        for skipped_repeated_or_changed in [delivery(0, 5, "b"), delivery(5, 5, "b"), delivery(2, 5, "c")] {
            assert!(merged(skipped_repeated_or_changed).is_err());
        }
    }

    #[test]
    fn progress_must_not_overtake_an_event() {
        let committed = merge(&[delivery(0, 2, "a"), delivery(2, 5, "b")]).unwrap();
        let is_valid =
            |(after, revision)| check_progress(&Progress { target: "m0".into(), after, revision }, &committed).is_ok();
        assert_eq!([(2, 4), (5, 9), (2, 5), (0, 4)].map(is_valid), [true, true, false, false]);
    }

    #[test]
    fn crashes_are_found_in_log_and_exit_status() {
        assert!(panic(r#"{"level":"fatal","msg":"panicked","reason":"a member votes once"}"#).is_some());
        let statuses = [101 << 8, libc::SIGSEGV, libc::SIGTERM, 1 << 8].map(ExitStatus::from_raw);
        assert_eq!(statuses.map(is_crash), [true, true, false, false]);
    }

    #[test]
    fn only_slow_revocations_of_etcd_leader_excuse_early_expiry() {
        let (leader, follower) = ("a became leader at term 2", "a became follower at term 3");
        let slow = r#""ts":"10:05","took":"2.2s","request":"header:<ID:1> lease_revoke:<id:2>""#;
        let (fast, quorate) = (slow.replace("2.2s", "120ms"), r#""msg":"starting Quorate""#);
        let logs =
            [[follower, leader, slow], [leader, follower, slow], [leader, leader, &fast], [quorate, leader, slow]];
        let excuses = |end: &str, log: [&str; 3]| is_expiry_race_of_etcd(&format!("lease 1 {end}"), &log.join("\n"));
        let renewed = "expired 9s early, between 10:04 and 10:06";
        assert_eq!(logs.map(|log| excuses(renewed, log)), [true, false, false, false]);
        for other in ["expired 9s early", "expired 9s early, between 10:06 and 10:07"] {
            assert!(!excuses(other, logs[0]), "{other}");
        }
    }
}
