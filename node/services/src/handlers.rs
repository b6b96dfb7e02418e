//! Restricts an application to people from certain authentication handlers.
//!
//! A user name belongs to one handler, so signing in again would not help: people of other handlers are refused.

/// Names of handlers, in upper or lower case.
#[derive(Debug, Clone, Default)]
pub struct HandlerPolicy {
    /// The person's handler must be one of these; any when empty.
    pub required: Vec<String>,
    /// The person's handler must not be one of these.
    pub excluded: Vec<String>,
    /// A passkey does not stand for the password. Here signing in again does help.
    pub requires_password: bool,
}

impl HandlerPolicy {
    /// Whether people of this handler may use the application.
    pub fn allows(&self, handler: &str) -> bool {
        let is_listed =
            |names: &[String]| names.iter().any(|name| name.eq_ignore_ascii_case(handler));
        (self.required.is_empty() || is_listed(&self.required)) && !is_listed(&self.excluded)
    }
}
