//! Attributes connections and watchers to their users, and refuses those above a limit.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use http::Request;
use quorate_activity::Client;
use quorate_activity::open::Permit;
use quorate_policy::Refusal;
use tonic::{Code, Status};

use crate::client::auth::Credentials;
use crate::client::member::Member;
use crate::listener::Remote;

/// Admits the connection of any RPC. Another member may have room, so the error is `Unavailable`.
pub fn admit_request<B>(member: &Member, request: &Request<B>) -> Result<(), Status> {
    let Some(remote @ Remote { connection: Some(connection), .. }) = request.extensions().get() else { return Ok(()) };
    let token = Credentials::token_header(request.headers());
    if token.is_none() && remote.certificate.is_none()
        || connection.last_token.lock().as_ref().is_some_and(|last| last.as_deref() == token)
        // Users with passwords may share a certificate.
        || request.uri().path() == "/etcdserverpb.Auth/Authenticate"
    {
        return Ok(());
    }
    let client = member.client(&Credentials::from_headers(request.headers(), request.extensions()));
    // This member may not have applied the token's login yet.
    let is_unknown = token.is_some() && client.user.is_none() && member.store().auth().enabled();
    let Some(name) = name(&client).filter(|_| !is_unknown) else { return Ok(()) };
    admit_connection(member, name, remote, Code::Unavailable)?;
    *connection.last_token.lock() = Some(token.map(Vec::from));
    Ok(())
}

/// etcd's client closes its connections after this error. After `Unavailable`, it would repeat the costly login.
pub fn admit_login(member: &Member, name: &Arc<str>, remote: &Remote) -> Result<(), Status> {
    admit_connection(member, name, remote, Code::ResourceExhausted)
}

/// Returns `None` for an anonymous client.
pub fn admit_watcher(member: &Member, client: &Client, remote: &Remote) -> Result<Option<Permit>, Status> {
    let Some(name) = name(client) else { return Ok(None) };
    admit_connection(member, name, remote, Code::ResourceExhausted)?;
    let permit = member.hook().open.admit_watcher(name, &member.user_limits(name));
    permit.map(Some).map_err(|refusal| refuse(member, Code::ResourceExhausted, "watchers", &refusal))
}

fn admit_connection(member: &Member, name: &Arc<str>, remote: &Remote, code: Code) -> Result<(), Status> {
    let Some(connection) = &remote.connection else { return Ok(()) };
    connection.has_root.fetch_or(member.store().auth().is_root(name), Ordering::Relaxed);
    let admitted = member.hook().open.admit_connection(name, &member.user_limits(name), connection);
    admitted.map_err(|refusal| refuse(member, code, "connections", &refusal))
}

fn name(client: &Client) -> Option<&Arc<str>> {
    client.user.as_ref().or(client.certificate.as_ref())
}

fn refuse(member: &Member, code: Code, what: &str, refusal: &Refusal) -> Status {
    member.hook().count(refusal);
    Status::new(code, format!("etcdserver: too many {what}: {refusal}"))
}
