//! Reads by which name an application introduces itself, and how it proves that it is this application.

use castor_oidc::Secret;
use castor_oidc::jwk;
use zeroize::Zeroizing;

use super::super::KeyPlace;
use super::super::reader::{Fields, Unknown, path_of};
use crate::oidc::ClientProof;

const SECRET: &str = "clientSecret";
const METHOD: &str = "tokenEndpointAuthenticationMethod";
const KEYS: &str = "jwks";

/// `clientId`
pub(super) fn id(fields: &mut Fields<'_, '_>) -> String {
    const KEY: &str = "clientId";
    let id = fields.required_text(KEY, 512).unwrap_or_default();
    if is_expression(&id) {
        fields.error_at(KEY, "expressions are not evaluated; write the name itself");
    }
    id.trim().to_owned()
}

fn is_expression(text: &str) -> bool {
    text.contains("${") || text.contains("#{")
}

/// The proof, and the file that has its keys.
pub(super) fn proof(fields: &mut Fields<'_, '_>) -> (ClientProof, Option<KeyPlace>) {
    let secrets = secrets(fields);
    let method = fields.text(METHOD).unwrap_or_default();
    match method.trim() {
        "private_key_jwt" => return keys(fields),
        "" | "client_secret_basic" | "client_secret_post" => {}
        "client_secret_jwt" => {
            let says = "has no effect: the client must send the secret itself, with \
                        client_secret_basic or client_secret_post";
            fields.warn_at(METHOD, says);
        }
        "none" if !secrets.is_empty() => {
            let says = "lets anyone who knows the clientId authenticate, although there is a \
                        clientSecret: remove one of them";
            fields.error_at(METHOD, says);
        }
        "none" => {}
        _ => {
            let says = "is not supported: use client_secret_basic or private_key_jwt";
            fields.error_at(METHOD, says);
        }
    }
    // These keys encrypt tokens for the application, or say nothing.
    fields.ignore(&[KEYS]);
    if secrets.is_empty() && method.trim() != "none" {
        let says = "is missing, so the client must use PKCE with S256: without it, anyone who \
                    knows the clientId could impersonate it. For a public client, set \
                    tokenEndpointAuthenticationMethod to none";
        fields.warn_at(SECRET, says);
    }
    match secrets.is_empty() {
        true => (ClientProof::Public, None),
        false => (ClientProof::Secret(secrets), None),
    }
}

fn secrets(fields: &mut Fields<'_, '_>) -> Vec<Secret> {
    let mut secrets: Vec<Zeroizing<String>> = fields
        .scalar(SECRET)
        .map(Zeroizing::new)
        .into_iter()
        .collect();
    // The name of this member since version 8.
    fields.each("clientSecrets", |mut one| {
        secrets.extend(one.scalar("value").map(Zeroizing::new));
        one.finish(Unknown::Refuse);
    });
    if secrets
        .iter()
        .any(|secret| secret.starts_with("{cas-cipher}"))
    {
        let says = "is encrypted with a key of Apereo CAS: write the secret in plain text";
        fields.error_at(SECRET, says);
    } else if secrets.iter().any(|secret| is_expression(secret)) {
        fields.error_at(
            SECRET,
            "expressions are not evaluated; write the secret itself",
        );
    }
    secrets
        .iter()
        .map(|secret| secret.as_str().into())
        .collect()
}

fn keys(fields: &mut Fields<'_, '_>) -> (ClientProof, Option<KeyPlace>) {
    let line = fields.line(KEYS);
    let text = fields.required_text(KEYS, jwk::SET_MAX).unwrap_or_default();
    let (mut keys, mut file) = (Vec::new(), None);
    if let Some(path) = path_of(text.trim()) {
        let path = path.to_owned();
        file = Some(KeyPlace { path, line });
    } else if text.trim_start().starts_with('{') {
        match jwk::read_set(&text) {
            Ok(read) => keys = read,
            Err(error) => fields.error_at(KEYS, &error.to_string()),
        }
    } else if !text.is_empty() {
        let says = "must be the JWKS as a string, or a file such as \
                    file:/etc/castor/keys/app.jwks. Castor does not fetch keys from a URL: save \
                    them to a file";
        fields.error_at(KEYS, says);
    }
    (ClientProof::Keys(keys), file)
}
