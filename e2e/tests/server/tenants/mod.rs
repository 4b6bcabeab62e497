//! Clusters that several clients share: who fills and loads them, and the limits that protect the others.

mod audit;
mod disconnect;
mod du;
mod leaks;
mod limits;
pub(crate) mod quotas;
mod top;
