//! Finds login forms in an HTML page.
//!
//! Only `form` and `input` tags are examined, in any order and in linear time. The login form is
//! the one with a password field.

use anyhow::bail;
use html5gum::{StartTag, Token, Tokenizer};

use crate::http::UrlOrigin;

/// Name of the field for a one-time code.
const CODE_FIELD: &str = "code";

/// A login form: its target, and the hidden fields to send.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LoginForm {
    /// The `action` as written; empty means the page's own URL.
    pub action: String,
    /// Hidden inputs, in the order of the page.
    pub hidden: Vec<(String, String)>,
    /// Name of the field for the user name.
    pub username_field: String,
    /// Name of the field for the password.
    pub password_field: String,
}

/// A form for a one-time code: its target, and the hidden fields to send.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CodeForm {
    /// As in [`LoginForm`].
    pub action: String,
    /// As in [`LoginForm`].
    pub hidden: Vec<(String, String)>,
    /// Name of the field for the code.
    pub code_field: String,
}

/// The first form of `page` that asks for a password.
pub fn find_login(page: &str) -> Option<LoginForm> {
    find_form(page, FormBuilder::into_login_form)
}

/// The first form of `page` that asks for a code, and for no password.
pub fn find_code(page: &str) -> Option<CodeForm> {
    find_form(page, FormBuilder::into_code_form)
}

/// The value of the first hidden input called `name` in a form of `page`.
pub fn find_hidden(page: &str, name: &str) -> Option<String> {
    find_form(page, |builder| {
        let field = builder.hidden.into_iter().find(|(field, _)| field == name);
        field.map(|(_, value)| value)
    })
}

/// Returns the first form of `page` that `convert` accepts.
fn find_form<T>(page: &str, convert: impl Fn(FormBuilder) -> Option<T>) -> Option<T> {
    let mut current: Option<FormBuilder> = None;
    for Ok(token) in Tokenizer::new(page) {
        match token {
            Token::StartTag(tag) if tag.name == b"form" => {
                current = Some(FormBuilder {
                    action: attribute(&tag, "action").unwrap_or_default(),
                    ..FormBuilder::default()
                });
            }
            Token::StartTag(tag) if tag.name == b"input" => {
                current
                    .iter_mut()
                    .for_each(|builder| builder.add_input(&tag));
            }
            Token::EndTag(tag) if tag.name == b"form" => {
                if let Some(form) = current.take().and_then(&convert) {
                    return Some(form);
                }
            }
            _ => {}
        }
    }
    current.and_then(convert)
}

/// Returns the URL to which a form is submitted.
///
/// # Errors
/// Fails if its origin differs from the page's, so that the password never goes to another server.
pub fn submit_url(page_url: &str, action: &str) -> anyhow::Result<String> {
    let url = resolve(page_url, action);
    let origin = |url: &str| UrlOrigin::parse(&url.to_ascii_lowercase()).ok();
    let target = origin(&url);
    if target.is_some() && target == origin(page_url) {
        return Ok(url);
    }
    let url_without_query = url.split(['?', '#']).next().unwrap_or_default();
    bail!(
        "the login form would be sent to another server, {url_without_query}; nothing is sent there"
    )
}

/// Joins a form's `action` with the URL of its page.
pub fn resolve(page_url: &str, action: &str) -> String {
    if action.is_empty() {
        return page_url.to_owned();
    }
    if action.starts_with("https://") || action.starts_with("http://") {
        return action.to_owned();
    }
    if action.starts_with("//") {
        let scheme = page_url.split_once("//").map_or("", |(scheme, _)| scheme);
        return format!("{scheme}{action}");
    }
    let authority_start = page_url.find("://").map_or(0, |at| at + 3);
    let origin_end = page_url[authority_start..]
        .find('/')
        .map_or(page_url.len(), |at| authority_start + at);
    let path_end = page_url.find('?').unwrap_or(page_url.len());
    if action.starts_with('/') {
        return format!("{}{action}", &page_url[..origin_end]);
    }
    if action.starts_with('?') {
        return format!("{}{action}", &page_url[..path_end]);
    }
    let directory_end = page_url[..path_end]
        .rfind('/')
        .map_or(origin_end, |at| at + 1);
    if directory_end <= authority_start {
        return format!("{page_url}/{action}");
    }
    format!("{}{action}", &page_url[..directory_end])
}

#[derive(Default)]
struct FormBuilder {
    action: String,
    hidden: Vec<(String, String)>,
    text_field: Option<String>,
    password_field: Option<String>,
}

impl FormBuilder {
    fn add_input(&mut self, tag: &StartTag<()>) {
        let Some(name) = attribute(tag, "name") else {
            return;
        };
        let kind = attribute(tag, "type").unwrap_or_default();
        match kind.to_ascii_lowercase().as_str() {
            "hidden" => {
                let value = attribute(tag, "value").unwrap_or_default();
                self.hidden.push((name, value));
            }
            "password" => self.password_field = self.password_field.take().or(Some(name)),
            "" | "text" | "email" => self.text_field = self.text_field.take().or(Some(name)),
            _ => {}
        }
    }

    fn into_login_form(self) -> Option<LoginForm> {
        Some(LoginForm {
            action: self.action,
            hidden: self.hidden,
            username_field: self.text_field?,
            password_field: self.password_field?,
        })
    }

    fn into_code_form(self) -> Option<CodeForm> {
        let code_field = self.text_field.filter(|name| name == CODE_FIELD)?;
        self.password_field.is_none().then_some(CodeForm {
            action: self.action,
            hidden: self.hidden,
            code_field,
        })
    }
}

fn attribute(tag: &StartTag<()>, name: &str) -> Option<String> {
    let value = tag.attributes.get(name.as_bytes())?;
    Some(String::from_utf8_lossy(value).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_hidden_inputs_in_any_order_and_quoting() {
        let page = r#"<form action="/search"><input name=q></form><!-- <form> -->
            <FORM id=fm1 method="post" action='login?service=a&amp;x=1'>
            <input value="e1&#x2f;&#43;" name="execution" type="hidden"/>
            <input type=hidden name=_eventId value=submit />
            <input type="text" id="username" name="username" required>
            <input name="password" type="password" autocomplete="off">
            <input type="checkbox" name="rememberMe" value="true"></FORM>"#;
        let form = find_login(page).unwrap();
        assert_eq!(form.action, "login?service=a&x=1");
        let expected = [("execution", "e1/+"), ("_eventId", "submit")];
        let expected: Vec<_> = expected
            .iter()
            .map(|(n, v)| ((*n).to_owned(), (*v).to_owned()))
            .collect();
        assert_eq!(form.hidden, expected);
        assert_eq!(
            (form.username_field.as_str(), form.password_field.as_str()),
            ("username", "password")
        );
    }

    /// The MFA page has three forms: for a security key, a TOTP code and a recovery code.
    #[test]
    fn finds_the_first_code_form() {
        let page = r#"<form action="login"><input type=hidden name=answer></form>
            <form action="login?service=a"><input name="code" type="text">
            <input type="checkbox" name="rememberBrowser"><input type=hidden name=attempt value=7></form>
            <form action="recovery"><input name="code"></form>"#;
        let form = find_code(page).unwrap();
        assert_eq!(form.action, "login?service=a");
        assert_eq!(form.hidden, [("attempt".to_owned(), "7".to_owned())]);
        assert_eq!(find_login(page), None);
        assert_eq!(
            find_code("<form><input name=code><input name=p type=password>"),
            None
        );
    }

    #[test]
    fn no_form_without_a_password() {
        assert_eq!(find_login("<form><input type=hidden name=a></form>"), None);
        assert_eq!(find_login("<"), None);
        assert_eq!(find_login("<input ="), None);
        assert_eq!(find_login("<form =x='"), None);
    }

    #[test]
    fn action_is_joined_as_browsers_do() {
        let page = "https://h:1/cas/login?service=a/b";
        assert_eq!(resolve(page, ""), page);
        assert_eq!(resolve(page, "login"), "https://h:1/cas/login");
        assert_eq!(resolve(page, "/cas/login"), "https://h:1/cas/login");
        assert_eq!(resolve(page, "?x"), "https://h:1/cas/login?x");
        assert_eq!(resolve("https://h:1", "login"), "https://h:1/login");
        assert_eq!(resolve(page, "https://o/"), "https://o/");
        assert_eq!(resolve(page, "//o/x"), "https://o/x");
    }

    #[test]
    fn password_is_sent_to_the_same_origin_only() {
        let page = "https://sso.example.org/cas/login";
        for action in [
            "",
            "login",
            "/cas/login",
            "https://SSO.example.org:443/cas/login",
        ] {
            assert!(submit_url(page, action).is_ok(), "{action}");
        }
        for action in [
            "https://evil.example.org/login",
            "//evil.example.org/login",
            "http://sso.example.org/cas/login",
            "https://sso.example.org:8443/cas/login",
            "https://sso.example.org@evil.example.org/login",
        ] {
            assert!(submit_url(page, action).is_err(), "{action}");
        }
    }
}
