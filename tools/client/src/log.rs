//! Writes log lines like etcd's tools: to standard error, one JSON object per line. Passwords in URLs are redacted.

use std::io::{self, Write};

use quorate_format::secret::Lines;

use crate::output::Json;

/// Writes one line. The fields follow the message in the given order.
pub fn line(level: &'static str, message: &str, fields: Vec<(&'static str, Json)>) {
    let mut object = vec![
        ("level", Json::from(level)),
        ("ts", Json::from(jiff::Timestamp::now().strftime("%Y-%m-%dT%H:%M:%S%.6fZ").to_string())),
        ("msg", Json::from(message)),
    ];
    object.extend(fields);
    // Nothing can be done if standard error is closed.
    let _ = Lines(io::stderr()).write_all(format!("{}\n", Json::Object(object)).as_bytes());
}

pub fn info(message: &str, fields: Vec<(&'static str, Json)>) {
    line("info", message, fields);
}

pub fn warn(message: &str, fields: Vec<(&'static str, Json)>) {
    line("warn", message, fields);
}
