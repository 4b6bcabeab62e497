//! Refuses constructions in comments, docs and names of functions that are hard to understand. A program can find only a few of them.

use super::File;

/// Words that hide what does something. "The client" or "no member" is clearer.
const VAGUE: [&str; 5] = ["who", "whoever", "nobody", "somebody", "none"];
/// Starts of comments that lack a noun: "Of members that vote" instead of "Image of the voters".
const STARTS: [&str; 4] = ["Of ", "What is ", "What was ", "What has "];
/// Marks of texts that their author has left unfinished.
const PLACEHOLDERS: [&str; 2] = ["FIGURE:", "TBD"];

pub(super) fn check(file: &File, breaches: &mut Vec<String>) {
    check_functions(file, breaches);
    for (number, line) in (1..).zip(file.text.lines()) {
        let Some(text) = prose(&file.path, line) else { continue };
        if let Some(start) = STARTS.iter().find(|start| text.starts_with(**start)) {
            breaches.push(format!("{}:{number}: begin with the thing or the verb, not with {start:?}", file.path));
        }
        if let Some(mark) = PLACEHOLDERS.iter().find(|mark| text.contains(**mark)) {
            breaches.push(format!("{}:{number}: finish the text that is marked with {mark:?}", file.path));
        }
        // A cell of a table may consist of this word alone.
        let text = text.replace("| none |", "|");
        let mut words = text.split(|letter: char| !letter.is_alphanumeric());
        if let Some(word) = words.find(|word| VAGUE.contains(&word.to_lowercase().as_str())) {
            breaches
                .push(format!("{}:{number}: name the client, the member or the user instead of {word:?}", file.path));
        }
    }
}

/// Checks names and doc comments of functions. A comment has to say what the function does, so "Whether" isn't enough.
fn check_functions(file: &File, breaches: &mut Vec<String>) {
    if !file.path.ends_with(".rs") {
        return;
    }
    // Number and text of the first line of the doc comment above the current line.
    let mut comment: Option<(usize, &str)> = None;
    for (number, line) in (1..).zip(file.text.lines()) {
        if let Some(name) = function(line) {
            if let Some((start, _)) = comment.filter(|(_, text)| text.starts_with("Whether ")) {
                breaches.push(format!("{}:{start}: begin with a verb: \"Returns whether\"", file.path));
            }
            // In a name, this word may stand for `Option::None`.
            if let Some(word) = name.split('_').find(|word| VAGUE.contains(word) && *word != "none") {
                breaches.push(format!(
                    "{}:{number}: name the client, the member or the user instead of {word:?}",
                    file.path
                ));
            }
        }
        let line = line.trim_start();
        comment = match line.strip_prefix("///") {
            Some(text) => comment.or(Some((number, text.trim()))),
            None => comment.filter(|_| line.starts_with("#[")),
        };
    }
}

/// Returns the name of the function that begins in this line.
fn function(line: &str) -> Option<&str> {
    let (before, rest) = line.split_once("fn ")?;
    let is_head = !before.contains(['/', '"', '=', '|']);
    let name = rest.split(|letter: char| !letter.is_alphanumeric() && letter != '_').next()?;
    is_head.then_some(name)
}

/// Returns the text of a comment that has a line for itself, or a line of a page. Quoted text and code don't count.
fn prose(path: &str, line: &str) -> Option<String> {
    let line = line.trim_start();
    let text = match path.rsplit('.').next() {
        Some("rs") => line.strip_prefix("//")?.trim_start_matches(['/', '!']),
        Some("md") => line,
        _ => return None,
    };
    // Each second piece is between two marks.
    let unquoted: Vec<&str> = text.split('`').step_by(2).flat_map(|piece| piece.split('"').step_by(2)).collect();
    Some(unquoted.join("…").trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn count(path: &str, text: &str) -> usize {
        let mut breaches = Vec::new();
        check(&File { path: path.into(), text: text.into() }, &mut breaches);
        breaches.len()
    }

    #[test]
    fn a_comment_names_the_thing_that_acts() {
        for vague in ["/// Of members that vote.", "    // Closed for whoever waits.", "//! Nobody is served."] {
            assert!(count("a/b.rs", vague) > 0, "{vague}");
        }
        assert_eq!(count("docs/a.md", "Then nobody can write."), 1);
        for clear in ["/// Image of the voters.", "let nobody = 1;", "// The user `nobody` has no rights.", "// Offers"]
        {
            assert_eq!(count("a/b.rs", clear), 0, "{clear}");
        }
    }

    #[test]
    fn the_text_after_code_counts_too() {
        assert_eq!(count("a/b.rs", "/// Returns `None` if there is none."), 1);
        assert_eq!(count("a/b.rs", "/// Returns `None` or \"none\" without a key."), 0);
        assert_eq!(count("docs/a.md", "| `--proxy` | none | a proxy |"), 0);
    }

    #[test]
    fn a_page_has_no_placeholders() {
        assert_eq!(count("docs/a.md", "| start | ms | FIGURE: |"), 1);
    }

    #[test]
    fn a_function_is_described_by_a_verb_and_named_after_the_thing_that_acts() {
        assert_eq!(count("a/b.rs", "/// Whether it serves.\n/// Or not.\n#[inline]\npub async fn serves() {"), 1);
        assert_eq!(count("a/b.rs", "    fn a_key_that_nobody_wrote_is_refused() {"), 1);
        for clear in
            ["/// Whether it serves.\nserves: bool,\n\nfn start() {", "/// Returns whether it serves.\nfn serves() {"]
        {
            assert_eq!(count("a/b.rs", clear), 0, "{clear}");
        }
    }
}
