//! The HTTP listener on the loopback interface.

use std::convert::Infallible;
use std::io;
use std::net::Ipv4Addr;
use std::rc::Rc;
use std::time::Duration;

use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use quorate_backoff::Backoff;
use quorate_client::failure::{ExitKind, Failure};
use quorate_client::globals::Globals;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{JoinSet, LocalSet, spawn_local};

use super::site::Site;
use crate::browser;

/// Maximum number of concurrent connections. A browser opens at most six.
const CONNECTIONS_MAX: usize = 64;
/// Backoff after `accept` fails, for example with too many open files.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(200));

/// Settings of the console.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// The cluster's display name. If empty, pages show the endpoints.
    pub name: String,
    /// The port, or 0 for any free one.
    pub port: u16,
    /// Whether to refuse all changes.
    pub is_read_only: bool,
    /// Whether to open a browser, if there is one.
    pub opens_browser: bool,
}

/// A console that has bound its port but isn't serving yet.
pub(crate) struct Listener {
    listener: TcpListener,
    site: Rc<Site>,
}

impl Listener {
    /// Binds the port and connects to the cluster.
    pub(crate) async fn open(globals: Globals, options: &Options) -> Result<Self, Failure> {
        let failed = |error: io::Error| {
            Failure::new(ExitKind::Error, format!("could not listen on 127.0.0.1:{}: {error}", options.port))
        };
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, options.port)).await.map_err(failed)?;
        let port = listener.local_addr().map_err(failed)?.port();
        let site = Site::open(port, globals, options).await.map_err(|error| {
            let explanation = error.explanation();
            Failure::new(error.into_failure(ExitKind::Error).exit(), explanation)
        })?;
        Ok(Self { listener, site: Rc::new(site) })
    }

    /// Returns the one-time login URL.
    pub(crate) fn login_url(&self) -> String {
        self.site.guard.login_url()
    }

    /// Tries to open a browser. Failure is harmless, because the URL is also printed.
    pub(crate) fn open_browser(&self) {
        *self.site.redirect_file.borrow_mut() = browser::open(&self.login_url()).ok();
    }

    /// Serves requests until the future is dropped. Everything runs in one thread, because one person uses the console.
    pub(crate) async fn serve(self) {
        LocalSet::new().run_until(self.accept()).await;
    }

    async fn accept(self) {
        let site = self.site.clone();
        spawn_local(async move { site.poll_loop().await });
        let mut connections = JoinSet::new();
        let mut backoff = BACKOFF;
        loop {
            while connections.try_join_next().is_some() {}
            if connections.len() >= CONNECTIONS_MAX {
                connections.join_next().await;
            }
            match self.listener.accept().await {
                Ok((stream, _)) => drop(connections.spawn_local(serve_connection(self.site.clone(), stream))),
                Err(_) => backoff.wait().await,
            }
        }
    }
}

async fn serve_connection(site: Rc<Site>, stream: TcpStream) {
    let service = service_fn(move |request| {
        let site = site.clone();
        async move { Ok::<_, Infallible>(site.handle(request).await) }
    });
    // An error means that the browser has closed the connection.
    let _ = http1::Builder::new().timer(TokioTimer::new()).serve_connection(TokioIo::new(stream), service).await;
}
