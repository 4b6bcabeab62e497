//! Publishes the table of a measurement.

use std::path::Path;

use quorate_e2e::Error;

/// Prints a table, and also writes it to `file` if there is one.
pub fn publish(table: &str, file: Option<&Path>) -> Result<(), Error> {
    println!("{table}");
    file.map_or(Ok(()), |file| write(file, table))
}

pub fn write(file: &Path, text: &str) -> Result<(), Error> {
    std::fs::write(file, text).map_err(Error::io(format!("writing {}", file.display())))
}
