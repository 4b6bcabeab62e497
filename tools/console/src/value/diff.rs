//! Compares two texts line by line.

/// Number of different lines for which the shortest comparison is searched. Beyond that, all of them count as replaced.
const LINES_MAX: usize = 1500;
/// Number of equal lines that are shown around a change.
const CONTEXT: usize = 3;

/// A line of a comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Line<'a> {
    Same(&'a str),
    Removed(&'a str),
    Added(&'a str),
    /// This number of equal lines is left out.
    Gap(usize),
}

/// Returns the changes from one text to another, with some lines around them.
pub(crate) fn diff<'a>(old: &'a str, new: &'a str) -> Vec<Line<'a>> {
    let (old, new): (Vec<&str>, Vec<&str>) = match old != new && old.lines().eq(new.lines()) {
        // Only the line breaks differ, so they must count.
        true => (old.split('\n').collect(), new.split('\n').collect()),
        false => (old.lines().collect(), new.lines().collect()),
    };
    let start = old.iter().zip(&new).take_while(|(old, new)| old == new).count();
    let (old_rest, new_rest) = (&old[start..], &new[start..]);
    let end = old_rest.iter().rev().zip(new_rest.iter().rev()).take_while(|(old, new)| old == new).count();
    let (old_middle, tail) = old_rest.split_at(old_rest.len() - end);
    let new_middle = &new_rest[..new_rest.len() - end];

    let mut lines: Vec<Line<'a>> = old[..start].iter().copied().map(Line::Same).collect();
    compare(old_middle, new_middle, &mut lines);
    lines.extend(tail.iter().copied().map(Line::Same));
    fold(&lines)
}

/// Compares by the longest common subsequence.
fn compare<'a>(old: &[&'a str], new: &[&'a str], lines: &mut Vec<Line<'a>>) {
    if old.len().max(new.len()) > LINES_MAX {
        lines.extend(old.iter().copied().map(Line::Removed).chain(new.iter().copied().map(Line::Added)));
        return;
    }
    // `common[i * width + j]` is the number of lines that `old[i..]` and `new[j..]` have in common.
    let width = new.len() + 1;
    let mut common = vec![0_u16; (old.len() + 1) * width];
    for i in (0..old.len()).rev() {
        for j in (0..new.len()).rev() {
            common[i * width + j] = if old[i] == new[j] {
                common[(i + 1) * width + j + 1] + 1
            } else {
                common[(i + 1) * width + j].max(common[i * width + j + 1])
            };
        }
    }
    let (mut i, mut j) = (0, 0);
    while i < old.len() || j < new.len() {
        if i < old.len() && j < new.len() && old[i] == new[j] {
            lines.push(Line::Same(old[i]));
            (i, j) = (i + 1, j + 1);
        } else if j == new.len() || (i < old.len() && common[(i + 1) * width + j] >= common[i * width + j + 1]) {
            lines.push(Line::Removed(old[i]));
            i += 1;
        } else {
            lines.push(Line::Added(new[j]));
            j += 1;
        }
    }
}

/// Leaves out equal lines that are far from a change.
fn fold<'a>(lines: &[Line<'a>]) -> Vec<Line<'a>> {
    let is_change = |line: &Line<'_>| !matches!(line, Line::Same(_));
    let is_near = |at: usize| {
        let near = at.saturating_sub(CONTEXT)..(at + CONTEXT + 1).min(lines.len());
        lines[near].iter().any(is_change)
    };
    let mut folded = Vec::new();
    for (at, line) in lines.iter().enumerate() {
        if is_near(at) {
            folded.push(*line);
        } else if let Some(Line::Gap(count)) = folded.last_mut() {
            *count += 1;
        } else {
            folded.push(Line::Gap(1));
        }
    }
    folded
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_stand_among_the_lines_around_them() {
        let old = "1\n2\n3\n4\n5\na\nb\n6\n";
        let new = "1\n2\n3\n4\n5\nb\nc\n6\n";
        let wanted = [
            Line::Gap(2),
            Line::Same("3"),
            Line::Same("4"),
            Line::Same("5"),
            Line::Removed("a"),
            Line::Same("b"),
            Line::Added("c"),
            Line::Same("6"),
        ];
        assert_eq!(diff(old, new), wanted);
    }

    #[test]
    fn equal_and_empty_texts_are_compared_too() {
        assert_eq!(diff("a\nb", "a\nb"), [Line::Gap(2)]);
        assert_eq!(diff("a", "a\n"), [Line::Same("a"), Line::Added("")]);
        assert_eq!(diff("", "a"), [Line::Added("a")]);
        assert_eq!(diff("a", ""), [Line::Removed("a")]);
        let long = "x\n".repeat(LINES_MAX + 1);
        assert_eq!(diff(&long, "y").len(), LINES_MAX + 2);
    }
}
