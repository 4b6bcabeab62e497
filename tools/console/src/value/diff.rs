//! Line-based diffs.

use std::time::{Duration, Instant};

use similar::{Algorithm, ChangeTag, capture_diff_slices_deadline};

/// Time allowed for finding a minimal diff. After that, the remaining lines count as replaced.
const DIFF_TIMEOUT: Duration = Duration::from_millis(100);
/// Number of equal lines that are shown around a change.
const CONTEXT_LINES: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DiffLine<'a> {
    Same(&'a str),
    Removed(&'a str),
    Added(&'a str),
    /// A run of this many unchanged lines, collapsed.
    Gap(usize),
}

/// Returns the diff from `old` to `new`, with context lines.
pub(crate) fn diff<'a>(old: &'a str, new: &'a str) -> Vec<DiffLine<'a>> {
    let (old, new): (Vec<&str>, Vec<&str>) = match old != new && old.lines().eq(new.lines()) {
        // The values differ only in line endings, which `lines` would hide.
        true => (old.split('\n').collect(), new.split('\n').collect()),
        false => (old.lines().collect(), new.lines().collect()),
    };
    let operations = capture_diff_slices_deadline(Algorithm::Myers, &old, &new, Some(Instant::now() + DIFF_TIMEOUT));
    let changes = operations.iter().flat_map(|operation| operation.iter_changes(&old, &new));
    let lines = changes.map(|change| match change.tag() {
        ChangeTag::Equal => DiffLine::Same(change.value()),
        ChangeTag::Delete => DiffLine::Removed(change.value()),
        ChangeTag::Insert => DiffLine::Added(change.value()),
    });
    fold(&lines.collect::<Vec<_>>())
}

/// Collapses unchanged lines outside the context of any change.
fn fold<'a>(lines: &[DiffLine<'a>]) -> Vec<DiffLine<'a>> {
    let is_change = |line: &DiffLine<'_>| !matches!(line, DiffLine::Same(_));
    let is_near = |at: usize| {
        let near = at.saturating_sub(CONTEXT_LINES)..(at + CONTEXT_LINES + 1).min(lines.len());
        lines[near].iter().any(is_change)
    };
    let mut folded = Vec::new();
    for (at, line) in lines.iter().enumerate() {
        if is_near(at) {
            folded.push(*line);
        } else if let Some(DiffLine::Gap(count)) = folded.last_mut() {
            *count += 1;
        } else {
            folded.push(DiffLine::Gap(1));
        }
    }
    folded
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn diff_keeps_context_and_collapses_other_lines() {
        let old = "1\n2\n3\n4\n5\na\nb\n6\n";
        let new = "1\n2\n3\n4\n5\nb\nc\n6\n";
        let expected = [
            DiffLine::Gap(2),
            DiffLine::Same("3"),
            DiffLine::Same("4"),
            DiffLine::Same("5"),
            DiffLine::Removed("a"),
            DiffLine::Same("b"),
            DiffLine::Added("c"),
            DiffLine::Same("6"),
        ];
        assert_eq!(diff(old, new), expected);
    }

    #[test]
    fn diff_handles_equal_and_empty_inputs() {
        assert_eq!(diff("a\nb", "a\nb"), [DiffLine::Gap(2)]);
        assert_eq!(diff("a", "a\n"), [DiffLine::Same("a"), DiffLine::Added("")]);
        assert_eq!(diff("", "a"), [DiffLine::Added("a")]);
        assert_eq!(diff("a", ""), [DiffLine::Removed("a")]);
        let long = "x\n".repeat(1501);
        assert_eq!(diff(&long, "y").len(), 1502);
    }

    #[test]
    fn diff_of_large_dissimilar_inputs_takes_bounded_time() {
        let text = |step: u64| (0..100_000).map(|line| format!("{}\n", line * line * step % 1009)).collect::<String>();
        let (old, new, started) = (text(3), text(7), Instant::now());
        assert!(diff(&old, &new).iter().any(|line| matches!(line, DiffLine::Added(_))));
        assert!(started.elapsed() < 100 * DIFF_TIMEOUT);
    }
}
