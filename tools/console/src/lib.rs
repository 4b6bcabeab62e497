//! `etcdctl console`: pages about a cluster, for browsers on this machine.
//!
//! A page has one address, at which it is also updated: [`serve`] finds the page, [`read`] reads what it shows, and
//! [`page`] turns that into HTML. If the browser asks for events at the same address, it gets the page again whenever
//! that changes. So there is no second way to show anything, and `assets/console.js` only replaces what differs.
//!
//! - [`html`]: the type for HTML, in which data can only be text. [`link`]: links, and the fields that they send.
//! - [`text`]: bytes and numbers for people. [`value`]: values as text, JSON, YAML and hex, and their differences.
//! - [`command`]: commands of etcdctl that do the same as a page.
//! - [`mod@write`]: changes of the cluster, and what they will do.
//! - [`browser`]: opens the first page.
//!
//! This crate is internal to Quorate's binaries.

mod browser;
mod command;
mod html;
mod link;
mod page;
mod read;
mod serve;
mod text;
mod value;
mod write;

use quorate_client::failure::Failure;
use quorate_client::globals::Globals;
use quorate_client::output::write_line;
pub use serve::Options;
#[doc(hidden)]
pub use value::in_all_forms;

/// Serves the pages until Ctrl-C.
pub async fn run(globals: Globals, options: Options) -> Result<(), Failure> {
    let listener = serve::Listener::open(globals, &options).await?;
    write_line(&format!("The console is at {}\nCtrl-C ends it.", listener.address()))?;
    if options.opens_browser {
        listener.open_browser();
    }
    tokio::select! {
        () = listener.serve() => {}
        _ = tokio::signal::ctrl_c() => {}
    }
    Ok(())
}
