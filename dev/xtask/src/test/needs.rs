//! Tests with prerequisites have an attribute such as `#[ignore = "needs root, ipv6"]`, so a plain `cargo test` reports
//! them as ignored. `make` runs those whose prerequisites this machine has.

use std::path::Path;

use crate::paths::Paths;
use crate::prerequisite::{clients, previous};
use crate::run::{self, Failure};
use crate::{files, sources};

/// A prerequisite of a test.
#[derive(Debug, PartialEq, Eq)]
pub struct Need {
    /// Name of the test's function.
    pub name: String,
    pub need: String,
}

/// Returns the tests in the chosen files that can't run on this machine, each with its first missing prerequisite.
pub fn unmet(paths: &Paths, is_chosen: impl Fn(&Path) -> bool) -> Result<Vec<Need>, Failure> {
    let mut unmet: Vec<Need> = Vec::new();
    for file in sources::list(&paths.checkout)? {
        if file.extension().is_some_and(|extension| extension == "rs") && is_chosen(&file) {
            for test in declared(&files::read(&paths.checkout.join(file))?) {
                if !is_met(paths, &test.need)? && unmet.last().is_none_or(|last| last.name != test.name) {
                    unmet.push(test);
                }
            }
        }
    }
    Ok(unmet)
}

fn declared(source: &str) -> Vec<Need> {
    let (mut found, mut needs) = (Vec::new(), None);
    for line in source.lines().map(str::trim) {
        if let Some(list) = line.strip_prefix("#[ignore = \"needs ") {
            needs = list.strip_suffix("\"]");
        } else if let Some((_, rest)) = line.split_once("fn ")
            && let Some(needs) = needs.take()
        {
            let name = rest.split('(').next().unwrap_or(rest);
            found.extend(needs.split(", ").map(|need| Need { name: name.to_owned(), need: need.to_owned() }));
        }
    }
    found
}

pub fn is_met(paths: &Paths, need: &str) -> Result<bool, Failure> {
    Ok(match need {
        // "needs time" and "needs tools" are always satisfied. They only keep a test out of the quick `make test`. The
        // groups that run such tests build the tools first.
        "time" | "tools" => true,
        "root" => run::is_root(),
        "ipv6" => std::net::TcpListener::bind("[::1]:0").is_ok(),
        "history" => previous::is_available(paths),
        "browser" => run::succeeds(&["chromedriver", "--version"]),
        _ => clients::has_toolchain(need).ok_or_else(|| Failure(format!("no prerequisite is named {need:?}")))?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ignore_attribute_applies_to_next_function() {
        let source = "fn a() {}\n#[test]\n    #[ignore = \"needs root, ipv6\"]\n    async fn b() {}\nfn c() {}\n";
        let need = |need: &str| Need { name: "b".to_owned(), need: need.to_owned() };
        assert_eq!(declared(source), [need("root"), need("ipv6")]);
    }

    #[test]
    fn unknown_prerequisite_is_rejected() {
        let Failure(text) = is_met(&Paths::find().unwrap(), "luck").unwrap_err();
        assert_eq!(text, "no prerequisite is named \"luck\"");
    }
}
