//! Connects an application that speaks OpenID Connect: its definition, and what to type into its settings.
//!
//! The command `castor oidc add` and the console make the same and say the same. [`applications`] has the words of well-known
//! applications.

pub mod applications;

use std::net::IpAddr;

use castor_api::oidc::OidcClient;
use castor_oidc::redirect_uri::{self, Error};
use castor_url::Url;
use castor_util::clock::Rng;
use serde_json::{Value as Json, json};

use super::address::{SPECIAL, literal};
use super::definition::RegisteredService;
use super::oidc::{ClientProof, OFFLINE_ACCESS, RedirectUris};

/// The class of definitions for such applications.
pub const CLASS: &str = "org.apereo.cas.services.OidcRegisteredService";
/// The class of [`release`].
pub const RELEASE: &str = "org.apereo.cas.oidc.claims.OidcScopeFreeAttributeReleasePolicy";
/// What applications usually ask for: who it is, the name, and the mail address.
pub const SCOPES: [&str; 3] = ["openid", "profile", "email"];

/// Characters that nobody takes for others, and that no way of sending a secret changes. There are 32, so that each is as likely.
const LETTERS: &[u8; 32] = b"abcdefghijkmnpqrstuvwxyz23456789";
/// Letters of a secret: 200 bits.
const SECRET: usize = 40;
/// Letters that keep a client id apart from others.
const SUFFIX: usize = 6;
/// Longest part of a name in a client id.
const NAME_MAX: usize = 32;

/// Why people cannot be sent back to an address, and what to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unusable {
    /// See [`redirect_uri::check`].
    #[error("{0}: {remedy}", remedy = remedy(*.0))]
    Address(#[from] Error),
    /// Whoever may choose a part of an address can get codes for other people's accounts.
    #[error("the redirect URI contains *: wildcards are not allowed, so list each URI in full")]
    Pattern,
    /// Everybody on the way could read the code.
    #[error(
        "the redirect URI begins with http: use https. Plain http is allowed only on localhost or \
         in a private network"
    )]
    Open,
}

fn remedy(error: Error) -> &'static str {
    match error {
        Error::TooLong => "use a shorter one",
        Error::Character => "percent-encode such characters",
        Error::Fragment => "leave out the # and what follows",
        Error::Scheme | Error::Host => {
            "copy it from the application, such as https://wiki.example.org/callback"
        }
        Error::Dots => "write it without . and .. between slashes",
    }
}

/// Checks an address before it is registered.
///
/// # Errors
/// No answer may go there.
pub fn check(uri: &str) -> Result<(), Unusable> {
    if uri.contains('*') {
        return Err(Unusable::Pattern);
    }
    redirect_uri::check(uri)?;
    match Url::parse(uri) {
        Some(url) if url.has_scheme("http") && !is_near(url.host()) => Err(Unusable::Open),
        _ => Ok(()),
    }
}

/// Whether a host is this machine or in a private network.
fn is_near(host: &str) -> bool {
    let host = host.trim_matches(['[', ']']);
    match host.parse() {
        Ok(IpAddr::V4(ip)) => ip.is_loopback() || ip.is_private() || ip.is_link_local(),
        Ok(IpAddr::V6(ip)) => {
            ip.is_loopback() || ip.is_unique_local() || ip.is_unicast_link_local()
        }
        Err(_) => !host.contains('.') || host.ends_with(".localhost"),
    }
}

/// A new definition, still without its name, addresses and client id.
pub fn begin(id: u64) -> Json {
    json!({
        "@class": CLASS,
        "serviceId": "",
        "name": "",
        "id": id,
        // Whoever registers an application here has decided already.
        "bypassApprovalPrompt": true,
        "generateRefreshToken": true,
        "scopes": scopes(false),
        "subjectType": "stable",
    })
}

/// The `scopes` of a new definition.
pub fn scopes(has_offline_access: bool) -> Json {
    let others = ["groups"]
        .into_iter()
        .chain(has_offline_access.then_some(OFFLINE_ACCESS));
    json!([
        "java.util.HashSet",
        SCOPES.into_iter().chain(others).collect::<Vec<_>>()
    ])
}

/// The `serviceId` for exactly these redirect URIs.
pub fn pattern_of(uris: &[String]) -> String {
    let one = |uri: &String| {
        let escaped = uri.chars().flat_map(|c| {
            let escape = SPECIAL.contains(c).then_some('\\');
            escape.into_iter().chain([c])
        });
        escaped.collect::<String>()
    };
    uris.iter().map(one).collect::<Vec<_>>().join("|")
}

/// The redirect URIs in a `serviceId`, if it is a plain list of them.
pub fn uris_of(pattern: &str) -> Option<Vec<String>> {
    pattern.split('|').map(literal).collect()
}

/// Gives a definition that has a name and addresses a new client id, and a new secret. Programs on people's own machines can
/// keep no secret, and get none; nor does an application that `is_public`.
pub fn identify(document: &mut Json, is_public: bool, rng: &Rng) {
    let pattern = document["serviceId"].as_str().unwrap_or_default();
    let is_program = pattern.split('|').all(|uri| !uri.starts_with("http"));
    let name = document["name"].as_str().unwrap_or_default().to_lowercase();
    let words = name.split(|c: char| !c.is_ascii_alphanumeric());
    let mut words: Vec<&str> = words.filter(|word| !word.is_empty()).collect();
    while words.join("-").len() > NAME_MAX {
        words.pop();
    }
    let suffix = letters::<SUFFIX>(rng);
    words.push(&suffix);
    document["clientId"] = json!(words.join("-"));
    let (method, secret) = match is_public || is_program {
        true => (json!("none"), Json::Null),
        false => (Json::Null, json!(letters::<SECRET>(rng))),
    };
    for (key, value) in [
        ("tokenEndpointAuthenticationMethod", method),
        ("clientSecret", secret),
    ] {
        match (document.as_object_mut(), value) {
            (Some(members), Json::Null) => drop(members.shift_remove(key)),
            (Some(members), value) => drop(members.insert(key.to_owned(), value)),
            (None, _) => {}
        }
    }
}

/// The `attributeReleasePolicy` that tells an application these claims beside those that it asks for.
pub fn release(claims: &[String]) -> Json {
    json!({ "@class": RELEASE, "allowedAttributes": ["java.util.ArrayList", claims] })
}

fn letters<const N: usize>(rng: &Rng) -> String {
    let bytes = rng.bytes::<N>().into_iter();
    let letters = bytes.filter_map(|byte| LETTERS.get(usize::from(byte) % LETTERS.len()));
    letters.copied().map(char::from).collect()
}

/// What an application has to know of itself; `None` if it speaks something else.
pub fn client(service: &RegisteredService) -> Option<OidcClient> {
    let terms = service.oidc.as_ref()?;
    Some(OidcClient {
        name: service.name.clone(),
        definition: service.id,
        file: None,
        client_id: terms.client_id.clone(),
        client_secret: match &terms.proof {
            ClientProof::Secret(secrets) => secrets.last().map(|secret| secret.to_string()),
            ClientProof::Keys(_) | ClientProof::Public => None,
        },
        token_endpoint_auth_method: match terms.proof {
            ClientProof::Secret(_) => "client_secret_basic",
            ClientProof::Keys(_) => "private_key_jwt",
            ClientProof::Public => "none",
        }
        .to_owned(),
        redirect_uris: match &terms.redirect_uris {
            RedirectUris::Exact(all) => {
                let addresses = all.iter().filter(|uri| redirect_uri::check(uri).is_ok());
                addresses.cloned().collect()
            }
            RedirectUris::Covered(_) => Vec::new(),
        },
        scopes: terms.scopes.clone(),
    })
}

#[cfg(test)]
mod tests;
