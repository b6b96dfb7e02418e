//! An HTTP response, with helpers for reading Castor's pages.

use http::{HeaderMap, StatusCode};
use serde_json::Value;

#[derive(Debug)]
pub(crate) struct BufferedResponse {
    pub(crate) status: StatusCode,
    pub(crate) headers: HeaderMap,
    pub(crate) body: String,
}

impl BufferedResponse {
    /// Returns a header value, or an empty string if it is absent.
    pub(crate) fn header(&self, name: &str) -> &str {
        self.headers
            .get(name)
            .and_then(|v| v.to_str().ok())
            .unwrap_or_default()
    }

    /// Returns the ticket in the redirect to the service.
    pub(crate) fn ticket(&self) -> String {
        let location = self.header("location");
        let ticket = location.split_once("ticket=").map(|(_, t)| t);
        let ticket = ticket
            .unwrap_or_else(|| panic!("no ticket: {} to {location:?}\n{}", self.status, self.body));
        ticket.split('&').next().unwrap_or_default().to_owned()
    }

    /// Returns the hidden fields of all forms.
    pub(crate) fn hidden_fields(&self) -> Vec<(String, String)> {
        let inputs = self.body.split("<input").skip(1);
        let tags = inputs.map(|rest| rest.split('>').next().unwrap_or_default());
        let hidden = tags.filter(|tag| attribute(tag, "type").as_deref() == Some("hidden"));
        hidden
            .filter_map(|tag| Some((attribute(tag, "name")?, attribute(tag, "value")?)))
            .collect()
    }

    /// Returns the action and fields of an auto-submitting form with a SAML message.
    pub(crate) fn saml_form(&self) -> Option<(String, Vec<(String, String)>)> {
        let fields = self.hidden_fields();
        let is_message = |name: &str| name == "SAMLRequest" || name == "SAMLResponse";
        if !fields.iter().any(|(name, _)| is_message(name)) {
            return None;
        }
        let (_, form) = self.body.split_once("<form")?;
        Some((attribute(form.split('>').next()?, "action")?, fields))
    }

    /// Returns the image URLs by which the page performs front-channel logout.
    pub(crate) fn logout_images(&self) -> Vec<String> {
        let tags = self.body.split("<img class=\"tell\"").skip(1);
        tags.filter_map(|tag| attribute(tag, "src")).collect()
    }

    /// Returns the URL to which the logout page continues automatically.
    pub(crate) fn continue_url(&self) -> Option<String> {
        let (_, tag) = self.body.split_once("id=\"continue\"")?;
        attribute(tag, "href")
    }

    pub(crate) fn is_login_form(&self) -> bool {
        self.status == 200 && self.body.contains("type=\"password\"")
    }

    /// Parses a JSON validation response into the user name or the error code.
    pub(crate) fn validation_result(&self) -> Result<String, String> {
        let json: Value = serde_json::from_str(&self.body).map_err(|_| self.status.to_string())?;
        let response = &json["serviceResponse"];
        let text = |value: &Value| value.as_str().map(str::to_owned);
        if let Some(user) = text(&response["authenticationSuccess"]["user"]) {
            return Ok(user);
        }
        Err(text(&response["authenticationFailure"]["code"]).unwrap_or_else(|| self.body.clone()))
    }
}

fn attribute(tag: &str, name: &str) -> Option<String> {
    let (_, rest) = tag.split_once(&format!("{name}=\""))?;
    Some(unescape_html(rest.split('"').next()?))
}

/// Decodes the character references that occur in the pages of Castor and the test services.
pub(crate) fn unescape_html(text: &str) -> String {
    let mut parts = text.split('&');
    let mut plain = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (name, rest) = part.split_once(';').unwrap_or(("", part));
        let number = match name.strip_prefix("#x") {
            Some(digits) => u32::from_str_radix(digits, 16).ok(),
            None => name
                .strip_prefix('#')
                .and_then(|digits| digits.parse().ok()),
        };
        plain.push(match name {
            "quot" => '"',
            "lt" => '<',
            "gt" => '>',
            _ => number.and_then(char::from_u32).unwrap_or('&'),
        });
        plain.push_str(rest);
    }
    plain
}
