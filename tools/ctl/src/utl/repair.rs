//! `etcdutl repair`
//!
//! [`quorate_restore::repair`] copies the data directory, and the binary's [`RepairStore`] corrects the store in the
//! copy.

use std::fmt::Display;
use std::path::{Path, PathBuf};

use quorate_client::failure::Failure;
use quorate_client::log::warn;
use quorate_client::output;
use quorate_format::data_dir::MEMBER;
use quorate_format::error_chain;
use quorate_format::position::Position;
use quorate_restore::repair::{Error, MemberCopy, Original};

use super::cleaner::Cleaner;
use super::progress::Progress;
use super::{UtlContext, failed, source};

/// Copies a data directory, and corrects single flipped bits in the copy's store
///
/// Use it on a stopped member that holds the only copy of its data. The original stays unchanged.
#[derive(clap::Args, Clone, Debug)]
pub(super) struct Repair {
    /// Required. Data directory of the corrupt member
    #[arg(long, value_name = "DIR")]
    data_dir: String,

    /// Required. New data directory to write; it must be empty or not exist
    #[arg(long, value_name = "DIR")]
    output_dir: String,

    /// The member's --wal-dir, if it has one. Its WAL is copied to member/wal in the new data directory
    #[arg(long, default_value = "", value_name = "DIR")]
    wal_dir: String,
}

/// Repairs the store in a directory and verifies it with a full scan. The binary supplies this function, because it
/// needs RocksDB.
pub type RepairStore = fn(&Path) -> Result<RepairReport, String>;

/// The result of a successful repair, after which the whole store is readable.
#[derive(Clone, Debug)]
pub struct RepairReport {
    pub corrections: Vec<Correction>,
    pub applied: Position,
    pub revision: i64,
}

/// A bit that was flipped back.
#[derive(Clone, Debug)]
pub struct Correction {
    pub path: PathBuf,
    pub byte: u64,
    pub bit: u8,
}

impl Repair {
    pub(super) fn run(self, session: &UtlContext, repair_store: RepairStore) -> Result<(), Failure> {
        if self.data_dir.is_empty() || self.output_dir.is_empty() {
            return Err(Failure::bad_args("--data-dir and --output-dir must not be empty"));
        }
        let data_dir = Path::new(&self.data_dir);
        let wal_dir = (!self.wal_dir.is_empty()).then(|| Path::new(&self.wal_dir));
        let _locks = source::lock_member(data_dir, wal_dir, session.lock_timeout).map_err(failed)?;
        source::check_format(data_dir).map_err(failed)?;
        let to_failure = |error: Error| failed(error_chain(&error));
        let original = Original::list(data_dir, wal_dir).map_err(to_failure)?;
        let copy = MemberCopy::create(&original, Path::new(&self.output_dir), |path, error| {
            let fields = vec![("path", path.display().to_string().into()), ("error", error.to_string().into())];
            warn("failed to remove the files of a failed repair", fields);
        });
        let copy = copy.map_err(to_failure)?;
        let _cleaner = Cleaner::start(Path::new(&self.output_dir));
        let mut progress = Progress::new("copying", original.size_bytes());
        copy.copy_files(&mut |bytes| progress.add(bytes as usize)).map_err(to_failure)?;
        drop(progress);

        let store = copy.store();
        // The repair works on a copy of the store, which is deleted if the repair fails. Rewrite the paths in error
        // messages, so that they name the original files.
        let with_original_paths = |text: &str| {
            text.replace(&*store.to_string_lossy(), &data_dir.join(MEMBER).join("store").to_string_lossy())
        };
        let repaired = repair_store(&store).map_err(|reason| self.unrepairable(with_original_paths(&reason)))?;
        copy.check_no_wal_gap(repaired.applied).map_err(|reason| self.unrepairable(reason))?;
        copy.publish().map_err(to_failure)?;
        output::write(self.report(&repaired, &store, original.has_wal()).as_bytes())
    }

    fn unrepairable(&self, reason: impl Display) -> Failure {
        let Self { data_dir, output_dir, wal_dir: _ } = self;
        failed(format!(
            "the store can't be repaired: {reason}\n{data_dir} is unchanged, and {output_dir} has no copy. Move {data_dir} to a safe \
             place, and restore a snapshot with `etcdutl snapshot restore`"
        ))
    }

    /// Formats the corrections and the next steps for the user. `store` is the repaired store's directory.
    fn report(&self, repaired: &RepairReport, store: &Path, has_wal: bool) -> String {
        let (Self { data_dir, output_dir, wal_dir }, RepairReport { corrections, applied: _, revision }) =
            (self, repaired);
        let mut lines = Vec::new();
        for Correction { path, byte, bit } in corrections {
            let file = path.strip_prefix(store).unwrap_or(path).display();
            lines.push(format!("Corrected bit {bit} of byte {byte} in {MEMBER}/store/{file}"));
        }
        lines.push(match corrections.len() {
            0 => format!("The store is not corrupt. It has revision {revision}, and {output_dir} is a plain copy."),
            _ => format!("The store in {output_dir} can be read completely. It has revision {revision}."),
        });
        lines.push(format!("{data_dir} is unchanged. Never run members on both directories."));
        let flag = match (has_wal, wal_dir.is_empty()) {
            (true, true) => "",
            (true, false) => " and without --wal-dir: the copy has the WAL in member/wal",
            (false, _) => " and the same --wal-dir as before, if it had one: the copy has no WAL",
        };
        lines.push(format!("To use the copy, start the member with --data-dir {output_dir}{flag}."));
        if !corrections.is_empty() {
            lines.push("Then save a snapshot, and check the disk and the memory of this machine.".to_owned());
        }
        lines.join("\n") + "\n"
    }
}
