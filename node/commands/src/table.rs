//! Formats tables and values for the terminal.

use serde::Serialize;
use serde_json::Value;

/// Limits padding, because `format!` panics at a width of 65,536.
const MAX_COLUMN_WIDTH: usize = 1000;

/// Aligns rows of cells in columns, and escapes control characters. The first row is the header.
pub(super) fn format_table(rows: &[Vec<String>]) -> String {
    let sanitize_row = |row: &Vec<String>| row.iter().map(|cell| sanitize(cell)).collect();
    let rows: Vec<Vec<String>> = rows.iter().map(sanitize_row).collect();
    let columns = rows.iter().map(Vec::len).max().unwrap_or_default();
    let width = |column: usize| {
        let cells = rows.iter().filter_map(|row| row.get(column));
        cells
            .map(|cell| cell.chars().count())
            .max()
            .unwrap_or(0)
            .min(MAX_COLUMN_WIDTH)
    };
    let widths: Vec<usize> = (0..columns).map(width).collect();
    let mut out = String::new();
    for row in rows {
        let mut line = String::new();
        for (cell, width) in row.iter().zip(&widths) {
            line.push_str(&format!("{cell:<width$}  "));
        }
        out.push_str(line.trim_end());
        out.push('\n');
    }
    out
}

/// Formats a field of an API response as a table cell.
pub(super) fn cell(value: impl Serialize) -> String {
    match serde_json::to_value(value).unwrap_or_default() {
        Value::Null => "-".to_owned(),
        Value::String(text) => text,
        Value::Number(number) => match number.as_f64() {
            Some(float) if number.is_f64() => format!("{float:.3}"),
            _ => number.to_string(),
        },
        Value::Bool(true) => "yes".to_owned(),
        Value::Bool(false) => "no".to_owned(),
        other => other.to_string(),
    }
}

/// Removes the fractional seconds from an RFC 3339 timestamp in UTC.
pub(super) fn format_timestamp(text: &str) -> String {
    match text.split_once('.') {
        Some((seconds, _)) => sanitize(&format!("{seconds}Z")),
        None => sanitize(text),
    }
}

/// Escapes control characters, so that untrusted text cannot send escape sequences to the terminal.
pub(super) fn sanitize(text: &str) -> String {
    escape_controls(text, &[])
}

/// Like [`sanitize`], but keeps newlines and tabs.
pub(super) fn sanitize_lines(text: &str) -> String {
    escape_controls(text, &['\n', '\t'])
}

fn escape_controls(text: &str, except: &[char]) -> String {
    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        if c.is_control() && !except.contains(&c) {
            out.extend(c.escape_default());
        } else {
            out.push(c);
        }
    }
    out
}

/// A column header, and the function that produces its cell for an item.
pub(super) type Column<T> = (&'static str, fn(&T) -> String);

/// Renders a table with one row per item.
pub(super) fn render<T>(columns: &[Column<T>], items: &[T]) -> String {
    let mut rows = vec![
        columns
            .iter()
            .map(|(header, _)| (*header).to_owned())
            .collect(),
    ];
    rows.extend(
        items
            .iter()
            .map(|item| columns.iter().map(|(_, cell)| cell(item)).collect()),
    );
    format_table(&rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamp_drops_fractional_seconds() {
        for text in ["2026-12-22T11:23:04.120Z", "2026-12-22T11:23:04Z"] {
            assert_eq!(format_timestamp(text), "2026-12-22T11:23:04Z");
        }
    }

    #[test]
    fn columns_are_aligned_and_values_readable() {
        let columns: [Column<(&str, Option<f64>, bool)>; 3] = [
            ("NODE", |item| cell(item.0)),
            ("LAG", |item| cell(item.1)),
            ("LINK", |item| cell(item.2)),
        ];
        assert_eq!(
            render(&columns, &[("cas1", Some(0.25), true), ("a", None, false)]),
            "NODE  LAG    LINK\ncas1  0.250  yes\na     -      no\n"
        );
    }

    #[test]
    fn cells_are_escaped_once_and_stay_aligned() {
        let columns: [Column<&str>; 2] =
            [("RAW", |text| cell(text)), ("SAFE", |text| sanitize(text))];
        assert_eq!(
            render(&columns, &["\u{1b}\n"]),
            "RAW       SAFE\n\\u{1b}\\n  \\u{1b}\\n\n"
        );
    }

    #[test]
    fn text_keeps_only_newlines_and_tabs() {
        assert_eq!(sanitize_lines("a\t\u{9b}\r\n"), "a\t\\u{9b}\\r\n");
    }
}
