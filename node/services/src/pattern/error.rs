//! Errors in patterns.

use super::MAX_PATTERN_BYTES;

/// Why a pattern is invalid, and how to correct it.
#[derive(Debug, thiserror::Error)]
pub enum PatternError {
    #[error("a character class `[` is not closed")]
    UnclosedClass,
    #[error("unclosed group: a `(` has no `)`")]
    UnclosedGroup,
    #[error("`{{` must begin a count such as {{2}} or {{1,3}}; a literal brace is `\\{{`")]
    InvalidCount,
    #[error("`(?` begins no group that is supported")]
    UnsupportedGroup,
    #[error("a `)` has no `(`; a literal one is `\\)`")]
    UnopenedGroup,
    #[error("a class within a negated class `[^...]`; write what it holds without brackets")]
    NestedInNegatedClass,
    #[error("a character class is empty; a literal `]` is `\\]`")]
    EmptyClass,
    #[error("`[[:name:]]` means something else in Java; write \\p{{Alpha}}, \\p{{Digit}} ...")]
    PosixBracket,
    #[error("`--` inside a character class; a literal dash is `\\-`")]
    DoubleDash,
    #[error("`&&` must stand between two classes, as in [a-z&&[^x]], and not in `[^...]`")]
    MisplacedIntersection,
    #[error("a range in a character class ends in a class")]
    RangeEndsInClass,
    #[error("the pattern ends in a single backslash")]
    TrailingBackslash,
    #[error("a range in a character class ends in `\\Q`")]
    RangeEndsInQuote,
    #[error("`{0}` follows another quantifier, or what cannot be repeated")]
    NotRepeatable(char),
    #[error("the flag `(?{0})` is not supported; i, s and m are")]
    UnsupportedFlag(char),
    #[error("the escape `\\{0}` is not supported here")]
    UnsupportedEscape(char),
    #[error("`\\{0}` needs a hexadecimal character code")]
    InvalidCharacterCode(char),
    #[error("the class `\\p{{{0}}}` is not supported")]
    UnsupportedClass(String),
    #[error("the pattern is longer than {MAX_PATTERN_BYTES} bytes")]
    TooLong,
    #[error("{}", error_reason(&.0.to_string()))]
    Regex(regex::Error),
    #[error("{}", error_reason(&.0.to_string()))]
    FancyRegex(Box<fancy_regex::Error>),
}

/// Extracts the last line of a compiler error. The other lines only point at the position in the
/// pattern.
fn error_reason(message: &str) -> String {
    let last = message.lines().rev().find(|l| !l.trim().is_empty());
    let reason = last.unwrap_or(message).trim();
    reason.strip_prefix("error: ").unwrap_or(reason).to_owned()
}
