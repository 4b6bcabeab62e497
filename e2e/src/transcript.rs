//! Normalises the output of command lines, so that tests can compare our tools with upstream's. Values that differ
//! between runs are replaced, and everything else must be equal.

use crate::Error;
use crate::client::ctl::{Ctl, Output};
use crate::client::terminal::PromptReply;

/// JSON fields and columns whose numbers differ between runs.
const VARIABLE_FIELDS: [&str; 9] =
    ["cluster_id", "member_id", "leader", "ID", "ClusterID", "MemberID", "Leader", "dbSize", "dbSizeInUse"];
/// A hex or decimal number with at least this many digits is treated as an ID, and is masked before outputs are
/// compared. etcd's IDs are random 63- or 64-bit numbers, so almost all are this long in either base.
const ID_DIGITS: usize = 13;

/// A call in a transcript.
#[derive(Clone, Copy, Debug)]
pub struct Step {
    /// Arguments, separated by spaces. A `_` stands for a space within an argument. Variables can come first, as in a
    /// shell.
    pub line: &'static str,
    pub input: &'static str,
    /// Replies to password prompts. If there are any, the tool runs on a pseudoterminal.
    pub prompts: &'static [PromptReply],
}

/// Returns a step without input.
pub const fn step(line: &'static str) -> Step {
    with_stdin(line, "")
}

/// Returns a step with `input` on stdin.
pub const fn with_stdin(line: &'static str, input: &'static str) -> Step {
    Step { line, input, prompts: &[] }
}

/// Returns steps without input.
pub const fn steps<const N: usize>(lines: [&'static str; N]) -> [Step; N] {
    let mut steps = [step(""); N];
    let mut at = 0;
    while at < N {
        steps[at] = step(lines[at]);
        at += 1;
    }
    steps
}

/// Returns a step that runs on a terminal.
pub const fn with_prompts(line: &'static str, prompts: &'static [PromptReply]) -> Step {
    Step { line, input: "", prompts }
}

/// Runs the steps one after the other and returns the normalised transcript.
pub async fn record(ctl: &Ctl, steps: &[Step]) -> Result<String, Error> {
    let mut session = String::new();
    for step in steps {
        let (mut ctl, mut line) = (ctl.clone(), step.line);
        while let Some((variable, rest)) = line.split_once(' ').filter(|_| line.starts_with("ETCD")) {
            let (name, value) = variable.split_once('=').unwrap_or((variable, ""));
            (ctl, line) = (ctl.variable(name, value), rest);
        }
        let arguments: Vec<String> = line.split(' ').map(|argument| argument.replace('_', " ")).collect();
        let output = match step.prompts {
            [] => ctl.run_with_input(&arguments, step.input).await?,
            prompts => ctl.run_on_terminal(&arguments, prompts).await?,
        };
        let Output { stdout, stderr, code } = output;
        // Our help is worded differently from upstream's, so only its presence is compared.
        let is_help = stdout.lines().any(|line| line.starts_with("Usage:"));
        let stdout = if is_help { "(help)\n".to_owned() } else { normalise(&stdout) };
        let (errors, usage) = match stderr.find("Usage:").filter(|at| *at == 0 || stderr[..*at].ends_with('\n')) {
            Some(at) => (&stderr[..at], "! (usage)\n"),
            None => (stderr.as_str(), ""),
        };
        let errors: String = normalise(errors).lines().map(|line| format!("! {line}\n")).collect();
        session += &format!("$ {}\n{stdout}{errors}{usage}", step.line);
        if code != 0 {
            session += &format!("[exit code {code}]\n");
        }
    }
    Ok(session)
}

/// Removes the line with our own version, which upstream's tools don't print.
fn comparable(step: &str) -> String {
    step.lines().filter(|line| !line.starts_with("Quorate version: ")).collect::<Vec<_>>().join("\n")
}

/// Returns the steps whose output differs, each with the expected and the actual output.
pub fn difference(part: &str, expected: &str, got: &str) -> String {
    let steps = |session: &str| session.split("$ ").map(comparable).collect::<Vec<_>>();
    let mut differences = String::new();
    for (expected, got) in steps(expected).iter().zip(steps(got)).filter(|(expected, got)| *expected != got) {
        differences += &format!("--- {part}, expected:\n$ {expected}--- got:\n$ {got}\n");
    }
    differences
}

/// Replaces ids, addresses, durations and sizes. Removes the client's log lines and the messages of stty: upstream's
/// tools run stty before they prompt for a password, and it fails without a terminal.
pub fn normalise(text: &str) -> String {
    let is_noise = |line: &&str| line.starts_with(r#"{"level":"#) || line.starts_with("stty: ");
    text.lines().filter(|line| !is_noise(line)).map(|line| normalise_line(line) + "\n").collect()
}

fn normalise_line(line: &str) -> String {
    // The width of a table's columns depends on the ids in them.
    if line.starts_with(['┌', '├', '└']) {
        return "─".to_owned();
    }
    if line.starts_with('│') && line.contains("  ") {
        return normalise_line(&line.split_whitespace().collect::<Vec<_>>().join(" "));
    }
    let is_part = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | ':' | '_' | 'µ');
    let mut out = String::new();
    let mut rest = line;
    let mut field = "";
    while let Some(first) = rest.chars().next() {
        let end = if is_part(first) { rest.find(|c| !is_part(c)).unwrap_or(rest.len()) } else { first.len_utf8() };
        let (word, after) = rest.split_at(end);
        // Colons around a word and the full stop of a sentence don't belong to the word: `"ID":7`, `lease 6a:`,
        // `took 2ms.`
        let bare = word.trim_matches(':').trim_end_matches('.');
        match replacement(bare, field) {
            Some(mark) => out += &word.replace(bare, mark),
            None => out += word,
        }
        if matches!(first, ',' | '{' | '}' | ']') {
            field = "";
        } else if is_part(first) && !bare.is_empty() {
            field = bare;
        }
        rest = after;
    }
    out
}

fn replacement(word: &str, field: &str) -> Option<&'static str> {
    let all = |accepts: fn(&char) -> bool| !word.is_empty() && word.chars().all(|c| accepts(&c));
    if word.starts_with("127.0.0.1:") {
        Some("ADDRESS")
    } else if all(char::is_ascii_hexdigit) && word.len() >= ID_DIGITS {
        Some("ID")
    } else if all(char::is_ascii_digit) && VARIABLE_FIELDS.contains(&field) {
        Some("NUMBER")
    } else if is_duration(word) {
        Some("DURATION")
    } else {
        None
    }
}

/// Returns whether the word is a measured duration in Go's format, such as `1.234ms`, `0.5s` or `2m0.5s`, which varies
/// between runs. Returns false for whole seconds, such as a TTL of `60s`, which must match upstream's output.
fn is_duration(word: &str) -> bool {
    let number = |unit: &str| {
        word.strip_suffix(unit).is_some_and(|n| n.starts_with(|c: char| c.is_ascii_digit()) && n.parse::<f64>().is_ok())
    };
    let has_minutes = |word: &str| {
        word.split_once('m').is_some_and(|(minutes, seconds)| {
            minutes.bytes().all(|byte| byte.is_ascii_digit() || byte == b'h')
                && seconds.ends_with('s')
                && seconds.contains('.')
        })
    };
    number("ms") || number("µs") || number("ns") || (number("s") && word.contains('.')) || has_minutes(word)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(given: &str, expected: &str) {
        assert_eq!(normalise(given), format!("{expected}\n"));
    }

    #[test]
    fn normalise_masks_ids_but_keeps_revisions() {
        check(
            r#"{"header":{"cluster_id":1484,"member_id":10276657743932975437,"revision":12,"raft_term":2}}"#,
            r#"{"header":{"cluster_id":NUMBER,"member_id":ID,"revision":12,"raft_term":2}}"#,
        );
        check("lease 694d8bd7fd8a1f0c granted with TTL(60s)", "lease ID granted with TTL(60s)");
        check("\"Lease\" : 7587862094657822412", "\"Lease\" : ID");
        check("c/3277941520864517", "c/ID");
    }

    #[test]
    fn normalise_masks_addresses_and_durations() {
        check(
            "127.0.0.1:4711 is healthy: successfully committed proposal: took = 1.892ms",
            "ADDRESS is healthy: successfully committed proposal: took = DURATION",
        );
        check("http://127.0.0.1:4711, x", "http://ADDRESS, x");
        check("took 9.315795ms. (x)", "took DURATION. (x)");
    }

    #[test]
    fn normalise_keeps_short_hex_words() {
        check("deadbeef feedfacecafe 123456", "deadbeef feedfacecafe 123456");
        check("Error: etcdserver: key not found", "Error: etcdserver: key not found");
    }

    #[test]
    fn normalise_drops_client_log_lines() {
        assert_eq!(normalise("{\"level\":\"warn\",\"ts\":\"x\"}\nOK\n"), "OK\n");
    }
}
