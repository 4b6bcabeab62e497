//! The web console behind `etcdctl console`: a server-rendered UI for a cluster, served on localhost.
//!
//! [`serve`] routes a request, [`read`] fetches the data, and [`page`] renders it as HTML. The same URL also serves
//! server-sent events that carry the re-rendered page after each change. There is thus one rendering path, and
//! `assets/console.js` only swaps the elements that differ.
//!
//! - [`html`]: auto-escaping templates. [`link`]: URLs and query strings.
//! - [`text`]: formatting of keys and numbers. [`value`]: values as text, JSON, YAML and hex, and diffs.
//! - [`command`]: the equivalent etcdctl commands.
//! - [`mod@write`]: writes and maintenance actions, with previews.
//! - [`browser`]: launches the browser.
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
pub use value::render_all_formats;

/// Serves the pages until Ctrl-C.
pub async fn run(globals: Globals, options: Options) -> Result<(), Failure> {
    let listener = serve::Listener::open(globals, &options).await?;
    write_line(&format!("The console is at {}\nCtrl-C stops it.", listener.login_url()))?;
    if options.opens_browser {
        listener.open_browser();
    }
    tokio::select! {
        () = listener.serve() => {}
        _ = tokio::signal::ctrl_c() => {}
    }
    Ok(())
}
