//! The Top RPC.

use std::time::Duration;

use quorate_activity::top::{self, Measurement, Query};
use quorate_machine::threads;
use quorate_proto::insight::{TopRequest, TopResponse};
use quorate_store::auth::{AuthError, Caller};
use tonic::Status;

use super::peers;
use crate::client::Member;
use crate::client::auth::Credentials;
use crate::status;

pub(super) async fn cluster(
    member: &Member,
    credentials: &Credentials,
    mut request: TopRequest,
) -> Result<TopResponse, Status> {
    let caller = member.identify(credentials).await?;
    let is_partial = !is_root(member, &caller)?;
    if is_partial {
        if !request.user.is_empty() && request.user != caller.name {
            return Err(Status::permission_denied(
                "etcdserver: other users' requests are visible only with the role root",
            ));
        }
        request.user.clone_from(&caller.name);
    }
    let query = Query::try_from(request.clone())?;
    // Start first, so that a refused request costs the other members nothing.
    let measurement = member.hook().top.start(query.clone())?;
    let (own, (mut parts, missing)) = tokio::join!(
        finish_after(measurement, query.duration),
        peers::call_all(
            member,
            request,
            query.duration,
            |mut client, request| async move { client.top(request).await }
        ),
    );
    parts.push(own?);
    // The caller may have lost the role meanwhile. A `Permit` would also expire on changes to other users.
    if !is_root(member, &caller)? && !is_partial {
        return Err(status::auth(AuthError::PermissionDenied));
    }
    let merged = threads::spawn_blocking(move || top::merge(&query, &parts)).await;
    Ok(TopResponse { missing, is_partial, ..merged.map_err(|error| Status::internal(error.to_string()))? })
}

pub(super) async fn local(member: &Member, request: TopRequest) -> Result<TopResponse, Status> {
    let query = Query::try_from(request)?;
    finish_after(member.hook().top.start(query.clone())?, query.duration).await
}

async fn finish_after(measurement: Measurement, duration: Duration) -> Result<TopResponse, Status> {
    tokio::time::sleep(duration).await;
    threads::spawn_blocking(move || measurement.finish()).await.map_err(|error| Status::internal(error.to_string()))
}

/// Fails unless the caller is a user. Without authentication, everybody is root.
fn is_root(member: &Member, caller: &Caller) -> Result<bool, Status> {
    match caller.check_admin(&member.store().auth()) {
        Ok(()) => Ok(true),
        Err(AuthError::PermissionDenied) => Ok(false),
        Err(error) => Err(status::auth(error)),
    }
}
