//! The `--audit-log-*` flags. Those for the file and its rotation have kube-apiserver's names.

use std::path::PathBuf;
use std::time::Duration;

use super::flag::table::{FLAGS, Group};
use super::resolve::FlagReader;
use super::{Error, LogRotation};

/// Settings of the audit log. An empty filter matches every request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AuditLog {
    /// A file, or [`Self::STDOUT`].
    pub path: PathBuf,
    /// `None` if the file is never rotated.
    pub rotation: Option<LogRotation>,
    /// Each is one of [`Self::KINDS`].
    pub kinds: Vec<String>,
    pub prefixes: Vec<String>,
    /// User names and certificate CNs.
    pub users: Vec<String>,
    /// `--audit-log-on-failure=refuse`.
    pub refuses_writes: bool,
}

impl AuditLog {
    pub const STDOUT: &str = "-";
    pub const KINDS: [&str; 10] =
        ["read", "write", "delete", "watch", "lease", "renewal", "login", "admin", "maintenance", "status"];
}

pub(super) fn resolve(r: &FlagReader) -> Result<Option<AuditLog>, Error> {
    let Some(path) = r.nonempty("audit-log-path")? else {
        // Whoever sets one of these flags relies on a log, so a warning isn't enough.
        for flag in FLAGS.iter().filter(|flag| flag.group == Group::Audit) {
            if r.given.get(flag.name).is_some_and(|value| flag.parse(flag.default).as_ref() != Ok(value)) {
                return Err(Error::AuditPathMissing(flag.name));
            }
        }
        return Ok(None);
    };
    if r.list("log-outputs")?.contains(&path) {
        return Err(Error::AuditPathShared);
    }
    let kinds = filter(r, "audit-log-kinds")?;
    if let Some(unknown) = kinds.iter().find(|kind| !AuditLog::KINDS.contains(&kind.as_str())) {
        return Err(Error::AuditKind(unknown.clone()));
    }
    let rotation = LogRotation {
        max_size_bytes: r.uint("audit-log-maxsize")? << 20,
        max_age: Some(Duration::from_secs(r.uint("audit-log-maxage")? * 86_400)).filter(|age| !age.is_zero()),
        max_backups: Some(r.size("audit-log-maxbackup")?).filter(|count| *count > 0),
        in_local_time: false,
        compresses: false,
    };
    Ok(Some(AuditLog {
        path: path.into(),
        rotation: (rotation.max_size_bytes > 0).then_some(rotation),
        kinds,
        prefixes: filter(r, "audit-log-prefixes")?,
        users: filter(r, "audit-log-users")?,
        refuses_writes: r.text("audit-log-on-failure")? == "refuse",
    }))
}

fn filter(r: &FlagReader, flag: &'static str) -> Result<Vec<String>, Error> {
    let items = r.list(flag)?;
    if items.iter().any(String::is_empty) { Err(Error::EmptyItem(flag)) } else { Ok(items) }
}

#[cfg(test)]
mod tests {
    use crate::command::tests::{error_line, read, serve};

    #[test]
    fn audit_log_is_off_by_default_and_bounded_when_on() {
        let log = |args: &[&str]| serve(read(args, &[], &[])).0.audit_log;
        assert_eq!(log(&["--audit-log-on-failure=drop"]), None);
        let rotation = log(&["--audit-log-path=a"]).unwrap().rotation.unwrap();
        assert_eq!((rotation.max_size_bytes, rotation.max_backups, rotation.max_age), (100 << 20, Some(10), None));
        assert_eq!(log(&["--audit-log-path=a", "--audit-log-maxsize=0"]).unwrap().rotation, None);
    }

    #[test]
    fn bad_audit_flags_name_the_fix() {
        for (args, fix) in [
            (["--audit-log-path=", "--audit-log-on-failure=refuse"], "needs --audit-log-path"),
            (["--audit-log-path=a", "--audit-log-kinds=put"], "use read, write, delete"),
            (["--audit-log-path=a", "--audit-log-prefixes=/a,"], "remove the extra comma"),
            (["--audit-log-path=a", "--log-outputs=a"], "its own file"),
        ] {
            let line = error_line(read(&args, &[], &[]));
            assert!(line.contains(fix), "{line}");
        }
    }
}
