//! The finished results, as one JSON file each.

use std::path::{Path, PathBuf};

use quorate_e2e::Error;
use serde::{Deserialize, Serialize};

use super::entries::{ENTRIES, Entry, Size};
use super::identity::Identity;
use crate::report::publish::{read, write};
use crate::report::table::Table;

/// The results of one identity and size. They have their own directory, so that no other run overwrites them.
pub struct Store {
    pub dir: PathBuf,
    pub identity: Identity,
    pub size: Size,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Record {
    pub identity: Identity,
    /// The benchmark and its arguments.
    pub command: String,
    /// The day on which it finished, in UTC.
    pub date: String,
    pub seconds: u64,
    pub tables: Vec<Table>,
}

impl Store {
    pub fn new(root: &Path, identity: Identity, size: Size) -> Store {
        let prefix = if size == Size::Quick { "quick" } else { "full" };
        Store { dir: root.join(format!("{prefix}-{}", identity.digest())), identity, size }
    }

    /// Returns the entry's result, unless it is missing or damaged, or has another identity or other arguments.
    pub fn get(&self, entry: &Entry) -> Option<Record> {
        let record: Record = serde_json::from_str(&read(&self.path(entry)).ok()?).ok()?;
        (record.identity == self.identity && record.command == entry.command(self.size)).then_some(record)
    }

    /// Returns all entries that have a result.
    pub fn all(&self) -> Vec<(Entry, Record)> {
        ENTRIES.into_iter().filter_map(|entry| Some((entry, self.get(&entry)?))).collect()
    }

    /// Returns the names of the entries that the page still needs.
    pub fn missing(&self) -> Vec<&'static str> {
        ENTRIES.iter().filter(|entry| !entry.is_extra && self.get(entry).is_none()).map(|entry| entry.name).collect()
    }

    pub fn put(&self, entry: &Entry, seconds: u64, tables: Vec<Table>) -> Result<(), Error> {
        let date = time::OffsetDateTime::now_utc().date().to_string();
        let record =
            Record { identity: self.identity.clone(), command: entry.command(self.size), date, seconds, tables };
        write(&self.path(entry), &format!("{:#}\n", serde_json::json!(record)))
    }

    fn path(&self, entry: &Entry) -> PathBuf {
        self.dir.join(format!("{}.json", entry.name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::table::{ETCD, lower};

    const ENTRY: Entry = ENTRIES[0];

    fn store_with_result(root: &Path) -> (Store, Vec<Table>) {
        let mut table = Table::new("a caption");
        table.record("puts", ETCD, [(lower("p50", "ms"), 1.5), (lower("p99", "ms"), f64::NAN)]);
        let store = Store::new(root, Identity::default(), Size::Full);
        store.put(&ENTRY, 7, vec![table.clone()]).unwrap();
        (store, vec![table])
    }

    #[test]
    fn rerun_finds_result_of_same_identity() {
        let root = tempfile::tempdir().unwrap();
        let (_, tables) = store_with_result(root.path());
        let rerun = Store::new(root.path(), Identity::default(), Size::Full);
        assert_eq!(rerun.get(&ENTRY).unwrap().tables, tables);
        assert_eq!(rerun.all().len(), 1);
        assert!(!rerun.missing().contains(&ENTRY.name) && rerun.missing().contains(&ENTRIES[1].name));
    }

    #[test]
    fn result_of_other_build_or_machine_is_neither_used_nor_overwritten() {
        let root = tempfile::tempdir().unwrap();
        let (store, tables) = store_with_result(root.path());
        let same = Identity::default;
        for identity in [
            Identity { binaries: [("Quorate/etcd".into(), "ab".into())].into(), ..same() },
            Identity { etcd_version: "3.8.0".into(), ..same() },
            Identity { cpu: "another".into(), ..same() },
            Identity { cores: 16, ..same() },
            Identity { memory_gib: 64, ..same() },
            Identity { file_system: "1021994".into(), ..same() },
        ] {
            let other = Store::new(root.path(), identity, Size::Full);
            other.put(&ENTRY, 1, Vec::new()).unwrap();
            assert_eq!(store.get(&ENTRY).unwrap().tables, tables);
            // Not even a copied file counts.
            std::fs::copy(store.path(&ENTRY), other.path(&ENTRY)).unwrap();
            assert_eq!(other.get(&ENTRY), None);
        }
    }

    #[test]
    fn result_with_other_arguments_is_not_used() {
        let root = tempfile::tempdir().unwrap();
        let (store, _) = store_with_result(root.path());
        assert_eq!(Store { size: Size::Quick, ..store }.get(&ENTRY), None);
    }

    #[test]
    fn truncated_result_is_not_used() {
        let root = tempfile::tempdir().unwrap();
        let (store, _) = store_with_result(root.path());
        let text = read(&store.path(&ENTRY)).unwrap();
        write(&store.path(&ENTRY), &text[..text.len() / 2]).unwrap();
        assert_eq!(store.get(&ENTRY), None);
    }
}
