//! A deliberate mistake, as a file of `server/simulator/mutants/` describes it.
//!
//! The file has a sentence that says what goes wrong, the path of a source file, and a change as in a diff. The changed text is an
//! expression or whole statements. Lines without `-` and `+` show its place. Spaces and line breaks may differ from the source.
//!
//! ```text
//! A member sends its vote before that is on its disk.
//!
//! server/consensus/src/storage/log_store.rs
//! -if is_given { Ok(()) } else { saved.await }
//! +Ok(())
//! ```

use std::ops::Range;

#[derive(Debug, Default)]
pub struct Mutant {
    pub name: String,
    /// Path of the source file, relative to the checkout.
    pub source: String,
    /// Text directly before and after the changed one.
    before: String,
    after: String,
    old: String,
    new: String,
}

impl Mutant {
    /// Returns `None` if a part is missing.
    pub fn parse(name: &str, text: &str) -> Option<Self> {
        let (_sentence, change) = text.split_once("\n\n")?;
        let (source, change) = change.split_once('\n')?;
        let mut mutant = Self { name: name.to_owned(), source: source.to_owned(), ..Self::default() };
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
        (!mutant.old.trim().is_empty()).then_some(mutant)
    }

    /// Returns the place of the changed text in its source file. `None` unless the file has it exactly once.
    pub fn find(&self, source: &str) -> Option<Range<usize>> {
        let Self { before, old, after, .. } = self;
        let wanted: Vec<char> =
            [before, old, after].into_iter().flat_map(|part| letters(part)).map(|(_, letter)| letter).collect();
        let source: Vec<(usize, char)> = letters(source).collect();
        let is_wanted = |place: &&[(usize, char)]| place.iter().map(|(_, letter)| letter).eq(&wanted);
        let mut places = source.windows(wanted.len()).filter(is_wanted);
        let place = places.next()?;
        if places.next().is_some() {
            return None;
        }
        let changed = &place[letters(before).count()..][..letters(old).count()];
        let ((start, _), (last, letter)) = (changed.first()?, changed.last()?);
        Some(*start..last + letter.len_utf8())
    }

    /// Returns code that does the wrong thing if this mutant is chosen, and otherwise what the `product` does.
    pub fn switch(&self, product: &str) -> String {
        let Self { name, new, .. } = self;
        // The line breaks end comments.
        format!("if crate::mutated({name:?}) {{\n{new}\n}} else {{\n{product}\n}}")
    }
}

/// Returns the characters of a text with their places, without spaces and line breaks.
fn letters(text: &str) -> impl Iterator<Item = (usize, char)> {
    text.char_indices().filter(|(_, letter)| !letter.is_whitespace())
}

#[cfg(test)]
mod tests {
    use super::*;

    const SOURCE: &str = "fn a() { first(1, 2); second(1, 2); }\nfn b() { second(\n    1,\n    2\n); }\n";

    fn place(change: &str) -> Option<&'static str> {
        let mutant = Mutant::parse("wrong", &format!("It goes wrong.\n\na.rs\n{change}")).unwrap();
        mutant.find(SOURCE).map(|place| &SOURCE[place])
    }

    #[test]
    fn a_change_is_found_however_its_lines_are_broken_if_it_is_there_once() {
        assert_eq!(place("-first(1,\n-2)\n+third()"), Some("first(1, 2)"));
        assert_eq!(place("-second(1, 2)\n"), None, "it is there twice");
        assert_eq!(place(" fn b() {\n-second(1, 2)\n ;"), Some("second(\n    1,\n    2\n)"));
        assert_eq!(place("-third()\n"), None);
    }

    #[test]
    fn a_file_that_lacks_a_part_is_refused() {
        for text in
            ["", "It goes wrong.\n", "It goes wrong.\n\na.rs\n", "It goes wrong.\n\na.rs\n+new\n", "a.rs\n-old\n+new\n"]
        {
            assert!(Mutant::parse("wrong", text).is_none(), "{text}");
        }
    }
}
