//! Opens a data directory in which release 82d7c89 or 90d04af5 has crashed during an import.
//!
//! During an import, 90d04af5 keeps the file `member/importing`. It has a line of three numbers, and a line with the
//! size and mtime of etcd's database.

use std::os::unix::fs::MetadataExt;

use quorate_member::data_dir::DataDir;
use quorate_wal::PRE_IMPORT_NAME;

use crate::{Error, Layout, files};

/// Handles an import that crashed in an earlier release: completes it if the store exists, and undoes it otherwise.
pub fn resume(data_dir: &DataDir, layout: &Layout) -> Result<(), Error> {
    let description = description(data_dir)?;
    let was_importing = data_dir.import_record().is_some_and(|content| content.ends_with(&description));
    let wal_dir = &layout.wal_dir;
    if data_dir.has_store() {
        if was_importing || !data_dir.is_initialized() {
            layout.files().rename(&layout.database(), &layout.database_before_import())?;
        }
    } else if was_importing {
        let kept = layout.wal_before_import();
        let partly_kept = kept.with_added_extension("part");
        // Once `kept` exists, it has all of etcd's segments, and any others are the import's.
        if kept.exists() {
            files::with_extension(wal_dir, "wal")?.iter().try_for_each(|segment| layout.files().remove(segment))?;
            layout.files().rename(&kept, &partly_kept)?;
        }
        files::list(&partly_kept)?.iter().try_for_each(|segment| layout.files().move_into(segment, wal_dir))?;
        layout.files().remove(&partly_kept)?;
        data_dir.clear_import_record()?;
    } else {
        // 82d7c89 renamed the whole WAL directory.
        let renamed = wal_dir.with_added_extension(PRE_IMPORT_NAME);
        if renamed.exists() && files::list(wal_dir)?.is_empty() {
            layout.files().remove(&wal_dir.with_added_extension("importing"))?;
            layout.files().rename(&renamed, wal_dir)?;
        }
    }
    Ok(())
}

fn description(data_dir: &DataDir) -> Result<String, Error> {
    let path = data_dir.etcd_database();
    let file = path.metadata().map_err(Error::file(&path))?;
    Ok(format!("\n({}, {}, {})\n", file.len(), file.mtime(), file.mtime_nsec()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{Fixture, put};

    #[test]
    fn import_resumes_after_crash_of_earlier_release() {
        for kept in ["wal.before-import", "wal/before-import.part", "wal/before-import"] {
            let fixture = Fixture::new("3.7.0", 1, &[put(2, 2, "a")]);
            let (layout, target) = (&fixture.layout, fixture.layout.member().join(kept));
            let segment = files::list(&layout.wal_dir).unwrap().remove(0);
            layout.files().create_dir(&target).unwrap();
            layout.files().move_into(&segment, &target).unwrap();
            if kept.starts_with("wal/") {
                let record = format!("0 0 0{}", description(&fixture.data_dir()).unwrap());
                std::fs::write(layout.member().join("importing"), record).unwrap();
            }
            if kept == "wal/before-import" {
                layout.files().write(&segment, b"the import's own WAL").unwrap();
            }
            fixture.import().unwrap();
            assert_eq!(fixture.quorate_log().1.len(), 1, "{kept}");
        }
    }
}
