//! Pairwise subject identifiers.

use aws_lc_rs::digest::{Context, SHA1_FOR_LEGACY_USE_ONLY};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

/// Computes a user's pairwise `sub`. The result equals that of Apereo CAS, so users keep their
/// accounts after a migration.
///
/// All clients of one sector get the same value. The sector comes from the service definition and
/// may be empty.
///
/// *Security*: anyone who knows the salt can identify the user. Changing the salt changes every
/// subject.
#[must_use]
pub fn pairwise(sector: &str, user: &str, salt: &str) -> String {
    let mut context = Context::new(&SHA1_FOR_LEGACY_USE_ONLY);
    if !sector.trim().is_empty() {
        context.update(sector.as_bytes());
        context.update(b"!");
    }
    context.update(user.as_bytes());
    context.update(b"!");
    context.update(salt.replace('\n', " ").as_bytes());
    STANDARD.encode(context.finish())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Computed with `printf TEXT | openssl sha1 -binary | base64`.
    #[test]
    fn subject_is_digest_of_sector_user_and_salt() {
        let host = pairwise("app.example.org", "casuser", "salt");
        assert_eq!(host, "sGKa8I8qXEbr9mghOfNxD8AZxLU=");
        let pattern = pairwise(r"app\.example\.org", "casuser", "salt");
        assert_eq!(pattern, "cFXsVHuI9pG7kX3+HTiAQ7aqIzQ=");
        assert_eq!(
            pairwise("", "casuser", "sa\nlt"),
            "QX1vyrWHglOzGJvaZG3xMztNJMg="
        );
    }
}
