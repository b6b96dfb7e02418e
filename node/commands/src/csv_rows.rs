//! Splits a CSV file into rows, as databases and spreadsheets write it.
//!
//! The separator comes from a first line `sep=;`, or is the most common one. Empty rows are skipped. A quote that never closes
//! is an error, because it would hide all rows after it.

use std::io::Read as _;

use zeroize::Zeroizing;

/// The candidate separators, in order of preference. If none occurs, cells are separated by spaces.
const SEPARATORS: [u8; 4] = *b",;\t|";
/// The number of lines used to guess the separator.
const SAMPLE_LINES: usize = 100;
/// Appended as an extra row to detect an unclosed quote, which the `csv` crate accepts. Such a
/// quote swallows this row.
const SENTINEL: &str = "\n\0";

/// A row that is not empty.
pub(crate) struct CsvRow {
    /// The line on which the row starts, counted from 1.
    pub(crate) line: usize,
    /// The trimmed cells, which may contain secrets.
    pub(crate) cells: Vec<Zeroizing<String>>,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum CsvError {
    #[error("line {0} has a quote that is never closed: close or remove it")]
    UnclosedQuote(usize),
}

pub(crate) fn parse(text: &str) -> Result<impl Iterator<Item = CsvRow>, CsvError> {
    let declared = declared_separator(text);
    let separator = declared.unwrap_or_else(|| guess_separator(text));
    if let Some((line, last)) = records(text, separator).last()
        && !is_sentinel(&last)
    {
        return Err(CsvError::UnclosedQuote(line));
    }
    let records = records(text, separator).skip(usize::from(declared.is_some()));
    let rows = records
        .filter(|(_, record)| !is_sentinel(record))
        .map(move |(line, record)| {
            let cells = record.iter().map(str::trim);
            let cells = cells.filter(|cell| separator != b' ' || !cell.is_empty());
            let cells = cells.map(|cell| Zeroizing::new(cell.to_owned())).collect();
            CsvRow { line, cells }
        });
    Ok(rows.filter(|row| row.cells.iter().any(|cell| !cell.is_empty())))
}

fn declared_separator(text: &str) -> Option<u8> {
    let first = text.lines().next()?.trim_start_matches('"');
    first
        .strip_prefix("sep=")?
        .bytes()
        .next()
        .filter(u8::is_ascii)
}

/// Picks the separator that occurs outside quotes in the most lines. Ties go to the more frequent
/// one.
fn guess_separator(text: &str) -> u8 {
    let score = |separator: &u8| {
        let counts = text.lines().take(SAMPLE_LINES).map(|line| {
            let unquoted = line.split('"').step_by(2);
            unquoted
                .map(|part| part.matches(char::from(*separator)).count())
                .sum::<usize>()
        });
        counts.fold((0, 0), |(lines, total), count| {
            (lines + count.min(1), total + count)
        })
    };
    let best = SEPARATORS.into_iter().rev().max_by_key(score);
    best.filter(|best| score(best) > (0, 0)).unwrap_or(b' ')
}

fn records(text: &str, separator: u8) -> impl Iterator<Item = (usize, csv::StringRecord)> {
    let reader = csv::ReaderBuilder::new()
        .has_headers(false)
        .flexible(true)
        .delimiter(separator)
        .from_reader(text.as_bytes().chain(SENTINEL.as_bytes()));
    let (mut line, mut scanned) = (1, 0);
    // Reading from memory with an ASCII separator cannot cause I/O or encoding errors.
    reader
        .into_records()
        .map_while(Result::ok)
        .map(move |record| {
            // The reported position is before any line breaks that precede the record.
            let position = record
                .position()
                .and_then(|position| usize::try_from(position.byte()).ok());
            let rest = position
                .and_then(|position| text.get(position..))
                .unwrap_or_default();
            let start = text.len() - rest.trim_start_matches(['\r', '\n']).len();
            line += text
                .get(scanned..start)
                .unwrap_or_default()
                .matches('\n')
                .count();
            scanned = start;
            (line, record)
        })
}

fn is_sentinel(record: &csv::StringRecord) -> bool {
    record.len() == 1 && record.get(0) == Some("\0")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_have_correct_cells_and_line_numbers() {
        for (text, line, second) in [
            ("a,b\nc,d", 2, "d"),
            ("sep=;\r\na;b\r\n\r\nc;d,e,f\r\n", 4, "d,e,f"),
            ("a;\"b\nb\"\nc;\"d,\"\",e,f\"\n;\n", 3, "d,\",e,f"),
            ("a  b\nc   d\n", 2, "d"),
        ] {
            let rows: Vec<CsvRow> = parse(text).unwrap().collect();
            assert_eq!(rows.len(), 2, "{text}");
            assert_eq!(
                (rows[1].line, rows[1].cells[1].as_str()),
                (line, second),
                "{text}"
            );
        }
    }

    #[test]
    fn unclosed_quote_is_an_error() {
        assert_eq!(
            parse("a,b\nc,\"d\ne,f\n").err(),
            Some(CsvError::UnclosedQuote(2))
        );
    }
}
