//! Plain tables as Kafka's tools print them, built column by column.

use mirror::problem::escape;

/// Stands for a value that is not known.
pub const MISSING: &str = "-";

/// A header and a line for each of `rows`.
pub struct Table<'a, R> {
    rows: &'a [R],
    lines: Vec<String>,
}

impl<'a, R> Table<'a, R> {
    /// A table without columns.
    pub fn new(rows: &'a [R]) -> Table<'a, R> {
        Table { rows, lines: vec![String::new(); rows.len() + 1] }
    }

    /// Adds a column that is as wide as its content, but at least `width_min`.
    pub fn column<T: ToString>(
        mut self,
        title: &str,
        width_min: usize,
        cell: impl Fn(&'a R) -> T,
    ) -> Table<'a, R> {
        let cells = self.rows.iter().map(|row| cell(row).to_string());
        let cells: Vec<String> = std::iter::once(title.to_owned())
            .chain(cells.map(|text| escape(&text).into_owned()))
            .collect();
        let width = cells.iter().map(|text| text.chars().count()).fold(width_min, usize::max);
        for (line, text) in self.lines.iter_mut().zip(cells) {
            // A width in a format string is limited to 16 bits.
            *line += &text;
            *line += &" ".repeat(width + 1 - text.chars().count());
        }
        self
    }

    /// Adds a column only if `is_shown`.
    pub fn column_if<T: ToString>(
        self,
        is_shown: bool,
        title: &str,
        width_min: usize,
        cell: impl Fn(&'a R) -> T,
    ) -> Table<'a, R> {
        if is_shown { self.column(title, width_min, cell) } else { self }
    }

    /// The lines, each with its break.
    pub fn render(self) -> String {
        self.lines.iter().map(|line| format!("{}\n", line.trim_end())).collect()
    }
}

/// Aligns a header and its rows to the left, with one space between columns.
pub fn aligned<const N: usize>(lines: &[[String; N]]) -> String {
    let Some((header, rows)) = lines.split_first() else { return String::new() };
    let mut table = Table::new(rows);
    for (column, title) in header.iter().enumerate() {
        table = table.column(title, 0, |row| &row[column]);
    }
    table.render()
}

/// The length of each column's longest cell.
pub fn widths<const N: usize>(lines: &[[String; N]]) -> [usize; N] {
    std::array::from_fn(|column| {
        lines.iter().map(|line| line[column].chars().count()).max().unwrap_or(0)
    })
}

/// A cell for a value that may be unknown.
pub fn or_missing(value: Option<impl ToString>) -> String {
    value.map_or_else(|| MISSING.to_owned(), |value| value.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_grow_with_their_content_and_escape_control_characters() {
        let rows = [("a", Some(1)), ("long\u{1b}", None)];
        let table = Table::new(&rows)
            .column("NAME", 5, |row| row.0)
            .column_if(false, "HIDDEN", 5, |row| row.0)
            .column("N", 3, |row| or_missing(row.1))
            .column("END", 9, |_| "");
        assert_eq!(table.render(), "NAME       N   END\na          1\nlong\\u{1b} -\n");
    }
}
