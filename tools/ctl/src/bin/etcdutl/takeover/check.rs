//! `etcdutl takeover check`. It uses the server's own code to read the flags and the data directory.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, Instant};

use quorate_client::failure::Failure;
use quorate_client::output::{self, Format};
use quorate_config::{Command, Config, Notice, Sources};
use quorate_ctl::utl::takeover::Check;
use quorate_format::error_chain;
use quorate_format::go_size::format_size;
use quorate_takeover::etcd::{EtcdDir, Release};
use quorate_takeover::{Error, Layout};
use serde_json::json;

use super::access::User;

/// Assumed speed of an import: that of a small cloud volume.
const IMPORT_BYTES_PER_SECOND: u64 = 100_000_000;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Status {
    Ok,
    Warning,
    Failed,
}

/// The result of each check, with its name and a message.
#[derive(Default)]
struct Report(Vec<(Status, &'static str, String)>);

pub fn run(check: &Check, format: Format) -> Result<(), Failure> {
    let user = check.run_as.as_deref().map_or_else(|| Some(User::current()), User::parse);
    let user = user.ok_or_else(|| Failure::bad_args("--run-as must be numeric, such as 1001 or 1001:0"))?;
    let mut report = Report::default();
    match read_flags(check) {
        Ok((config, notices)) => {
            report.flags(&notices, !check.flags.is_empty());
            let data_dir = check.data_dir.as_ref().unwrap_or(&config.data_dir);
            let layout = Layout::new(data_dir, check.wal_dir.as_deref().or(config.wal_dir.as_deref()));
            report.ownership(&user, &layout, &config);
            report.data(&layout, &config);
        }
        Err(reason) => report.add(Status::Failed, "flags", reason),
    }
    report.print(format)?;
    match report.0.iter().any(|(status, ..)| *status == Status::Failed) {
        true => Err(Failure::error("this data directory can't be imported: see the failed checks")),
        false => Ok(()),
    }
}

fn read_flags(check: &Check) -> Result<(Box<Config>, Vec<Notice>), String> {
    // A command line copied from `ps` or a manifest starts with the binary.
    let args = check.flags.iter().skip_while(|word| !word.starts_with('-') && Path::new(word).ends_with("etcd"));
    let mut sources = Sources { args: args.cloned().collect(), ..Sources::from_process() };
    if check.data_dir.is_some() {
        // The server's search for its data directory doesn't apply.
        sources.exists = Box::new(|_| false);
    }
    match Command::read(&sources) {
        Command::Serve { config, notices } => Ok((config, notices)),
        Command::Refuse { error, .. } => Err(error_chain(&error)),
        Command::Print(output) if output.status == 0 => Err("--help and --version start no server".to_owned()),
        Command::Print(output) => Err(output.stderr.lines().next().unwrap_or_default().to_owned()),
    }
}

/// Describes a setting that doesn't do what its user expects. Omits values, which may be secret.
fn warning(notice: &Notice) -> Option<String> {
    Some(match notice {
        Notice::NoEffect { flag, reason } => format!("--{flag} has no effect: {reason}"),
        Notice::Ignored { flag } => format!("--{flag} has no effect: it is no longer supported"),
        Notice::Shadowed { flag, successor } => format!("--{flag} has no effect: --{successor} is set too"),
        Notice::Renamed { flag, successor } => format!("--{flag} works, but its new name is --{successor}"),
        Notice::Replaced { flag, used, .. } => format!("--{flag} is out of range: {used} is used"),
        Notice::FileKeyIgnored { key } => format!("the key {key:?} of the configuration file has no effect"),
        Notice::EnvUnknown { text } => format!("the variable {:?} has no effect", text.split('=').next()?),
        Notice::DataElsewhere { path } => format!("the data directory is empty, but {path:?} has data"),
        _ => return None,
    })
}

impl Report {
    fn add(&mut self, status: Status, name: &'static str, message: impl Into<String>) {
        self.0.push((status, name, message.into()));
    }

    fn flags(&mut self, notices: &[Notice], has_flags: bool) {
        let warnings: Vec<String> = notices.iter().filter_map(warning).collect();
        let is_setting = |notice: &Notice| matches!(notice, Notice::EnvUsed { .. } | Notice::FileLoaded { .. });
        if !has_flags && !notices.iter().any(is_setting) {
            self.add(Status::Warning, "flags", "not checked: pass etcd's flags after --");
        } else if warnings.is_empty() {
            self.add(Status::Ok, "flags", "all have their effect");
        }
        warnings.into_iter().for_each(|message| self.add(Status::Warning, "flags", message));
    }

    fn ownership(&mut self, user: &User, layout: &Layout, config: &Config) {
        let (uid, denied) = (user.uid, user.inaccessible(layout, config));
        if let (0, Ok(owner @ 1..)) = (uid, layout.member().metadata().map(|dir| dir.uid())) {
            let message = format!("as root, Quorate creates files that the owner can't use. Run it as user {owner}");
            self.add(Status::Warning, "ownership", message);
        } else if denied.is_empty() {
            self.add(Status::Ok, "ownership", format!("user {uid} has access"));
        }
        for (path, file) in &denied {
            // A directory stands for its content.
            if !denied.iter().any(|(other, _)| other != path && path.starts_with(other)) {
                let (owner, mode) = (file.uid(), file.mode() & 0o777);
                let message = format!(
                    "user {uid} lacks access to {path:?} (owner {owner}, mode {mode:04o}). Run Quorate as the owner, \
                     or use `chown -R {uid}`"
                );
                self.add(Status::Failed, "ownership", message);
            }
        }
    }

    fn data(&mut self, layout: &Layout, config: &Config) {
        let started = Instant::now();
        let dir = match super::read(layout, config.max_learners) {
            Ok(dir) => dir,
            Err(reason) => return self.add(Status::Failed, "data", reason),
        };
        let read_time = started.elapsed();
        let version = dir.release.map_or("the cluster has no version yet".to_owned(), |found| format!("etcd {found}"));
        self.add(Status::Ok, "version", version);
        let (size, unapplied) = (format_size(dir.database_bytes()), dir.last.index - dir.applied.index);
        self.add(Status::Ok, "data", format!("database: {size}; WAL entries to replay: {unapplied}"));
        self.members(&dir, config);
        match dir.check_no_v2_keys() {
            Ok(()) => self.add(Status::Ok, "v2", "no keys"),
            Err(Error::V2Keys { count, examples }) if config.discard_v2_keys => {
                self.add(Status::Warning, "v2", format!("keys will be discarded: {examples} ({count} in all)"));
            }
            Err(error) => self.add(Status::Failed, "v2", error_chain(&error)),
        }
        if let Err(error) = self.space(&dir, layout) {
            self.add(Status::Failed, "space", error_chain(&error));
        }
        let time = read_time + Duration::from_secs(dir.database_bytes() / IMPORT_BYTES_PER_SECOND + 1);
        let speed = format_size(IMPORT_BYTES_PER_SECOND);
        self.add(Status::Ok, "time", format!("about {} s, if the disk manages {speed}/s", time.as_secs()));
    }

    fn members(&mut self, dir: &EtcdDir, config: &Config) {
        let (id, cluster_id, members) = (dir.identity.member_id, dir.identity.cluster_id, &dir.cluster().members);
        let learners = dir.cluster().conf_state().learners.len();
        let can_mix = dir.release.is_none_or(|release| release >= Release::V3_5) && dir.v2_keys().next().is_none();
        let (status, state) = match members.len() {
            _ if dir.is_removed => (Status::Failed, "was removed. Start it with an empty data directory".to_owned()),
            _ if learners > config.max_learners => (Status::Failed, format!("needs --max-learners={learners}")),
            1 => (Status::Ok, "is the only member".to_owned()),
            count if can_mix => (
                Status::Ok,
                format!("is one of {count} members. Swap one at a time, then run `etcdctl takeover finalize`"),
            ),
            count => (Status::Warning, format!("is one of {count} members. Stop etcd on all before you start Quorate")),
        };
        self.add(status, "members", format!("{id:x} in cluster {cluster_id:x} {state}"));
        let mismatches = dir.mismatches();
        for id in mismatches.known.union(&mismatches.possible) {
            let (status, condition) = match mismatches.known.contains(id) {
                true if can_mix => (Status::Failed, ""),
                true => (Status::Warning, ""),
                false => (Status::Warning, "before 3.5.31 and 3.6.12, "),
            };
            let message = format!(
                "{condition}etcd's member list and its Raft configuration disagree on member {id:x}. Run `etcdctl \
                 member remove {id:x}` before you swap one member at a time"
            );
            self.add(status, "members", message);
        }
    }

    fn space(&mut self, dir: &EtcdDir, layout: &Layout) -> Result<(), Error> {
        for space in dir.space(layout)? {
            space.check()?;
            let (needed, free) = (format_size(space.needed_bytes), format_size(space.free_bytes));
            self.add(Status::Ok, "space", format!("needs up to {needed} in {:?}; {free} are free", space.dir));
            // A snapshot is received as a file, and then converted.
            let with_snapshot = space.needed_bytes + 2 * dir.database_bytes();
            if dir.cluster().members.len() > 1 && space.dir != layout.wal_dir && space.free_bytes < with_snapshot {
                let message = format!(
                    "if the member falls behind during its swap, it needs up to {} for the leader's snapshot too",
                    format_size(with_snapshot)
                );
                self.add(Status::Warning, "space", message);
            }
        }
        Ok(())
    }

    fn print(&self, format: Format) -> Result<(), Failure> {
        let mut rows = self.0.iter().map(|(status, name, message)| (status.name(), name, message));
        if format == Format::Json {
            let rows = rows.map(|(status, name, message)| json!({"check": name, "status": status, "message": message}));
            return output::write_line(&rows.collect::<serde_json::Value>().to_string());
        }
        rows.try_for_each(|(status, name, message)| output::write_line(&format!("{status:9}{name:11}{message}")))
    }
}

impl Status {
    fn name(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Warning => "warning",
            Self::Failed => "failed",
        }
    }
}
