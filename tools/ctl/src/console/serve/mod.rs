//! Serves the pages to browsers on this machine.
//!
//! - [`listener`]: accepts connections. [`guard`]: refuses requests of other pages and other users.
//! - [`route`]: finds the answer to a request. [`site`]: what all requests share.
//! - [`pages`] and [`changes`]: answer requests for pages, and those that change the cluster.
//! - [`live`]: sends later changes to open pages. [`watches`]: the watches behind that, which pages share.
//! - [`answer`]: answers with the headers that restrict what a page can do.

mod answer;
mod changes;
mod guard;
mod listener;
mod live;
mod pages;
mod route;
mod site;
#[cfg(test)]
mod tests;
mod watches;

pub(super) use listener::Listener;
pub use listener::Options;
