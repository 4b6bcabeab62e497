//! Checks which of our crates depend on each other. Shared crates (protocol, file formats, connections, DNS) may be used by every product. Products
//! never depend on each other, except that the plugin uses the operator's resource types and the console of `ctl`.

use super::File;

/// Folders of all crates, each with the crates of ours that it may depend on.
const CRATES: [(&str, &[&str]); 20] = [
    ("proto", &[]),
    ("format", &["quorate-proto"]),
    ("dns", &[]),
    ("tls", &["quorate-format"]),
    ("restore", &["quorate-proto", "quorate-format", "quorate-wal"]),
    (
        "server",
        &[
            "quorate-config",
            "quorate-dns",
            "quorate-format",
            "quorate-machine",
            "quorate-proto",
            "quorate-store",
            "quorate-tls",
            "quorate-wal",
        ],
    ),
    ("server/config", &["quorate-format"]),
    ("dev/patches/base2histogram", &[]),
    ("server/machine", &[]),
    ("server/simulator", &["quorate-proto", "quorate-server"]),
    // The log and the store don't know each other.
    ("server/store", &["quorate-format", "quorate-machine", "quorate-proto"]),
    ("server/wal", &["quorate-format", "quorate-machine"]),
    // `etcdutl` makes the stores of restored members.
    ("ctl", &["quorate-proto", "quorate-format", "quorate-restore", "quorate-store", "quorate-dns", "quorate-tls"]),
    ("backup", &["quorate-proto", "quorate-format", "quorate-restore", "quorate-tls"]),
    ("operator", &["quorate-proto", "quorate-format", "quorate-tls"]),
    ("plugin", &["quorate-ctl", "quorate-format", "quorate-operator"]),
    ("e2e", &["quorate-proto", "quorate-format"]),
    ("bench", &["quorate-e2e"]),
    ("fuzz", &["quorate-proto", "quorate-format", "quorate-server", "quorate-ctl"]),
    ("xtask", &[]),
];

pub(super) fn check(file: &File, breaches: &mut Vec<String>) {
    let Some(folder) = file.path.strip_suffix("/Cargo.toml") else { return };
    let Some((_, allowed)) = CRATES.iter().find(|(name, _)| *name == folder) else {
        breaches.push(format!("{}: add the new crate to the list in dev/xtask/src/tidy/crates.rs", file.path));
        return;
    };
    for (number, line) in (1..).zip(file.text.lines()) {
        let name = line.split(['.', ' ', '=']).next().unwrap_or(line);
        if name.starts_with("quorate-") && !allowed.contains(&name) {
            breaches.push(format!("{}:{number}: `{folder}` must not depend on `{name}`", file.path));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn breaches(path: &str, text: &str) -> usize {
        let mut breaches = Vec::new();
        check(&File { path: path.into(), text: text.into() }, &mut breaches);
        breaches.len()
    }

    #[test]
    fn products_do_not_depend_on_each_other() {
        assert_eq!(breaches("tools/ctl/Cargo.toml", "[dependencies]\nquorate-server.workspace = true\n"), 1);
        assert_eq!(breaches("server/Cargo.toml", "[dependencies]\nquorate-ctl = { path = \"../ctl\" }\n"), 1);
        assert_eq!(breaches("tools/ctl/Cargo.toml", "[dependencies]\nquorate-proto.workspace = true\n"), 0);
    }

    #[test]
    fn the_root_is_no_crate_and_a_new_crate_must_be_listed() {
        assert_eq!(breaches("Cargo.toml", "quorate-proto = { path = \"proto\" }\n"), 0);
        assert_eq!(breaches("surprise/Cargo.toml", ""), 1);
    }
}
