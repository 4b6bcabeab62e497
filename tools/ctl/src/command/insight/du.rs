//! `etcdctl du`. `etcdutl du` shares its arguments and output.

use std::ffi::OsString;

use quorate_client::failure::Failure;
use quorate_client::key_range::to_bytes;
use quorate_client::output::{self, Format, Output};
use quorate_client::usage::{self, Report};
use quorate_proto::insight::UsageRequest;
use quorate_usage::{DEFAULT_DEPTH, DEFAULT_LIMIT, TreeBuilder};

use crate::command::Setup;

/// Shows which prefixes fill the database, with their keys, live bytes and history
#[derive(clap::Args, Clone, Debug)]
pub(crate) struct Du {
    #[command(flatten)]
    tree: TreeArgs,

    /// Accepted as in `get`; the argument is always a prefix
    #[arg(long = "prefix")]
    _is_prefix: bool,
}

#[derive(clap::Args, Clone, Debug)]
pub(crate) struct TreeArgs {
    /// Counts only the keys with this prefix
    #[arg(value_name = "PREFIX")]
    prefix: Option<OsString>,

    /// Levels of the tree
    #[arg(long, default_value_t = DEFAULT_DEPTH, value_name = "LEVELS", value_parser = parse_count)]
    depth: u32,

    /// Rows on each level; the others are summed up
    #[arg(long, default_value_t = DEFAULT_LIMIT, value_name = "ROWS", value_parser = parse_count)]
    limit: u32,

    /// Character that ends a level
    #[arg(long, default_value = "/", value_name = "CHARACTER")]
    separator: OsString,
}

impl Du {
    pub(crate) async fn run(self, setup: Setup) -> Result<(), Failure> {
        // Reject bad flags before DNS lookups and the password prompt.
        reject_depth_as_domain(&setup.globals.discovery_srv)?;
        self.tree.builder()?;
        let (session, mut client) = setup.open().await?;
        print(session.output, &usage::fetch(&mut client, self.tree.request()).await?)
    }
}

impl TreeArgs {
    pub(crate) fn builder(&self) -> Result<TreeBuilder, Failure> {
        TreeBuilder::new(&self.request()).map_err(Failure::bad_args)
    }

    fn request(&self) -> UsageRequest {
        UsageRequest {
            prefix: self.prefix.as_deref().map(to_bytes).unwrap_or_default(),
            depth: self.depth,
            limit: self.limit,
            separator: to_bytes(&self.separator),
        }
    }
}

/// In Unix's `du`, `-d` is the depth. In etcdctl, it is a global flag.
fn reject_depth_as_domain(domain: &str) -> Result<(), Failure> {
    if !domain.is_empty() && domain.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(Failure::bad_args(format!("-d is --discovery-srv, which takes a domain: use --depth {domain}")));
    }
    Ok(())
}

fn parse_count(text: &str) -> Result<u32, &'static str> {
    text.parse::<u32>().ok().filter(|count| *count > 0).ok_or("expected a positive number")
}

pub(crate) fn print(output: Output, report: &Report) -> Result<(), Failure> {
    output.print(report)?;
    if output.format == Format::Json { Ok(()) } else { output::write(&report.summary().into_bytes()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn number_is_not_a_discovery_domain() {
        assert!(reject_depth_as_domain("1").unwrap_err().message().ends_with("--depth 1"));
        assert!(reject_depth_as_domain("").is_ok() && reject_depth_as_domain("1.example").is_ok());
    }
}
