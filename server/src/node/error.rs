//! Startup errors.

use std::path::PathBuf;

use quorate_activity::audit;
use quorate_api::client::auth;
use quorate_api::{gateway, listener};
use quorate_consensus as consensus;
use quorate_member::data_dir;
use quorate_proxy::grpc;
use quorate_telemetry::traces;

use super::security;
use crate::{bootstrap, recovery};

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    DataDir(#[from] data_dir::Error),
    #[error(transparent)]
    Bootstrap(#[from] bootstrap::Error),
    #[error(transparent)]
    Recovery(#[from] recovery::Error),
    #[error(transparent)]
    Security(#[from] security::Error),
    #[error(transparent)]
    Auth(#[from] auth::Error),
    #[error(transparent)]
    Listen(#[from] listener::Error),
    #[error("cannot serve the JSON gateway")]
    Gateway(#[from] gateway::Error),
    #[error(transparent)]
    Traces(#[from] traces::Error),
    #[error(transparent)]
    Audit(#[from] audit::Error),
    #[error(transparent)]
    Raft(#[from] consensus::StartError),
    #[error("cannot read or write {}, which records that this server is a proxy", path.display())]
    Proxy { path: PathBuf, source: std::io::Error },
    #[error("cannot serve as a proxy")]
    Serve(#[from] grpc::Error),
}

impl Error {
    /// Returns whether the member's data is missing or corrupt, so that restarting won't help.
    pub fn is_loss(&self) -> bool {
        match self {
            Self::Recovery(error) => error.is_loss(),
            Self::Bootstrap(error) => matches!(error, bootstrap::Error::AlreadyBootstrapped(_)),
            _ => false,
        }
    }
}

/// Checks the table of exit reasons in docs/reference/exit-messages.md against the source code.
#[cfg(test)]
mod tests {
    const MAIN: &str = include_str!("../main.rs");

    /// The error types that can be a member's top-level exit reason, each with its source file.
    const ERRORS: [(&str, &str); 15] = [
        ("audit::Error", include_str!("../../activity/src/audit/mod.rs")),
        ("auth::Error", include_str!("../../api/src/client/auth/jwt.rs")),
        ("bootstrap::Error", include_str!("../bootstrap/error.rs")),
        ("data_dir::Error", include_str!("../../member/src/data_dir.rs")),
        ("discovery::keys::Error", include_str!("../bootstrap/discovery/keys.rs")),
        ("discovery::url::Error", include_str!("../bootstrap/discovery/url.rs")),
        ("listener::Error", include_str!("../../api/src/listener/mod.rs")),
        ("node::Error", include_str!("error.rs")),
        ("consensus::StartError", include_str!("../../consensus/src/error/start.rs")),
        ("recovery::Error", include_str!("../recovery/error.rs")),
        ("security::Error", include_str!("security.rs")),
        ("srv::Error", include_str!("../bootstrap/srv.rs")),
        ("static_list::Error", include_str!("../bootstrap/static_list.rs")),
        ("telemetry::Error", include_str!("../../telemetry/src/lib.rs")),
        ("traces::Error", include_str!("../../telemetry/src/traces.rs")),
    ];

    /// Other source files with messages that docs/reference/exit-messages.md quotes.
    const QUOTED: [&str; 6] = [
        include_str!("../../config/src/source/args.rs"),
        include_str!("../../config/src/error.rs"),
        include_str!("../../wal/src/error.rs"),
        include_str!("../bootstrap/join.rs"),
        include_str!("../../jobs/src/corruption/initial.rs"),
        include_str!("../../consensus/src/transport/rejoin.rs"),
    ];

    /// Messages exempt from the table: the first occurs only in tests, the second only in subcommands.
    const UNDOCUMENTED: [&str; 2] = ["logging is already initialized", "the command failed"];

    /// Strips the tests from a source file, and joins continued string literals.
    fn without_tests(source: &str) -> String {
        let code = source.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
        let mut pieces = code.split("\\\n");
        let first = pieces.next().unwrap_or_default().to_owned();
        pieces.fold(first, |joined, piece| joined + piece.trim_start())
    }

    /// Returns each string literal that directly follows `text` in `source`.
    fn strings(source: &str, text: &str) -> Vec<String> {
        let code = without_tests(source);
        let found = code.split(text).skip(1).filter_map(|rest| rest.trim_start().strip_prefix('"'));
        found.filter_map(|found| Some(found[..found.find('"')?].to_owned())).collect()
    }

    /// Returns the error types wrapped by `#[error(transparent)]` variants.
    fn transparent_types(source: &str) -> Vec<&str> {
        let variants = source.split("#[error(transparent)]").skip(1);
        variants.filter_map(|variant| variant.split(['(', ')', ' ']).find(|word| word.contains("::"))).collect()
    }

    /// Returns the messages quoted in the table, each split at placeholders such as `...` and `ID`.
    fn rows() -> Vec<Vec<String>> {
        let page = std::fs::read_to_string("../docs/reference/exit-messages.md").unwrap();
        let (_, section) = page.split_once("# Exit codes and fatal errors\n").unwrap();
        let cells = section.lines().filter_map(|line| match line.split(" | ").collect::<Vec<_>>()[..] {
            [code, text, _] if code.ends_with(|letter: char| letter.is_ascii_digit()) => Some(text),
            _ => None,
        });
        cells.flat_map(|cell| cell.split('`').skip(1).step_by(2)).map(pieces).collect()
    }

    fn pieces(text: &str) -> Vec<String> {
        let is_value = |word: &&str| word.trim_end_matches(',').bytes().all(|letter| letter.is_ascii_uppercase());
        let words: Vec<&str> = text.split(' ').collect();
        let between: Vec<String> = words.split(is_value).map(|words| words.join(" ")).collect();
        let pieces = between.iter().flat_map(|text| text.split("...")).map(str::trim);
        pieces.filter(|piece| !piece.is_empty()).map(str::to_owned).collect()
    }

    fn has(text: &str, pieces: &[String]) -> bool {
        pieces.iter().all(|piece| text.contains(piece))
    }

    /// Returns whether a row of the error table in docs/reference/exit-messages.md documents `message`. One catch-all
    /// row covers every message that names a flag. It doesn't apply to messages that mention `--force-new-cluster`,
    /// which each need their own recovery advice.
    fn explains(row: &[String], message: &str) -> bool {
        let is_for_settings = row == ["--"];
        has(message, row) && !(is_for_settings && message.contains("--force-new-cluster"))
    }

    #[test]
    fn every_fatal_error_is_documented() {
        let rows = rows();
        let errors = ERRORS.iter().flat_map(|(_, source)| strings(source, "#[error("));
        for message in errors.chain(strings(MAIN, "fatal = true,")) {
            // Skip messages that consist only of placeholders.
            let is_text = message.split(['{', '}']).step_by(2).any(|text| text.contains(char::is_alphabetic));
            let is_explained =
                rows.iter().any(|row| explains(row, &message)) || UNDOCUMENTED.contains(&message.as_str());
            assert!(!is_text || is_explained, "docs/reference/exit-messages.md doesn't explain {message:?}");
        }
    }

    #[test]
    fn docs_check_covers_error_types_nested_in_fatal_errors() {
        for (name, source) in ERRORS {
            for inner in transparent_types(&without_tests(source)) {
                let is_listed = ERRORS.iter().any(|(listed, _)| *listed == inner);
                assert!(is_listed, "{name} passes on the messages of {inner}: add that to the list");
            }
        }
        assert_eq!(
            transparent_types("#[error(transparent)]\n    A(#[from] a::Error),\n    #[error(\"b\")]\n    B,"),
            ["a::Error"]
        );
    }

    #[test]
    fn every_documented_error_exists_in_source() {
        let errors = ERRORS.map(|(_, source)| source);
        let sources: Vec<String> = errors.into_iter().chain(QUOTED).chain([MAIN]).map(without_tests).collect();
        for row in rows() {
            assert!(sources.iter().any(|source| has(source, &row)), "no message has {row:?}");
        }
    }

    #[test]
    fn error_text_from_docs_is_split_at_placeholders() {
        assert_eq!(pieces("member ID has N, as the file"), ["member", "has", "as the file"]);
        assert_eq!(pieces("... is damaged at byte ..."), ["is damaged at byte"]);
        assert_eq!(pieces("--..."), ["--"]);
    }
}
