//! Restricts a service to the users of certain authentication handlers.
//!
//! Each user name belongs to one handler, so other users are denied access rather than asked to log
//! in again.

/// The authentication handlers that a service accepts. Names are case-insensitive.
#[derive(Debug, Clone, Default)]
pub struct HandlerPolicy {
    /// The user's handler must be one of these, unless the list is empty.
    pub required: Vec<String>,
    /// The user's handler must not be one of these.
    pub excluded: Vec<String>,
    /// Whether a user who logged in with a passkey must log in again with a password.
    pub requires_password: bool,
}

impl HandlerPolicy {
    /// Returns whether users of this handler may use the service.
    pub fn allows(&self, handler: &str) -> bool {
        let is_listed =
            |names: &[String]| names.iter().any(|name| name.eq_ignore_ascii_case(handler));
        (self.required.is_empty() || is_listed(&self.required)) && !is_listed(&self.excluded)
    }
}
