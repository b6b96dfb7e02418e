//! Parses the `shibpid` table of a Shibboleth IdP, as exported by MySQL, PostgreSQL or a
//! spreadsheet.

use anyhow::{anyhow, bail};
use zeroize::Zeroizing;

use crate::csv_rows::{self, CsvRow};

/// The columns, in the order assumed for a file without a header.
const COLUMNS: [&str; 8] = [
    "localEntity",
    "peerEntity",
    "persistentId",
    "principalName",
    "localId",
    "peerProvidedId",
    "creationDate",
    "deactivationDate",
];
/// All other columns are needed to determine an ID's owner and whether it is active.
const OPTIONAL_COLUMNS: [&str; 2] = ["localEntity", "peerProvidedId"];
/// What tools write for a missing date, other than variants of NULL.
const MISSING_DATE_MARKERS: [&str; 6] = ["none", "nil", "n/a", "nan", "nat", "-"];
/// Dates that tools write in place of NULL, but that could also be real values.
const PLACEHOLDER_DATES: [&str; 5] = [
    "0001-01-01",
    "1899-12-3",
    "1900-01-01",
    "1970-01-01",
    "9999-",
];

#[derive(Debug, PartialEq, Eq)]
pub(super) struct ShibpidRow {
    /// The IdP that issued the ID.
    pub(super) issuer: Option<String>,
    pub(super) sp: String,
    pub(super) user: String,
    pub(super) persistent_id: String,
    /// The IdP's key for the user.
    pub(super) local_id: String,
    /// The creation date in sortable form, or empty if unknown.
    pub(super) created: String,
    pub(super) is_deactivated: bool,
    /// The deactivationDate is neither a date nor NULL.
    pub(super) is_deactivation_unclear: bool,
    /// Whether the SP supplied its own identifier.
    pub(super) is_peer_provided: bool,
}

/// Returns each row, or why it is unusable, with its line number.
///
/// # Errors
///
/// Fails if the text is not an export of this table.
pub(super) fn parse_rows(
    text: &str,
) -> anyhow::Result<impl Iterator<Item = (usize, anyhow::Result<ShibpidRow>)>> {
    let mut rows = csv_rows::parse(text)?.peekable();
    let header = rows.peek().map(|row| row.cells.clone()).unwrap_or_default();
    let index = |column: &str| {
        header
            .iter()
            .position(|name| name.eq_ignore_ascii_case(column))
    };
    let mut indexes = COLUMNS.map(index);
    if indexes.iter().any(Option::is_some) {
        rows.next();
        let missing = COLUMNS.iter().zip(indexes);
        let missing: Vec<&str> = missing
            .filter(|(name, index)| index.is_none() && !OPTIONAL_COLUMNS.contains(name))
            .map(|(name, _)| *name)
            .collect();
        if !missing.is_empty() {
            bail!(
                "the table has no column {}: export it with SELECT {} FROM shibpid",
                missing.join(" and no column "),
                COLUMNS.join(", ")
            );
        }
    } else if header.len() == COLUMNS.len() {
        indexes = std::array::from_fn(Some);
    } else {
        bail!(
            "this is not the table shibpid as CSV: its first line must have the names of the columns, or all eight columns"
        );
    }
    let width = header.len();
    Ok(rows.map(move |CsvRow { line, cells: row }| {
        let entry = if row.len() == width {
            Ok(parse_row(&row, indexes))
        } else {
            Err(anyhow!(
                "it has {} columns, and the first line has {width}",
                row.len()
            ))
        };
        (line, entry)
    }))
}

fn parse_row(row: &[Zeroizing<String>], indexes: [Option<usize>; 8]) -> ShibpidRow {
    // MySQL escapes backslashes.
    let cells = indexes.map(|index| Some(row.get(index?)?.replace("\\\\", "\\")));
    let [
        issuer,
        sp,
        id,
        principal,
        local_id,
        peer,
        created,
        deactivation,
    ] = cells;
    let value = |cell: Option<String>| cell.filter(|cell| !is_null(cell));
    // "Null" can be a real user name.
    let identifier = |cell: Option<String>| {
        cell.filter(|cell| !is_null(cell) || ["null", "Null"].contains(&cell.as_str()))
    };
    let deactivation = value(deactivation).filter(|deactivation| {
        !MISSING_DATE_MARKERS.contains(&deactivation.to_lowercase().as_str())
    });
    ShibpidRow {
        issuer: value(issuer),
        sp: value(sp).unwrap_or_default(),
        user: identifier(principal).unwrap_or_default(),
        persistent_id: value(id).unwrap_or_default(),
        local_id: identifier(local_id).unwrap_or_default(),
        created: value(created).unwrap_or_default(),
        is_deactivated: deactivation.as_deref().is_some_and(is_date),
        is_deactivation_unclear: deactivation.is_some_and(|deactivation| !is_date(&deactivation)),
        is_peer_provided: value(peer).is_some(),
    }
}

fn is_null(cell: &str) -> bool {
    let word = cell.trim_matches(['(', ')', '<', '>', '[', ']', '{', '}']);
    // Some MySQL versions use a zero date for NULL.
    matches!(cell, "" | "\\N")
        || word.eq_ignore_ascii_case("null")
        || cell.starts_with("0000-00-00")
}

/// Accepts any order of day, month and year, and month names.
fn is_date(cell: &str) -> bool {
    let parts = cell
        .split(|c: char| !c.is_alphanumeric())
        .filter(|part| !part.is_empty());
    let numbers = parts
        .clone()
        .filter(|part| part.parse::<u32>().is_ok_and(|number| number > 0));
    parts.count() >= 3
        && numbers.count() >= 2
        && !PLACEHOLDER_DATES.iter().any(|date| cell.starts_with(date))
}

/// Returns whether a spreadsheet or an editor has altered an ID. Spreadsheets treat a leading `+`
/// as a formula.
pub(super) fn is_mangled(id: &str) -> bool {
    let is_error =
        id.starts_with('#') && (id.ends_with(['?', '!']) || id == "#N/A") || id.starts_with("Err:");
    let is_rounded =
        id.contains("E+") && id.contains(['.', ',']) && id.replace(',', ".").parse::<f64>().is_ok();
    is_error
        || is_rounded
        || id.starts_with(['=', '\'', '"'])
        || castor_util::text::find_invisible(id).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_all(text: &str) -> Vec<(usize, anyhow::Result<ShibpidRow>)> {
        parse_rows(text).unwrap().collect()
    }

    #[test]
    fn exports_of_all_tools_parse_identically() {
        let header = "localEntity,peerEntity,persistentId,principalName,localId,peerProvidedId,creationDate,deactivationDate\n";
        let plain = "idp,https://a.edu/sp,x+/=,DOMAIN\\jane,1,,2020-01-01 00:00:00,\n";
        let expected = ShibpidRow {
            issuer: Some("idp".to_owned()),
            sp: "https://a.edu/sp".to_owned(),
            user: "DOMAIN\\jane".to_owned(),
            persistent_id: "x+/=".to_owned(),
            local_id: "1".to_owned(),
            created: "2020-01-01 00:00:00".to_owned(),
            is_deactivated: false,
            is_deactivation_unclear: false,
            is_peer_provided: false,
        };
        let quoted =
            r#""idp","https://a.edu/sp","x+/=","DOMAIN\\jane","1",\N,"2020-01-01 00:00:00",\N"#;
        for (text, line) in [
            (plain.to_owned(), 1),
            (format!("{header}{plain}\n"), 2),
            (format!("{header}{plain}").replace('\n', "\r\n"), 2),
            (header.to_lowercase() + quoted, 2),
            (quoted.replace("\\N", "\"0000-00-00 00:00:00\""), 1),
            (format!("{header}{plain}").replace(',', ";"), 2),
            (format!("sep=;\r\n{header}{plain}").replace(',', ";"), 3),
            (quoted.replace("\\N", "(null)"), 1),
            (quoted.replace("\\N", "<null>"), 1),
            (quoted.replace("\\N", "[NULL]"), 1),
            (quoted.replace("\\N", "null"), 1),
            (plain.replace(",,", ",NULL,").replace(",\n", ",NULL\n").replace(',', "\t"), 1),
            (
                "principalName|peerEntity|persistentId|localEntity|creationDate|deactivationDate|localId\n\
                 DOMAIN\\jane|https://a.edu/sp|x+/=|idp|2020-01-01 00:00:00||1"
                    .to_owned(),
                2,
            ),
        ] {
            let rows = parse_all(&text);
            assert_eq!(rows.len(), 1, "{text}");
            assert_eq!(rows[0].0, line, "{text}");
            assert_eq!(rows[0].1.as_ref().unwrap(), &expected, "{text}");
        }
    }

    #[test]
    fn other_tables_are_rejected() {
        for (text, expected) in [
            ("", "not the table shibpid"),
            ("a,b\n", "not the table shibpid"),
            (
                "principalName,localId,creationDate,deactivationDate\n",
                "no column peerEntity and no column persistentId",
            ),
            (
                "peerEntity,persistentId,principalName,deactivationDate\n",
                "no column localId and no column creationDate: export it with SELECT localEntity, peerEntity, persistentId, \
                 principalName, localId, peerProvidedId, creationDate, deactivationDate FROM shibpid",
            ),
        ] {
            let error = parse_rows(text).err().unwrap().to_string();
            assert!(error.contains(expected), "{text}: {error}");
        }
        let short = parse_all(
            "peerEntity,persistentId,principalName,localId,creationDate,deactivationDate\n\"a\nb\",c\nd,e,f,1,,\n",
        );
        assert_eq!((short[0].0, short[1].0), (2, 4));
        assert_eq!(
            short[0].1.as_ref().unwrap_err().to_string(),
            "it has 2 columns, and the first line has 6"
        );
        assert!(short[1].1.is_ok());
        assert!(parse_rows("1,2,3,4,5,6,7,8\n\"").is_err());
    }
}
