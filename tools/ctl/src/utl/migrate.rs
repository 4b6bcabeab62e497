//! `etcdutl migrate`: schema migration for an etcd upgrade or downgrade.
//!
//! Since etcd 3.6, the row `storageVersion` records which version's format a database has. Nothing else in the format
//! has changed since 3.5, so migrating only sets or removes this row.
//!
//! etcd's tool also checks the WAL for request types that the target version doesn't support. That check is omitted
//! here, because the only request type unknown to 3.5 is used just by etcd's own tests.

use std::path::Path;

use quorate_client::failure::Failure;
use quorate_client::go;
use quorate_client::log::{info, line, warn};
use quorate_format::version::Release;

use super::rewrite::{Database, MetaRow};
use super::{UtlContext, failed, source};

const STORAGE_VERSION: &[u8] = b"storageVersion";
const TERM: &[u8] = b"term";
/// Oldest supported target. Its databases have no storage version.
const OLDEST: Release = Release::V3_5;
const NEWEST: Release = Release::V3_7;

/// Migrates schema of etcd data dir files to make them compatible with different etcd version
///
/// Works only on etcd's data directories. Quorate's native format can't be migrated.
#[derive(clap::Args, Clone, Debug)]
pub(super) struct Migrate {
    /// Path to the etcd data dir
    #[arg(long, value_name = "DIR")]
    data_dir: String,
    /// Target etcd version to migrate contents of data dir; the minimum is 3.5
    #[arg(long, value_name = "X.Y")]
    target_version: String,
    /// Ignore migration failure and forcefully override storage version. Not recommended
    #[arg(long)]
    force: bool,
}

impl Migrate {
    pub(super) fn run(self, session: &UtlContext) -> Result<(), Failure> {
        let target = parse_target(&self.target_version).map_err(Failure::bad_args)?;
        source::check_format(Path::new(&self.data_dir)).map_err(failed)?;
        let database = Database::open(&self.data_dir, session.lock_timeout).map_err(failed)?;
        let current = storage_version(&database).inspect_err(|_| {
            let text =
                "failed to detect storage version. Please make sure you are using data dir from etcd v3.5 and older";
            line("error", text, Vec::new());
        });
        let current = current.map_err(failed)?;
        if current == target {
            info("storage version up-to-date", vec![("storage-version", current.to_string().into())]);
            return Ok(());
        }
        let steps = match steps(current, target) {
            Ok(steps) => steps,
            Err(reason) if self.force => {
                info("normal migrate failed, trying with force", vec![("error", reason.into())]);
                Vec::new()
            }
            Err(reason) => return Err(failed(format!("cannot create migration plan: {reason}"))),
        };
        let value = (target > OLDEST).then(|| format!("{target}.0").into_bytes());
        database.rewrite("migrating", Some(&MetaRow { key: STORAGE_VERSION, value })).map_err(failed)?;
        for step in &steps {
            info("updated storage version", vec![("new-storage-version", format!("{step}.0").into())]);
        }
        if steps.is_empty() && target > OLDEST {
            warn("forcefully set storage version", vec![("storage-version", target.to_string().into())]);
        } else if steps.is_empty() {
            warn("forcefully cleared storage version", Vec::new());
        }
        Ok(())
    }
}

fn parse_target(text: &str) -> Result<Release, String> {
    let (major, minor) = text
        .split_once('.')
        .filter(|(_, minor)| !minor.contains('.'))
        .ok_or_else(|| format!("wrong target version format, expected \"X.Y\", got {}", go::quote(text.as_bytes())))?;
    let part = |text: &str| {
        let number = go::parse_int(text, 10).map_err(|error| error.to_string())?;
        u64::try_from(number).map_err(|_| format!("{text} is negative"))
    };
    let parsed = part(major).and_then(|major| Ok(Release { major, minor: part(minor)? }));
    let target = parsed.map_err(|error| format!("failed to parse target version: {error}"))?;
    if target < OLDEST {
        return Err(format!("target version \"{target}\" not supported. Minimal \"{OLDEST}\""));
    }
    Ok(target)
}

fn storage_version(database: &Database) -> Result<Release, String> {
    if let Some(stored) = database.meta(STORAGE_VERSION)? {
        let text = || go::quote(&stored);
        let release = str::from_utf8(&stored).ok().and_then(Release::parse);
        return release.ok_or_else(|| format!("the storage version {} can't be read", text()));
    }
    // A database without a storage version is from etcd 3.5 if it has a term, which 3.5 writes at its first snapshot.
    match database.meta(TERM)? {
        Some(term) if term.iter().any(|byte| *byte > 0) => Ok(OLDEST),
        _ => Err("missing term information".to_owned()),
    }
}

/// Returns the versions to migrate to, one after another. The target is the last.
fn steps(current: Release, target: Release) -> Result<Vec<Release>, String> {
    if current.major != target.major {
        return Err("changing major storage version is not supported".to_owned());
    }
    let mut steps = Vec::new();
    let mut at = current;
    while at != target {
        let is_upgrade = at < target;
        let next = Release { minor: if is_upgrade { at.minor + 1 } else { at.minor - 1 }, ..at };
        let newer = at.max(next);
        if newer > NEWEST || newer <= OLDEST {
            return Err(format!("version \"{newer}.0\" is not supported"));
        }
        steps.push(next);
        at = next;
    }
    Ok(steps)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::super::rewrite::test_data_dir;
    use super::*;

    const LOCK_TIMEOUT: Duration = Duration::from_millis(1);

    fn migrated(meta: &[(&str, &str)], target: &str, force: bool) -> Result<Option<Vec<u8>>, String> {
        let dir = test_data_dir(meta);
        let path = dir.path().to_str().unwrap();
        let session = UtlContext { write_out: String::new(), lock_timeout: LOCK_TIMEOUT, create_store: None };
        let migrate = Migrate { data_dir: path.to_owned(), target_version: target.to_owned(), force };
        migrate.run(&session).map_err(|failure| failure.message().to_owned())?;
        Database::open(path, LOCK_TIMEOUT).unwrap().meta(STORAGE_VERSION)
    }

    #[test]
    fn migrate_sets_storage_version_to_target() {
        let (old, new) = ([("term", "\0\x01")], [("storageVersion", "3.7.0"), ("term", "\x01")]);
        assert_eq!(migrated(&old, "3.7", false), Ok(Some(b"3.7.0".to_vec())));
        assert_eq!(migrated(&new, "3.6", false), Ok(Some(b"3.6.0".to_vec())));
        assert_eq!(migrated(&new, "3.5", false), Ok(None));
        assert_eq!(migrated(&old, "3.5", false), Ok(None));
    }

    #[test]
    fn migrate_rejects_unknown_version_without_force() {
        let new = [("storageVersion", "3.7.0"), ("term", "\x01")];
        let refusal = "cannot create migration plan: version \"3.8.0\" is not supported";
        assert_eq!(migrated(&new, "3.8", false).unwrap_err(), refusal);
        assert_eq!(migrated(&new, "3.8", true), Ok(Some(b"3.8.0".to_vec())));
        assert!(migrated(&new, "4.0", false).unwrap_err().contains("major"));
        assert_eq!(migrated(&[("term", "\0")], "3.6", true).unwrap_err(), "missing term information");
    }

    #[test]
    fn target_version_must_be_major_minor_and_at_least_3_5() {
        for (text, reason) in [
            ("3", "wrong target version format, expected \"X.Y\", got \"3\""),
            ("3.6.0", "wrong target version format, expected \"X.Y\", got \"3.6.0\""),
            ("a.b", "failed to parse target version: strconv.ParseInt: parsing \"a\": invalid syntax"),
            ("3.4", "target version \"3.4\" not supported. Minimal \"3.5\""),
        ] {
            assert_eq!(parse_target(text).unwrap_err(), reason);
        }
    }
}
