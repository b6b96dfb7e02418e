//! Bind name templates, and the escaping and comparison of distinguished names (RFC 4514).

/// Builds the DN, UPN or down-level logon name for a direct bind.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BindNameTemplate {
    prefix: String,
    suffix: String,
    is_dn: bool,
}

/// Why a bind name template is invalid.
#[derive(Debug, thiserror::Error)]
pub enum BindNameError {
    #[error("has no {{user}}: all users would log in as the same entry")]
    MissingPlaceholder,
    #[error("has {{user}} twice")]
    RepeatedPlaceholder,
}

impl BindNameTemplate {
    /// Parses `uid={user},ou=users,…`, `{user}@example.edu` or `EXAMPLE\{user}`. `{0}`, `%u` and `%s` are aliases of
    /// `{user}`.
    ///
    /// # Errors
    /// The placeholder is missing or repeated.
    pub fn parse(text: &str) -> Result<Self, BindNameError> {
        let placeholders = ["{user}", "{0}", "%u", "%s"];
        let found = placeholders
            .iter()
            .find_map(|placeholder| text.split_once(placeholder));
        let Some((prefix, suffix)) = found else {
            return Err(BindNameError::MissingPlaceholder);
        };
        if placeholders
            .iter()
            .any(|placeholder| suffix.contains(placeholder))
        {
            return Err(BindNameError::RepeatedPlaceholder);
        }
        Ok(Self {
            prefix: prefix.to_owned(),
            suffix: suffix.to_owned(),
            is_dn: prefix.contains('='),
        })
    }

    /// Substitutes the user name, and escapes it if the template is a DN.
    pub fn render(&self, user: &str) -> String {
        let (prefix, suffix) = (&self.prefix, &self.suffix);
        if self.is_dn {
            format!("{prefix}{}{suffix}", escape_value(user))
        } else {
            format!("{prefix}{user}{suffix}")
        }
    }
}

/// Escapes a value for use in a DN.
pub fn escape_value(value: &str) -> String {
    let mut out = String::with_capacity(value.len());
    let last = value.len().saturating_sub(1);
    for (index, character) in value.char_indices() {
        match character {
            '\0' => out.push_str("\\00"),
            '"' | '+' | ',' | ';' | '<' | '>' | '\\' | '=' => out.extend(['\\', character]),
            '#' if index == 0 => out.push_str("\\#"),
            ' ' if index == 0 || index == last => out.push_str("\\ "),
            _ => out.push(character),
        }
    }
    out
}

/// Prepares a DN for comparison: converts it to lower case, and removes spaces around separators.
pub fn normalize(dn: &str) -> String {
    let mut out = String::with_capacity(dn.len());
    let mut is_escaped = false;
    for character in dn.trim().chars().flat_map(char::to_lowercase) {
        if character == ' ' && !is_escaped && out.ends_with([',', '=', '+']) {
            continue;
        }
        if matches!(character, ',' | '=' | '+') && !is_escaped {
            out.truncate(out.trim_end_matches(' ').len());
        }
        is_escaped = character == '\\' && !is_escaped;
        out.push(character);
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn username_is_escaped_in_a_dn() {
        let dn = BindNameTemplate::parse("uid={user},ou=people,dc=example").unwrap();
        assert_eq!(dn.render("ada"), "uid=ada,ou=people,dc=example");
        assert_eq!(
            dn.render("a,ou=x+b=\"c"),
            "uid=a\\,ou\\=x\\+b\\=\\\"c,ou=people,dc=example"
        );
        assert_eq!(dn.render(" #a "), "uid=\\ #a\\ ,ou=people,dc=example");
        let upn = BindNameTemplate::parse("%s@example.edu").unwrap();
        assert_eq!(upn.render("ada"), "ada@example.edu");
        assert_eq!(
            BindNameTemplate::parse("EXAMPLE\\{0}")
                .unwrap()
                .render("ada"),
            "EXAMPLE\\ada"
        );
        assert!(BindNameTemplate::parse("uid=ada").is_err());
        assert!(BindNameTemplate::parse("{user}{user}").is_err());
    }

    #[test]
    fn normalization_ignores_case_and_spaces() {
        assert_eq!(
            normalize("CN=Ada L , OU = People"),
            normalize("cn=ada l,ou=people")
        );
        assert_ne!(normalize("cn=a\\,ou=b"), normalize("cn=a,ou=b"));
    }
}
