//! Data-driven tests: the transcripts in `testdata/` are golden files of the members' decisions.
//!
//! An unindented line is a command, and the indented lines after it are the decisions that follow. `#` begins a
//! comment. `make fix` regenerates the decisions. Each module here understands the commands of some transcripts, and
//! passes them to the code that decides:
//!
//! - [`elections`] drives `policy`
//! - [`changes`] drives `change`, `rules`, `strict` and `removal`
//! - [`transfers`] drives `transfer`
//! - [`preferences`] drives `preference`
//! - [`snapshots`] drives `snapshot_schedule`
//! - [`losses`] drives `acknowledged` and `heartbeat_state`
//! - [`restarts`] drives `vote_gate`

mod changes;
mod elections;
mod losses;
mod preferences;
mod restarts;
mod snapshots;
mod transfers;

use std::path::Path;
use std::time::Duration;

use crate::native::election::preference::Priorities;

/// A model of one aspect of a cluster. Time advances and messages arrive only through transcript commands.
trait Scenario {
    /// Executes a transcript command, and returns the resulting decisions as output lines.
    fn execute(&mut self, command: &[&str]) -> Vec<String>;
}

#[test]
fn decisions_match_golden_transcripts() {
    let scenarios: [(&str, Box<dyn Scenario>); 11] = [
        ("first_election", Box::new(elections::Elections::default())),
        ("dead_leader", Box::new(elections::Elections::default())),
        ("paused_leader", Box::new(elections::Elections::default())),
        ("resignation", Box::new(elections::Elections::default())),
        ("learner", Box::new(changes::Changes::new())),
        ("removed_member", Box::new(changes::Changes::new())),
        ("failed_handover", Box::new(transfers::Transfers::default())),
        ("priority", Box::new(preferences::Preferences::new())),
        ("snapshots", Box::new(snapshots::Snapshots::new())),
        ("lost_data", Box::new(losses::Losses::default())),
        ("restart", Box::new(restarts::Restarts::new())),
    ];
    let dir = Path::new("testdata");
    assert_eq!(std::fs::read_dir(dir).unwrap().count(), scenarios.len(), "a transcript isn't in this list");
    for (name, mut scenario) in scenarios {
        let file = dir.join(format!("{name}.txt"));
        let transcript = std::fs::read_to_string(&file).unwrap();
        let now = replay(&transcript, &mut *scenario);
        if std::env::var_os("QUORATE_WRITE_TRANSCRIPTS").is_some() {
            std::fs::write(&file, now).unwrap();
        } else {
            assert!(now == transcript, "{name}.txt is outdated. `make fix` writes this:\n{now}");
        }
    }
}

/// Runs a transcript's commands, and returns it with regenerated output.
fn replay(transcript: &str, scenario: &mut dyn Scenario) -> String {
    let mut lines = Vec::new();
    for line in transcript.lines().filter(|line| !line.starts_with(' ')) {
        lines.push(line.to_owned());
        if !line.is_empty() && !line.starts_with('#') {
            let command: Vec<&str> = line.split(' ').collect();
            lines.extend(scenario.execute(&command).iter().map(|decision| format!("  {decision}")));
        }
    }
    lines.join("\n") + "\n"
}

fn number(word: &str) -> u64 {
    word.parse().unwrap()
}

/// Reads the priorities of the members 1, 2 and so on.
fn priorities(words: &[&str]) -> Priorities {
    (1..).zip(words.iter().map(|word| word.parse::<u32>().unwrap())).collect()
}

fn duration(word: &str) -> Duration {
    match word.strip_suffix("ms") {
        Some(ms) => Duration::from_millis(number(ms)),
        None => Duration::from_secs(number(word.trim_end_matches('s'))),
    }
}

/// Formats a decision with the time that has passed since the last command.
fn timed(passed: Duration, decision: &str) -> String {
    if passed.is_zero() { format!("at once: {decision}") } else { format!("after {passed:?}: {decision}") }
}
