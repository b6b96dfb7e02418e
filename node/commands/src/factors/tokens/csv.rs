//! Tables of tokens, with and without a heading, as makers send them and spreadsheets save them.

use std::collections::BTreeSet;

use castor_factors::totp::Secret;
use zeroize::Zeroizing;

use super::found::{Row, Said};
use crate::csv_rows;
use crate::table::harmless;
use castor_api::tokens::NewToken;

/// What may follow the name of a column, as in `Time Step (s)`.
const UNITS: [&str; 8] = [
    "",
    "s",
    "sec",
    "secs",
    "seconds",
    "inseconds",
    "hex",
    "base32",
];
/// Cells that say what a token without such a column has anyway.
const DEFAULTS: [&str; 8] = [
    "totp",
    "time",
    "oath-totp",
    "6",
    "30",
    "30s",
    "sha1",
    "sha-1",
];
/// Rows in which a heading is looked for; makers write a title above it.
const HEADING_ROWS: usize = 10;

/// What a column has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Column {
    Serial,
    Secret,
    Kind,
    Digits,
    Seconds,
    Algorithm,
    Counter,
}

/// The names of each column. If a table has several of them, the first in this list is used.
const COLUMNS: [(Column, &[&str]); 7] = [
    (
        Column::Serial,
        &[
            "serial",
            "serialnumber",
            "serialno",
            "serialnr",
            "seriennummer",
            "sn",
            "tokenserial",
            "tokenserialnumber",
            "deviceserial",
            "deviceserialnumber",
            "tokenid",
            "token",
            "id",
        ],
    ),
    (
        Column::Secret,
        &[
            "secret",
            "secretkey",
            "seed",
            "key",
            "otpkey",
            "hexseed",
            "seedhex",
            "hexsecret",
            "secrethex",
            "secretbase32",
            "base32secret",
            "tokenseed",
            "sharedsecret",
            "sharedkey",
            "hmackey",
            "schlüssel",
            "geheimnis",
        ],
    ),
    (
        Column::Kind,
        &[
            "type",
            "tokentype",
            "kind",
            "oathtype",
            "otptype",
            "mode",
            "typ",
            "art",
        ],
    ),
    (
        Column::Digits,
        &[
            "digits",
            "otplen",
            "otplength",
            "length",
            "codelength",
            "otpdigits",
            "stellen",
        ],
    ),
    (
        Column::Seconds,
        &[
            "timestep",
            "timeinterval",
            "interval",
            "period",
            "timeperiod",
            "seconds",
            "step",
            "sekunden",
        ],
    ),
    (
        Column::Algorithm,
        &[
            "algorithm",
            "hash",
            "hashalgorithm",
            "hashlib",
            "algo",
            "hmacalgorithm",
            "algorithmus",
        ],
    ),
    (
        Column::Counter,
        &[
            "counter",
            "eventcounter",
            "initialcounter",
            "countervalue",
            "movingfactor",
            "zähler",
        ],
    ),
];

/// The tokens of a table, each with what names it in a message. Columns that are not used are named in `notes`.
///
/// # Errors
/// It is no such table.
pub(super) fn read(text: &str, notes: &mut Vec<String>) -> Result<Vec<Row>, String> {
    let rows = csv_rows::read(text).map_err(|error| error.to_string())?;
    let mut rows: Vec<csv_rows::Row> = rows.collect();
    for cell in rows.iter_mut().flat_map(|row| &mut row.cells) {
        // So spreadsheets keep a number as text: ="0123", or '0123.
        *cell = Zeroizing::new(
            cell.trim_start_matches(['=', '\''])
                .trim_matches('"')
                .trim()
                .to_owned(),
        );
    }
    let mut first_rows = rows.iter().take(HEADING_ROWS).enumerate();
    let heading = first_rows.find_map(|(at, row)| Some((at, row, heading(&row.cells)?)));
    let body = rows
        .iter()
        .skip(heading.as_ref().map_or(0, |(at, ..)| at + 1));
    let body: Vec<_> = body
        .filter(|row| !row.cells.first().is_some_and(|cell| cell.starts_with('#')))
        .collect();
    if let Some((_, names, columns)) = &heading {
        notes.extend(check_unused(&names.cells, columns, &body)?);
    }
    let mut unnamed = BTreeSet::new();
    let tokens = body.iter().map(|row| {
        let columns = heading
            .as_ref()
            .map_or_else(|| guessed(&row.cells), |(.., columns)| columns.clone());
        let (serial, token) = read_token(&row.cells, &columns);
        let width = heading.as_ref().map_or(0, |(.., columns)| columns.len());
        let token = token.and_then(|token| {
            unnamed.extend(find_unnamed(&row.cells, &columns, width)?);
            Ok(token)
        });
        // *Security*: what was taken for a serial number may be a secret.
        let name = match &token {
            Ok(_) => String::new(),
            Err(_) if serial.len() < 20 => format!("line {}, {serial}", row.line),
            Err(_) => format!("line {}", row.line),
        };
        (name, token)
    });
    let tokens: Vec<_> = tokens.collect();
    notes.extend(
        unnamed
            .iter()
            .map(|at| format!("column {} has no heading, and is not used", at + 1)),
    );
    match tokens.iter().any(|(_, token)| token.is_ok()) || heading.is_some() {
        true => Ok(tokens),
        false if tokens.is_empty() => Err("is empty".to_owned()),
        false
            if tokens
                .iter()
                .all(|(_, token)| !token.as_ref().is_err_and(|why| why.contains("HOTP"))) =>
        {
            let why = tokens.iter().find_map(|(name, token)| {
                let why = token.as_ref().err()?;
                Some(format!("{name}: {why}"))
            });
            Err(format!(
                "has no token: each row needs the serial number and the secret, in hexadecimal digits or Base32 ({})",
                why.unwrap_or_default()
            ))
        }
        false => Ok(tokens),
    }
}

/// The serial number of a row, and its token.
fn read_token<'a>(
    row: &'a [Zeroizing<String>],
    columns: &[Option<Column>],
) -> (&'a str, Result<NewToken, String>) {
    let cell = |column: Column| {
        let at = columns.iter().position(|one| *one == Some(column));
        at.and_then(|at| row.get(at))
            .map_or("", |cell| cell.as_str())
    };
    let said = Said {
        serial: cell(Column::Serial),
        kind: cell(Column::Kind),
        digits: cell(Column::Digits),
        seconds: cell(Column::Seconds),
        algorithm: cell(Column::Algorithm),
        counter: cell(Column::Counter),
        ahead: "",
    };
    let token = match said.serial {
        "" => Err("has no serial number".to_owned()),
        serial if is_rounded(serial) => Err(rounded("serial number")),
        _ => said.token(secret(cell(Column::Secret))),
    };
    (said.serial, token)
}

/// The columns, if a row names at least serial number and secret.
fn heading(row: &[Zeroizing<String>]) -> Option<Vec<Option<Column>>> {
    let letters = |cell: &Zeroizing<String>| {
        cell.to_lowercase()
            .replace(|letter: char| !letter.is_alphanumeric(), "")
    };
    let written: Vec<String> = row.iter().map(letters).collect();
    let mut columns = vec![None; row.len()];
    for (column, names) in COLUMNS {
        let at = names.iter().find_map(|name| {
            let is_it = |cell: &String| {
                cell.strip_prefix(name)
                    .is_some_and(|unit| UNITS.contains(&unit))
            };
            written.iter().position(is_it)
        });
        if let Some(place) = at.and_then(|at| columns.get_mut(at)) {
            *place = Some(column);
        }
    }
    let has = |column| columns.contains(&Some(column));
    (has(Column::Serial) && has(Column::Secret)).then_some(columns)
}

/// A note for each column whose heading is not understood.
///
/// # Errors
/// Its values look like a setting for which a default would be used.
fn check_unused(
    names: &[Zeroizing<String>],
    columns: &[Option<Column>],
    rows: &[&csv_rows::Row],
) -> Result<Vec<String>, String> {
    let mut notes = Vec::new();
    for (at, (name, _)) in names
        .iter()
        .zip(columns)
        .enumerate()
        .filter(|(_, (_, column))| column.is_none())
    {
        let cells = rows.iter().filter_map(|row| row.cells.get(at));
        let cells: BTreeSet<String> = cells
            .filter(|cell| !cell.is_empty())
            .map(|cell| cell.to_lowercase())
            .collect();
        let name = format!("column {} ({})", at + 1, harmless(name));
        let mut missing = COLUMNS
            .iter()
            .filter(|(column, _)| !columns.contains(&Some(*column)));
        let like = missing.find(|(column, _)| {
            cells
                .iter()
                .all(|cell| guess_setting(cell) == Some(*column))
        });
        if let Some((_, [known, ..])) = like
            && cells.iter().any(|cell| !DEFAULTS.contains(&cell.as_str()))
        {
            return Err(format!(
                "{name} is not recognized, but its values look like `{known}`: give it this \
                 heading, or remove it"
            ));
        }
        if !cells.is_empty() {
            notes.push(format!("{name} is not used"));
        }
    }
    Ok(notes)
}

/// The positions of the unused cells that are not under one of the `width` headings.
///
/// # Errors
/// A short number could be a row number, a counter or a setting.
fn find_unnamed(
    row: &[Zeroizing<String>],
    columns: &[Option<Column>],
    width: usize,
) -> Result<Vec<usize>, String> {
    let column = |at: usize| columns.get(at).copied().flatten();
    let cells = row
        .iter()
        .enumerate()
        .skip(width)
        .filter(|(_, cell)| !cell.is_empty());
    let unused: Vec<usize> = cells
        .clone()
        .map(|(at, _)| at)
        .filter(|at| column(*at).is_none())
        .collect();
    let mut unsure = cells.filter(|(at, _)| matches!(column(*at), None | Some(Column::Serial)));
    match unsure.find(|(_, cell)| cell.len() <= 4 && cell.parse::<u32>().is_ok()) {
        Some((at, _)) if !unused.is_empty() => Err(format!(
            "the number in column {} has no clear meaning: give the columns headings, such as serial,secret,digits,period",
            at + 1
        )),
        _ => Ok(unused),
    }
}

/// What the cells of a row without a heading look like.
fn guessed(row: &[Zeroizing<String>]) -> Vec<Option<Column>> {
    // A serial number can have hexadecimal digits only, but no secret is as short.
    let secrets = row
        .iter()
        .enumerate()
        .filter(|(_, cell)| secret(cell).is_ok());
    let secret_at = secrets.max_by_key(|(_, cell)| cell.len()).map(|(at, _)| at);
    let mut columns = Vec::with_capacity(row.len());
    let mut taken = Vec::new();
    for (at, cell) in row.iter().enumerate() {
        let guess = match guess_setting(&cell.to_lowercase()) {
            _ if Some(at) == secret_at => Some(Column::Secret),
            _ if cell.is_empty() => None,
            // A number in the first column may count the rows.
            Some(Column::Digits | Column::Seconds) if at == 0 => Some(Column::Serial),
            setting => setting.or(Some(Column::Serial)),
        };
        let guess = guess.filter(|guess| !taken.contains(guess));
        taken.extend(guess);
        columns.push(guess);
    }
    columns
}

/// The setting that a cell in lower case looks like.
fn guess_setting(cell: &str) -> Option<Column> {
    match cell {
        "totp" | "hotp" | "ocra" | "time" | "event" | "oath-totp" | "oath-hotp" => {
            Some(Column::Kind)
        }
        "6" | "7" | "8" => Some(Column::Digits),
        "30" | "60" | "30s" | "60s" => Some(Column::Seconds),
        _ => (cell.starts_with("sha") || cell.starts_with("hmac")).then_some(Column::Algorithm),
    }
}

/// Whether a spreadsheet has made a rounded number of a text, such as `3.13E+39`.
fn is_rounded(text: &str) -> bool {
    let (number, power) = text.split_once(['E', 'e']).unwrap_or_default();
    let is_number = |text: &str| {
        text.chars()
            .all(|letter| letter.is_ascii_digit() || ".,+".contains(letter))
    };
    number.contains(['.', ',']) && power.starts_with('+') && is_number(number) && is_number(power)
}

fn rounded(what: &str) -> String {
    format!("a spreadsheet has rounded the {what}: use the file as the vendor sent it")
}

/// Reads a secret in hexadecimal digits or Base32.
fn secret(text: &str) -> Result<Secret, String> {
    if is_rounded(text) {
        return Err(rounded("secret"));
    }
    let letters = text
        .chars()
        .filter(|letter| !letter.is_whitespace() && *letter != '-' && *letter != ':');
    let letters: Zeroizing<String> = Zeroizing::new(letters.collect());
    let digits = letters.strip_prefix("0x").unwrap_or(&letters);
    if digits.is_empty() {
        return Err("has no secret".to_owned());
    }
    if !digits.chars().all(|letter| letter.is_ascii_hexdigit()) {
        return Secret::read(&letters).map_err(|error| format!("the secret {error}"));
    }
    let bytes = super::pskc::hexadecimal(digits);
    let bytes = bytes.ok_or(
        "the secret has an odd number of hexadecimal digits; a spreadsheet may have dropped a zero",
    )?;
    Secret::of_bytes(&bytes).map_err(|error| format!("the secret {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEX: &str = "3132333435363738393031323334353637383930";
    const BASE32: &str = "GEZDGNBVGY3TQOJQGEZDGNBVGY3TQOJQ";

    fn read(text: &str) -> Result<Vec<Row>, String> {
        super::read(text, &mut Vec::new())
    }

    fn one(text: &str) -> NewToken {
        let mut all = read(text).unwrap_or_else(|error| panic!("{text}: {error}"));
        assert_eq!(all.len(), 1, "{text}");
        let (name, token) = all.remove(0);
        token.unwrap_or_else(|why| panic!("{text}: {name}: {why}"))
    }

    #[test]
    fn a_table_is_read_as_makers_and_spreadsheets_write_it() {
        let usual = one(&format!("T0001, {HEX}, totp, 6, 30"));
        for text in [
            format!("T0001;{HEX}"),
            format!("T0001\t{BASE32}\tTOTP\t6\t30\r\n\r\n"),
            format!("\"T0001\",\"{HEX}\",\"totp\""),
            format!("T0001 {HEX}"),
            format!("{HEX},T0001"),
            format!("sep=;\r\n=\"T0001\";{HEX};totp;6;30;sha1\r\n"),
            format!(
                "upn,serial number,secret key,time interval,manufacturer,model\n,T0001,{BASE32},30,\"Acme, Ltd.\",X1\n"
            ),
            format!("Tokens of order 7;;\n\nSecret (hex);Hash;Serial No.\n{HEX};SHA-1;T0001;\n"),
            format!("Serial,Secret\nT0001,0x{HEX}\n"),
            format!("Serial,Note,Secret\r\nT0001,\"blue\r\none\",{HEX}\r\n"),
        ] {
            let token = one(&text);
            assert!(
                token.serial == "T0001" && token.token.is_same(&usual.token),
                "{text}"
            );
        }
        let other = one(&format!("T2;{HEX};totp;8;60;sha256"));
        assert_eq!(other.token.shape(), (8, 60));
        assert!(!other.token.is_same(&usual.token));
    }

    #[test]
    fn what_cannot_be_taken_says_why_and_tells_no_secret() {
        for (text, says) in [
            (format!("T1,{HEX},hotp,6,0\nT2,{HEX},totp\n"), "HOTP"),
            (
                format!("serial,secret\n1.2E+12,{HEX}\n"),
                "rounded the serial",
            ),
            (
                "serial,secret\nT1,3.13E+39\n".to_owned(),
                "rounded the secret",
            ),
            (format!("serial,secret\nT1,{}\n", &HEX[1..]), "odd number"),
            ("serial,secret\nT1,12345678\n".to_owned(), "80 bits"),
            (
                format!("serial,secret,type\nT1,{HEX},ocra\n"),
                "unknown token type",
            ),
            (format!("serial,secret,digits\nT1,{HEX},10\n"), "6, 7 or 8"),
            (format!("serial,secret\n,{HEX}\n"), "no serial number"),
            (format!("Serial,Secret,Counter\nT0001,{HEX},0\n"), "HOTP"),
            (
                format!("serial,secret,algorithm\nT1,{HEX},HOTP-SHA1\n"),
                "HOTP",
            ),
            (
                format!("serial,secret\nT1,{HEX},60\n"),
                "column 3 has no clear",
            ),
            (format!("T1,{HEX}\nT2,{HEX},0\n"), "column 3 has no clear"),
            (format!("T1,{HEX}\n7,T2,{HEX}\n"), "column 1 has no clear"),
        ] {
            let all = read(&text).unwrap();
            let (name, why) = all
                .into_iter()
                .find_map(|(name, token)| Some((name, token.err()?)))
                .unwrap();
            assert!(why.contains(says), "{text}: {why}");
            assert!(!format!("{name}{why}").contains(&HEX[1..]), "{name} {why}");
        }
        for (text, says) in [
            ("", "is empty"),
            ("Dear customer,\nhere are your tokens.", "has no token"),
        ] {
            let why = read(text).err().unwrap();
            assert!(why.contains(says), "{why}");
        }
    }

    #[test]
    fn a_heading_may_have_a_unit() {
        let token = one(&format!("Serial,Seed,Time Step (s)\nT0001,{HEX},60\n"));
        assert_eq!(token.token.shape(), (6, 60));
    }

    #[test]
    fn a_row_number_is_not_the_serial_number() {
        for first in ["ID", "#"] {
            let token = one(&format!("{first},Serial Number,Secret\n1,T0001,{HEX}\n"));
            assert_eq!(token.serial, "T0001");
        }
    }

    #[test]
    fn an_unknown_column_is_named() {
        let mut notes = Vec::new();
        super::read(&format!("serial,secret,Model\nT1,{HEX},X1\n"), &mut notes).unwrap();
        assert_eq!(notes, ["column 3 (Model) is not used"]);
        let why = read(&format!("serial,secret,Takt\nT1,{HEX},60\n"))
            .err()
            .unwrap();
        assert!(
            why.contains("(Takt)") && why.contains("`timestep`"),
            "{why}"
        );
    }

    proptest::proptest! {
        #[test]
        fn no_text_panics(text: String, cells in "[T0-9a-fA-F,;\"\t\r\n =']{0,200}") {
            let _ = read(&text);
            let _ = read(&cells);
        }
    }
}
