//! Formats a `tracing` event as a log line in etcd's JSON or console format.

use std::fmt::{Debug, Write as _};

use quorate_config::LogFormat;
use quorate_format::secret;
use serde_json::Value;
use tracing::field::{Field, Visit};
use tracing::{Event, Level};

#[derive(Clone)]
pub(crate) struct Line {
    /// etcd's name of the level.
    pub level: &'static str,
    /// Source location, as `dir/file:line`.
    pub caller: String,
    /// The formatted line, including the newline, with URL passwords redacted.
    pub text: String,
}

pub(crate) fn render(event: &Event<'_>, format: LogFormat, now: jiff::Timestamp) -> Line {
    let mut fields = Fields::default();
    event.record(&mut fields);
    let metadata = event.metadata();
    let level = match *metadata.level() {
        Level::ERROR if fields.fatal => "fatal",
        Level::ERROR => "error",
        Level::WARN => "warn",
        Level::INFO => "info",
        _ => "debug",
    };
    let time = now.strftime("%Y-%m-%dT%H:%M:%S%.6fZ");
    let caller = format!("{}:{}", short_path(metadata.file().unwrap_or("unknown")), metadata.line().unwrap_or(0));
    let mut line = String::with_capacity(256);
    match format {
        LogFormat::Json => {
            let _ = write!(line, r#"{{"level":"{level}","ts":"{time}","caller":"#);
            push_json(&mut line, &Value::String(caller.clone()), "");
            line.push_str(r#","msg":"#);
            push_json(&mut line, &Value::String(fields.message), "");
            for (name, value) in &fields.others {
                let _ = write!(line, r#","{name}":"#);
                push_json(&mut line, value, "");
            }
            line.push('}');
        }
        LogFormat::Console => {
            let _ = write!(line, "{time}\t{level}\t{caller}\t{}", fields.message);
            for (at, (name, value)) in fields.others.iter().enumerate() {
                let _ = write!(line, "{}\"{name}\": ", if at == 0 { "\t{" } else { ", " });
                push_json(&mut line, value, " ");
            }
            if !fields.others.is_empty() {
                line.push('}');
            }
        }
    }
    line.push('\n');
    Line { level, caller, text: secret::urls(&line) }
}

/// Returns the file name with its directory, which is how etcd shows a caller. A file in `src` gets the directory of
/// its crate.
fn short_path(path: &str) -> String {
    let mut parts = path.rsplit('/').filter(|part| *part != "src");
    match (parts.next(), parts.next()) {
        (Some(file), Some(dir)) => format!("{dir}/{file}"),
        _ => path.to_owned(),
    }
}

/// Writes a JSON value, with `space` after commas and colons.
fn push_json(line: &mut String, value: &Value, space: &str) {
    match value {
        Value::Array(items) => {
            line.push('[');
            for (at, item) in items.iter().enumerate() {
                if at > 0 {
                    line.push(',');
                    line.push_str(space);
                }
                push_json(line, item, space);
            }
            line.push(']');
        }
        Value::Object(entries) => {
            line.push('{');
            for (at, (name, item)) in entries.iter().enumerate() {
                if at > 0 {
                    line.push(',');
                    line.push_str(space);
                }
                push_json(line, &Value::String(name.clone()), space);
                line.push(':');
                line.push_str(space);
                push_json(line, item, space);
            }
            line.push('}');
        }
        plain => {
            let _ = write!(line, "{plain}");
        }
    }
}

#[derive(Default)]
struct Fields {
    message: String,
    fatal: bool,
    others: Vec<(String, Value)>,
}

impl Fields {
    fn add(&mut self, field: &Field, value: Value) {
        match (field.name(), value) {
            ("message", Value::String(text)) => self.message = text,
            ("fatal", Value::Bool(fatal)) => self.fatal = fatal,
            ("settings", Value::Object(entries)) => self.others.extend(entries),
            // etcd's field names have dashes, but Rust allows dashes only in quoted names.
            (name, value) => self.others.push((name.replace('_', "-"), value)),
        }
    }
}

impl Visit for Fields {
    fn record_f64(&mut self, field: &Field, value: f64) {
        let number = serde_json::Number::from_f64(value);
        self.add(field, number.map_or_else(|| Value::String(value.to_string()), Value::Number));
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.add(field, Value::from(value));
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.add(field, Value::from(value));
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.add(field, Value::Bool(value));
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.add(field, Value::String(value.to_owned()));
    }

    /// Records an error together with its sources.
    fn record_error(&mut self, field: &Field, value: &(dyn std::error::Error + 'static)) {
        self.add(field, Value::String(quorate_format::error_chain(value)));
    }

    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        let text = format!("{value:?}");
        let structured = match text.as_bytes().first() {
            Some(b'[' | b'{') if field.name() != "message" => serde_json::from_str(&text).ok(),
            _ => None,
        };
        self.add(field, structured.unwrap_or(Value::String(text)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn caller_path_is_shortened_to_dir_and_file() {
        for (path, short) in [
            ("server/src/node/mod.rs", "node/mod.rs"),
            ("server/config/src/notice.rs", "config/notice.rs"),
            ("server/src/main.rs", "server/main.rs"),
            ("main.rs", "main.rs"),
        ] {
            assert_eq!(short_path(path), short);
        }
    }
}
