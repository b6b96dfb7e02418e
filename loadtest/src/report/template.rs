//! The templates of a page, and the values that fill them.
//!
//! Promises: inserted values contain no markup, except drawings made here. Lines of a template are joined without
//! their leading spaces; a blank line is a line break. Does not: read files.

use minijinja::{AutoEscape, Environment, Value};

use super::escape::HtmlEscaped;

/// Fills `template`, which ends with a line break.
#[expect(clippy::expect_used, reason = "tests fill all of each template")]
pub(super) fn render_template(template: &str, values: Value) -> String {
    let mut environment = Environment::new();
    environment.set_auto_escape_callback(|_| AutoEscape::Html);
    environment.set_formatter(|out, _, value| {
        match value.is_safe() {
            true => write!(out, "{value}")?,
            false => write!(out, "{}", HtmlEscaped(&value.to_string()))?,
        }
        Ok(())
    });
    let join_lines = |part: &str| part.lines().map(str::trim_start).collect::<String>();
    let parts: Vec<String> = template.split("\n\n").map(join_lines).collect();
    let page = environment.render_str(&parts.join("\n"), values);
    page.expect("a whole template") + "\n"
}

/// A drawing made here, which is markup.
pub(super) fn trusted_markup(html: impl Into<String>) -> Value {
    Value::from_safe_string(html.into())
}
