//! Restricts an application to people from certain authentication handlers.
//!
//! A user name belongs to one handler, so signing in again would not help: people of other handlers are refused.

/// Names of handlers, in upper or lower case.
#[derive(Debug, Clone, Default)]
pub struct Handlers {
    /// The person's handler must be one of these; any when empty.
    pub required: Vec<String>,
    /// The person's handler must not be one of these.
    pub excluded: Vec<String>,
    /// A passkey does not stand for the password. Here signing in again does help.
    pub wants_password: bool,
}

impl Handlers {
    /// Whether people of this handler may use the application.
    pub fn admit(&self, handler: &str) -> bool {
        let has = |names: &[String]| names.iter().any(|name| name.eq_ignore_ascii_case(handler));
        (self.required.is_empty() || has(&self.required)) && !has(&self.excluded)
    }
}
