//! The backup retention policy (backup rotation): a pure function that decides which backups to keep and which to
//! prune.

use jiff::{SignedDuration, Timestamp};

/// Rules for keeping backups. A backup is kept if either rule keeps it. The newest is always kept, and without rules
/// all are.
#[derive(Clone, Debug, Default, PartialEq, Eq, clap::Args)]
pub struct Retention {
    /// Keep this many of the newest backups
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u64).range(1..))]
    pub keep_last: Option<u64>,

    /// Keep all backups that are younger than this, such as 30d or 1h30m
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    pub keep_for: Option<SignedDuration>,

    /// Name of a series of backups, such as a schedule. The backups of other series are not deleted
    #[arg(long, value_name = "NAME")]
    pub series: Option<String>,
}

/// Parses one or more numbers with units, such as `30d` or `1h30m`.
pub(crate) fn parse_duration(text: &str) -> Result<SignedDuration, String> {
    const UNITS: [(char, i64); 5] = [('s', 1), ('m', 60), ('h', 3600), ('d', 86_400), ('w', 7 * 86_400)];
    let mut terms = text.split_inclusive(char::is_alphabetic);
    let seconds = terms.try_fold(0_i64, |sum, term| {
        let (amount, seconds) = UNITS.iter().find_map(|(unit, seconds)| Some((term.strip_suffix(*unit)?, *seconds)))?;
        sum.checked_add(amount.parse::<i64>().ok().filter(|amount| *amount >= 0)?.checked_mul(seconds)?)
    });
    let seconds = seconds.filter(|_| !text.is_empty());
    seconds
        .map(SignedDuration::from_secs)
        .ok_or_else(|| "use numbers with s, m, h, d or w, such as 30d or 1h30m".into())
}

/// The properties of a backup that retention depends on.
#[derive(Clone, Copy, Debug)]
pub struct Backup {
    pub taken: Timestamp,
    pub revision: i64,
    /// Whether the store has all its parts.
    pub is_complete: bool,
}

impl Retention {
    /// Returns whether these retention rules may delete backups of `series`, a named group such as one backup schedule.
    /// Backups without a series are always subject to the rules.
    pub fn applies_to(&self, series: Option<&str>) -> bool {
        self.series.is_none() || series.is_none() || self.series.as_deref() == series
    }

    /// Returns the indexes of the backups to delete. `newest_first` holds the backups of one cluster, branch and
    /// series.
    ///
    /// A backup is deleted only if a newer, complete backup with at least the same revision is retained. So a cluster
    /// that lost its data but kept its ID can't rotate out the backups of that data.
    ///
    /// A future timestamp indicates clock skew. Such a backup is kept but not counted; otherwise it would displace
    /// backups with more recent data.
    pub fn expired(&self, newest_first: &[Backup], now: Timestamp) -> Vec<usize> {
        let Self { keep_last, keep_for, series: _ } = *self;
        if keep_last.is_none() && keep_for.is_none() {
            return Vec::new();
        }
        let mut expired = Vec::new();
        let (mut kept, mut kept_revision) = (0, None);
        for (index, backup) in newest_first.iter().enumerate().filter(|(_, backup)| backup.taken <= now) {
            let is_young = keep_for.is_some_and(|limit| now.duration_since(backup.taken) < limit);
            let is_superseded = kept_revision >= Some(backup.revision);
            if is_superseded && !is_young && kept >= keep_last.unwrap_or(0) {
                expired.push(index);
            } else if backup.is_complete {
                kept += 1;
                kept_revision = kept_revision.max(Some(backup.revision));
            }
        }
        expired
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retention_keeps_newest_backup_and_any_matching_either_rule() {
        let at = |hour: i64| Timestamp::from_second(hour * 3600).unwrap();
        let all = [at(99), at(90), at(50), at(10)].map(|taken| Backup { taken, revision: 7, is_complete: true });
        let expired = |keep_last, hours: Option<i64>, now| {
            let keep_for = hours.map(SignedDuration::from_hours);
            Retention { keep_last, keep_for, series: None }.expired(&all, at(now))
        };
        assert_eq!(expired(None, None, 1000), [0; 0]);
        assert_eq!(expired(Some(2), None, 100), [2, 3]);
        assert_eq!(expired(None, Some(20), 100), [2, 3]);
        assert_eq!(expired(Some(3), Some(20), 100), [3]);
        assert_eq!(expired(Some(1), Some(60), 100), [3]);
        assert_eq!(expired(None, Some(1), 1000), [1, 2, 3], "the newest stays however old it is");
        assert_eq!(expired(Some(10), None, 1000), [0; 0]);
        assert_eq!(expired(Some(1), None, 95), [2, 3], "a time in the future doesn't replace the newest");
    }

    #[test]
    fn backup_expires_only_if_complete_newer_one_covers_its_revision() {
        let expired = |backups: &[(i64, bool)]| {
            let backup = |&(revision, is_complete)| Backup { taken: Timestamp::UNIX_EPOCH, revision, is_complete };
            let backups: Vec<Backup> = backups.iter().map(backup).collect();
            Retention { keep_last: Some(1), ..Retention::default() }.expired(&backups, Timestamp::MAX)
        };
        assert_eq!(expired(&[(2, true), (1, true), (900, true), (800, true)]), [1, 3]);
        assert_eq!(expired(&[(30, false), (20, true), (10, true), (5, false)]), [2, 3]);
    }

    #[test]
    fn keep_for_parses_durations_with_units() {
        assert_eq!(parse_duration("90s"), Ok(SignedDuration::from_secs(90)));
        assert_eq!(parse_duration("2w"), Ok(SignedDuration::from_hours(14 * 24)));
        assert_eq!(parse_duration("1h30m"), Ok(SignedDuration::from_mins(90)));
        for bad in ["", "1h30", "1hm", "1é", "d", "-1d", "1y", "1.5d", "99999999999999999w"] {
            assert!(parse_duration(bad).is_err(), "{bad}");
        }
    }
}
