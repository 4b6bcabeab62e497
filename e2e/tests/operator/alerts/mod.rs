//! Tests the alerts of the operator's chart. [`rules`] evaluates each rule as it is with promtool, on made-up series.
//! [`faults`] has a real [`prometheus`] evaluate them during real faults, and looks those series up in its scrapes.

mod faults;
mod prometheus;
mod rules;
