//! Authentication of callers, and the Auth service. [`quorate_store::auth`] decides what a caller may do.

mod authority;
mod credentials;
mod es512;
pub mod jwt;
mod passwords;
mod service;

pub use authority::{Authority, Settings};
pub use credentials::Credentials;
pub use jwt::Error;
pub use service::Service;
