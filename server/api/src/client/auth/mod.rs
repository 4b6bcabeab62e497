//! Authentication of callers, and the Auth service. [`quorate_store::auth`] decides what a caller may do.

mod authenticator;
mod credentials;
mod es512;
pub mod jwt;
mod passwords;
pub(super) mod proposal;
mod service;
mod tolerated;

pub use authenticator::{Authenticator, Settings};
pub use credentials::Credentials;
pub use jwt::Error;
pub use service::Service;
pub use tolerated::Tolerated;
