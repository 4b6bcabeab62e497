//! The output that `changes` and `undo` print before their result.

use std::fmt::Display;
use std::io::Write;
use std::num::NonZeroUsize;

use quorate_format::go_quote::quote;
use serde_json::Value;

#[derive(Clone, Copy, clap::Args)]
pub struct Listing {
    /// Format of the rows; `json` prints one object per line
    #[arg(long, short, value_name = "FORMAT", default_value = "table")]
    write_out: Format,
    /// Maximum number of rows to print
    #[arg(long, value_name = "NUMBER", default_value = "50")]
    pub limit: NonZeroUsize,
}

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Format {
    Table,
    Json,
}

impl Listing {
    pub fn row(self, text: impl Display, json: &Value) {
        match self.write_out {
            Format::Table => print(text),
            Format::Json => print(json),
        }
    }

    /// Prints a line that only the table has.
    pub fn note(self, text: impl Display) {
        if self.write_out == Format::Table {
            print(text);
        }
    }
}

fn print(line: impl Display) {
    // The result goes to stdout too, and a failure is reported then.
    let _ = writeln!(std::io::stdout(), "{line}");
}

/// Escapes a key as in a Go string literal, which is lossless and safe for terminals.
pub fn escape(key: &[u8]) -> String {
    let quoted = quote(key);
    quoted[1..quoted.len() - 1].to_owned()
}

/// Quotes an argument for bash and zsh, if necessary.
pub fn shell_word(word: &[u8]) -> String {
    let is_plain = word.iter().all(|byte| byte.is_ascii_alphanumeric() || b"/_-.:".contains(byte));
    let escaped = word.escape_ascii();
    if is_plain { escaped.to_string() } else { format!("$'{escaped}'") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_stay_text_in_terminals_and_shells() {
        let key = b"a'$(b)\n\x1b[2J\xff";
        assert_eq!(escape(key), r"a'$(b)\n\x1b[2J\xff");
        assert_eq!(shell_word(key), r"$'a\'$(b)\n\x1b[2J\xff'");
        assert_eq!(shell_word(b"/app/"), "/app/");
    }
}
