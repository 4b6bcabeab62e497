//! Access to the Kubernetes API: the client ([`api_client`]), its errors ([`api_error`]), server-side [`apply`], and
//! [`unwatched`] objects.

pub mod api_client;
pub mod api_error;
pub mod apply;
pub mod unwatched;

use kube::ResourceExt;

/// Returns whether the object has an owner with this uid. Names don't suffice, because a new object can take the name
/// of a deleted one.
pub fn is_owned_by(object: &impl ResourceExt, uid: Option<&str>) -> bool {
    object.owner_references().iter().any(|owner| Some(owner.uid.as_str()) == uid)
}
