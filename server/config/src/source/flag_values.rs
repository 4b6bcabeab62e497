//! Values set by the command line, the environment or the configuration file, by flag name.

use std::collections::BTreeMap;

use crate::Error;
use crate::feature_gate::Gate;
use crate::flag::legacy::{self, Replacement};
use crate::flag::table::{self, Effect, Group, Kind};
use crate::flag::value::Value;
use crate::notice::Notice;

#[derive(Debug, Default)]
pub struct FlagValues {
    values: BTreeMap<&'static str, Value>,
    /// Gates set by the removed `--experimental-...` flags. `--feature-gates` overrides them.
    pub gates: Vec<(Gate, bool)>,
    /// Whether the values come from a configuration file. etcd checks some rules only for flags and variables (see
    /// `resolve`).
    pub from_file: bool,
    /// The configuration file's `name` as etcd would read it, if YAML coerces it to a number or boolean.
    pub coerced_name: Option<String>,
    /// Line of each value in the configuration file.
    pub lines: BTreeMap<&'static str, usize>,
}

/// Returns a flag's name and kind. Also finds flags that etcd 3.7 removed.
pub fn lookup(name: &str) -> Option<(&'static str, Kind)> {
    table::find(name)
        .map(|flag| (flag.name, flag.kind))
        .or_else(|| legacy::find(name).map(|removed| (removed.name, removed.kind)))
}

impl FlagValues {
    /// Sets a value. The last value wins, except that lists of feature gates are joined.
    pub fn insert(&mut self, name: &'static str, value: Value) {
        if name == "feature-gates"
            && let (Some(Value::Text(before)), Value::Text(after)) = (self.values.get_mut(name), &value)
        {
            before.push(',');
            before.push_str(after);
            return;
        }
        self.values.insert(name, value);
    }

    pub fn contains(&self, name: &str) -> bool {
        self.values.contains_key(name)
    }

    pub fn get(&self, name: &str) -> Option<&Value> {
        self.values.get(name)
    }

    /// Replaces removed flags by their successors, adds notices for flags without effect, and refuses unsupported
    /// flags.
    pub fn normalize(&mut self, notices: &mut Vec<Notice>) -> Result<(), Error> {
        for name in self.values.keys().copied().collect::<Vec<_>>() {
            if let Some(removed) = legacy::find(name) {
                let Some(value) = self.values.remove(name) else { continue };
                self.migrate_removed(removed, value, notices)?;
            }
        }
        for (name, value) in &self.values {
            let Some(flag) = table::find(name) else { continue };
            if flag.group == Group::Legacy {
                notices.push(Notice::Ignored { flag: flag.name.to_owned() });
            }
            // etcd warns about a deprecated flag even if it has its default.
            let is_deprecated = !self.from_file && matches!(flag.effect, Effect::Deprecated { .. });
            if !is_deprecated && flag.parse(flag.default).ok().as_ref() == Some(value) {
                continue;
            }
            if let Effect::None(reason) | Effect::Deprecated { reason, .. } = flag.effect {
                notices.push(Notice::NoEffect { flag: flag.name.to_owned(), reason });
            }
        }
        Ok(())
    }

    fn migrate_removed(
        &mut self,
        removed: &legacy::RemovedFlag,
        value: Value,
        notices: &mut Vec<Notice>,
    ) -> Result<(), Error> {
        let flag = removed.name.to_owned();
        match removed.replacement {
            Replacement::Flag(successor) if self.contains(successor) => {
                notices.push(Notice::Shadowed { flag, successor: successor.to_owned() });
            }
            Replacement::Flag(successor) => {
                self.insert(successor, value);
                if let Some(line) = self.lines.get(removed.name).copied() {
                    self.lines.insert(successor, line);
                }
                notices.push(Notice::Renamed { flag, successor: successor.to_owned() });
            }
            Replacement::Gate(gate) => {
                if let Value::Bool(on) = value {
                    self.gates.push((gate, on));
                }
                notices.push(Notice::Renamed { flag, successor: format!("feature-gates={}", gate.name()) });
            }
            Replacement::DebugLevel => {
                if value == Value::Bool(true) && !self.contains("log-level") {
                    self.insert("log-level", Value::Text("debug".to_owned()));
                }
                notices.push(Notice::Renamed { flag, successor: "log-level=debug".to_owned() });
            }
            Replacement::Ignored(reason) => notices.push(Notice::NoEffect { flag, reason }),
            Replacement::ProxyOff => {
                if value != Value::Text("off".to_owned()) {
                    return Err(Error::V2Proxy);
                }
                notices.push(Notice::Ignored { flag });
            }
        }
        Ok(())
    }
}
