//! Parses CSV seed files of hardware tokens, with or without a header row, as vendors send them or
//! spreadsheets save them.

use std::collections::BTreeSet;

use anyhow::{Context as _, anyhow, bail};
use castor_factors::totp::TotpSecret;
use zeroize::Zeroizing;

use super::seed_file::{HotpUnsupportedError, LabeledToken, RawTokenFields};
use crate::csv_rows;
use crate::table::sanitize;
use castor_api::tokens::NewHardwareToken;

/// Units that may follow a column name, as in `Time Step (s)`.
const HEADER_SUFFIXES: [&str; 8] = [
    "",
    "s",
    "sec",
    "secs",
    "seconds",
    "inseconds",
    "hex",
    "base32",
];
/// Values equal to the defaults. A column with only these can safely be ignored.
const DEFAULT_VALUES: [&str; 8] = [
    "totp",
    "time",
    "oath-totp",
    "6",
    "30",
    "30s",
    "sha1",
    "sha-1",
];
/// Vendors may put a title above the header row.
const HEADER_SEARCH_ROWS: usize = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TokenColumn {
    Serial,
    Secret,
    Kind,
    Digits,
    Period,
    Algorithm,
    Counter,
}

/// The accepted names of each column, in order of preference.
const COLUMN_NAMES: [(TokenColumn, &[&str]); 7] = [
    (
        TokenColumn::Serial,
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
        TokenColumn::Secret,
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
        TokenColumn::Kind,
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
        TokenColumn::Digits,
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
        TokenColumn::Period,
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
        TokenColumn::Algorithm,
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
        TokenColumn::Counter,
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

/// Parses all rows, each with a label for error messages. Unused columns are reported in `notes`.
///
/// # Errors
///
/// Fails if the text is not a table of tokens.
pub(super) fn parse(text: &str, notes: &mut Vec<String>) -> anyhow::Result<Vec<LabeledToken>> {
    let rows = csv_rows::parse(text)?;
    let mut rows: Vec<csv_rows::CsvRow> = rows.collect();
    for cell in rows.iter_mut().flat_map(|row| &mut row.cells) {
        // Spreadsheets mark a number as text with `="0123"` or `'0123`.
        *cell = Zeroizing::new(
            cell.trim_start_matches(['=', '\''])
                .trim_matches('"')
                .trim()
                .to_owned(),
        );
    }
    let mut first_rows = rows.iter().take(HEADER_SEARCH_ROWS).enumerate();
    let header = first_rows.find_map(|(index, row)| Some((index, row, parse_header(&row.cells)?)));
    let body = rows
        .iter()
        .skip(header.as_ref().map_or(0, |(index, ..)| index + 1));
    let body: Vec<_> = body
        .filter(|row| !row.cells.first().is_some_and(|cell| cell.starts_with('#')))
        .collect();
    if let Some((_, names, columns)) = &header {
        notes.extend(check_unused_columns(&names.cells, columns, &body)?);
    }
    let mut unnamed = BTreeSet::new();
    let tokens = body.iter().map(|row| {
        let columns = header.as_ref().map_or_else(
            || guess_columns(&row.cells),
            |(.., columns)| columns.clone(),
        );
        let (serial, token) = parse_row(&row.cells, &columns);
        let width = header.as_ref().map_or(0, |(.., columns)| columns.len());
        let token = token.and_then(|token| {
            unnamed.extend(find_unlabeled_cells(&row.cells, &columns, width)?);
            Ok(token)
        });
        // *Security*: a long value in the serial column may really be the secret.
        let label = match &token {
            Ok(_) => String::new(),
            Err(_) if serial.len() < 20 => format!("line {}, {serial}", row.line),
            Err(_) => format!("line {}", row.line),
        };
        (label, token)
    });
    let tokens: Vec<_> = tokens.collect();
    notes.extend(
        unnamed
            .iter()
            .map(|index| format!("column {} has no heading, and is not used", index + 1)),
    );
    if header.is_none() {
        ensure_token_table(&tokens)?;
    }
    Ok(tokens)
}

/// Fails unless at least one row describes a token, even an unsupported HOTP token.
fn ensure_token_table(tokens: &[LabeledToken]) -> anyhow::Result<()> {
    let has_token = tokens.iter().any(|(_, token)| match token {
        Ok(_) => true,
        Err(error) => error.is::<HotpUnsupportedError>(),
    });
    match tokens.first() {
        None => bail!("is empty"),
        Some((name, Err(reason))) if !has_token => bail!(
            "has no token: each row needs the serial number and the secret, in hexadecimal digits \
             or Base32 ({name}: {reason})"
        ),
        Some(_) => Ok(()),
    }
}

/// Returns the serial number and the token.
fn parse_row<'a>(
    row: &'a [Zeroizing<String>],
    columns: &[Option<TokenColumn>],
) -> (&'a str, anyhow::Result<NewHardwareToken>) {
    let cell = |column: TokenColumn| {
        let index = columns.iter().position(|other| *other == Some(column));
        index
            .and_then(|index| row.get(index))
            .map_or("", |cell| cell.as_str())
    };
    let fields = RawTokenFields {
        serial: cell(TokenColumn::Serial),
        kind: cell(TokenColumn::Kind),
        digits: cell(TokenColumn::Digits),
        period: cell(TokenColumn::Period),
        algorithm: cell(TokenColumn::Algorithm),
        counter: cell(TokenColumn::Counter),
        drift_steps: "",
    };
    let token = match fields.serial {
        "" => Err(anyhow!("has no serial number")),
        serial if is_scientific_notation(serial) => Err(rounding_error("serial number")),
        _ => fields.to_token(parse_secret(cell(TokenColumn::Secret))),
    };
    (fields.serial, token)
}

/// Returns `None` unless the row names at least the serial and secret columns.
fn parse_header(row: &[Zeroizing<String>]) -> Option<Vec<Option<TokenColumn>>> {
    let normalize = |cell: &Zeroizing<String>| {
        cell.to_lowercase()
            .replace(|c: char| !c.is_alphanumeric(), "")
    };
    let normalized: Vec<String> = row.iter().map(normalize).collect();
    let mut columns = vec![None; row.len()];
    for (column, names) in COLUMN_NAMES {
        let index = names.iter().find_map(|name| {
            let matches_name = |cell: &String| {
                cell.strip_prefix(name)
                    .is_some_and(|unit| HEADER_SUFFIXES.contains(&unit))
            };
            normalized.iter().position(matches_name)
        });
        if let Some(slot) = index.and_then(|index| columns.get_mut(index)) {
            *slot = Some(column);
        }
    }
    let has = |column| columns.contains(&Some(column));
    (has(TokenColumn::Serial) && has(TokenColumn::Secret)).then_some(columns)
}

/// Returns a note for each column with an unknown name.
///
/// # Errors
///
/// Fails if such a column looks like a token parameter with a value other than the default.
fn check_unused_columns(
    names: &[Zeroizing<String>],
    columns: &[Option<TokenColumn>],
    rows: &[&csv_rows::CsvRow],
) -> anyhow::Result<Vec<String>> {
    let mut notes = Vec::new();
    for (index, (name, _)) in names
        .iter()
        .zip(columns)
        .enumerate()
        .filter(|(_, (_, column))| column.is_none())
    {
        let cells = rows.iter().filter_map(|row| row.cells.get(index));
        let cells: BTreeSet<String> = cells
            .filter(|cell| !cell.is_empty())
            .map(|cell| cell.to_lowercase())
            .collect();
        let name = format!("column {} ({})", index + 1, sanitize(name));
        let mut missing = COLUMN_NAMES
            .iter()
            .filter(|(column, _)| !columns.contains(&Some(*column)));
        let lookalike = missing.find(|(column, _)| {
            cells
                .iter()
                .all(|cell| guess_parameter_column(cell) == Some(*column))
        });
        if let Some((_, [suggested, ..])) = lookalike
            && cells
                .iter()
                .any(|cell| !DEFAULT_VALUES.contains(&cell.as_str()))
        {
            bail!(
                "{name} is not recognized, but its values look like `{suggested}`: give it this \
                 heading, or remove it"
            );
        }
        if !cells.is_empty() {
            notes.push(format!("{name} is not used"));
        }
    }
    Ok(notes)
}

/// Returns the indexes of unused cells beyond the `width` columns of the header.
///
/// # Errors
///
/// Fails on a short number, which could be a row number, a counter or a parameter.
fn find_unlabeled_cells(
    row: &[Zeroizing<String>],
    columns: &[Option<TokenColumn>],
    width: usize,
) -> anyhow::Result<Vec<usize>> {
    let column = |index: usize| columns.get(index).copied().flatten();
    let cells = row
        .iter()
        .enumerate()
        .skip(width)
        .filter(|(_, cell)| !cell.is_empty());
    let unused: Vec<usize> = cells
        .clone()
        .map(|(index, _)| index)
        .filter(|index| column(*index).is_none())
        .collect();
    let mut ambiguous =
        cells.filter(|(index, _)| matches!(column(*index), None | Some(TokenColumn::Serial)));
    match ambiguous.find(|(_, cell)| cell.len() <= 4 && cell.parse::<u32>().is_ok()) {
        Some((index, _)) if !unused.is_empty() => bail!(
            "the number in column {} has no clear meaning: give the columns headings, such as serial,secret,digits,period",
            index + 1
        ),
        _ => Ok(unused),
    }
}

/// Infers the columns of a file without a header from the values in one row.
fn guess_columns(row: &[Zeroizing<String>]) -> Vec<Option<TokenColumn>> {
    // A serial number may also be valid hex, but the secret is always longer.
    let secrets = row
        .iter()
        .enumerate()
        .filter(|(_, cell)| parse_secret(cell).is_ok());
    let secret_index = secrets
        .max_by_key(|(_, cell)| cell.len())
        .map(|(index, _)| index);
    let mut columns = Vec::with_capacity(row.len());
    let mut assigned = Vec::new();
    for (index, cell) in row.iter().enumerate() {
        let guess = match guess_parameter_column(&cell.to_lowercase()) {
            _ if Some(index) == secret_index => Some(TokenColumn::Secret),
            _ if cell.is_empty() => None,
            // A number in the first column may be a row number.
            Some(TokenColumn::Digits | TokenColumn::Period) if index == 0 => {
                Some(TokenColumn::Serial)
            }
            parameter => parameter.or(Some(TokenColumn::Serial)),
        };
        let guess = guess.filter(|guess| !assigned.contains(guess));
        assigned.extend(guess);
        columns.push(guess);
    }
    columns
}

/// Guesses which token parameter a value belongs to. `cell` must be lowercase.
fn guess_parameter_column(cell: &str) -> Option<TokenColumn> {
    match cell {
        "totp" | "hotp" | "ocra" | "time" | "event" | "oath-totp" | "oath-hotp" => {
            Some(TokenColumn::Kind)
        }
        "6" | "7" | "8" => Some(TokenColumn::Digits),
        "30" | "60" | "30s" | "60s" => Some(TokenColumn::Period),
        _ => {
            (cell.starts_with("sha") || cell.starts_with("hmac")).then_some(TokenColumn::Algorithm)
        }
    }
}

/// Detects a value that a spreadsheet has rounded, such as `3.13E+39`.
fn is_scientific_notation(text: &str) -> bool {
    let (number, exponent) = text.split_once(['E', 'e']).unwrap_or_default();
    let is_number = |text: &str| {
        text.chars()
            .all(|c| c.is_ascii_digit() || ".,+".contains(c))
    };
    number.contains(['.', ','])
        && exponent.starts_with('+')
        && is_number(number)
        && is_number(exponent)
}

fn rounding_error(field: &str) -> anyhow::Error {
    anyhow!("a spreadsheet has rounded the {field}: use the file as the vendor sent it")
}

/// Parses a secret in hex or Base32.
fn parse_secret(text: &str) -> anyhow::Result<TotpSecret> {
    if is_scientific_notation(text) {
        return Err(rounding_error("secret"));
    }
    let compact = text
        .chars()
        .filter(|c| !c.is_whitespace() && *c != '-' && *c != ':');
    let compact: Zeroizing<String> = Zeroizing::new(compact.collect());
    let digits = compact.strip_prefix("0x").unwrap_or(&compact);
    if digits.is_empty() {
        bail!("has no secret");
    }
    if !digits.chars().all(|c| c.is_ascii_hexdigit()) {
        return TotpSecret::from_base32(&compact).map_err(|error| anyhow!("the secret {error}"));
    }
    let bytes = super::pskc::decode_hex(digits);
    let bytes = bytes.context(
        "the secret has an odd number of hexadecimal digits; a spreadsheet may have dropped a zero",
    )?;
    TotpSecret::from_bytes(&bytes).map_err(|error| anyhow!("the secret {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEX: &str = "3132333435363738393031323334353637383930";
    const BASE32: &str = "GEZDGNBVGY3TQOJQGEZDGNBVGY3TQOJQ";

    fn parse(text: &str) -> anyhow::Result<Vec<LabeledToken>> {
        super::parse(text, &mut Vec::new())
    }

    fn parse_single(text: &str) -> NewHardwareToken {
        let mut tokens = parse(text).unwrap_or_else(|error| panic!("{text}: {error}"));
        assert_eq!(tokens.len(), 1, "{text}");
        let (name, token) = tokens.remove(0);
        token.unwrap_or_else(|reason| panic!("{text}: {name}: {reason}"))
    }

    #[test]
    fn vendor_and_spreadsheet_formats_are_parsed() {
        let baseline = parse_single(&format!("T0001, {HEX}, totp, 6, 30"));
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
            let token = parse_single(&text);
            assert!(
                token.serial == "T0001" && token.token.has_same_parameters(&baseline.token),
                "{text}"
            );
        }
        let other = parse_single(&format!("T2;{HEX};totp;8;60;sha256"));
        assert_eq!(other.token.digits_and_period(), (8, 60));
        assert!(!other.token.has_same_parameters(&baseline.token));
    }

    #[test]
    fn invalid_rows_are_explained_without_secret() {
        for (text, expected) in [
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
            let tokens = parse(&text).unwrap();
            let (name, reason) = tokens
                .into_iter()
                .find_map(|(name, token)| Some((name, token.err()?.to_string())))
                .unwrap();
            assert!(reason.contains(expected), "{text}: {reason}");
            assert!(
                !format!("{name}{reason}").contains(&HEX[1..]),
                "{name} {reason}"
            );
        }
        for (text, expected) in [
            ("", "is empty"),
            ("Dear customer,\nhere are your tokens.", "has no token"),
        ] {
            let reason = parse(text).err().unwrap().to_string();
            assert!(reason.contains(expected), "{reason}");
        }
    }

    #[test]
    fn header_may_include_unit() {
        let token = parse_single(&format!("Serial,Seed,Time Step (s)\nT0001,{HEX},60\n"));
        assert_eq!(token.token.digits_and_period(), (6, 60));
    }

    #[test]
    fn row_number_is_not_used_as_serial() {
        for first in ["ID", "#"] {
            let token = parse_single(&format!("{first},Serial Number,Secret\n1,T0001,{HEX}\n"));
            assert_eq!(token.serial, "T0001");
        }
    }

    #[test]
    fn unknown_column_is_reported() {
        let mut notes = Vec::new();
        super::parse(&format!("serial,secret,Model\nT1,{HEX},X1\n"), &mut notes).unwrap();
        assert_eq!(notes, ["column 3 (Model) is not used"]);
        let reason = parse(&format!("serial,secret,Takt\nT1,{HEX},60\n"))
            .err()
            .unwrap()
            .to_string();
        assert!(
            reason.contains("(Takt)") && reason.contains("`timestep`"),
            "{reason}"
        );
    }

    proptest::proptest! {
        #[test]
        fn arbitrary_text_does_not_panic(text: String, cells in "[T0-9a-fA-F,;\"\t\r\n =']{0,200}") {
            let _ = parse(&text);
            let _ = parse(&cells);
        }
    }
}
