//! Translates `java.util.regex` syntax for the `regex` and `fancy_regex` crates, in one pass.
//!
//! Java's classes (`\d`, `\w`, `\s`, `\p{Alpha}`) are ASCII while Rust's are Unicode, so they are
//! expanded. Some constructs are valid in both with different meanings: `a++`, `\<`, `(?U)`, `\v`,
//! `[[:x:]]`, and `--` inside a class. Passing them through would change what a definition matches.

use super::PatternError;

pub(super) struct TranslatedPattern {
    pub(super) text: String,
    pub(super) needs_backtracking: bool,
    /// Whether an inline flag makes part of the pattern case-insensitive.
    pub(super) has_case_flag: bool,
    /// A pattern that matches at least what `text` matches, and needs no backtracking.
    pub(super) superset: String,
}

/// Whether `(?s)` lets `.` match line ends.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum DotAllFlag {
    Honored,
    Ignored,
}

/// Translates a Java pattern.
///
/// If `partial` is set, `$` also matches before a final line break, as in Java's `find`.
pub(super) fn translate(
    source: &str,
    partial: bool,
    dot_all_flag: DotAllFlag,
) -> Result<TranslatedPattern, PatternError> {
    let mut translator = Translator {
        rest: source,
        dot_all_flag,
        dot_all: false,
        dollar_allows_newline: partial,
        out: String::with_capacity(source.len() + 16),
        superset: String::with_capacity(source.len() + 16),
        groups: Vec::new(),
        classes: Vec::new(),
        last_item: ClassItem::Start,
        needs_backtracking: false,
        has_case_flag: false,
        repeat: RepeatState::Repeatable,
    };
    while translator.step()? {}
    if !translator.classes.is_empty() {
        return Err(PatternError::UnclosedClass);
    }
    if !translator.groups.is_empty() {
        return Err(PatternError::UnclosedGroup);
    }
    Ok(TranslatedPattern {
        text: translator.out,
        needs_backtracking: translator.needs_backtracking,
        has_case_flag: translator.has_case_flag,
        superset: translator.superset,
    })
}

/// Whether a quantifier may follow the previous token.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RepeatState {
    Repeatable,
    /// A quantifier, which may be followed by `?` or `+`.
    AfterQuantifier,
    /// Something that Java cannot repeat, or repeats in a special way.
    NotRepeatable,
}

/// The previous item in a character class, which determines the meaning of a dash.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ClassItem {
    Start,
    /// A character, with which a range may begin.
    Char,
    /// The dash of a range.
    Dash,
    /// A range or another class: a dash after it is literal.
    Set,
}

struct OpenGroup {
    /// For a lookaround, its start in `superset`, so that it can be removed there.
    lookaround_start: Option<usize>,
    /// The value of `dot_all` after the group.
    dot_all_after: bool,
}

struct Translator<'a> {
    rest: &'a str,
    out: String,
    superset: String,
    groups: Vec<OpenGroup>,
    dot_all_flag: DotAllFlag,
    /// Whether `.` matches line ends at this position.
    dot_all: bool,
    /// One entry per open class: whether it is negated.
    classes: Vec<bool>,
    /// The last item of the innermost class.
    last_item: ClassItem,
    needs_backtracking: bool,
    has_case_flag: bool,
    repeat: RepeatState,
    /// Whether `$` also matches before the last line end.
    dollar_allows_newline: bool,
}

impl Translator<'_> {
    fn next_char(&mut self) -> Option<char> {
        let c = self.rest.chars().next()?;
        self.rest = self.rest.get(c.len_utf8()..).unwrap_or("");
        Some(c)
    }

    fn emit(&mut self, c: char) {
        self.out.push(c);
        self.superset.push(c);
    }

    fn emit_str(&mut self, text: &str) {
        self.out.push_str(text);
        self.superset.push_str(text);
    }

    fn step(&mut self) -> Result<bool, PatternError> {
        let Some(c) = self.next_char() else {
            return Ok(false);
        };
        if c == '\\' {
            // An empty quotation emits nothing, so the repeat state stays unchanged.
            if !self.rest.starts_with("Q\\E") {
                self.repeat = RepeatState::Repeatable;
            }
            self.translate_escape()?;
        } else if self.classes.is_empty() {
            self.translate_outside_class(c)?;
        } else {
            self.translate_in_class(c)?;
        }
        Ok(true)
    }

    fn translate_outside_class(&mut self, c: char) -> Result<(), PatternError> {
        let previous = std::mem::replace(&mut self.repeat, RepeatState::Repeatable);
        match c {
            '+' | '?' if previous == RepeatState::AfterQuantifier => {
                self.repeat = RepeatState::NotRepeatable;
                if c == '+' {
                    self.needs_backtracking = true;
                    // The superset omits the possessive `+`, and so matches more.
                    self.out.push(c);
                } else {
                    self.emit(c);
                }
            }
            '*' | '+' | '?' | '{' if previous != RepeatState::Repeatable => {
                return Err(PatternError::NotRepeatable(c));
            }
            '*' | '+' | '?' => {
                self.repeat = RepeatState::AfterQuantifier;
                self.emit(c);
            }
            '{' => self.translate_count()?,
            '[' => self.open_class()?,
            '(' => self.open_group()?,
            ')' => self.close_group()?,
            '.' if self.dot_all => self.emit_str("(?s:.)"),
            '.' => self.emit_str(r"[^\n\r\x{85}\x{2028}\x{2029}]"),
            '$' => {
                self.repeat = RepeatState::NotRepeatable;
                if self.dollar_allows_newline {
                    self.emit_str(r"(?:\r\n|[\n\r\x{85}\x{2028}\x{2029}])?\z");
                } else {
                    self.emit(c);
                }
            }
            '^' => {
                self.repeat = RepeatState::NotRepeatable;
                self.emit(c);
            }
            _ => self.emit(c),
        }
        Ok(())
    }

    fn translate_count(&mut self) -> Result<(), PatternError> {
        let inner = self.rest.split('}').next().unwrap_or("");
        let mut parts = inner.split(',');
        let low_ok = parts.next().is_some_and(is_number);
        let high_ok = parts
            .next()
            .is_none_or(|high| high.is_empty() || is_number(high));
        if !low_ok || !high_ok || parts.next().is_some() || inner.len() == self.rest.len() {
            return Err(PatternError::InvalidCount);
        }
        self.emit('{');
        self.emit_str(inner);
        self.emit('}');
        self.rest = self.rest.get(inner.len() + 1..).unwrap_or("");
        self.repeat = RepeatState::AfterQuantifier;
        Ok(())
    }

    fn open_group(&mut self) -> Result<(), PatternError> {
        let Some(spec) = self.rest.strip_prefix('?') else {
            self.push_group(None);
            self.emit('(');
            return Ok(());
        };
        for kind in ["=", "!", "<=", "<!", ">"] {
            if let Some(rest) = spec.strip_prefix(kind) {
                self.needs_backtracking = true;
                self.rest = rest;
                self.out.push_str("(?");
                self.out.push_str(kind);
                self.push_group((kind != ">").then_some(self.superset.len()));
                self.superset.push_str("(?:");
                return Ok(());
            }
        }
        self.push_group(None);
        self.emit('(');
        if spec.starts_with(':') || spec.starts_with('<') {
            return Ok(());
        }
        let flags: String = spec
            .chars()
            .take_while(|c| !matches!(c, ':' | ')'))
            .collect();
        // With `(?m)`, `$` has the same meaning in Java and here.
        self.dollar_allows_newline &= !flags.contains('m');
        self.has_case_flag |= flags.contains('i');
        match flags.chars().find(|c| !matches!(c, 'i' | 's' | 'm' | '-')) {
            None if !flags.is_empty() => {
                let is_scoped = spec[flags.len()..].starts_with(':');
                self.apply_dot_all(&flags, is_scoped);
                Ok(())
            }
            Some(flag) => Err(PatternError::UnsupportedFlag(flag)),
            None => Err(PatternError::UnsupportedGroup),
        }
    }

    fn push_group(&mut self, lookaround_start: Option<usize>) {
        self.groups.push(OpenGroup {
            lookaround_start,
            dot_all_after: self.dot_all,
        });
    }

    /// `(?s:…)` applies to its own content, and `(?s)` to the rest of the enclosing group.
    fn apply_dot_all(&mut self, flags: &str, is_scoped: bool) {
        if self.dot_all_flag == DotAllFlag::Ignored {
            return;
        }
        let (enabled, disabled) = flags.split_once('-').unwrap_or((flags, ""));
        self.dot_all = (self.dot_all || enabled.contains('s')) && !disabled.contains('s');
        if !is_scoped && let Some(group) = self.groups.last_mut() {
            group.dot_all_after = self.dot_all;
        }
    }

    fn close_group(&mut self) -> Result<(), PatternError> {
        let Some(group) = self.groups.pop() else {
            return Err(PatternError::UnopenedGroup);
        };
        self.emit(')');
        self.dot_all = group.dot_all_after;
        if let Some(start) = group.lookaround_start {
            self.superset.truncate(start);
            self.superset.push_str("(?:)");
        }
        Ok(())
    }

    fn open_class(&mut self) -> Result<(), PatternError> {
        // Versions of Java differ in what the outer `^` applies to.
        if self.classes.contains(&true) {
            return Err(PatternError::NestedInNegatedClass);
        }
        self.emit('[');
        let negated = self.rest.strip_prefix('^');
        if let Some(rest) = negated {
            self.rest = rest;
            self.emit('^');
        }
        if self.rest.starts_with(']') {
            return Err(PatternError::EmptyClass);
        }
        if self.rest.starts_with(':') && !self.classes.is_empty() {
            return Err(PatternError::PosixBracket);
        }
        self.classes.push(negated.is_some());
        self.last_item = ClassItem::Start;
        Ok(())
    }

    fn translate_in_class(&mut self, c: char) -> Result<(), PatternError> {
        match c {
            // Any character is literal at the end of a range.
            _ if self.last_item == ClassItem::Dash => self.emit_class_char(c),
            '[' => self.open_class()?,
            ']' => {
                self.classes.pop();
                self.last_item = ClassItem::Set;
                self.emit(']');
            }
            '-' if self.rest.starts_with('-') => {
                return Err(PatternError::DoubleDash);
            }
            '-' if self.last_item == ClassItem::Char && !self.rest.starts_with(['[', ']']) => {
                self.last_item = ClassItem::Dash;
                self.emit('-');
            }
            '-' => {
                self.emit_escaped('-');
                self.last_item = ClassItem::Set;
            }
            '&' if self.rest.starts_with('&') => self.translate_intersection()?,
            _ => self.emit_class_char(c),
        }
        Ok(())
    }

    /// Translates `&&` between two classes.
    fn translate_intersection(&mut self) -> Result<(), PatternError> {
        let right = self.rest.get(1..).unwrap_or_default();
        let negated = self.classes.last() == Some(&true);
        if negated || self.last_item == ClassItem::Start || right.starts_with(['&', ']']) {
            return Err(PatternError::MisplacedIntersection);
        }
        self.rest = right;
        self.last_item = ClassItem::Start;
        self.emit_str("&&");
        Ok(())
    }

    /// Emits an unescaped member of a class.
    fn emit_class_char(&mut self, c: char) {
        if matches!(c, '^' | '&' | '~' | '-' | '[' | ']') {
            self.emit_escaped(c);
        } else {
            self.emit(c);
        }
        self.record_char();
    }

    /// Emits a literal character, inside or outside a class.
    fn emit_literal(&mut self, c: char) {
        self.emit_escaped(c);
        self.record_char();
    }

    /// Records that the last output was a single character, which may complete a range.
    fn record_char(&mut self) {
        self.last_item = match self.last_item {
            ClassItem::Dash => ClassItem::Set,
            ClassItem::Start | ClassItem::Char | ClassItem::Set => ClassItem::Char,
        };
    }

    fn emit_class(&mut self, class: &str) -> Result<(), PatternError> {
        if self.last_item == ClassItem::Dash && !self.classes.is_empty() {
            return Err(PatternError::RangeEndsInClass);
        }
        self.last_item = ClassItem::Set;
        self.emit_str(class);
        Ok(())
    }

    fn translate_escape(&mut self) -> Result<(), PatternError> {
        let Some(c) = self.next_char() else {
            return Err(PatternError::TrailingBackslash);
        };
        let in_class = !self.classes.is_empty();
        match c {
            'Q' => self.translate_quote()?,
            'd' => self.emit_class("[0-9]")?,
            'w' => self.emit_class("[a-zA-Z0-9_]")?,
            's' => self.emit_class(r"[\t\n\x0B\x0C\r\x20]")?,
            'D' => self.emit_class("[^0-9]")?,
            'W' => self.emit_class("[^a-zA-Z0-9_]")?,
            'S' => self.emit_class(r"[^\t\n\x0B\x0C\r\x20]")?,
            't' | 'n' | 'r' | 'f' | 'a' => {
                self.copy_escape(c);
                self.record_char();
            }
            'A' | 'z' | 'b' if !in_class => self.copy_escape(c),
            'x' | 'u' => self.translate_hex(c)?,
            'p' | 'P' => self.translate_property(c == 'P')?,
            '1'..='9' if !in_class => {
                let after_digits = self.rest.trim_start_matches(|c: char| c.is_ascii_digit());
                self.emit_backreference(c, self.rest.len() - after_digits.len());
            }
            'k' if !in_class && self.rest.starts_with('<') => {
                let name_len = self.rest.find('>').map_or(self.rest.len(), |end| end + 1);
                self.emit_backreference(c, name_len);
            }
            _ if c.is_ascii_alphanumeric() => {
                return Err(PatternError::UnsupportedEscape(c));
            }
            _ => self.emit_literal(c),
        }
        Ok(())
    }

    /// Copies a backreference with `len` more bytes. The superset accepts any text in its place.
    fn emit_backreference(&mut self, c: char, len: usize) {
        self.needs_backtracking = true;
        self.out.push('\\');
        self.out.push(c);
        self.out.push_str(self.rest.get(..len).unwrap_or(""));
        self.rest = self.rest.get(len..).unwrap_or("");
        self.superset.push_str("(?s:.*)");
    }

    fn copy_escape(&mut self, c: char) {
        self.emit('\\');
        self.emit(c);
    }

    fn emit_escaped(&mut self, c: char) {
        if c.is_ascii_punctuation() && !matches!(c, '<' | '>' | '/' | '"' | '\'' | '%' | '@') {
            self.emit('\\');
        }
        self.emit(c);
    }

    /// `\Q..\E`: everything between is literal; without `\E` it runs to the end.
    fn translate_quote(&mut self) -> Result<(), PatternError> {
        if self.last_item == ClassItem::Dash && !self.classes.is_empty() {
            return Err(PatternError::RangeEndsInQuote);
        }
        let (text, rest) = match self.rest.split_once("\\E") {
            Some((text, rest)) => (text, rest),
            None => (self.rest, ""),
        };
        self.rest = rest;
        for c in text.chars() {
            self.emit_literal(c);
        }
        Ok(())
    }

    fn translate_hex(&mut self, kind: char) -> Result<(), PatternError> {
        let braced = self.rest.strip_prefix('{').filter(|_| kind == 'x');
        let (digits, consumed) = match braced {
            Some(inner) => {
                let digits = inner.split('}').next().unwrap_or("");
                (digits, digits.len() + 2)
            }
            None => {
                let len = if kind == 'x' { 2 } else { 4 };
                (self.rest.get(..len).unwrap_or(""), len)
            }
        };
        let code = u32::from_str_radix(digits, 16)
            .ok()
            .and_then(char::from_u32);
        let Some(c) = code.filter(|_| digits.bytes().all(|b| b.is_ascii_hexdigit())) else {
            return Err(PatternError::InvalidCharacterCode(kind));
        };
        self.rest = self.rest.get(consumed..).unwrap_or("");
        self.emit_str(&format!(r"\x{{{:x}}}", u32::from(c)));
        self.record_char();
        Ok(())
    }

    fn translate_property(&mut self, negated: bool) -> Result<(), PatternError> {
        let name = match self.rest.strip_prefix('{') {
            Some(inner) => inner.split('}').next().unwrap_or(""),
            None => self.rest.get(..1).unwrap_or(""),
        };
        let consumed = name.len() + if self.rest.starts_with('{') { 2 } else { 0 };
        if let Some(class) = posix_class(name) {
            let caret = if negated { "^" } else { "" };
            self.emit_class(&format!("[{caret}[:{class}:]]"))?;
        } else if let Some(category) = general_category(name) {
            let p = if negated { 'P' } else { 'p' };
            self.emit_class(&format!(r"\{p}{{{category}}}"))?;
        } else {
            return Err(PatternError::UnsupportedClass(name.to_owned()));
        }
        self.rest = self.rest.get(consumed..).unwrap_or("");
        Ok(())
    }
}

fn is_number(text: &str) -> bool {
    !text.is_empty() && text.len() <= 4 && text.bytes().all(|b| b.is_ascii_digit())
}

/// Translates the name of a Java POSIX class. These classes are ASCII-only.
fn posix_class(name: &str) -> Option<&'static str> {
    Some(match name {
        "Alpha" => "alpha",
        "Digit" => "digit",
        "Alnum" => "alnum",
        "Upper" => "upper",
        "Lower" => "lower",
        "Punct" => "punct",
        "Space" => "space",
        "XDigit" => "xdigit",
        "ASCII" => "ascii",
        "Graph" => "graph",
        "Print" => "print",
        "Blank" => "blank",
        "Cntrl" => "cntrl",
        _ => return None,
    })
}

/// Parses a Unicode general category such as `L` or `Lu`, with or without Java's `Is` prefix.
fn general_category(name: &str) -> Option<&str> {
    const CATEGORIES: [&str; 14] = [
        "L", "Lu", "Ll", "Lt", "Lm", "Lo", "M", "N", "Nd", "P", "S", "Z", "Zs", "C",
    ];
    let name = name.strip_prefix("Is").unwrap_or(name);
    CATEGORIES.contains(&name).then_some(name)
}
