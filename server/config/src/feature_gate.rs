//! `--feature-gates`: switches for behaviour that is still experimental in etcd.

/// Feature gate with etcd's name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Gate {
    CompactHashCheck,
    FastLeaseKeepAlive,
    InitialCorruptCheck,
    LeaseCheckpoint,
    LeaseCheckpointPersist,
    PriorityRequest,
    SetMemberLocalAddr,
    StopGrpcServiceOnDefrag,
    TxnModeWriteWithSharedBuffer,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    Alpha,
    Beta,
}

impl Gate {
    /// All gates, sorted by name.
    pub const ALL: [Gate; 9] = [
        Gate::CompactHashCheck,
        Gate::FastLeaseKeepAlive,
        Gate::InitialCorruptCheck,
        Gate::LeaseCheckpoint,
        Gate::LeaseCheckpointPersist,
        Gate::PriorityRequest,
        Gate::SetMemberLocalAddr,
        Gate::StopGrpcServiceOnDefrag,
        Gate::TxnModeWriteWithSharedBuffer,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::CompactHashCheck => "CompactHashCheck",
            Self::FastLeaseKeepAlive => "FastLeaseKeepAlive",
            Self::InitialCorruptCheck => "InitialCorruptCheck",
            Self::LeaseCheckpoint => "LeaseCheckpoint",
            Self::LeaseCheckpointPersist => "LeaseCheckpointPersist",
            Self::PriorityRequest => "PriorityRequest",
            Self::SetMemberLocalAddr => "SetMemberLocalAddr",
            Self::StopGrpcServiceOnDefrag => "StopGRPCServiceOnDefrag",
            Self::TxnModeWriteWithSharedBuffer => "TxnModeWriteWithSharedBuffer",
        }
    }

    pub fn stage(self) -> Stage {
        if self.default() { Stage::Beta } else { Stage::Alpha }
    }

    /// Returns why the gate has no effect in this server, or `None` if it has an effect.
    pub fn no_effect_reason(self) -> Option<&'static str> {
        match self {
            Self::CompactHashCheck
            | Self::InitialCorruptCheck
            | Self::SetMemberLocalAddr
            | Self::StopGrpcServiceOnDefrag => None,
            Self::FastLeaseKeepAlive => Some("lease renewals never wait longer than reads"),
            Self::LeaseCheckpoint => Some("long leases are always checkpointed"),
            Self::LeaseCheckpointPersist => Some("lease checkpoints are always persisted"),
            Self::PriorityRequest => Some("all requests have the same priority"),
            Self::TxnModeWriteWithSharedBuffer => Some("it tunes bbolt's transactions, and the data is in RocksDB"),
        }
    }

    /// Returns etcd's default: beta gates are on, alpha gates are off.
    pub fn default(self) -> bool {
        matches!(self, Self::FastLeaseKeepAlive | Self::TxnModeWriteWithSharedBuffer)
    }
}

impl Stage {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Alpha => "ALPHA",
            Self::Beta => "BETA",
        }
    }
}

/// State of every gate. `Default` gives etcd's defaults.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FeatureGates {
    on: [bool; Gate::ALL.len()],
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("missing bool value for {0}")]
    MissingValue(String),
    #[error("invalid value of {name}={value}: use true or false")]
    NotBool { name: String, value: String },
    #[error("unrecognized feature gate: {0}")]
    Unknown(String),
}

impl FeatureGates {
    pub fn enabled(&self, gate: Gate) -> bool {
        self.on[gate as usize]
    }

    pub fn set(&mut self, gate: Gate, on: bool) {
        self.on[gate as usize] = on;
    }

    /// Parses `A=true,B=false`. `AllAlpha` and `AllBeta` set the gates of that stage that aren't listed explicitly.
    pub fn parse(text: &str) -> Result<Self, Error> {
        let mut gates = Self::default();
        let mut explicit = [false; Gate::ALL.len()];
        let mut stages = Vec::new();
        for item in text.split(',').filter(|item| !item.is_empty()) {
            let (name, value) = match item.split_once('=') {
                Some((name, value)) => (name.trim(), value.trim()),
                None => return Err(Error::MissingValue(item.trim().to_owned())),
            };
            let on = super::flag::value::parse_bool(value)
                .map_err(|_| Error::NotBool { name: name.to_owned(), value: value.to_owned() })?;
            match name {
                "AllAlpha" => stages.push((Stage::Alpha, on)),
                "AllBeta" => stages.push((Stage::Beta, on)),
                _ => {
                    let gate = Gate::ALL
                        .into_iter()
                        .find(|gate| gate.name() == name)
                        .ok_or_else(|| Error::Unknown(name.to_owned()))?;
                    gates.set(gate, on);
                    explicit[gate as usize] = true;
                }
            }
        }
        for (stage, on) in stages {
            for gate in Gate::ALL {
                if gate.stage() == stage && !explicit[gate as usize] {
                    gates.set(gate, on);
                }
            }
        }
        Ok(gates)
    }
}

impl Default for FeatureGates {
    fn default() -> Self {
        Self { on: Gate::ALL.map(Gate::default) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn enabled_gates(text: &str) -> Vec<&'static str> {
        let gates = FeatureGates::parse(text).unwrap();
        Gate::ALL.into_iter().filter(|gate| gates.enabled(*gate)).map(Gate::name).collect()
    }

    #[test]
    fn feature_gate_defaults_match_etcd() {
        assert_eq!(enabled_gates(""), ["FastLeaseKeepAlive", "TxnModeWriteWithSharedBuffer"]);
    }

    #[test]
    fn feature_gates_are_set_by_name() {
        assert_eq!(
            enabled_gates("InitialCorruptCheck=true, FastLeaseKeepAlive = 0"),
            ["InitialCorruptCheck", "TxnModeWriteWithSharedBuffer"]
        );
    }

    #[test]
    fn all_alpha_and_all_beta_do_not_override_explicit_gates() {
        assert_eq!(enabled_gates("AllBeta=false"), Vec::<&str>::new());
        assert_eq!(enabled_gates("AllAlpha=true,LeaseCheckpoint=false,AllBeta=false").len(), 6);
    }

    #[test]
    fn unknown_gates_and_invalid_values_are_rejected() {
        for (text, message) in [
            ("Foo=true", "unrecognized feature gate: Foo"),
            ("LeaseCheckpoint", "missing bool value for LeaseCheckpoint"),
            ("LeaseCheckpoint=yes", "invalid value of LeaseCheckpoint=yes: use true or false"),
        ] {
            assert_eq!(FeatureGates::parse(text).unwrap_err().to_string(), message);
        }
    }
}
