//! Clusters that several clients share: who fills and loads them, and the limits that protect the others.

mod audit;
mod du;
mod leaks;
mod limits;
mod quotas;
mod top;
