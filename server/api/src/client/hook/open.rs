//! Attributes connections and watchers to their users, and refuses those above a limit.
//!
//! A connection is refused with `Unavailable`. Another member may have room, and after other codes etcd's client gives
//! up its watches.

use std::sync::atomic::Ordering::Relaxed;

use http::Request;
use quorate_activity::Client;
use quorate_activity::open::{Connection, Permit};
use quorate_policy::{Maxima, Refusal};
use tonic::Status;

use crate::client::auth::Credentials;
use crate::client::member::Member;
use crate::listener::Remote;

/// These pass a user's maximum, because the administrator may share the certificate of a leaking client.
const ADMINISTRATION: [&str; 3] = ["/quorate.", "/etcdserverpb.Maintenance/", "/grpc.health."];

/// Admits the connection of any RPC.
pub fn admit_request<B>(member: &Member, request: &Request<B>) -> Result<(), Status> {
    let Some(remote @ Remote { connection: Some(connection), .. }) = request.extensions().get() else { return Ok(()) };
    connection.has_request.store(true, Relaxed);
    let (token, path) = (Credentials::token_header(request.headers()), request.uri().path());
    if token.is_none() && remote.certificate.is_none()
        || connection.last_token.lock().as_ref().is_some_and(|last| last.as_deref() == token)
        // Users with passwords may share a certificate.
        || path == "/etcdserverpb.Auth/Authenticate"
    {
        return Ok(());
    }
    let client = member.client(&Credentials::from_headers(request.headers(), request.extensions()));
    // This member may not have applied the token's login yet. Streams are admitted again when it has.
    let is_unknown = token.is_some() && client.user.is_none() && member.store().auth().enabled();
    let is_full = || member.hook().open.check_connection(client.name(), &member.user_limits(client.name())).is_err();
    if is_unknown || ADMINISTRATION.iter().any(|prefix| path.starts_with(prefix)) && is_full() {
        return Ok(());
    }
    admit_connection(member, client.name(), remote)?;
    *connection.last_token.lock() = Some(token.map(Vec::from));
    Ok(())
}

/// Saves the password check and the Raft entry of a login that [`admit_connection`] would refuse.
pub fn check_login(member: &Member, name: &str, remote: &Remote) -> Result<(), Status> {
    decide(member, name, remote, |_, limits| member.hook().open.check_connection(name, limits))
}

pub fn admit_connection(member: &Member, name: &str, remote: &Remote) -> Result<(), Status> {
    decide(member, name, remote, |connection, limits| {
        connection.has_root.fetch_or(member.store().auth().is_root(name), Relaxed);
        member.hook().open.admit_connection(name, limits, connection)
    })
}

fn decide(
    member: &Member,
    name: &str,
    remote: &Remote,
    by_limit: impl FnOnce(&Connection, &Maxima) -> Result<(), Refusal>,
) -> Result<(), Status> {
    let connection = remote.connection.as_ref().filter(|connection| !name.is_empty() && !connection.has_user(name));
    let Some(connection) = connection else { return Ok(()) };
    let reason = if connection.is_spare.load(Relaxed) && !member.store().auth().is_root(name) {
        "only root has room, until other clients disconnect".to_owned()
    } else {
        let Err(refusal) = by_limit(connection, &member.user_limits(name)) else { return Ok(()) };
        member.count_refusal(&refusal);
        refusal.to_string()
    };
    connection.drain_if_unused();
    Err(Status::unavailable(format!("etcdserver: too many connections: {reason}")))
}

/// Returns `None` for an anonymous client.
pub fn admit_watcher(member: &Member, client: &Client, remote: &Remote) -> Result<Option<Permit>, Status> {
    let Some(name) = client.user.as_ref().or(client.certificate.as_ref()) else { return Ok(None) };
    admit_connection(member, name, remote)?;
    member.hook().open.admit_watcher(name, &member.user_limits(name)).map(Some).map_err(|refusal| {
        member.count_refusal(&refusal);
        Status::resource_exhausted(format!("etcdserver: too many watchers: {refusal}"))
    })
}
