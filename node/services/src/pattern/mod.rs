//! The patterns of definitions: Java regular expressions, translated or refused.
//!
//! Definitions are written for `java.util.regex`. Constructs with the same meaning here are kept,
//! others are translated (`\d`, `\w`, `\s`, `.`, `\Q..\E`, POSIX classes), and a construct that
//! cannot be translated is an error that names it: a pattern never silently matches more or less
//! than its author meant. Look-around, back-references, atomic groups and possessive quantifiers
//! run on a backtracking engine with a step limit; reaching the limit is an error of the match,
//! which callers treat as a refusal. Before that engine starts, a linear one checks whether the
//! same pattern without those constructs covers the text, which is seldom the case.

use std::fmt;
use std::sync::OnceLock;

use anchored::AnchoredRegex;

pub use literals::LiteralSet;

mod anchored;
mod host;
mod java;
mod literals;

/// Largest pattern, in bytes.
pub const MAX_PATTERN_BYTES: usize = 4096;
/// Largest compiled pattern, in bytes.
const MAX_COMPILED_BYTES: usize = 2 * 1024 * 1024;
/// Most steps of one backtracking match; a few milliseconds.
const MAX_BACKTRACK_STEPS: usize = 50_000;

/// Why a pattern is refused, and how to correct it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct PatternError(pub String);

/// The match could not be decided: it would take too many steps, or ignoring upper and lower case
/// would mean something else than in Java.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the pattern cannot be evaluated for this input")]
pub struct UndecidableMatchError;

/// How much of the text the pattern must cover.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MatchMode {
    /// The whole text (Java's `matches`).
    Full,
    /// Any part of it (Java's `find`).
    Partial,
}

/// A compiled pattern.
#[derive(Clone)]
pub struct Pattern {
    source: String,
    /// A pattern in the syntax of the linear engine that covers at least the same texts.
    superset: String,
    /// Found out when they are first needed.
    required_literals: OnceLock<Vec<LiteralSet>>,
    engine: RegexEngine,
    mode: MatchMode,
    ignore_case: bool,
}

#[derive(Clone)]
enum RegexEngine {
    Anchored(AnchoredRegex),
    Linear(regex::Regex),
    Backtracking {
        superset: LinearMatcher,
        exact: Box<fancy_regex::Regex>,
    },
}

/// The linear engine in front of the backtracking one.
#[derive(Clone)]
enum LinearMatcher {
    Anchored(AnchoredRegex),
    Regex(regex::Regex),
}

impl LinearMatcher {
    fn is_match(&self, text: &str) -> bool {
        match self {
            Self::Anchored(anchored) => anchored.is_match(text),
            Self::Regex(regex) => regex.is_match(text),
        }
    }
}

impl fmt::Debug for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Pattern({:?})", self.source)
    }
}

impl Pattern {
    /// A text that is the same only for patterns that match the same texts.
    pub(crate) fn fingerprint(&self) -> String {
        format!(
            "{}{}{}",
            u8::from(self.mode == MatchMode::Full),
            u8::from(self.ignore_case),
            self.source
        )
    }

    /// Translates and compiles a Java pattern.
    ///
    /// # Errors
    /// Names the construct that cannot be translated, or gives the compiler's message.
    pub fn compile(source: &str, mode: MatchMode, ignore_case: bool) -> Result<Self, PatternError> {
        if source.len() > MAX_PATTERN_BYTES {
            return Err(PatternError(format!(
                "the pattern is longer than {MAX_PATTERN_BYTES} bytes"
            )));
        }
        let translated = java::translate(source, mode == MatchMode::Partial)?;
        let anchor = |text: &str| match mode {
            MatchMode::Full => format!(r"\A(?:{text})\z"),
            MatchMode::Partial => text.to_owned(),
        };
        let to_error = |e: regex::Error| PatternError(error_reason(&e.to_string()));
        let compile_linear = |text: &str| {
            if mode == MatchMode::Full && ignore_case {
                let anchored = AnchoredRegex::compile(text, MAX_COMPILED_BYTES);
                return anchored.map(LinearMatcher::Anchored).map_err(to_error);
            }
            regex::RegexBuilder::new(&anchor(text))
                .case_insensitive(ignore_case)
                .size_limit(MAX_COMPILED_BYTES)
                .build()
                .map(LinearMatcher::Regex)
                .map_err(to_error)
        };
        let engine = if translated.needs_backtracking {
            let exact = fancy_regex::RegexBuilder::new(&anchor(&translated.text))
                .case_insensitive(ignore_case)
                .backtrack_limit(MAX_BACKTRACK_STEPS)
                .delegate_size_limit(MAX_COMPILED_BYTES)
                .build()
                .map_err(|e| PatternError(error_reason(&e.to_string())))?;
            RegexEngine::Backtracking {
                superset: compile_linear(&translated.superset)?,
                exact: Box::new(exact),
            }
        } else {
            match compile_linear(&translated.text)? {
                LinearMatcher::Anchored(anchored) => RegexEngine::Anchored(anchored),
                LinearMatcher::Regex(regex) => RegexEngine::Linear(regex),
            }
        };
        Ok(Self {
            source: source.to_owned(),
            superset: translated.superset,
            required_literals: OnceLock::new(),
            engine,
            mode,
            ignore_case: ignore_case || translated.has_case_flag,
        })
    }

    /// Whether the text matches.
    ///
    /// # Errors
    /// [`UndecidableMatchError`] when a backtracking pattern reaches its step limit, or a letter folds as in no Java.
    pub fn matches(&self, text: &str) -> Result<bool, UndecidableMatchError> {
        self.check_case_folding(text)?;
        match &self.engine {
            RegexEngine::Anchored(anchored) => Ok(anchored.is_match(text)),
            RegexEngine::Linear(regex) => Ok(regex.is_match(text)),
            RegexEngine::Backtracking { superset, exact } => {
                if superset.is_match(text) {
                    exact.is_match(text).map_err(|_| UndecidableMatchError)
                } else {
                    Ok(false)
                }
            }
        }
    }

    /// The texts of the groups of the first match, the whole match first; `None` for a group that
    /// took no part.
    ///
    /// # Errors
    /// [`UndecidableMatchError`] when a backtracking pattern reaches its step limit, or a letter folds as in no Java.
    pub fn groups(&self, text: &str) -> Result<Option<Vec<Option<String>>>, UndecidableMatchError> {
        self.check_case_folding(text)?;
        Ok(match &self.engine {
            RegexEngine::Anchored(anchored) => anchored.groups(text),
            RegexEngine::Linear(regex) => regex.captures(text).map(|groups| {
                let texts = groups.iter();
                texts.map(|g| g.map(|g| g.as_str().to_owned())).collect()
            }),
            RegexEngine::Backtracking { exact, .. } => {
                let groups = exact.captures(text).map_err(|_| UndecidableMatchError)?;
                groups.map(|groups| {
                    let texts = groups.iter();
                    texts.map(|g| g.map(|g| g.as_str().to_owned())).collect()
                })
            }
        })
    }

    /// The number of groups that [`Pattern::groups`] returns besides the whole match.
    pub fn group_count(&self) -> usize {
        let total = match &self.engine {
            RegexEngine::Anchored(anchored) => anchored.groups_len(),
            RegexEngine::Linear(regex) => regex.captures_len(),
            RegexEngine::Backtracking { exact, .. } => exact.captures_len(),
        };
        total.saturating_sub(1)
    }

    /// The text without what the pattern matches.
    ///
    /// # Errors
    /// [`UndecidableMatchError`] when a backtracking pattern reaches its step limit, or a letter folds as in no Java.
    pub fn remove_from(&self, text: &str) -> Result<String, UndecidableMatchError> {
        self.check_case_folding(text)?;
        match &self.engine {
            RegexEngine::Anchored(anchored) if anchored.is_match(text) => Ok(String::new()),
            RegexEngine::Anchored(_) => Ok(text.to_owned()),
            RegexEngine::Linear(regex) => Ok(regex.replace_all(text, "").into_owned()),
            RegexEngine::Backtracking { exact, .. } => exact
                .try_replacen(text, 0, "")
                .map(std::borrow::Cow::into_owned)
                .map_err(|_| UndecidableMatchError),
        }
    }

    /// Two characters beyond ASCII fold to ASCII letters here, but not in Java. A text with one of them
    /// is not decided: "no match" would pass it on to the next definition, or release a value that must
    /// be withheld.
    fn check_case_folding(&self, text: &str) -> Result<(), UndecidableMatchError> {
        if self.ignore_case && text.contains(['\u{17f}', '\u{212a}']) {
            return Err(UndecidableMatchError);
        }
        Ok(())
    }

    /// Whether matching may need many steps for one text.
    pub fn backtracks(&self) -> bool {
        matches!(self.engine, RegexEngine::Backtracking { .. })
    }

    /// Sets of literals, in lower case: every text that the pattern covers contains at least one of
    /// each set, in upper or lower case.
    pub fn required_literals(&self) -> &[LiteralSet] {
        self.required_literals
            .get_or_init(|| literals::required_literals(&self.superset))
    }

    /// Whether the pattern contains the whole host of a URL that it covers, so that only its author
    /// chose that host.
    pub fn pins_host(&self, url: &str) -> bool {
        host::pins_host(&self.superset, self.mode, url)
    }

    /// Whether it covers http(s) URLs whose host it does not name.
    pub fn leaves_host_open(&self) -> bool {
        host::leaves_host_open(&self.superset, self.mode)
    }

    /// Whether it covers URLs of one host only, which it names.
    pub fn is_single_host(&self) -> bool {
        host::is_single_host(&self.superset, self.mode)
    }

    /// Whether it covers nothing longer than its own text: no other page, no query.
    pub fn is_bounded(&self) -> bool {
        let parsed = regex_syntax::parse(&self.superset);
        let has_max_len = parsed.is_ok_and(|hir| hir.properties().maximum_len().is_some());
        self.mode == MatchMode::Full && has_max_len
    }

    /// The pattern as its author wrote it.
    pub fn as_str(&self) -> &str {
        &self.source
    }
}

/// The last line of a compiler's message has the reason; the lines before it draw the pattern.
fn error_reason(message: &str) -> String {
    let last = message.lines().rev().find(|l| !l.trim().is_empty());
    let reason = last.unwrap_or(message).trim();
    reason.strip_prefix("error: ").unwrap_or(reason).to_owned()
}

#[cfg(test)]
mod tests;
