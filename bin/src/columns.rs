//! This module lays out the tables that subcommands print.

use std::fmt::Write;

/// Aligns the columns to the left, and from `numbers_from` on to the right.
pub fn aligned(rows: &[impl AsRef<[String]>], numbers_from: usize) -> String {
    let width =
        |column: usize| rows.iter().map(|row| row.as_ref()[column].len()).max().unwrap_or(0);
    let widths: Vec<usize> =
        (0..rows.first().map_or(0, |row| row.as_ref().len())).map(width).collect();
    let mut table = String::new();
    for row in rows {
        let cells = row.as_ref().iter().zip(&widths).enumerate().map(|(column, (cell, width))| {
            if column < numbers_from { format!("{cell:width$}") } else { format!("{cell:>width$}") }
        });
        let line: Vec<String> = cells.collect();
        writeln!(table, "{}", line.join("  ").trim_end()).expect("writing to a String cannot fail");
    }
    table
}
