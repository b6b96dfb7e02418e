//! Reads hardware tokens from vendor seed files in CSV or PSKC format.

use anyhow::{Context as _, bail};
use castor_factors::token::{HardwareToken, TotpAlgorithm};
use castor_factors::totp::TotpSecret;
use encoding_rs::WINDOWS_1252;
use zeroize::Zeroizing;

use super::csv;
use super::pskc::{self, TransportSecret};
use crate::CommandError;
use crate::table::sanitize;
use castor_api::tokens::NewHardwareToken;
use castor_util::text::{TextDecodeError, decode};

#[derive(Default)]
pub(super) struct ParsedTokens {
    pub(super) tokens: Vec<NewHardwareToken>,
    /// A message for each token that cannot be imported.
    pub(super) rejected: Vec<String>,
    /// Notes about unused columns.
    pub(super) notes: Vec<String>,
}

/// A label for error messages, and the token or the reason why it is invalid.
pub(super) type LabeledToken = (String, anyhow::Result<NewHardwareToken>);

#[derive(Debug, thiserror::Error)]
#[error("it is a counter-based token (HOTP). Castor supports only time-based tokens (TOTP)")]
pub(super) struct HotpUnsupportedError;

/// The unparsed parameters of a token. Empty fields take the usual TOTP defaults.
#[derive(Default)]
pub(super) struct RawTokenFields<'a> {
    pub(super) serial: &'a str,
    pub(super) kind: &'a str,
    pub(super) digits: &'a str,
    pub(super) period: &'a str,
    pub(super) algorithm: &'a str,
    /// The moving factor of HOTP.
    pub(super) counter: &'a str,
    /// How many time steps the token's clock is ahead.
    pub(super) drift_steps: &'a str,
}

/// Parses an integer with an optional unit, such as `60 s`. Returns `default` for empty text.
fn parse_number(text: &str, default: i64) -> Option<i64> {
    let text = text.trim();
    let end = text
        .char_indices()
        .find(|(index, c)| !(c.is_ascii_digit() || (*index == 0 && *c == '-')));
    let (number, unit) = text.split_at(end.map_or(text.len(), |(index, _)| index));
    // Spreadsheets may write `60.0`.
    let unit = unit.trim().trim_start_matches(['.', ',']).trim_matches('0');
    match (text, unit.to_lowercase().as_str()) {
        ("", _) => Some(default),
        (_, "" | "s" | "sec" | "secs" | "second" | "seconds" | "digits") => number.parse().ok(),
        _ => None,
    }
}

fn parse_algorithm(text: &str) -> Option<TotpAlgorithm> {
    let chars = text.chars().filter(char::is_ascii_alphanumeric);
    let text = chars.collect::<String>().to_lowercase();
    let bits = text
        .rsplit_once("sha")
        .map_or(text.as_str(), |(_, bits)| bits);
    match bits {
        "" | "1" | "160" => Some(TotpAlgorithm::Sha1),
        "256" | "2256" => Some(TotpAlgorithm::Sha256),
        "512" | "2512" => Some(TotpAlgorithm::Sha512),
        _ => None,
    }
}

impl RawTokenFields<'_> {
    /// Validates the parameters and combines them with the secret.
    pub(super) fn to_token(
        &self,
        secret: anyhow::Result<TotpSecret>,
    ) -> anyhow::Result<NewHardwareToken> {
        let kind = self.kind.trim().to_lowercase();
        let kind_is = |suffixes: &[&str]| suffixes.iter().any(|suffix| kind.ends_with(suffix));
        // In files that mix HOTP and TOTP, time-based tokens have a counter of 0.
        let has_counter = !matches!(
            (self.counter.trim(), self.period.is_empty()),
            ("", _) | ("0", false)
        );
        let is_hotp = has_counter || self.algorithm.to_lowercase().contains("hotp");
        if kind_is(&["hotp", "event", "counter"]) || kind.is_empty() && is_hotp {
            bail!(HotpUnsupportedError);
        }
        if !(kind.is_empty() || kind_is(&["totp", "time"])) {
            let kind = sanitize(self.kind.trim());
            bail!("{kind} is an unknown token type: Castor supports only TOTP");
        }
        let invalid =
            |label: &str, text: &str| format!("{} is not a valid {label}", sanitize(text.trim()));
        let digits = parse_number(self.digits, 6).and_then(|digits| u8::try_from(digits).ok());
        let seconds = parse_number(self.period, 30).and_then(|seconds| u32::try_from(seconds).ok());
        let token = HardwareToken::new(
            secret?,
            parse_algorithm(self.algorithm)
                .with_context(|| invalid("TOTP algorithm", self.algorithm))?,
            digits.with_context(|| invalid("number of digits", self.digits))?,
            seconds.with_context(|| invalid("number of seconds", self.period))?,
        );
        Ok(NewHardwareToken {
            serial: self.serial.trim().to_owned(),
            token: token?,
            drift_steps: parse_number(self.drift_steps, 0)
                .with_context(|| invalid("number of time steps", self.drift_steps))?,
        })
    }
}

/// The relevant content is ASCII, so any legacy code page can be read as Windows-1252.
fn decode_text(bytes: &[u8]) -> Result<Zeroizing<String>, TextDecodeError> {
    match decode(bytes) {
        Err(TextDecodeError::NotUtf8 { .. }) => {
            decode(Zeroizing::new(WINDOWS_1252.decode(bytes).0.into_owned()).as_bytes())
        }
        other => other,
    }
    .map(Zeroizing::new)
}

impl ParsedTokens {
    /// Adds the tokens of one file.
    ///
    /// # Errors
    ///
    /// Fails if it is not a seed file, or cannot be decrypted.
    pub(super) fn add_file(
        &mut self,
        name: &str,
        bytes: &[u8],
        key: &TransportSecret,
    ) -> Result<(), CommandError> {
        let invalid = |message: &str| CommandError::Usage(format!("{name}: {message}"));
        if bytes.starts_with(b"PK\x03\x04") {
            return Err(invalid(
                "is a workbook or an archive. Save the sheet as CSV, or unpack the archive",
            ));
        }
        let text = decode_text(bytes).map_err(|error| invalid(&error.to_string()))?;
        let mut notes = Vec::new();
        let is_xml = text.trim_start().starts_with('<');
        let rows = if is_xml {
            pskc::parse(&text, key)
        } else {
            csv::parse(&text, &mut notes)
        };
        self.notes
            .extend(notes.iter().map(|note| format!("{name}: {note}")));
        for (label, token) in rows.map_err(|error| invalid(&error.to_string()))? {
            match token {
                Ok(token) => self.tokens.push(token),
                Err(reason) => self
                    .rejected
                    .push(format!("{name}: {}: {reason}", sanitize(&label))),
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn vendor_spellings_of_numbers_and_algorithms_are_parsed() {
        for (text, expected) in [
            ("", Some(7)),
            (" 60 ", Some(60)),
            ("60s", Some(60)),
            ("60.0", Some(60)),
            ("-4", Some(-4)),
            ("60 min", None),
            ("x", None),
        ] {
            assert_eq!(parse_number(text, 7), expected, "{text}");
        }
        for (text, expected) in [
            ("", Some(TotpAlgorithm::Sha1)),
            ("SHA-1", Some(TotpAlgorithm::Sha1)),
            ("HMAC-SHA256", Some(TotpAlgorithm::Sha256)),
            ("sha512", Some(TotpAlgorithm::Sha512)),
            ("md5", None),
        ] {
            assert_eq!(parse_algorithm(text), expected, "{text}");
        }
    }
}
