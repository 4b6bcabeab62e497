//! `etcdutl takeover`

mod access;
mod check;

use quorate_client::failure::Failure;
use quorate_client::output::{self, Format};
use quorate_ctl::utl::Progress;
use quorate_ctl::utl::takeover::{Dirs, ExportV2, Revert, Takeover};
use quorate_format::error_chain;
use quorate_member::marker;
use quorate_takeover::etcd::{EtcdDir, Release};
use quorate_takeover::{Error, Layout, RevertOutcome};
use serde_json::json;

/// A running etcd may reuse a page or delete a segment while it is read.
const READ_ATTEMPTS: usize = 3;
/// The limit of the releases that have the v2 API.
const V2_MAX_LEARNERS: usize = 1;

pub(crate) fn run(command: Takeover, format: Format) -> Result<(), Failure> {
    match command {
        Takeover::Check(check) => check::run(&check, format),
        Takeover::ExportV2(ExportV2 { dirs }) => {
            let dir = read(&layout(&dirs), V2_MAX_LEARNERS).map_err(Failure::error)?;
            dir.v2_keys().try_for_each(|key| output::write_line(&json!(key).to_string()))
        }
        Takeover::Revert(Revert { dirs, to }) => revert(&layout(&dirs), to.as_deref().map(parse_target).transpose()?),
    }
}

fn layout(Dirs { data_dir, wal_dir }: &Dirs) -> Layout {
    Layout::new(data_dir, wal_dir.as_deref())
}

fn read(layout: &Layout, max_learners: usize) -> Result<EtcdDir, String> {
    let shown = layout.data_dir.display();
    if layout.store().exists() || marker::is_marker(&layout.database()) {
        return Err(format!("{shown} belongs to Quorate: this command works only on data directories of etcd"));
    }
    if layout.database().try_exists().is_ok_and(|exists| !exists) {
        return Err(Error::NoData(layout.data_dir.clone()).to_string());
    }
    let attempt = || EtcdDir::read(layout, max_learners);
    let outcome = (1..READ_ATTEMPTS).fold(attempt(), |outcome, _| outcome.or_else(|_| attempt()));
    outcome.map_err(|error| format!("cannot read {shown}: {}", error_chain(&error)))
}

fn parse_target(to: &str) -> Result<Release, Failure> {
    let target = Release::parse(to).filter(|release| (Release::V3_5..=Release::V3_7).contains(release));
    target.ok_or_else(|| Failure::bad_args(format!("--to must be 3.5, 3.6 or 3.7, not {to:?}")))
}

fn revert(layout: &Layout, target: Option<Release>) -> Result<(), Failure> {
    let (shown, mut progress) = (layout.data_dir.display(), None);
    let outcome = quorate_takeover::revert(layout, target, &mut |bytes, total_bytes| {
        progress.get_or_insert_with(|| Progress::new("converting", total_bytes)).set(bytes);
    });
    drop(progress);
    let outcome = outcome.map_err(|error| Failure::error(format!("cannot revert {shown}: {}", error_chain(&error))))?;
    let RevertOutcome::Converted { identity, target, is_mixed, revision, uncommitted_entries, learners } = outcome
    else {
        return output::write_line(&format!("{shown} has etcd's format already."));
    };
    let mut lines = vec![format!(
        "Converted member {:x} of cluster {:x} for etcd {target}: revision {revision}, uncommitted entries: \
         {uncommitted_entries}.",
        identity.member_id, identity.cluster_id
    )];
    lines
        .extend(learners.iter().map(|id| format!("Member {id:x} is a learner until `etcdctl member promote {id:x}`.")));
    let when = if is_mixed { "now; the other members can keep running" } else { "when all members are converted" };
    lines.push(format!("Start etcd {when}. Once it serves, you can delete Quorate's files:"));
    lines.extend([layout.member_before_revert(), layout.wal_before_revert()].map(|dir| format!("  {}", dir.display())));
    output::write_line(&lines.join("\n"))
}
