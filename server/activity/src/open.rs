//! Each user's open connections and watchers on this member.
//!
//! They are counted even without a limit, so that a new limit and a disconnect find them.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use quorate_policy::{Maxima, Maximum, Refusal};
use tokio_util::sync::CancellationToken;

/// A client's connection. It counts for each user that has sent a request on it, until it is dropped.
#[derive(Default)]
pub struct Connection {
    /// Closes it at once, even if its client doesn't read.
    pub abort: CancellationToken,
    /// Closes it after its running requests.
    pub drain: CancellationToken,
    /// Whether it is above the member's limit, so that only root may use it.
    pub is_spare: AtomicBool,
    pub has_request: AtomicBool,
    pub has_root: AtomicBool,
    /// The auth token of the last admitted request, or `Some(None)` if that had only a certificate.
    pub last_token: Mutex<Option<Option<Vec<u8>>>>,
    users: Mutex<HashMap<Arc<str>, Permit>>,
}

impl Connection {
    pub fn new(drain: CancellationToken) -> Self {
        Self { drain, ..Self::default() }
    }

    pub fn has_user(&self, name: &str) -> bool {
        self.users.lock().contains_key(name)
    }

    /// Closes a refused connection, unless it has other users, as a proxy's does.
    pub fn drain_if_unused(&self) {
        if self.users.lock().is_empty() {
            self.drain.cancel();
        }
    }
}

impl std::fmt::Debug for Connection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Connection").finish_non_exhaustive()
    }
}

#[derive(Default)]
pub struct Registry {
    users: Mutex<HashMap<Arc<str>, User>>,
    next_id: AtomicU64,
}

#[derive(Default)]
struct User {
    watchers: u64,
    /// Each one's [`Connection::abort`].
    connections: HashMap<u64, CancellationToken>,
}

/// Counts as one connection or watcher until it is dropped.
pub struct Permit {
    registry: Arc<Registry>,
    user: Arc<str>,
    connection: Option<u64>,
}

impl Registry {
    pub fn admit_watcher(self: &Arc<Self>, name: &Arc<str>, limits: &Maxima) -> Result<Permit, Refusal> {
        let mut users = self.users.lock();
        let user = users.entry(name.clone()).or_default();
        check(name, limits, Maximum::Watchers, user.watchers)?;
        user.watchers += 1;
        Ok(Permit { registry: self.clone(), user: name.clone(), connection: None })
    }

    /// Checks that a user may have another connection.
    pub fn check_connection(&self, name: &str, limits: &Maxima) -> Result<(), Refusal> {
        let open = self.users.lock().get(name).map_or(0, |user| user.connections.len());
        check(name, limits, Maximum::Connections, open as u64)
    }

    pub fn admit_connection(
        self: &Arc<Self>,
        name: &str,
        limits: &Maxima,
        connection: &Connection,
    ) -> Result<(), Refusal> {
        let mut permits = connection.users.lock();
        if permits.contains_key(name) {
            return Ok(());
        }
        let (user, mut users) = (Arc::<str>::from(name), self.users.lock());
        let open = &mut users.entry(user.clone()).or_default().connections;
        check(name, limits, Maximum::Connections, open.len() as u64)?;
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        open.insert(id, connection.abort.clone());
        permits.insert(user.clone(), Permit { registry: self.clone(), user, connection: Some(id) });
        Ok(())
    }

    /// Closes a user's connections, except that of the request to do so. Returns their number.
    pub fn disconnect(&self, name: &str, except: Option<&Connection>) -> u64 {
        let kept = except.and_then(|connection| connection.users.lock().get(name)?.connection);
        let mut users = self.users.lock();
        let Some(user) = users.get_mut(name) else { return 0 };
        user.connections.extract_if(|id, _| Some(*id) != kept).inspect(|(_, abort)| abort.cancel()).count() as u64
    }
}

fn check(name: &str, limits: &Maxima, maximum: Maximum, open: u64) -> Result<(), Refusal> {
    limits[maximum].filter(|value| open >= *value).map_or(Ok(()), |value| Err(Refusal::for_user(name, maximum, value)))
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut users = self.registry.users.lock();
        let Some(user) = users.get_mut(&self.user) else { return };
        match self.connection {
            Some(id) => drop(user.connections.remove(&id)),
            None => user.watchers -= 1,
        }
        if user.watchers == 0 && user.connections.is_empty() {
            users.remove(&self.user);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connection_counts_once_for_each_user_and_leaves_nothing_behind() {
        let (registry, limits) = (Arc::<Registry>::default(), Maxima::from_iter([(Maximum::Connections, 1)]));
        let admits = |name: &str, connection| registry.admit_connection(name, &limits, connection).is_ok();
        let connections: [Connection; 3] = Default::default();
        let [own, shared, refused] = &connections;
        assert!(admits("a", own) && admits("a", own) && admits("b", shared));
        assert!(!admits("a", shared) && !admits("a", refused));
        connections.iter().for_each(Connection::drain_if_unused);
        assert_eq!(connections.each_ref().map(|connection| connection.drain.is_cancelled()), [false, false, true]);
        assert_eq!([Some(own), Some(shared)].map(|except| registry.disconnect("a", except)), [0, 1]);
        assert_eq!(connections.each_ref().map(|connection| connection.abort.is_cancelled()), [true, false, false]);
        drop(connections);
        assert!(registry.users.lock().is_empty());
    }
}
