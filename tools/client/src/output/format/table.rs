//! The `table` format, which looks like that of the Go library tablewriter.

use comfy_table::{Cell, CellAlignment, ContentArrangement, ContentLineStyle, LineStyle, TableStyle};

use super::text::OutputLines;

const BOX: TableStyle = TableStyle::new()
    .top_border(LineStyle::new('┌', '─', '┬', '┐'))
    .header_lines(ContentLineStyle::new('│', '│', '│'))
    .header_separator(LineStyle::new('├', '─', '┼', '┤'))
    .content_lines(ContentLineStyle::new('│', '│', '│'))
    .bottom_border(LineStyle::new('└', '─', '┴', '┘'));

/// `format!` panics on a larger width, and a key can be longer.
const MAX_PADDED_WIDTH: usize = u16::MAX as usize;

/// Named columns and rows of text. The simple format prints the same rows, joined by commas.
#[derive(Clone, Debug)]
pub struct Table {
    pub header: &'static [&'static str],
    pub rows: Vec<Vec<String>>,
}

impl Table {
    /// Draws the table. The header is centred and in capitals. The cells are aligned to the right.
    pub fn render(&self) -> String {
        let header =
            self.header.iter().enumerate().map(|(column, name)| Cell::new(centred(&title(name), self.width(column))));
        let mut table = comfy_table::Table::new();
        table.load_style(BOX);
        table.set_content_arrangement(ContentArrangement::Disabled);
        table.set_header(header);
        for row in &self.rows {
            table.add_row(row.iter().map(|cell| Cell::new(cell).set_alignment(CellAlignment::Right)));
        }
        format!("{table}\n")
    }

    /// Returns the rows in the simple format.
    pub fn lines(&self) -> OutputLines {
        let mut text = OutputLines::new();
        for row in &self.rows {
            text.line(row.join(", "));
        }
        text
    }

    /// Returns the header and the rows without borders. All columns but the last are aligned to the right.
    pub fn columns(&self) -> OutputLines {
        let header: Vec<String> = self.header.iter().copied().map(title).collect();
        let widths: Vec<usize> = (0..header.len()).map(|column| self.width(column)).collect();
        let mut text = OutputLines::new();
        for (last, cells) in std::iter::once(&header).chain(&self.rows).filter_map(|row| row.split_last()) {
            let mut line = String::new();
            for (cell, width) in cells.iter().zip(&widths) {
                line.extend([padding(cell, *width).as_str(), cell.as_str(), "  "]);
            }
            text.line(format_args!("{line}{last}"));
        }
        text
    }

    /// Pads the cells of a column, so that they are aligned to the left.
    pub fn align_left(mut self, column: usize) -> Self {
        let width = self.width(column);
        for cell in self.rows.iter_mut().filter_map(|row| row.get_mut(column)) {
            let spaces = padding(cell, width);
            cell.push_str(&spaces);
        }
        self
    }

    fn width(&self, column: usize) -> usize {
        let cells = self.rows.iter().filter_map(|row| row.get(column)).map(String::as_str);
        let widest = cells.chain(self.header.get(column).copied()).map(|cell| cell.chars().count()).max();
        widest.unwrap_or_default().min(MAX_PADDED_WIDTH)
    }
}

fn title(name: &str) -> String {
    name.replace('_', " ").to_uppercase()
}

fn padding(cell: &str, width: usize) -> String {
    " ".repeat(width.saturating_sub(cell.chars().count()))
}

/// Centres a string. Odd padding goes to the right as in tablewriter; comfy-table would put it on the left.
fn centred(text: &str, width: usize) -> String {
    format!("{text:^width$}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_output_matches_upstream_etcdctl() {
        let row = ["127.0.0.1:42379", "7", "started"].map(String::from).to_vec();
        let table = Table { header: &["endpoint", "hash_revision", "Status"], rows: vec![row] };
        assert_eq!(
            table.render(),
            "┌─────────────────┬───────────────┬─────────┐\n\
             │    ENDPOINT     │ HASH REVISION │ STATUS  │\n\
             ├─────────────────┼───────────────┼─────────┤\n\
             │ 127.0.0.1:42379 │             7 │ started │\n\
             └─────────────────┴───────────────┴─────────┘\n"
        );
    }
}
