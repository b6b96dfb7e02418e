//! Names of entries: templates with a placeholder for a user name, and the comparison of two names
//! (RFC 4514).

/// The name that a person binds with, made from what they typed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Template {
    before: String,
    after: String,
    is_dn: bool,
}

impl Template {
    /// Reads `uid={user},ou=people,…`, `{user}@example.edu` or `EXAMPLE\{user}`; also with `{0}`, `%u` or `%s`.
    ///
    /// # Errors
    /// What is wrong with the template.
    pub fn parse(text: &str) -> Result<Self, String> {
        let marks = ["{user}", "{0}", "%u", "%s"];
        let found = marks.iter().find_map(|mark| text.split_once(mark));
        let Some((before, after)) = found else {
            return Err("has no {user}: all users would log in as the same entry".to_owned());
        };
        if marks.iter().any(|mark| after.contains(mark)) {
            return Err("has {user} twice".to_owned());
        }
        Ok(Self {
            before: before.to_owned(),
            after: after.to_owned(),
            is_dn: before.contains('='),
        })
    }

    /// Puts a user name into the placeholder.
    pub fn fill(&self, user: &str) -> String {
        let (before, after) = (&self.before, &self.after);
        if self.is_dn {
            format!("{before}{}{after}", escaped(user))
        } else {
            format!("{before}{user}{after}")
        }
    }
}

/// Escapes a value for use in a DN.
pub fn escaped(value: &str) -> String {
    let mut out = String::with_capacity(value.len());
    let last = value.len().saturating_sub(1);
    for (at, letter) in value.char_indices() {
        match letter {
            '\0' => out.push_str("\\00"),
            '"' | '+' | ',' | ';' | '<' | '>' | '\\' | '=' => out.extend(['\\', letter]),
            '#' if at == 0 => out.push_str("\\#"),
            ' ' if at == 0 || at == last => out.push_str("\\ "),
            _ => out.push(letter),
        }
    }
    out
}

/// A DN in one spelling: in lower case, and without blanks next to commas and equal signs.
pub fn folded(dn: &str) -> String {
    let mut out = String::with_capacity(dn.len());
    let mut is_escaped = false;
    for letter in dn.trim().chars().flat_map(char::to_lowercase) {
        if letter == ' ' && !is_escaped && out.ends_with([',', '=', '+']) {
            continue;
        }
        if matches!(letter, ',' | '=' | '+') && !is_escaped {
            out.truncate(out.trim_end_matches(' ').len());
        }
        is_escaped = letter == '\\' && !is_escaped;
        out.push(letter);
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_put_in_so_that_they_stay_one_value() {
        let dn = Template::parse("uid={user},ou=people,dc=example").unwrap();
        assert_eq!(dn.fill("ada"), "uid=ada,ou=people,dc=example");
        assert_eq!(
            dn.fill("a,ou=x+b=\"c"),
            "uid=a\\,ou\\=x\\+b\\=\\\"c,ou=people,dc=example"
        );
        assert_eq!(dn.fill(" #a "), "uid=\\ #a\\ ,ou=people,dc=example");
        let upn = Template::parse("%s@example.edu").unwrap();
        assert_eq!(upn.fill("ada"), "ada@example.edu");
        assert_eq!(
            Template::parse("EXAMPLE\\{0}").unwrap().fill("ada"),
            "EXAMPLE\\ada"
        );
        assert!(Template::parse("uid=ada").is_err());
        assert!(Template::parse("{user}{user}").is_err());
    }

    #[test]
    fn two_spellings_are_one_name() {
        assert_eq!(
            folded("CN=Ada L , OU = People"),
            folded("cn=ada l,ou=people")
        );
        assert_ne!(folded("cn=a\\,ou=b"), folded("cn=a,ou=b"));
    }
}
