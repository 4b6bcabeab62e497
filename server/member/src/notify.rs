//! Notifies systemd, or any supervisor that sets `NOTIFY_SOCKET`, that the process serves clients.

use sd_notify::NotifyState;

/// Sends `READY=1`. Does nothing if `NOTIFY_SOCKET` isn't set.
pub fn ready() {
    if std::env::var_os("NOTIFY_SOCKET").is_none() {
        return;
    }
    match sd_notify::notify(&[NotifyState::Ready]) {
        Ok(()) => tracing::info!("successfully notified init daemon"),
        Err(error) => tracing::error!(%error, "failed to notify systemd for readiness"),
    }
}

/// Asks systemd to wait at least another minute for [`ready`].
pub fn extend_timeout() {
    // If this fails, the unit's own timeout applies.
    let _ = sd_notify::notify(&[NotifyState::ExtendTimeoutUsec(60_000_000)]);
}
