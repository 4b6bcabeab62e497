//! Checks which top-level modules of the server and of the operator use each other.

use super::File;

/// The top-level modules of a crate, each with the other modules that it may use.
struct Crate {
    sources: &'static str,
    modules: &'static [(&'static str, &'static [&'static str])],
    /// Modules that connect all others, and entry points.
    wiring: &'static [&'static str],
    /// Listed modules that those may use that aren't listed, such as `traffic` and `metrics`. Every module may use these.
    shared: &'static [&'static str],
}

/// `http -> raft -> {wal, store}`.
const SERVER: Crate = Crate {
    sources: "server/src/",
    modules: &[
        // `store` for reads and subscriptions, `jobs` for the expiry times of leases. Writes go through `raft`.
        ("http", &["raft", "store", "jobs", "config"]),
        ("raft", &["wal", "store", "config"]),
        // Crates of their own.
        ("wal", &[]),
        ("store", &[]),
        ("config", &[]),
        // Reads `store` to decide what to propose, and writes only through `raft`.
        ("jobs", &["raft", "store", "config"]),
        // Prepares a data folder before the other modules start. The folder may come from etcd.
        ("bootstrap", &["raft", "wal", "store", "config"]),
        // Decides what a member does about lost or damaged data.
        ("recovery", &["bootstrap", "raft", "wal", "store", "config"]),
        // Runs in front of members but is not a member itself.
        ("proxy", &["http", "config"]),
        // A separate service that stores its data in a cluster and connects to it like the proxy.
        ("discovery", &["http", "proxy", "config"]),
        ("node", &[]),
    ],
    wiring: &["node", "program", "main", "lib", "fuzzing"],
    shared: &["config"],
};

/// `crd <- desired <- certificates <- observe <- plan <- act <- reconcile`.
const OPERATOR: Crate = Crate {
    sources: "operator/src/",
    modules: &[
        ("crd", &[]),
        ("desired", &["crd"]),
        ("certificates", &["crd", "desired"]),
        ("observe", &["crd", "desired", "certificates"]),
        ("plan", &["crd", "desired", "certificates", "observe"]),
        ("act", &["crd", "desired", "certificates", "observe", "plan"]),
        // Describe the result of a plan.
        ("status", &["crd", "desired", "observe", "plan"]),
        ("events", &["crd", "observe", "plan"]),
        ("metrics", &["crd", "observe"]),
        ("reconcile", &["crd", "desired", "certificates", "observe", "plan", "act", "status", "events", "metrics"]),
    ],
    wiring: &["main", "lib", "run", "serve", "watch"],
    shared: &["crd"],
};

pub(super) fn check(file: &File, breaches: &mut Vec<String>) {
    for of in [SERVER, OPERATOR] {
        if let Some(inside) = file.path.strip_prefix(of.sources).filter(|path| path.ends_with(".rs")) {
            of.check(file, inside, breaches);
        }
    }
}

impl Crate {
    fn check(&self, file: &File, inside: &str, breaches: &mut Vec<String>) {
        let own = inside.split('/').next().unwrap_or(inside).trim_end_matches(".rs");
        let is_for_tests = inside.ends_with("_test.rs") || inside.contains("/fixture");
        if self.wiring.contains(&own) || is_for_tests {
            return;
        }
        let allowed =
            self.modules.iter().find(|(module, _)| *module == own).map_or(self.shared, |(_, allowed)| allowed);
        for (number, named) in named_modules(&file.text) {
            let is_listed = self.modules.iter().any(|(module, _)| *module == named);
            if is_listed && named != own && !allowed.contains(&named.as_str()) {
                breaches.push(format!("{}:{number}: the module `{own}` must not use `{named}`", file.path));
            }
        }
    }
}

/// Returns the line and name of every module after `crate::` in the code, including lists such as
/// `use crate::{clock, raft::Handle};`.
fn named_modules(text: &str) -> Vec<(usize, String)> {
    let code: Vec<&str> = text.lines().map(|line| line.split("//").next().unwrap_or(line)).collect();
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

    fn breaches(path: &str, text: &str) -> Vec<String> {
        let mut breaches = Vec::new();
        check(&File { path: path.into(), text: text.into() }, &mut breaches);
        breaches
    }

    #[test]
    fn the_direction_of_dependencies_is_kept() {
        for (path, allowed) in [
            ("server/api/src/client/kv/mod.rs", "use crate::raft::Handle;"),
            ("server/api/src/client/watch.rs", "use crate::store::watch::Hub;"),
            ("server/consensus/src/log.rs", "use crate::wal::Wal;"),
            ("server/consensus/src/request/read.rs", "use crate::position::Position;"),
            ("server/consensus/src/request/read.rs", "use crate::raft::Error;"),
            ("server/src/node.rs", "use crate::{http, raft, store, wal};"),
            ("tools/ctl/src/main.rs", "use crate::store::X;"),
            ("operator/src/plan/membership/grow.rs", "use crate::observe::View;"),
            ("operator/src/watch.rs", "use crate::reconcile;"),
        ] {
            assert!(breaches(path, allowed).is_empty(), "{path}: {allowed}");
        }
    }

    #[test]
    fn an_edge_against_the_direction_is_refused() {
        for (path, refused) in [
            ("server/api/src/peer/append.rs", "use crate::wal::Wal;"),
            ("server/consensus/src/log.rs", "use crate::http::status;"),
            ("server/api/src/lib.rs", "fn f(w: &crate::wal::Wal) {}"),
            ("server/telemetry/src/traffic.rs", "use crate::{clock, raft::{Handle, Status}};"),
            ("server/telemetry/src/traffic.rs", "use crate::{\n    clock,\n    raft::{Handle, Status},\n};"),
            ("server/jobs/src/lib.rs", "use crate::wal;"),
            ("server/src/memory.rs", "use crate::raft::Handle;"),
            ("server/api/src/lib.rs", "use crate::node::Node;"),
            ("operator/src/observe/members/auth.rs", "use crate::plan::auth::Found;"),
            ("operator/src/quorum_size.rs", "use crate::observe::View;"),
        ] {
            assert_eq!(breaches(path, refused).len(), 1, "{path}: {refused}");
        }
    }

    #[test]
    fn a_comment_is_no_dependency() {
        assert!(breaches("server/api/src/lib.rs", "//! Unlike [`crate::wal`], bytes only.").is_empty());
    }
}
