//! The building blocks of the output formats.

pub(super) mod json;
pub(super) mod table;
pub(super) mod text;
