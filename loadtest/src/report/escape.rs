//! Escapes text from a record for HTML and Markdown.
//!
//! The output has no markup or control characters, so a record cannot alter a page or a terminal.

use std::fmt;

/// Displays text escaped for an element or a quoted attribute.
pub struct HtmlEscaped<'a>(pub &'a str);

impl fmt::Display for HtmlEscaped<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        use fmt::Write as _;
        for c in self.0.chars().map(printable) {
            match c {
                '&' => f.write_str("&amp;")?,
                '<' => f.write_str("&lt;")?,
                '>' => f.write_str("&gt;")?,
                '"' => f.write_str("&quot;")?,
                '\'' => f.write_str("&#39;")?,
                _ => f.write_char(c)?,
            }
        }
        Ok(())
    }
}

/// Escapes text for any position in a Markdown line or table cell.
pub fn markdown(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    if starts_block(text) {
        out.push('\\');
    }
    let mut previous = None;
    let mut rest = text.chars().map(printable).peekable();
    while let Some(c) = rest.next() {
        let is_word_char = |c: Option<char>| c.is_some_and(char::is_alphanumeric);
        match c {
            '<' => out.push_str("&lt;"),
            '&' => out.push_str("&amp;"),
            // Inside a word this character has no effect in Markdown, and the names of figures stay
            // readable.
            '_' if is_word_char(previous) && is_word_char(rest.peek().copied()) => out.push(c),
            '\\' | '`' | '*' | '_' | '[' | ']' | '|' => {
                out.push('\\');
                out.push(c);
            }
            _ => out.push(c),
        }
        previous = Some(c);
    }
    out
}

/// Whether Markdown would take a line of this text for a heading, a quotation, a list item or a
/// rule.
fn starts_block(text: &str) -> bool {
    let is_rule = |mark: char| text.len() > 2 && text.trim_end().chars().all(|c| c == mark);
    let Some(mark @ ('#' | '>' | '-' | '+' | '=')) = text.chars().next() else {
        return false;
    };
    let rest = text.trim_start_matches(mark);
    matches!(mark, '#' | '>') || rest.starts_with(' ') || is_rule(mark)
}

/// Escapes text for a Markdown code span by replacing backticks.
pub fn code(text: &str) -> String {
    text.chars()
        .map(printable)
        .map(|c| if c == '`' { '\'' } else { c })
        .collect()
}

/// Replaces characters that move the cursor, change the direction of writing or are not allowed in
/// XML by spaces.
fn printable(c: char) -> char {
    let is_bidi =
        matches!(c, '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    if c.is_control() || is_bidi || matches!(c, '\u{fffe}' | '\u{ffff}') {
        ' '
    } else {
        c
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn markup_becomes_text() {
        let hostile = "<b a=\"1\" c='2'>&\u{1b}[31m\u{202e}";
        assert_eq!(
            HtmlEscaped(hostile).to_string(),
            "&lt;b a=&quot;1&quot; c=&#39;2&#39;&gt;&amp; [31m "
        );
        assert_eq!(
            markdown("a|b\n`<i>` [x](y)"),
            "a\\|b \\`&lt;i>\\` \\[x\\](y)"
        );
        assert_eq!(markdown("a&lt; _b_ c_d"), "a&amp;lt; \\_b\\_ c_d");
        for (text, safe) in [
            ("# a", "\\# a"),
            ("> a", "\\> a"),
            ("- a", "\\- a"),
            ("---", "\\---"),
            ("-", "-"),
            ("-5", "-5"),
        ] {
            assert_eq!(markdown(text), safe);
        }
        assert_eq!(code("a`b\r"), "a'b ");
    }
}
