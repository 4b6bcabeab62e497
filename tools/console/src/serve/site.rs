//! State shared by all requests: the cluster client, the user's permissions and the members' status.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use hyper::{HeaderMap, header};
use jiff::Timestamp;
use quorate_client::globals::Globals;
use quorate_client::key_range::KeyRange;
use quorate_client::{Client, Error, log};
use quorate_format::secret;
use tempfile::NamedTempFile;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout};

use super::guard::Guard;
use super::listener::Options;
use super::watches::Watches;
use crate::command::ConnectionFlags;
use crate::page::layout::Connection;
use crate::read::Cluster;
use crate::read::accounts::{own_permissions, user_name};
use crate::read::members::{ClusterState, Poller, SAMPLE_RETENTION};
use crate::read::permissions::{Operation, Permissions};

/// Interval between status polls while an Overview page is visible.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Interval between status polls while no Overview page is visible. Polling continues so that the charts have recent
/// history when the page is opened.
const IDLE_POLL_INTERVAL: Duration = Duration::from_secs(20);
/// How long a request waits for a fresh poll.
const REFRESH_TIMEOUT: Duration = Duration::from_millis(300);
/// Timeout for reading the user's permissions, which blocks the first page and the next status poll.
const PERMISSIONS_TIMEOUT: Duration = Duration::from_secs(2);
const PERMISSIONS_REFRESH_INTERVAL: Duration = Duration::from_secs(60);

pub(super) struct Site {
    pub guard: Guard,
    pub cluster: Cluster,
    pub globals: Globals,
    pub watches: Watches,
    /// The file that redirects the browser to the login URL. It is removed after the first login.
    pub redirect_file: RefCell<Option<NamedTempFile>>,
    name: String,
    is_read_only: bool,
    flags: ConnectionFlags,
    user: Option<String>,
    permissions: RefCell<Permissions>,
    /// Whether the first attempt to read the permissions has finished.
    permissions_loaded: watch::Sender<bool>,
    states: watch::Sender<Rc<ClusterState>>,
    /// Triggers an immediate poll.
    poll_now: Notify,
    polled_at: Cell<Timestamp>,
    /// When a page was last requested, or the Overview page was last visible.
    used_at: Cell<Instant>,
    /// Whether polling is suspended until the next request.
    is_suspended: Cell<bool>,
}

impl Site {
    /// Creates the shared state. Fails on invalid flags and rejected passwords; pages report all other errors.
    pub(super) async fn open(port: u16, globals: Globals, options: &Options) -> Result<Self, Error> {
        let cluster = Cluster::new(Client::lazy(&globals)?.without_warnings());
        match cluster.log_in(globals.connect_timeout()).await {
            Ok(()) => {}
            Err(error) if error.is_transient() => {
                log::warn("could not log in; the console keeps trying", vec![("error", error.explanation().into())])
            }
            Err(error) => return Err(Error::Login(Box::new(error))),
        }
        Ok(Self {
            guard: Guard::new(port),
            cluster,
            flags: ConnectionFlags::new(&globals),
            user: user_name(&globals),
            globals,
            watches: Watches::default(),
            redirect_file: RefCell::new(None),
            name: options.name.clone(),
            is_read_only: options.is_read_only,
            permissions: RefCell::new(Permissions::Unknown),
            permissions_loaded: watch::Sender::new(false),
            states: watch::Sender::new(Rc::new(ClusterState::default())),
            poll_now: Notify::new(),
            polled_at: Cell::new(Timestamp::UNIX_EPOCH),
            used_at: Cell::new(Instant::now()),
            is_suspended: Cell::new(false),
        })
    }

    /// Polls the members' status while the console is in use.
    pub(super) async fn poll_loop(&self) {
        let mut poller = Poller::new(self.cluster.clone(), self.globals.clone());
        let mut permissions_read_at: Option<Instant> = None;
        loop {
            if permissions_read_at.is_none_or(|read_at| read_at.elapsed() > PERMISSIONS_REFRESH_INTERVAL) {
                permissions_read_at = self.refresh_permissions().await.then(Instant::now);
            }
            let state = poller.poll().await;
            self.polled_at.set(Timestamp::now());
            self.states.send_replace(Rc::new(state));
            let is_shown = self.states.receiver_count() > 0;
            if is_shown {
                self.used_at.set(Instant::now());
            }
            match poll_interval(is_shown, self.used_at.get().elapsed()) {
                // Poll again on either the timeout or a notification.
                Some(poll_interval) => {
                    let _ = timeout(poll_interval, self.poll_now.notified()).await;
                }
                None => {
                    self.is_suspended.set(true);
                    self.poll_now.notified().await;
                    self.is_suspended.set(false);
                }
            }
        }
    }

    /// Returns false if the cluster is unavailable, so that the next poll tries again.
    async fn refresh_permissions(&self) -> bool {
        let read = Box::pin(own_permissions(&self.cluster, self.user.as_deref()));
        let permissions =
            timeout(PERMISSIONS_TIMEOUT, self.cluster.with_leader(PERMISSIONS_TIMEOUT, read)).await.ok().flatten();
        let is_read = permissions.is_some();
        self.permissions.borrow_mut().update(permissions.unwrap_or(Permissions::Unknown));
        self.permissions_loaded.send_replace(true);
        is_read
    }

    /// Records activity, resumes polling, and waits for the first read of the user's permissions.
    pub(super) async fn wake(&self) {
        self.used_at.set(Instant::now());
        if self.is_suspended.get() {
            self.poll_now.notify_one();
        }
        let mut permissions_loaded = self.permissions_loaded.subscribe();
        // Can't fail: `self` owns the sender.
        let _ = permissions_loaded.wait_for(|is_read| *is_read).await;
    }

    /// Returns the cluster state. If it is stale, waits briefly for a new poll.
    pub(super) async fn state(&self) -> Rc<ClusterState> {
        let age = Timestamp::now().duration_since(self.polled_at.get());
        if age.unsigned_abs() > 2 * POLL_INTERVAL {
            let mut states = self.states.subscribe();
            self.poll_now.notify_one();
            let _ = timeout(REFRESH_TIMEOUT, states.changed()).await;
        }
        self.states.borrow().clone()
    }

    /// Subscribes to the cluster state. Polling is more frequent while a receiver exists.
    pub(super) fn states(&self) -> watch::Receiver<Rc<ClusterState>> {
        self.poll_now.notify_one();
        self.states.subscribe()
    }

    /// Returns why the console is read-only, or `None` if it isn't.
    pub(super) fn read_only(&self) -> Option<String> {
        if self.is_read_only {
            return Some("the console was started with --read-only".to_owned());
        }
        let user = self.user.as_deref().unwrap_or("this user");
        (!self.permissions.borrow().allow_some_writes()).then(|| format!("{user} may not write any key"))
    }

    /// Returns whether the pages offer to write all keys of the range.
    pub(super) fn may_write(&self, range: &KeyRange) -> bool {
        self.read_only().is_none() && self.permissions.borrow().allow(Operation::Write, range)
    }

    /// Returns whether the pages offer to manage the cluster.
    pub(super) fn may_manage(&self) -> bool {
        self.read_only().is_none() && self.permissions.borrow().allow_management()
    }

    /// Returns the ranges that the user may read. Empty if access is unrestricted or unknown.
    pub(super) fn readable(&self) -> Vec<KeyRange> {
        self.permissions.borrow().readable()
    }

    pub(super) fn connection(&self) -> Connection {
        let endpoints = || secret::address(&self.globals.endpoint_list().join(", "));
        let name = if self.name.is_empty() { endpoints() } else { self.name.clone() };
        Connection { name, user: self.user.clone(), read_only: self.read_only(), flags: self.flags.clone() }
    }
}

/// Returns the delay before the members' status is polled again. `is_shown` is whether an Overview page is visible.
///
/// Returns `None` to suspend polling, once nobody has used the console for longer than the time span of its charts.
fn poll_interval(is_shown: bool, unused_for: Duration) -> Option<Duration> {
    if is_shown { Some(POLL_INTERVAL) } else { (unused_for < SAMPLE_RETENTION).then_some(IDLE_POLL_INTERVAL) }
}

/// Returns the colour theme that the user has chosen. `console.js` stores it in a cookie, so that it survives a restart
/// of the console.
pub(super) fn theme(headers: &HeaderMap) -> &'static str {
    let cookies = headers.get_all(header::COOKIE).iter().filter_map(|value| value.to_str().ok());
    let theme =
        cookies.flat_map(|value| value.split(';')).find_map(|cookie| cookie.trim().strip_prefix("etcd-console-theme="));
    match theme {
        Some("dark") => "dark",
        Some("light") => "light",
        _ => "",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_console_stops_polling() {
        let hour = Duration::from_secs(3600);
        assert_eq!(
            [poll_interval(true, hour), poll_interval(false, POLL_INTERVAL), poll_interval(false, hour)],
            [Some(POLL_INTERVAL), Some(IDLE_POLL_INTERVAL), None]
        );
    }

    #[test]
    fn theme_is_parsed_among_unrelated_cookies() {
        let theme = |cookies: &'static str| {
            let headers = HeaderMap::from_iter([(header::COOKIE, header::HeaderValue::from_static(cookies))]);
            theme(&headers)
        };
        assert_eq!(theme("theme=blue; etcd-console-theme=dark; console=1"), "dark");
        assert_eq!(theme("etcd-console-theme=<b>"), "");
    }
}
