//! Enforces the layering of the top-level modules in the server, consensus and the operator.

use super::File;

/// The top-level modules of a crate, each with the other modules that it may use.
struct Crate {
    sources: &'static str,
    modules: &'static [(&'static str, &'static [&'static str])],
    /// Entry points and wiring modules, which may use any module.
    wiring: &'static [&'static str],
    /// The modules that a helper module may import. A helper module, such as `digest`, is one that isn't listed in
    /// `modules`. Every module may import helper modules.
    shared: &'static [&'static str],
}

/// The server's layers, lowest first: `bootstrap`, `recovery`, `node`. A layer may import only lower ones. The rest of
/// the server is in separate crates.
const SERVER: Crate = Crate {
    sources: "server/src/",
    modules: &[("bootstrap", &[]), ("recovery", &["bootstrap"]), ("node", &[])],
    wiring: &["node", "subcommand", "main", "lib"],
    shared: &[],
};

/// The operator's layers, lowest first: `crd`, `desired`, `certificates`, `observe`, `plan`, `act`, `reconcile`. A
/// layer may import only lower ones.
const OPERATOR: Crate = Crate {
    sources: "operator/src/",
    modules: &[
        ("crd", &[]),
        ("desired", &["crd"]),
        ("certificates", &["crd", "desired"]),
        ("observe", &["crd", "desired", "certificates"]),
        ("plan", &["crd", "desired", "certificates", "observe"]),
        ("act", &["crd", "desired", "certificates", "observe", "plan"]),
        // `status`, `events` and `metrics` only report what the operator observed and planned, so they may not import
        // `act`.
        ("status", &["crd", "desired", "observe", "plan"]),
        ("events", &["crd", "observe", "plan"]),
        ("metrics", &["crd", "observe"]),
        ("reconcile", &["crd", "desired", "certificates", "observe", "plan", "act", "status", "events", "metrics"]),
    ],
    wiring: &["main", "lib", "run", "serve", "watch"],
    shared: &["crd"],
};

/// The modules of consensus, lowest first. Each may use only those before it.
const CONSENSUS: &str = "types timing headers observer membership error status options storage integrity transport \
                         local engine adapter native handler start testing transcript contract lib";

pub(super) fn check(file: &File, violations: &mut Vec<String>) {
    if let Some(inside) = file.path.strip_prefix("server/consensus/src/").and_then(|path| path.strip_suffix(".rs")) {
        check_consensus(file, inside, violations);
    }
    for rules in [SERVER, OPERATOR] {
        if let Some(inside) = file.path.strip_prefix(rules.sources).filter(|path| path.ends_with(".rs")) {
            rules.check(file, inside, violations);
        }
    }
}

fn check_consensus(file: &File, inside: &str, violations: &mut Vec<String>) {
    let rank = |name: &str| CONSENSUS.split(' ').position(|module| module == name);
    let own = first_name(inside);
    if rank(own).is_none() {
        return violations.push(format!("{}: add the module `{own}` to the layers in {}", file.path, file!()));
    }
    let root = "super::".repeat(inside.trim_end_matches("/mod").split('/').count());
    for (number, named) in named_modules(&file.text.replace(&root, "crate::")) {
        // A name that isn't a module is an export of `lib`, which may come from any layer.
        if rank(&named).or(rank("start")) > rank(own) {
            violations.push(format!("{}:{number}: the module `{own}` must not use `{named}`", file.path));
        }
    }
}

impl Crate {
    fn check(&self, file: &File, inside: &str, violations: &mut Vec<String>) {
        let own = inside.split('/').next().unwrap_or(inside).trim_end_matches(".rs");
        if self.wiring.contains(&own) || inside.contains("/fixture") {
            return;
        }
        let allowed =
            self.modules.iter().find(|(module, _)| *module == own).map_or(self.shared, |(_, allowed)| allowed);
        for (number, named) in named_modules(&file.text) {
            let is_listed = self.modules.iter().any(|(module, _)| *module == named);
            if is_listed && named != own && !allowed.contains(&named.as_str()) {
                violations.push(format!("{}:{number}: the module `{own}` must not use `{named}`", file.path));
            }
        }
    }
}

/// Returns the line and name of every module after `crate::` in the code before the unit tests, including lists such as
/// `use crate::{clock, raft::Handle};`.
fn named_modules(text: &str) -> Vec<(usize, String)> {
    let lines = text.lines().take_while(|line| !line.ends_with("mod tests {"));
    let code: Vec<&str> = lines.map(|line| line.split("//").next().unwrap_or(line)).collect();
    let code = code.join("\n");
    let mut named = Vec::new();
    for (at, path) in code.match_indices("crate::") {
        let number = code[..at].matches('\n').count() + 1;
        let rest = &code[at + path.len()..];
        match rest.strip_prefix('{') {
            Some(list) => named.extend(top_of_list(list).map(|item| (number, first_name(item.trim()).to_owned()))),
            None => named.push((number, first_name(rest).to_owned())),
        }
    }
    named
}

/// Splits a list at its top-level commas. Stops at the brace that closes the list.
fn top_of_list(list: &str) -> impl Iterator<Item = &str> {
    let mut depth = 0;
    let end = list.find(|c| {
        depth += i32::from(c == '{') - i32::from(c == '}');
        depth < 0
    });
    let mut depth = 0;
    list[..end.unwrap_or(list.len())].split(move |c| {
        depth += i32::from(c == '{') - i32::from(c == '}');
        c == ',' && depth == 0
    })
}

fn first_name(path: &str) -> &str {
    path.split(|c: char| !c.is_alphanumeric() && c != '_').next().unwrap_or(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn violations(path: &str, text: &str) -> Vec<String> {
        let mut violations = Vec::new();
        check(&File { path: path.into(), text: text.into() }, &mut violations);
        violations
    }

    #[test]
    fn dependency_on_lower_layer_is_allowed() {
        for (path, allowed) in [
            ("server/src/recovery/start.rs", "use crate::bootstrap::Found;"),
            ("server/src/recovery/start.rs", "mod tests {\nuse crate::node::Host;"),
            ("server/src/node.rs", "use crate::{bootstrap, recovery};"),
            ("server/consensus/src/native/monitor.rs", "use super::removal;\nuse crate::transport::probe;"),
            ("tools/ctl/src/main.rs", "use crate::node::X;"),
            ("operator/src/plan/membership/scale_up.rs", "use crate::observe::View;"),
            ("operator/src/watch.rs", "use crate::reconcile;"),
        ] {
            assert!(violations(path, allowed).is_empty(), "{path}: {allowed}");
        }
    }

    #[test]
    fn dependency_on_higher_layer_is_rejected() {
        for (path, refused) in [
            ("server/src/bootstrap/mod.rs", "fn f(w: &crate::recovery::Error) {}"),
            ("server/src/memory.rs", "use crate::{clock, node::{Handle, Status}};"),
            ("server/src/memory.rs", "use crate::{\n    clock,\n    node::{Handle, Status},\n};"),
            ("operator/src/observe/members/auth.rs", "use crate::plan::auth::Found;"),
            ("server/consensus/src/transport/probe.rs", "use crate::native::Native;"),
            ("server/consensus/src/transport/probe.rs", "use crate::Handle;"),
            ("server/consensus/src/transport/mod.rs", "use super::handler::PeerError;"),
            ("server/consensus/src/unlisted.rs", ""),
            ("operator/src/quorum_size.rs", "use crate::observe::View;"),
        ] {
            assert_eq!(violations(path, refused).len(), 1, "{path}: {refused}");
        }
    }

    #[test]
    fn paths_in_comments_are_ignored() {
        assert!(violations("server/src/recovery/mod.rs", "//! Unlike [`crate::node`], bytes only.").is_empty());
    }
}
