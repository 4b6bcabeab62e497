//! Chooses the data directory, and notices data that a member would overlook by starting empty.

use std::path::{Path, PathBuf};

use super::{Error, Notice};

/// The default of Bitnami's image. Its start script sets it, so it is lost when the image is replaced.
const BITNAMI: &str = "/bitnami/etcd/data";
/// The data directories of Bitnami, kubeadm, Debian's package and etcd's container guide.
const WELL_KNOWN: [&str; 4] = [BITNAMI, "/var/lib/etcd", "/var/lib/etcd/default", "/etcd-data"];

/// Returns `flag`, or the default for the member `name`. `coerced_name` is the name as etcd reads it: it takes an
/// unquoted `name: 1.10` for a YAML number, and so keeps its data in `1.1.etcd`.
pub(crate) fn choose(
    flag: Option<PathBuf>,
    name: &str,
    coerced_name: Option<&str>,
    exists: &dyn Fn(&Path) -> bool,
    notices: &mut Vec<Notice>,
) -> Result<PathBuf, Error> {
    let has_data = |dir: &Path| ["wal", "store", "snap/db"].iter().any(|part| exists(&dir.join("member").join(part)));
    let default = format!("{name}.etcd");
    let path = match (flag, coerced_name.map(|name| format!("{name}.etcd"))) {
        (Some(path), _) => path,
        (None, Some(path)) if has_data(path.as_ref()) && !exists(default.as_ref()) => {
            notices.push(Notice::CoercedDataDir { path: path.clone(), default });
            path.into()
        }
        (None, _) if has_data(BITNAMI.as_ref()) && !has_data(default.as_ref()) => {
            return Err(Error::DataElsewhere(BITNAMI));
        }
        (None, _) => {
            notices.push(Notice::DefaultDataDir { path: default.clone() });
            default.into()
        }
    };
    if !has_data(&path) {
        let nearby = [path.join("data"), path.join("default")].into_iter().chain(path.parent().map(Path::to_owned));
        let found = nearby.chain(WELL_KNOWN.map(PathBuf::from)).find(|dir| has_data(dir));
        notices.extend(found.map(|dir| Notice::DataElsewhere { path: dir.display().to_string() }));
    }
    Ok(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the directory that a warning names, if any.
    fn overlooked(flag: Option<&str>, with_data: &[&str]) -> Result<Option<String>, Error> {
        let exists = |path: &Path| with_data.iter().any(|dir| path == Path::new(dir).join("member/wal"));
        let mut notices = Vec::new();
        choose(flag.map(PathBuf::from), "a", None, &exists, &mut notices)?;
        Ok(notices.into_iter().find_map(|notice| match notice {
            Notice::DataElsewhere { path } => Some(path),
            _ => None,
        }))
    }

    #[test]
    fn empty_default_beside_bitnami_volume_is_refused() {
        assert!(matches!(overlooked(None, &[BITNAMI]), Err(Error::DataElsewhere(BITNAMI))));
        assert_eq!(overlooked(None, &[BITNAMI, "a.etcd"]).unwrap(), None);
        assert_eq!(overlooked(Some(BITNAMI), &[BITNAMI]).unwrap(), None);
    }

    #[test]
    fn empty_start_beside_other_data_logs_warning() {
        for (flag, found) in
            [(Some("/new"), BITNAMI), (Some("/v"), "/v/data"), (Some("/v/member"), "/v"), (None, "/var/lib/etcd")]
        {
            assert_eq!(overlooked(flag, &[found]).unwrap().as_deref(), Some(found));
        }
    }
}
