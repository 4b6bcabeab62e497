//! The confirmation prompt for disruptive commands.

use std::io::{BufRead as _, IsTerminal as _};

use super::stdout;
use crate::Error;

/// Fails unless the user confirms. Also fails if stdin isn't a terminal.
pub fn confirm(what_happens: &str) -> Result<(), Error> {
    let refused = |what: &str| Err(Error::precondition(what, "--yes does it without asking"));
    if !std::io::stdin().is_terminal() {
        return refused("this needs a confirmation, and there is no terminal to ask at");
    }
    stdout::text(&format!("{what_happens}\nGo on? [y/N] "))?;
    let mut input = String::new();
    std::io::stdin().lock().read_line(&mut input).map_err(Error::Output)?;
    if is_yes(&input) { Ok(()) } else { refused("nothing was changed") }
}

fn is_yes(input: &str) -> bool {
    matches!(input.trim().to_lowercase().as_str(), "y" | "yes")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_y_or_yes_confirms() {
        for (input, yes) in
            [("y\n", true), ("YES\n", true), ("\n", false), ("", false), ("no\n", false), ("yo\n", false)]
        {
            assert_eq!(is_yes(input), yes, "{input:?}");
        }
    }
}
