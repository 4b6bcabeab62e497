//! A mutant: a deliberate bug, defined by a file in `server/simulator/mutants/`.
//!
//! The file has a sentence that says what goes wrong, the path of a source file, and a change as in a diff. The changed
//! text is an expression or whole statements. Lines without `-` and `+` are context. Spaces and line breaks may differ
//! from the source. A line `script: NAME` below the sentence names the simulator's script to try first.
//!
//! ```text
//! A member sends its vote before persisting it.
//!
//! server/consensus/src/storage/log_store.rs
//! -if is_given { Ok(()) } else { saved.await }
//! +Ok(())
//! ```

use std::ops::Range;

#[derive(Debug, Default)]
pub struct Mutant {
    pub name: String,
    pub script: Option<String>,
    /// Path of the source file, relative to the checkout.
    pub source: String,
    /// Context directly before and after the changed code.
    before: String,
    after: String,
    old: String,
    new: String,
}

impl Mutant {
    /// Returns `None` if a part is missing, or the change begins within a method chain.
    pub fn parse(name: &str, text: &str) -> Option<Self> {
        let (header, change) = text.split_once("\n\n")?;
        let (source, change) = change.split_once('\n')?;
        let script = header.lines().find_map(|line| line.strip_prefix("script: ")).map(str::to_owned);
        let mut mutant = Self { name: name.to_owned(), script, source: source.to_owned(), ..Self::default() };
        for line in change.lines() {
            let (mark, text) = line.split_at_checked(1)?;
            let part = match mark {
                "-" => &mut mutant.old,
                "+" => &mut mutant.new,
                " " if mutant.old.is_empty() => &mut mutant.before,
                " " => &mut mutant.after,
                _ => return None,
            };
            part.push_str(text);
            part.push('\n');
        }
        mutant.old.trim_start().starts_with(|first| first != '.').then_some(mutant)
    }

    /// Returns the byte range of the code to change, or `None` unless it matches exactly once.
    pub fn find(&self, source: &str) -> Option<Range<usize>> {
        let Self { before, old, after, .. } = self;
        let wanted: Vec<char> =
            [before, old, after].into_iter().flat_map(|part| non_whitespace(part)).map(|(_, ch)| ch).collect();
        let source: Vec<(usize, char)> = non_whitespace(source).collect();
        let is_wanted = |span: &&[(usize, char)]| span.iter().map(|(_, ch)| ch).eq(&wanted);
        let mut spans = source.windows(wanted.len()).filter(is_wanted);
        let span = spans.next()?;
        if spans.next().is_some() {
            return None;
        }
        let changed = &span[non_whitespace(before).count()..][..non_whitespace(old).count()];
        let ((start, _), (last, ch)) = (changed.first()?, changed.last()?);
        Some(*start..last + ch.len_utf8())
    }

    /// Returns code that runs the mutation if this mutant is selected, and `original` otherwise.
    pub fn switch(&self, original: &str) -> String {
        let Self { name, new, .. } = self;
        // The newlines terminate any trailing `//` comment.
        format!("if crate::mutated({name:?}) {{\n{new}\n}} else {{\n{original}\n}}")
    }
}

/// Returns the non-whitespace characters with their byte offsets.
fn non_whitespace(text: &str) -> impl Iterator<Item = (usize, char)> {
    text.char_indices().filter(|(_, ch)| !ch.is_whitespace())
}

#[cfg(test)]
mod tests {
    use super::*;

    const SOURCE: &str = "fn a() { first(1, 2); second(1, 2); }\nfn b() { second(\n    1,\n    2\n); }\n";

    fn locate(change: &str) -> Option<&'static str> {
        let mutant = Mutant::parse("wrong", &format!("It goes wrong.\n\na.rs\n{change}")).unwrap();
        mutant.find(SOURCE).map(|span| &SOURCE[span])
    }

    #[test]
    fn find_ignores_whitespace_and_requires_unique_match() {
        assert_eq!(locate("-first(1,\n-2)\n+third()"), Some("first(1, 2)"));
        assert_eq!(locate("-second(1, 2)\n"), None, "it is there twice");
        assert_eq!(locate(" fn b() {\n-second(1, 2)\n ;"), Some("second(\n    1,\n    2\n)"));
        assert_eq!(locate("-third()\n"), None);
    }

    #[test]
    fn change_within_method_chain_is_rejected() {
        assert!(Mutant::parse("wrong", "It goes wrong.\n\na.rs\n-.old()\n+.new()\n").is_none());
    }

    #[test]
    fn incomplete_mutant_file_is_rejected() {
        for text in
            ["", "It goes wrong.\n", "It goes wrong.\n\na.rs\n", "It goes wrong.\n\na.rs\n+new\n", "a.rs\n-old\n+new\n"]
        {
            assert!(Mutant::parse("wrong", text).is_none(), "{text}");
        }
    }
}
