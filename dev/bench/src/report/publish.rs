//! Publishes the tables of a measurement.

use std::path::Path;

use quorate_e2e::Error;

use super::markdown;
use super::table::Table;

/// Prints the tables, and also writes them to `file` if there is one. Writes each plot to its own file.
pub fn publish(tables: &[Table], file: Option<&Path>) -> Result<(), Error> {
    let text = format!("{}\n{}", markdown::tables(tables), markdown::legend());
    println!("{text}");
    for plot in tables.iter().filter_map(|table| table.plot.as_ref()) {
        write(&plot.file, &plot.svg())?;
        println!("The plot is in {}.", plot.file.display());
    }
    file.map_or(Ok(()), |file| write(file, &text))
}

pub fn read(file: &Path) -> Result<String, Error> {
    std::fs::read_to_string(file).map_err(Error::io(format!("reading {}", file.display())))
}

/// Writes a file, and creates its directory.
pub fn write(file: &Path, text: &str) -> Result<(), Error> {
    let written = file.parent().map_or(Ok(()), std::fs::create_dir_all).and_then(|()| std::fs::write(file, text));
    written.map_err(Error::io(format!("writing {}", file.display())))
}
