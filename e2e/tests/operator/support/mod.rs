//! Helpers that several tests share.

pub(crate) mod argo_cd;
pub(crate) mod etcdctl;
pub(crate) mod extremes;
pub(crate) mod kills;
pub(crate) mod namespace;
pub(crate) mod scenario;
pub(crate) mod store;
pub(crate) mod writer;
