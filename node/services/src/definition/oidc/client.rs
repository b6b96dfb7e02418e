//! Parses a client's id and credentials.

use castor_oidc::Secret;
use castor_oidc::jwk;
use castor_util::placeholder::check_secret;
use zeroize::Zeroizing;

use super::super::PublicKeyLocation;
use super::super::reader::{FieldReader, UnknownKeys, local_path};
use crate::oidc::ClientAuthMethod;

const CLIENT_SECRET: &str = "clientSecret";
const AUTH_METHOD: &str = "tokenEndpointAuthenticationMethod";
const JWKS: &str = "jwks";

pub(super) fn read_id(fields: &mut FieldReader<'_, '_>) -> String {
    const KEY: &str = "clientId";
    let id = fields.required_text(KEY, 512).unwrap_or_default();
    if id.contains("${") || id.contains("#{") {
        fields.error_at(KEY, "expressions are not evaluated; write the name itself");
    }
    id.trim().to_owned()
}

/// Returns the authentication method, and the location of the JWKS if it is in a file.
pub(super) fn read_auth_method(
    fields: &mut FieldReader<'_, '_>,
) -> (ClientAuthMethod, Option<PublicKeyLocation>) {
    let secrets = read_secrets(fields);
    let method = fields.text(AUTH_METHOD).unwrap_or_default();
    match method.trim() {
        "private_key_jwt" => return read_jwks(fields),
        "" | "client_secret_basic" | "client_secret_post" => {}
        "client_secret_jwt" => {
            let message = "has no effect: the client must send the secret itself, with \
                        client_secret_basic or client_secret_post";
            fields.warn_at(AUTH_METHOD, message);
        }
        "none" if !secrets.is_empty() => {
            let message = "lets anyone who knows the clientId authenticate, although there is a \
                        clientSecret: remove one of them";
            fields.error_at(AUTH_METHOD, message);
        }
        "none" => {}
        _ => {
            let message = "is not supported: use client_secret_basic or private_key_jwt";
            fields.error_at(AUTH_METHOD, message);
        }
    }
    // Without `private_key_jwt`, these keys could only serve to encrypt tokens.
    fields.ignore(&[JWKS]);
    if secrets.is_empty() && method.trim() != "none" {
        let message = "is missing, so the client must use PKCE with S256: without it, anyone who \
                    knows the clientId could impersonate it. For a public client, set \
                    tokenEndpointAuthenticationMethod to none";
        fields.warn_at(CLIENT_SECRET, message);
    }
    if secrets.is_empty() {
        (ClientAuthMethod::Public, None)
    } else {
        (ClientAuthMethod::Secret(secrets), None)
    }
}

fn read_secrets(fields: &mut FieldReader<'_, '_>) -> Vec<Secret> {
    let mut secrets: Vec<Zeroizing<String>> = fields
        .scalar(CLIENT_SECRET)
        .map(Zeroizing::new)
        .into_iter()
        .collect();
    // Apereo CAS uses this key since version 8.
    fields.for_each_object("clientSecrets", |mut entry| {
        secrets.extend(entry.scalar("value").map(Zeroizing::new));
        entry.finish(UnknownKeys::Reject);
    });
    if secrets
        .iter()
        .any(|secret| secret.starts_with("{cas-cipher}"))
    {
        let message = "is encrypted with a key of Apereo CAS: write the secret in plain text";
        fields.error_at(CLIENT_SECRET, message);
    } else if let Err(error) = secrets.iter().try_for_each(|secret| check_secret(secret)) {
        fields.error_at(CLIENT_SECRET, &error.to_string());
    }
    secrets
        .iter()
        .map(|secret| secret.as_str().into())
        .collect()
}

fn read_jwks(fields: &mut FieldReader<'_, '_>) -> (ClientAuthMethod, Option<PublicKeyLocation>) {
    let line = fields.line(JWKS);
    let text = fields
        .required_text(JWKS, jwk::MAX_JWKS_BYTES)
        .unwrap_or_default();
    let (mut keys, mut file) = (Vec::new(), None);
    if let Some(path) = local_path(text.trim()) {
        let path = path.to_owned();
        file = Some(PublicKeyLocation { path, line });
    } else if text.trim_start().starts_with('{') {
        match jwk::parse_jwks(&text) {
            Ok(parsed) => keys = parsed,
            Err(error) => fields.error_at(JWKS, &error.to_string()),
        }
    } else if !text.is_empty() {
        let message = "must be the JWKS as a string, or a file such as \
                    file:/etc/castor/keys/app.jwks. Castor does not fetch keys from a URL: save \
                    them to a file";
        fields.error_at(JWKS, message);
    }
    (ClientAuthMethod::PrivateKeyJwt(keys), file)
}
