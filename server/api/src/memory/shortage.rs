//! Closes client connections before the kernel kills the member.
//!
//! Streams, connections and the responses to writes have no bound of their own, and the shares of the budget add up to
//! more than all of it. So this looks at the memory that is really free.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use quorate_machine::threads;
use quorate_telemetry::throttle::Throttle;

use super::Memory;

const CHECK_INTERVAL: Duration = Duration::from_millis(20);

impl Memory {
    /// Never returns. `is_free` tells whether that many more bytes fit.
    pub async fn close_connections_when_short(&self, is_free: fn(usize) -> bool) {
        let warnings = Throttle::default();
        loop {
            self.accounts.grown.notified().await;
            let (held, limit) = (self.accounts.bytes.total(), self.budget().limit_bytes);
            // If connections hold little, something else fills the memory, and closing them wouldn't help.
            if held > limit / 16
                && let Ok(false) = threads::spawn_blocking(move || is_free(held.min(limit / 6))).await
            {
                self.close_largest(held / 4, &warnings);
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    /// Closes the largest connections of the host that holds most, until `bytes` are about to be freed. So a host that
    /// leaks small connections loses them, and a busy connection of another host stays.
    fn close_largest(&self, mut bytes: usize, warnings: &Throttle) {
        let mut hosts = BTreeMap::<_, (usize, Vec<_>)>::new();
        for account in self.accounts.all() {
            let held = account.bytes.total();
            if account.abort.is_cancelled() {
                bytes = bytes.saturating_sub(held);
            } else {
                let (total, accounts) = hosts.entry(account.address.map(|address| address.ip())).or_default();
                *total += held;
                accounts.push((held, account));
            }
        }
        hosts.values_mut().for_each(|(_, accounts)| accounts.sort_by_key(|(held, _)| *held));
        while bytes > 0
            && let Some((total, accounts)) = hosts.values_mut().max_by_key(|(total, _)| *total)
            && let Some((held_bytes, account)) = accounts.pop()
        {
            (*total, bytes) = (*total - held_bytes, bytes.saturating_sub(held_bytes));
            account.abort.cancel();
            self.closed_connections.fetch_add(1, Relaxed);
            if warnings.allows() {
                tracing::warn!(
                    remote = account.address.map(display),
                    held_bytes,
                    "closing a connection for lack of memory; check that client for leaks, or raise the memory limit"
                );
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::{Part, account};

    #[test]
    fn host_that_holds_most_loses_its_largest_connection_once() {
        let accounts = account::for_test([1, 2, 2, 2]);
        let _held: Vec<_> = accounts
            .iter()
            .zip([5, 2, 3, 2])
            .map(|(account, mib)| account.charge(Part::Responses, mib << 20))
            .collect();
        for _ in 0..2 {
            accounts[0].memory.close_largest(1 << 20, &Throttle::default());
            assert_eq!(accounts.each_ref().map(|account| account.abort.is_cancelled()), [false, false, true, false]);
        }
    }
}
