//! `etcdutl snapshot restore`: makes a data folder for one member of a new cluster, with the keys of a snapshot.
//!
//! [`plan`] checks the flags. [`quorate_restore`] makes the folder.

mod plan;

use std::{fs::File, io, thread};

use quorate_format::{bbolt::Reader, error_chain, snapshot_file};
use quorate_restore::{
    Cluster, Error, Folders, Member, Staging,
    database::{Contents, Written},
    store,
};

use self::plan::Plan;
use super::{failed, progress::Progress, source};
use crate::{
    failure::Failure,
    go,
    log::{info, warn},
    output::Json,
};

/// Defaults of flags, which also replace empty values.
const CLUSTER: &str = "default=http://localhost:2380";
const TOKEN: &str = "etcd-cluster";
const PEER_URLS: &str = "http://localhost:2380";
const NAME: &str = "default";

/// Restores an etcd member snapshot to an etcd directory
#[derive(clap::Args, Clone, Debug)]
pub(super) struct Restore {
    #[arg(value_name = "FILE")]
    args: Vec<String>,

    /// Folder to write; default: NAME.etcd
    #[arg(long, default_value = "", value_name = "FOLDER")]
    data_dir: String,

    /// Folder for the log; default: member/wal in the data folder
    #[arg(long, default_value = "", value_name = "FOLDER")]
    wal_dir: String,

    /// Members of the new cluster, as NAME=URL separated by commas
    #[arg(long, default_value = CLUSTER, value_name = "LIST")]
    initial_cluster: String,

    /// Token from which the IDs of the new cluster and its members are made
    #[arg(long, default_value = TOKEN, value_name = "TOKEN")]
    initial_cluster_token: String,

    /// Peer URLs of this member, separated by commas
    #[arg(long, default_value = PEER_URLS, value_name = "LIST")]
    initial_advertise_peer_urls: String,

    /// Name of this member
    #[arg(long, default_value = NAME, value_name = "NAME")]
    name: String,

    /// Skip the checksum. This is needed for a file without one, such as a copy from a data folder
    #[arg(long, num_args = 0..=1, require_equals = true, default_value = "false", default_missing_value = "true",
          hide_default_value = true, value_name = "BOOL", value_parser = go::parse_bool)]
    skip_hash_check: bool,

    /// Has no effect, because the database isn't mapped into memory
    #[arg(long, default_value = "0", value_name = "BYTES", value_parser = go::parse_flag_uint)]
    initial_memory_map_size: u64,

    /// Add this number to the latest revision, so that clients that have seen later revisions don't see it go back
    #[arg(long, default_value = "0", value_name = "REVISIONS", value_parser = go::parse_flag_uint)]
    bump_revision: u64,

    /// Mark the latest revision as compacted, so that clients notice the restore; required with --bump-revision
    #[arg(long, num_args = 0..=1, require_equals = true, default_value = "false", default_missing_value = "true",
          hide_default_value = true, value_name = "BOOL", value_parser = go::parse_bool)]
    mark_compacted: bool,

    /// Write the format on which both etcd and Quorate start. This is the default
    #[arg(long, num_args = 0..=1, require_equals = true, default_value = "false", default_missing_value = "true",
          hide_default_value = true, value_name = "BOOL", value_parser = go::parse_bool)]
    etcd_format: bool,

    /// Write Quorate's own format, which saves copying all data at the first start. etcd can't start on it
    #[arg(long, num_args = 0..=1, require_equals = true, default_value = "false", default_missing_value = "true",
          hide_default_value = true, value_name = "BOOL", value_parser = go::parse_bool)]
    native_format: bool,
}

impl Restore {
    /// Restores the snapshot. Without `begin_store`, `--native-format` is refused.
    pub(super) fn run(self, begin_store: Option<store::Begin>) -> Result<(), Failure> {
        let plan = Plan::new(self, begin_store)?;
        source::check_format(&plan.data_dir).map_err(failed)?;
        plan.check_folders().map_err(failed)?;
        info("restoring snapshot", plan.log_fields());
        perform(&plan)?;
        info("restored snapshot", plan.log_fields());
        Ok(())
    }
}

fn perform(plan: &Plan) -> Result<(), Failure> {
    let file = source::open(&plan.snapshot)?;
    let folders = Folders::lock(&plan.data_dir, plan.own_wal_dir()).map_err(|error| failed(describe(&error)))?;
    let (staging, written) = copy_verified(plan, &folders, file)?;
    if let Written { latest, bumped: Some(bumped), .. } = written {
        let amount = bumped - latest;
        let fields = vec![
            ("latest-revision", Json::from(latest)),
            ("bump-amount", amount.into()),
            ("new-latest-revision", bumped.into()),
        ];
        info("bumping latest revision", fields);
        info("marking revision compacted", vec![("revision", Json::from(bumped))]);
    }
    for member in &plan.cluster.members {
        info("added member", log_fields(member, &plan.cluster));
    }
    staging.write_log(&plan.cluster).map_err(|error| failed(describe(&error)))?;
    staging.publish().map_err(|error| failed(describe(&error)))
}

fn log_fields(member: &Member, cluster: &Cluster) -> Vec<(&'static str, Json)> {
    vec![
        ("cluster-id", Json::from(format!("{:x}", cluster.id))),
        ("local-member-id", Json::from(format!("{:x}", cluster.local_id))),
        ("added-peer-id", Json::from(format!("{:x}", member.id))),
        ("added-peer-peer-urls", Json::from(member.peer_urls.as_slice())),
        ("added-peer-is-learner", Json::from(false)),
    ]
}

/// Joins an error and its causes.
fn describe(error: &Error) -> String {
    match error {
        Error::Open { source, .. } | Error::Write { source, .. } | Error::Sync { source, .. } => {
            format!("{error}: {}", go::error_text(source))
        }
        _ => error_chain(error),
    }
}

/// Copies the snapshot's database, and calculates its checksum at the same time. If that is wrong, removes the copy.
fn copy_verified<'a>(plan: &Plan, folders: &'a Folders, file: File) -> Result<(Staging<'a>, Written), Failure> {
    let say = |error: io::Error| failed(go::error_text(&error));
    if plan.skip_hash_check {
        return copy(plan, folders, file);
    }
    let file_bytes = file.metadata().map_err(say)?.len();
    if !snapshot_file::has_checksum(file_bytes) {
        return Err(failed("snapshot missing hash but --skip-hash-check=false"));
    }
    // Shares its position with `file`, but the reader of the database uses no position.
    let mut input = file.try_clone().map_err(say)?;
    thread::scope(|scope| {
        let verify = || snapshot_file::verify(&mut input, file_bytes);
        let verifying = thread::Builder::new().name("checksum".to_owned()).spawn_scoped(scope, verify).map_err(say)?;
        let copied = copy(plan, folders, file);
        match verifying.join() {
            Ok(Ok(_)) => copied,
            // The copy may have failed too, but this error has the reason.
            Ok(Err(error)) => Err(failed(error_chain(&error))),
            Err(_) => Err(failed("the checksum of the snapshot could not be calculated")),
        }
    })
}

/// Writes the data under a temporary name. Dropping the result removes it.
fn copy<'a>(plan: &Plan, folders: &'a Folders, snapshot: File) -> Result<(Staging<'a>, Written), Failure> {
    let reader = Reader::new(snapshot).map_err(|error| failed(error_chain(&error)))?;
    let staging = Staging::create(folders, plan.format, |path, error| {
        let fields = vec![("path", Json::from(path.display().to_string())), ("error", error.to_string().into())];
        warn("failed to remove the files of a failed restore", fields);
    });
    let staging = staging.map_err(|error| failed(describe(&error)))?;
    let mut progress = Progress::new("restoring", reader.size_bytes());
    let contents = Contents { bump_revision: plan.bump_revision, ..Contents::default() };
    let written = staging.write_data(&reader, &plan.cluster, contents, &mut |bytes| progress.add(bytes));
    Ok((staging, written.map_err(|error| failed(describe(&error)))?))
}

#[cfg(test)]
mod tests;
