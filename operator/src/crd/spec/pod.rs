//! Settings of the members' pods.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

#[derive(JsonSchema, Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum AntiAffinity {
    #[default]
    Preferred,
    Required,
    Disabled,
}
