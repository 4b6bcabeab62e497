//! Completes the schemas of the CRDs, and generates documents from them.

pub(crate) mod bounds;
pub(crate) mod field_info;
pub mod reference;
pub mod values;
