//! The commands of etcdctl, one per module.

mod auth;
mod check;
pub(crate) mod cluster;
mod concurrency;
mod console;
mod elect;
pub(crate) mod insight;
pub mod kv;
mod lease;
mod line;
mod lock;
mod options;
mod policy;
mod session;
pub(crate) mod watch;

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{CommandFactory, Parser, Subcommand};
use quorate_client::failure::Failure;
use quorate_client::globals::Globals;
use quorate_client::output;

use self::session::{Session, Setup};
use crate::command_line::{self, CommandLine, Help, ParseOutcome};
use crate::completion::Completion;
use crate::{environment, utl};

/// The arguments of etcdctl.
#[derive(Parser)]
#[command(
    name = "etcdctl",
    about = concat!(
        "etcdctl (Quorate ",
        env!("CARGO_PKG_VERSION"),
        ")\nReads and writes keys of an etcd cluster, and manages its members"
    ),
    after_help = "Use \"etcdctl options\" for a list of global command-line options (applies to all commands)."
)]
struct Cli {
    #[command(flatten)]
    globals: Globals,
    #[command(subcommand)]
    command: Command,
}

/// The subcommands, in the order of "Did you mean this?" suggestions.
#[derive(Subcommand)]
enum Command {
    Get(kv::get::Get),
    Put(kv::put::Put),
    Del(kv::del::Del),
    // In etcd's etcdctl, which has no `takeover`, this prefix is unique.
    #[command(alias = "t")]
    Txn(kv::txn::Txn),
    Compaction(kv::compaction::Compaction),
    /// Lists and disarms alarms
    #[command(subcommand)]
    Alarm(cluster::alarm::Alarm),
    Defrag(cluster::defrag::Defrag),
    Endpoint(cluster::endpoint::Endpoint),
    MoveLeader(cluster::move_leader::MoveLeader),
    Watch(watch::Watch),
    /// Prints the version of etcdctl
    Version,
    /// Grants, revokes and renews leases
    // In etcd's etcdctl, which has no `leader-priority`, these prefixes are unique.
    #[command(subcommand, aliases = ["le", "lea"])]
    Lease(lease::Lease),
    /// Lists, adds, removes and changes members
    #[command(subcommand)]
    Member(cluster::member::Member),
    /// Saves a member's data to a file
    #[command(subcommand)]
    Snapshot(cluster::snapshot::Snapshot),
    MakeMirror(kv::make_mirror::MakeMirror),
    Lock(lock::Lock),
    Elect(elect::Elect),
    /// Enables and disables authentication
    // In etcd's etcdctl, which has no `audit`, this prefix is unique.
    #[command(subcommand, alias = "au")]
    Auth(auth::Auth),
    /// Adds, changes and deletes users, and grants them roles
    #[command(subcommand)]
    User(auth::user::User),
    /// Adds and deletes roles, and grants them permissions
    #[command(subcommand)]
    Role(auth::role::Role),
    /// Checks a cluster's performance and memory usage
    #[command(subcommand)]
    Check(check::Check),
    Console(console::Console),
    Completion(Completion),
    /// Starts and cancels the downgrade of a cluster
    #[command(subcommand)]
    Downgrade(cluster::downgrade::Downgrade),
    /// Shows and finalizes the takeover of a running etcd cluster
    #[command(subcommand)]
    Takeover(cluster::takeover::Takeover),
    Du(insight::du::Du),
    Top(insight::top::Top),
    Audit(insight::audit::Audit),
    /// Limits the keys and bytes under a prefix
    #[command(subcommand)]
    Quota(policy::quota::Quota),
    /// Limits a user's request rates and expensive ranges
    #[command(subcommand)]
    Limit(policy::limit::Limit),
    /// Sets which members should lead
    #[command(subcommand)]
    LeaderPriority(policy::leader_priority::LeaderPriority),
    Options(options::Options),
    Help(Help),
}

/// Runs etcdctl. `args` starts with the binary's name.
pub fn run(args: Vec<OsString>) -> ExitCode {
    match parse_and_run(args) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => failure.report(),
    }
}

fn parse_and_run(args: Vec<OsString>) -> Result<(), Failure> {
    let words: Vec<OsString> = args.into_iter().skip(1).collect();
    if let Some(result) = concurrency::supervisor::run(&words) {
        return result.map_err(Failure::error);
    }
    let root = command_line::define(Cli::command());
    if let Some(result) = utl::legacy_etcdctl::run(&root, &words) {
        return result;
    }
    let mut line = match CommandLine::read(&root, words)? {
        ParseOutcome::Command(line) => line,
        ParseOutcome::Help(text) => return output::write(text.as_bytes()),
    };
    let diagnostics = environment::apply(&root, &mut line, std::env::vars_os());
    let Cli { mut globals, command } = line.parse(&root)?;
    match command {
        Command::Completion(completion) => completion.run(root),
        Command::Version => crate::version::print("etcdctl"),
        Command::Options(options) => options.run(),
        Command::Help(help) => help.run(&root),
        command => {
            globals.command_timeout_given = line.has_flag("command-timeout");
            let settings = if globals.debug { environment::settings(&root, &line) } else { Vec::new() };
            // clap doesn't distinguish `watch key --` from `watch key`, but `watch` must reject the former.
            execute(command, Setup { globals, diagnostics, settings }, line.ends_in_separator())
        }
    }
}

/// Runs a command that needs a cluster.
fn execute(command: Command, setup: Setup, ends_in_separator: bool) -> Result<(), Failure> {
    let mut runtime = match command {
        // On a single thread, the load generator itself could be the bottleneck.
        Command::Check(_) => tokio::runtime::Builder::new_multi_thread(),
        _ => tokio::runtime::Builder::new_current_thread(),
    };
    let runtime = runtime
        .enable_all()
        .build()
        .map_err(|error| Failure::error(format!("could not start the runtime: {error}")))?;
    runtime.block_on(async {
        match command {
            Command::Get(get) => get.run(setup).await,
            Command::Put(put) => put.run(setup).await,
            Command::Del(del) => del.run(setup).await,
            Command::Txn(txn) => txn.run(setup).await,
            Command::Compaction(compaction) => compaction.run(setup).await,
            Command::Watch(watch) => watch.run(setup, ends_in_separator).await,
            Command::Du(du) => du.run(setup).await,
            Command::Top(top) => top.run(setup).await,
            Command::Audit(audit) => audit.run(setup).await,
            Command::Quota(quota) => quota.run(setup).await,
            Command::Limit(limit) => limit.run(setup).await,
            Command::LeaderPriority(priority) => priority.run(setup).await,
            Command::Lease(lease) => lease.run(setup).await,
            Command::Member(member) => member.run(setup).await,
            Command::Endpoint(endpoint) => endpoint.run(setup).await,
            Command::Alarm(alarm) => alarm.run(setup).await,
            Command::Defrag(defrag) => defrag.run(setup).await,
            Command::Snapshot(snapshot) => snapshot.run(setup).await,
            Command::Lock(lock) => lock.run(setup).await,
            Command::Elect(elect) => elect.run(setup).await,
            Command::MoveLeader(move_leader) => move_leader.run(setup).await,
            Command::MakeMirror(make_mirror) => make_mirror.run(setup).await,
            Command::Auth(auth) => auth.run(setup).await,
            Command::User(user) => user.run(setup).await,
            Command::Role(role) => role.run(setup).await,
            Command::Check(check) => check.run(setup).await,
            Command::Downgrade(downgrade) => downgrade.run(setup).await,
            Command::Takeover(takeover) => takeover.run(setup).await,
            Command::Console(console) => console.run(setup).await,
            // These commands don't need a cluster, and have already run.
            Command::Completion(_) | Command::Version | Command::Options(_) | Command::Help(_) => Ok(()),
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(line: &str) -> Result<ParseOutcome, Failure> {
        let words = line.split(' ').filter(|word| !word.is_empty()).map(OsString::from).collect();
        Ok(CommandLine::read(&command_line::define(Cli::command()), words)?)
    }

    fn parse(line: &str) -> Cli {
        let ParseOutcome::Command(line) = read(line).unwrap() else { panic!("{line} asks for help") };
        line.parse(&command_line::define(Cli::command())).unwrap()
    }

    fn get(line: &str) -> kv::get::Get {
        let Command::Get(get) = parse(line).command else { panic!("{line} is not a get command") };
        get
    }

    #[test]
    fn help_starts_with_quorate_version() {
        let help = Cli::command().render_help().to_string();
        assert_eq!(help.lines().next(), Some(concat!("etcdctl (Quorate ", env!("CARGO_PKG_VERSION"), ")")));
    }

    #[test]
    fn clap_definition_is_valid() {
        command_line::define(Cli::command()).debug_assert();
    }

    #[test]
    fn command_can_be_abbreviated_to_unique_prefix() {
        assert!(matches!(parse("ver").command, Command::Version));
        assert!(matches!(parse("compact 1").command, Command::Compaction(_)));
        assert!(matches!(parse("lease time 1").command, Command::Lease(lease::Lease::Timetolive(_))));
        assert!(matches!(parse("t").command, Command::Txn(_)));
        assert!(read("m").is_err());
    }

    #[test]
    fn boolean_flag_takes_value_only_after_equals_sign() {
        let get = get("get --prefix --keys-only=false a");
        assert!(get.prefix);
        assert!(!get.keys_only);
        assert_eq!(get.args, ["a"]);
    }

    #[test]
    fn repeated_flag_overrides_scalar_and_appends_to_list() {
        assert_eq!(get("get --limit 1 --limit=-2 a").limit, -2);
        assert_eq!(parse("get a --endpoints=x:1,y:2 --endpoints z:3").globals.endpoint_list(), ["x:1", "y:2", "z:3"]);
    }

    #[test]
    fn global_flags_are_accepted_in_any_position() {
        for line in ["get a -w json --hex", "-wjson get --hex a", "--hex -w=json get a", "--hex -w json get a"] {
            let cli = parse(line);
            assert_eq!((cli.globals.write_out.as_str(), cli.globals.hex), ("json", true), "{line}");
        }
    }

    #[test]
    fn arguments_after_double_dash_are_not_flags() {
        assert_eq!(get("get a -- --prefix").args, ["a", "--prefix"]);
        let Command::Lock(lock) = parse("lock a -- echo -n").command else { panic!() };
        assert_eq!(lock.args, ["a", "echo", "-n"]);
    }

    #[test]
    fn missing_or_unknown_subcommand_prints_help() {
        for line in ["", "member", "member foo", "member help", "endpoint --cluster", "-- get a", "get a --help"] {
            assert!(matches!(read(line), Ok(ParseOutcome::Help(_))), "{line}");
        }
    }

    #[test]
    fn usage_errors_match_upstream_etcdctl() {
        for (line, text) in [
            ("get --foo=1", "unknown flag: --foo"),
            ("get -x a", "unknown shorthand flag: 'x' in -x"),
            ("get -wjsonx -dx -xy", "unknown shorthand flag: 'x' in -xy"),
            ("get a --limit", "flag needs an argument: --limit"),
            ("get a -w", "flag needs an argument: 'w' in -w"),
            ("get a ---", "bad flag syntax: ---"),
            (
                "get --limit x --foo",
                r#"invalid argument "x" for "--limit" flag: strconv.ParseInt: parsing "x": invalid syntax"#,
            ),
            (
                "txn -i=x --help",
                r#"invalid argument "x" for "-i, --interactive" flag: strconv.ParseBool: parsing "x": invalid syntax"#,
            ),
            ("completion", "accepts 1 arg(s), received 0"),
            ("completion csh", r#"invalid argument "csh" for "etcdctl completion""#),
        ] {
            let failure = read(line).and_then(|read| match read {
                ParseOutcome::Command(line) => Ok(line.parse::<Cli>(&command_line::define(Cli::command()))?),
                ParseOutcome::Help(_) => panic!("{line} asks for help"),
            });
            let failure = failure.err().unwrap();
            let (message, usage) = failure.message().split_once("\nUsage:\n  etcdctl ").unwrap();
            assert_eq!(message, text);
            assert!(usage.starts_with(line.split(' ').next().unwrap()), "{usage}");
        }
    }

    #[test]
    fn abbreviations_of_etcds_commands_stay_unambiguous() {
        for (short, full) in [("t", "txn"), ("au s", "auth status"), ("lea l", "lease list")] {
            assert_eq!(format!("{:?}", read(short).unwrap()), format!("{:?}", read(full).unwrap()));
        }
    }

    #[test]
    fn unknown_command_error_suggests_similar_commands() {
        for (line, text) in [
            (
                "memer",
                "unknown command \"memer\" for \"etcdctl\"\n\nDid you mean this?\n\tmember\n\nRun 'etcdctl --help' for usage.",
            ),
            ("foo", "unknown command \"foo\" for \"etcdctl\"\nRun 'etcdctl --help' for usage."),
        ] {
            assert_eq!(read(line).unwrap_err().message(), text);
        }
    }
}
