//! What the templates use for texts with numbers and names, for dates, and for names that somebody else has chosen.

use minijinja::value::{Kwargs, Value};
use minijinja::{Environment, Error, ErrorKind, State};

use castor_util::clock;
use castor_web::form;
use castor_web::templates::escaped;

const MINUTE: u64 = 60_000;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;

/// Adds the functions `say` and `date` and the filters `visible`, `lines`, `grouped` and `urlencode`.
pub(crate) fn add_to(environment: &mut Environment<'static>) {
    environment.add_function("say", say);
    environment.add_function("date", date);
    environment.add_filter("visible", visible);
    environment.add_filter("lines", lines);
    environment.add_filter("grouped", grouped);
    environment.add_filter("urlencode", |text: &str| form::encode(text));
}

/// Whether a character has no shape, or turns the text around it.
pub(crate) fn is_hidden(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}' | '\u{feff}')
}

/// A text in which characters that have no shape, or turn the text around them, are written out.
fn visible(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        match is_hidden(c) {
            true => out.extend(c.escape_unicode()),
            false => out.push(c),
        }
    }
    out
}

/// The same for a text that may have several lines.
fn lines(text: &str) -> String {
    let lines: Vec<String> = text.split('\n').map(visible).collect();
    lines.join("\n")
}

/// A number in groups of three digits, with the narrow space that every language accepts.
fn grouped(number: u64) -> String {
    let digits = number.to_string();
    let mut out = String::with_capacity(digits.len() * 2);
    for (at, digit) in digits.char_indices() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            out.push('\u{202f}');
        }
        out.push(digit);
    }
    out
}

/// The text of a key; each `{name}` stands for the argument of this name. With `number=1` the text of the key with `_one`
/// counts, if there is one.
fn say(state: &State<'_, '_>, key: &str, arguments: Kwargs) -> Result<String, Error> {
    let mut values = Vec::new();
    for name in arguments.args() {
        let value: Value = arguments.get(name)?;
        values.push((name, value.to_string()));
    }
    let find = |key: &str| text(state, key);
    fill(find, key, &values).ok_or_else(|| missing(key))
}

/// The text of a key with these values; see [`say`].
pub(crate) fn fill<N: AsRef<str>>(
    find: impl Fn(&str) -> Option<String>,
    key: &str,
    values: &[(N, String)],
) -> Option<String> {
    let mut values_of = values.iter();
    let is_one = values_of.any(|(name, value)| name.as_ref() == "number" && value == "1");
    let one = is_one.then(|| find(&format!("{key}_one"))).flatten();
    let mut text = one.or_else(|| find(key))?;
    for (name, value) in values {
        text = text.replace(&format!("{{{}}}", name.as_ref()), value);
    }
    Some(text)
}

fn text(state: &State<'_, '_>, key: &str) -> Option<String> {
    let texts = state.lookup("t")?;
    texts
        .get_item(&Value::from(key))
        .ok()?
        .as_str()
        .map(str::to_owned)
}

fn missing(key: &str) -> Error {
    Error::new(ErrorKind::UndefinedError, format!("there is no text {key}"))
}

/// A moment in milliseconds since the Unix epoch: how long ago it was or will be, and the exact date as its title.
fn date(state: &State<'_, '_>, moment: u64) -> Result<Value, Error> {
    let now = state.lookup("now").and_then(|now| u64::try_from(now).ok());
    let (key, number) = distance(now.unwrap_or(moment), moment);
    let words = text(state, key).ok_or_else(|| missing(key))?;
    let words = escaped(&words.replace("{number}", &number.to_string()));
    let exact = clock::timestamp(moment).strftime("%Y-%m-%d %H:%M:%S");
    let machine = clock::stamp(moment);
    Ok(Value::from_safe_string(format!(
        "<time datetime=\"{machine}\" title=\"{exact} UTC\">{words}</time>"
    )))
}

fn distance(now: u64, moment: u64) -> (&'static str, u64) {
    let Some(gap) = now.checked_sub(moment) else {
        return distance_ahead(moment - now);
    };
    match gap {
        0..MINUTE => ("ago_now", gap.div_ceil(1_000)),
        MINUTE..HOUR => ("ago_minutes", gap / MINUTE),
        HOUR..DAY => ("ago_hours", gap / HOUR),
        _ => ("ago_days", gap / DAY),
    }
}

/// Rounded to the nearest: what lasts for 12 hours ends in 12 hours, also a moment after it began.
fn distance_ahead(gap: u64) -> (&'static str, u64) {
    let rounded = |unit: u64| (gap + unit / 2) / unit;
    match gap {
        // As the sign-in page tells somebody who has to wait.
        0..MINUTE => ("in_seconds", gap.div_ceil(1_000)),
        _ if rounded(MINUTE) < 60 => ("in_minutes", rounded(MINUTE)),
        _ if rounded(HOUR) < 24 => ("in_hours", rounded(HOUR)),
        _ => ("in_days", rounded(DAY)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_hides_in_a_name() {
        assert_eq!(visible("jörg\u{202e}x\n"), "jörg\\u{202e}x\\u{a}");
        assert_eq!(lines("a\u{202e}\nb"), "a\\u{202e}\nb");
    }

    #[test]
    fn numbers_are_grouped() {
        let texts = [0, 999, 1_000, 1_234_567].map(grouped);
        assert_eq!(
            texts,
            ["0", "999", "1\u{202f}000", "1\u{202f}234\u{202f}567"]
        );
    }

    #[test]
    fn distances_are_told_in_the_largest_unit_that_fits() {
        let now = 100 * DAY;
        for (moment, expected) in [
            (now, ("ago_now", 0)),
            (now + 36_400, ("in_seconds", 37)),
            (now - 59 * MINUTE, ("ago_minutes", 59)),
            (now - 25 * HOUR, ("ago_days", 1)),
            (now + 2 * HOUR, ("in_hours", 2)),
            (now + 15 * MINUTE - 900, ("in_minutes", 15)),
            (now + HOUR - 900, ("in_hours", 1)),
            (now + 12 * HOUR - 900, ("in_hours", 12)),
            (now + DAY - 900, ("in_days", 1)),
        ] {
            assert_eq!(distance(now, moment), expected);
        }
    }
}
