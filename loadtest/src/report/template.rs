//! Renders the HTML templates.
//!
//! Values are escaped unless they are marked as trusted. Template lines are joined without their
//! indentation, and a blank line becomes a line break.

use minijinja::{AutoEscape, Environment, Value};

use super::escape::HtmlEscaped;

/// Renders `template` and appends a newline.
#[expect(clippy::expect_used, reason = "tests render every template")]
pub(super) fn render_template(template: &str, values: Value) -> String {
    let mut environment = Environment::new();
    environment.set_auto_escape_callback(|_| AutoEscape::Html);
    environment.set_formatter(|out, _, value| {
        if value.is_safe() {
            write!(out, "{value}")?
        } else {
            write!(out, "{}", HtmlEscaped(&value.to_string()))?
        }
        Ok(())
    });
    let join_lines = |part: &str| part.lines().map(str::trim_start).collect::<String>();
    let parts: Vec<String> = template.split("\n\n").map(join_lines).collect();
    let page = environment.render_str(&parts.join("\n"), values);
    page.expect("the built-in templates are valid") + "\n"
}

/// Exempts markup that this crate generated from escaping.
pub(super) fn trusted_markup(html: impl Into<String>) -> Value {
    Value::from_safe_string(html.into())
}
