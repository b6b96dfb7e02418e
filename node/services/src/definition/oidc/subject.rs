//! Reads by which name an application knows people.

use zeroize::Zeroizing;

use super::super::reader::{Fields, Unknown};
use crate::oidc::Subject;
use crate::release::{Encoding, PersistentId};

/// The kind of `usernameAttributeProvider` that makes pseudonyms for a sector.
pub(in super::super) const PAIRWISE: &str =
    "PairwiseOidcRegisteredServiceUsernameAttributeProvider";

const PROVIDER: &str = "usernameAttributeProvider";

pub(super) fn read(fields: &mut Fields<'_, '_>, service_id: &str) -> Subject {
    const KEY: &str = "subjectType";
    let kind = fields.text(KEY).unwrap_or_default();
    let is_pairwise = kind.trim().eq_ignore_ascii_case("pairwise");
    let is_stable = kind.trim().eq_ignore_ascii_case("stable");
    if !is_pairwise
        && !["", "public", "stable"].contains(&kind.trim().to_ascii_lowercase().as_str())
    {
        fields.error_at(KEY, "must be public, stable or pairwise");
    }
    let place = fields.text("sectorIdentifierUri");
    let sector = sector(place.as_deref().unwrap_or(service_id)).to_owned();
    // A misspelt key is read once, and the user name needs it.
    let provider = fields.says(PROVIDER).then(|| fields.object(PROVIDER));
    let id = provider.flatten().and_then(generator);
    match (is_pairwise, id) {
        (false, _) if is_stable => Subject::Stable,
        (false, None) => Subject::Public,
        (false, Some(_)) => {
            let says = "has no effect without subjectType pairwise, as in Apereo CAS: the client \
                        receives the user name";
            fields.warn_at(PROVIDER, says);
            Subject::Public
        }
        (true, Some(id)) => Subject::Pairwise { sector, id },
        (true, None) => {
            let says = format!(
                "pairwise needs a usernameAttributeProvider of the class \
                 org.apereo.cas.services.{PAIRWISE}. Without it, Apereo CAS sends the client the \
                 user name: write public to keep that"
            );
            fields.error_at(KEY, &says);
            Subject::Public
        }
    }
}

/// `None` for a provider of another kind, which is read elsewhere.
fn generator(mut provider: Fields<'_, '_>) -> Option<PersistentId> {
    if provider.short_class() != PAIRWISE {
        provider.abandon();
        return None;
    }
    let mut id = PersistentId {
        salt: Zeroizing::default(),
        attribute: None,
        encoding: Encoding::Base64,
    };
    match provider.object("persistentIdGenerator") {
        Some(mut generator) => {
            id.salt = generator.salt().into();
            id.attribute = generator.text("attribute");
            generator.finish(Unknown::Refuse);
        }
        None => {
            let says = "is required, with a salt: a random one would differ from node to node";
            provider.error_at("persistentIdGenerator", says);
        }
    }
    if provider
        .text("canonicalizationMode")
        .is_some_and(|mode| mode != "NONE")
    {
        let says = "must be NONE: two users could get the same pseudonym";
        provider.error_at("canonicalizationMode", says);
    }
    if provider.flag("encryptUsername", false) {
        provider.error_at(
            "encryptUsername",
            "must be false: a pseudonym needs no encryption",
        );
    }
    provider.finish(Unknown::Refuse);
    Some(id)
}

/// The host as Java reads it from a pattern, with its backslashes, or from a URL. Another reading would make strangers of
/// all people.
fn sector(text: &str) -> &str {
    let rest = match text.find([':', '/', '?', '#']) {
        Some(at) if at > 0 && text[at..].starts_with(':') => &text[at + 1..],
        _ => text,
    };
    let Some(rest) = rest.strip_prefix("//") else {
        return "";
    };
    let rest = match rest.find(['@', '[', '/', '?', '#']) {
        Some(at) if rest[at..].starts_with('@') => &rest[at + 1..],
        _ => rest,
    };
    let is_address = |c: char| c.is_ascii_hexdigit() || ":.".contains(c);
    if let Some((address, _)) = rest.strip_prefix('[').and_then(|rest| rest.split_once(']'))
        && address.chars().all(is_address)
    {
        return &rest[..address.len() + 2];
    }
    rest.split(['[', '/', '?', '#', ':'])
        .next()
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::sector;

    /// As the library of Apereo CAS 6.6 reads them.
    #[test]
    fn the_sector_is_the_host_as_java_reads_it() {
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
            assert_eq!(sector(text), host, "{text}");
        }
    }
}
