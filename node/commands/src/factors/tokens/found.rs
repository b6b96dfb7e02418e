//! The tokens in the files of their makers.

use castor_factors::token::{Algorithm, Token};
use castor_factors::totp::Secret;
use encoding_rs::WINDOWS_1252;
use zeroize::Zeroizing;

use super::csv;
use super::pskc::{self, Lock};
use crate::Failure;
use crate::table::harmless;
use castor_api::tokens::NewToken;
use castor_util::text::{NotText, decode};

/// What files have.
#[derive(Default)]
pub(super) struct Found {
    pub(super) tokens: Vec<NewToken>,
    /// What cannot be taken, with the reason.
    pub(super) refused: Vec<String>,
    /// Columns that are not used.
    pub(super) notes: Vec<String>,
}

/// What names a token in a message, and the token or why it cannot be taken.
pub(super) type Row = (String, Result<NewToken, String>);

/// What a file says of a token. What it leaves out is as with most tokens.
#[derive(Default)]
pub(super) struct Said<'a> {
    pub(super) serial: &'a str,
    pub(super) kind: &'a str,
    pub(super) digits: &'a str,
    pub(super) seconds: &'a str,
    pub(super) algorithm: &'a str,
    /// The moving factor of HOTP.
    pub(super) counter: &'a str,
    /// By how many steps its clock is ahead.
    pub(super) ahead: &'a str,
}

/// A whole number with blanks around it, and perhaps with its unit, such as `60 s`. `otherwise` if there is none.
fn number(text: &str, otherwise: i64) -> Option<i64> {
    let text = text.trim();
    let end = text
        .char_indices()
        .find(|(at, letter)| !(letter.is_ascii_digit() || (*at == 0 && *letter == '-')));
    let (number, unit) = text.split_at(end.map_or(text.len(), |(at, _)| at));
    // Spreadsheets write 60.0, too.
    let unit = unit.trim().trim_start_matches(['.', ',']).trim_matches('0');
    match (text, unit.to_lowercase().as_str()) {
        ("", _) => Some(otherwise),
        (_, "" | "s" | "sec" | "secs" | "second" | "seconds" | "digits") => number.parse().ok(),
        _ => None,
    }
}

fn algorithm(text: &str) -> Option<Algorithm> {
    let letters = text.chars().filter(char::is_ascii_alphanumeric);
    let text = letters.collect::<String>().to_lowercase();
    let bits = text
        .rsplit_once("sha")
        .map_or(text.as_str(), |(_, bits)| bits);
    match bits {
        "" | "1" | "160" => Some(Algorithm::Sha1),
        "256" | "2256" => Some(Algorithm::Sha256),
        "512" | "2512" => Some(Algorithm::Sha512),
        _ => None,
    }
}

impl Said<'_> {
    /// The token with this secret.
    ///
    /// # Errors
    /// Why there is none.
    pub(super) fn token(&self, secret: Result<Secret, String>) -> Result<NewToken, String> {
        let kind = self.kind.trim().to_lowercase();
        let is = |words: &[&str]| words.iter().any(|word| kind.ends_with(word));
        // Lists of both kinds have a counter of 0 for tokens with a time step.
        let has_counter = !matches!(
            (self.counter.trim(), self.seconds.is_empty()),
            ("", _) | ("0", false)
        );
        let is_hotp = has_counter || self.algorithm.to_lowercase().contains("hotp");
        if is(&["hotp", "event", "counter"]) || kind.is_empty() && is_hotp {
            return Err(
                "it is a counter-based token (HOTP). Castor supports only time-based tokens (TOTP)"
                    .to_owned(),
            );
        }
        if !(kind.is_empty() || is(&["totp", "time"])) {
            let kind = harmless(self.kind.trim());
            return Err(format!(
                "{kind} is an unknown token type: Castor supports only TOTP"
            ));
        }
        let wrong =
            |what: &str, text: &str| format!("{} is not a valid {what}", harmless(text.trim()));
        let digits = number(self.digits, 6).and_then(|digits| u8::try_from(digits).ok());
        let seconds = number(self.seconds, 30).and_then(|seconds| u32::try_from(seconds).ok());
        let token = Token::new(
            secret?,
            algorithm(self.algorithm).ok_or_else(|| wrong("TOTP algorithm", self.algorithm))?,
            digits.ok_or_else(|| wrong("number of digits", self.digits))?,
            seconds.ok_or_else(|| wrong("number of seconds", self.seconds))?,
        );
        Ok(NewToken {
            serial: self.serial.trim().to_owned(),
            token: token.map_err(|error| error.to_string())?,
            ahead: number(self.ahead, 0)
                .ok_or_else(|| wrong("number of time steps", self.ahead))?,
        })
    }
}

/// The text of a file. What matters in it is ASCII, so any code page will do.
fn text_of(bytes: &[u8]) -> Result<Zeroizing<String>, NotText> {
    match decode(bytes) {
        Err(NotText::CodePage { .. }) => {
            decode(Zeroizing::new(WINDOWS_1252.decode(bytes).0.into_owned()).as_bytes())
        }
        other => other,
    }
    .map(Zeroizing::new)
}

impl Found {
    /// Adds what a file has.
    ///
    /// # Errors
    /// The file is none of a maker, or its key is missing.
    pub(super) fn read(&mut self, name: &str, bytes: &[u8], lock: &Lock) -> Result<(), Failure> {
        let wrong = |says: &str| Failure::Usage(format!("{name}: {says}"));
        if bytes.starts_with(b"PK\x03\x04") {
            return Err(wrong(
                "is a workbook or an archive. Save the sheet as CSV, or unpack the archive",
            ));
        }
        let text = text_of(bytes).map_err(|error| wrong(&error.to_string()))?;
        let mut notes = Vec::new();
        let is_xml = text.trim_start().starts_with('<');
        let all = match is_xml {
            true => pskc::read(&text, lock),
            false => csv::read(&text, &mut notes),
        };
        self.notes
            .extend(notes.iter().map(|note| format!("{name}: {note}")));
        for (what, token) in all.map_err(|says| wrong(&says))? {
            match token {
                Ok(token) => self.tokens.push(token),
                Err(why) => self
                    .refused
                    .push(format!("{name}: {}: {why}", harmless(&what))),
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_and_algorithms_are_read_as_makers_write_them() {
        for (text, expected) in [
            ("", Some(7)),
            (" 60 ", Some(60)),
            ("60s", Some(60)),
            ("60.0", Some(60)),
            ("-4", Some(-4)),
            ("60 min", None),
            ("x", None),
        ] {
            assert_eq!(number(text, 7), expected, "{text}");
        }
        for (text, expected) in [
            ("", Some(Algorithm::Sha1)),
            ("SHA-1", Some(Algorithm::Sha1)),
            ("HMAC-SHA256", Some(Algorithm::Sha256)),
            ("sha512", Some(Algorithm::Sha512)),
            ("md5", None),
        ] {
            assert_eq!(algorithm(text), expected, "{text}");
        }
    }
}
