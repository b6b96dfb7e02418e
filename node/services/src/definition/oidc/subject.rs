//! Parses how the `sub` claim is produced for a client.

use zeroize::Zeroizing;

use super::super::reader::{FieldReader, UnknownKeys};
use crate::oidc::SubjectType;
use crate::release::{PersistentIdGenerator, PseudonymEncoding};

/// The class of `usernameAttributeProvider` that generates pairwise identifiers.
pub(in super::super) const PAIRWISE_CLASS: &str =
    "PairwiseOidcRegisteredServiceUsernameAttributeProvider";

const PROVIDER_KEY: &str = "usernameAttributeProvider";

pub(super) fn read(fields: &mut FieldReader<'_, '_>, service_id: &str) -> SubjectType {
    const KEY: &str = "subjectType";
    let kind = fields.text(KEY).unwrap_or_default();
    let is_pairwise = kind.trim().eq_ignore_ascii_case("pairwise");
    let is_stable = kind.trim().eq_ignore_ascii_case("stable");
    if !is_pairwise
        && !["", "public", "stable"].contains(&kind.trim().to_ascii_lowercase().as_str())
    {
        fields.error_at(KEY, "must be public, stable or pairwise");
    }
    let sector_uri = fields.text("sectorIdentifierUri");
    let sector = sector_host(sector_uri.as_deref().unwrap_or(service_id)).to_owned();
    // `is_set` requires the exact spelling. A misspelled key can be read only once, so it is left
    // for the user name parser.
    let provider = fields
        .is_set(PROVIDER_KEY)
        .then(|| fields.object(PROVIDER_KEY));
    let id = provider.flatten().and_then(read_generator);
    match (is_pairwise, id) {
        (false, _) if is_stable => SubjectType::Stable,
        (false, None) => SubjectType::Public,
        (false, Some(_)) => {
            let message = "has no effect without subjectType pairwise, as in Apereo CAS: the client \
                        receives the user name";
            fields.warn_at(PROVIDER_KEY, message);
            SubjectType::Public
        }
        (true, Some(id)) => SubjectType::Pairwise { sector, id },
        (true, None) => {
            let message = format!(
                "pairwise needs a usernameAttributeProvider of the class \
                 org.apereo.cas.services.{PAIRWISE_CLASS}. Without it, Apereo CAS sends the client the \
                 user name: write public to keep that"
            );
            fields.error_at(KEY, &message);
            SubjectType::Public
        }
    }
}

/// Reads the id generator of a pairwise provider. Returns `None` for other provider classes, which
/// are parsed elsewhere.
fn read_generator(mut provider: FieldReader<'_, '_>) -> Option<PersistentIdGenerator> {
    if provider.short_class() != PAIRWISE_CLASS {
        provider.ignore_rest();
        return None;
    }
    let mut id = PersistentIdGenerator {
        salt: Zeroizing::default(),
        attribute: None,
        encoding: PseudonymEncoding::Base64,
    };
    match provider.object("persistentIdGenerator") {
        Some(mut generator) => {
            id.salt = generator.salt().into();
            id.attribute = generator.text("attribute");
            generator.finish(UnknownKeys::Reject);
        }
        None => {
            let message = "is required, with a salt: a random one would differ from node to node";
            provider.error_at("persistentIdGenerator", message);
        }
    }
    if provider
        .text("canonicalizationMode")
        .is_some_and(|mode| mode != "NONE")
    {
        let message = "must be NONE: two users could get the same pseudonym";
        provider.error_at("canonicalizationMode", message);
    }
    if provider.flag("encryptUsername", false) {
        provider.error_at(
            "encryptUsername",
            "must be false: a pseudonym needs no encryption",
        );
    }
    provider.finish(UnknownKeys::Reject);
    Some(id)
}

/// Extracts the host from a URL or pattern exactly as Apereo CAS does, backslashes included. Any
/// difference would change every user's identifier.
fn sector_host(text: &str) -> &str {
    let rest = match text.find([':', '/', '?', '#']) {
        Some(index) if index > 0 && text[index..].starts_with(':') => &text[index + 1..],
        _ => text,
    };
    let Some(rest) = rest.strip_prefix("//") else {
        return "";
    };
    let rest = match rest.find(['@', '[', '/', '?', '#']) {
        Some(index) if rest[index..].starts_with('@') => &rest[index + 1..],
        _ => rest,
    };
    let is_ipv6_char = |c: char| c.is_ascii_hexdigit() || ":.".contains(c);
    if let Some((address, _)) = rest.strip_prefix('[').and_then(|rest| rest.split_once(']'))
        && address.chars().all(is_ipv6_char)
    {
        return &rest[..address.len() + 2];
    }
    rest.split(['[', '/', '?', '#', ':'])
        .next()
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::sector_host;

    /// The expected values come from the library that Apereo CAS 6.6 uses.
    #[test]
    fn sector_host_matches_java() {
        for (text, host) in [
            ("https://sso.example.org/oidc", "sso.example.org"),
            (r"^https://app\.example\.org/.*", r"app\.example\.org"),
            (r"^https?://app\.example\.org/.*", ""),
            ("https://app.example.org:8443/x", "app.example.org"),
            ("https://.*.example.org/x", ".*.example.org"),
            ("https://me@app.example.org", "app.example.org"),
            ("http://[::1]:80/x", "[::1]"),
            ("https://[a-z]+.example.org/", ""),
            ("org.example.app:/cb", ""),
            ("", ""),
        ] {
            assert_eq!(sector_host(text), host, "{text}");
        }
    }
}
