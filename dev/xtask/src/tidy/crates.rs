//! Checks the dependencies between the top-level directories. Inside a directory, cargo's refusal of cycles is enough.

use super::File;

/// Crates that all others may use.
const LIBRARIES: &str = "features proto format backoff backup-report dns policy rpc tls undo usage";

/// Path prefixes, each with the workspace crates that it may depend on. The first match applies.
const ALLOWED: [(&str, &str); 15] = [
    // The WAL and the store are independent, and the API writes only through consensus.
    ("server/wal/", "machine"),
    ("server/store/", "machine rocksdb"),
    ("server/activity/", "config machine telemetry"),
    ("server/api/", "activity config consensus jobs machine member store telemetry"),
    ("server/takeover/", "machine member store wal"),
    ("server/raft/", "wal"),
    ("server/mixed/", "consensus jobs machine member raft store takeover telemetry wal"),
    ("server/", "activity api config consensus jobs machine member mixed proxy server store takeover telemetry wal"),
    // Restores write the WAL and the store of a new member.
    ("libs/restore/", "wal"),
    ("tools/plugin/", "client console ctl operator"),
    // etcdutl reads flags and data directories with the server's code.
    ("tools/ctl/", "client config console member restore store takeover"),
    ("tools/", "client console restore store"),
    ("libs/", ""),
    ("operator/", ""),
    ("e2e/", ""),
];

pub(super) fn check(file: &File, violations: &mut Vec<String>) {
    let rule = ALLOWED.iter().find(|(start, _)| file.path.starts_with(start) && file.path.ends_with("/Cargo.toml"));
    let Some((start, allowed)) = rule else { return };
    for (number, line) in (1..).zip(file.text.lines()) {
        let name = line.strip_prefix("quorate-").and_then(|rest| rest.split(['.', ' ', '=']).next());
        if let Some(name) =
            name.filter(|name| !LIBRARIES.split(' ').chain(allowed.split(' ')).any(|other| other == *name))
        {
            violations.push(format!("{}:{number}: `{start}` must not depend on `quorate-{name}`", file.path));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn violations(path: &str, text: &str) -> usize {
        let mut violations = Vec::new();
        check(&File { path: path.into(), text: text.into() }, &mut violations);
        violations.len()
    }

    #[test]
    fn products_do_not_depend_on_each_other() {
        assert_eq!(violations("tools/ctl/Cargo.toml", "[dependencies]\nquorate-server.workspace = true\n"), 1);
        assert_eq!(violations("server/Cargo.toml", "[dependencies]\nquorate-ctl = { path = \"../ctl\" }\n"), 1);
        assert_eq!(violations("tools/ctl/Cargo.toml", "[dependencies]\nquorate-proto.workspace = true\n"), 0);
    }
}
