//! Parses an SP's signing and encryption settings.

use castor_saml::encryption::AssertionCipher;
use castor_saml::signature::Sha1Policy;

use super::super::reader::FieldReader;
use crate::pattern::{MatchMode, Pattern};
use crate::saml::{SigningAlgorithm, SigningMode, SpEncryptionSettings, SpSigningSettings};

pub(super) const RSA_SHA1: &str = "http://www.w3.org/2000/09/xmldsig#rsa-sha1";

pub(super) fn read_signing(fields: &mut FieldReader<'_, '_>) -> SpSigningSettings {
    let settings = SpSigningSettings {
        assertions: read_signing_mode(fields, "signAssertions"),
        responses: read_signing_mode(fields, "signResponses"),
        logout_requests: read_signing_mode(fields, "signLogoutRequest"),
        logout_responses: read_signing_mode(fields, "signLogoutResponse"),
        algorithm: read_algorithm(fields),
        key: read_key_fingerprint(fields),
        sha1: read_sha1_policy(fields),
    };
    if (settings.assertions, settings.responses) == (SigningMode::Never, SigningMode::Never) {
        let message = "together with signResponses leaves nothing signed, so anyone could forge a \
                    response: Castor signs the assertion";
        fields.warn_at("signAssertions", message);
    }
    settings
}

/// Reads `TRUE`, `FALSE` or `UNDEFINED`. Older definitions use a boolean.
fn read_signing_mode(fields: &mut FieldReader<'_, '_>, key: &str) -> SigningMode {
    let text = fields.scalar(key).unwrap_or_default();
    match text.trim().to_ascii_uppercase().as_str() {
        "" | "UNDEFINED" => SigningMode::PerMetadata,
        "TRUE" => SigningMode::Always,
        "FALSE" => SigningMode::Never,
        _ => {
            fields.error_at(key, "must be TRUE, FALSE or UNDEFINED");
            SigningMode::PerMetadata
        }
    }
}

fn read_algorithm(fields: &mut FieldReader<'_, '_>) -> Option<SigningAlgorithm> {
    const KEY: &str = "signingKeyAlgorithm";
    const LIST_KEY: &str = "signingSignatureAlgorithms";
    let text = fields.text(KEY).unwrap_or_default();
    let key_algorithm = match text.trim().to_ascii_uppercase().as_str() {
        "" => None,
        "RSA" => Some(SigningAlgorithm::RsaSha256),
        "EC" | "ECDSA" => Some(SigningAlgorithm::EcdsaSha256),
        _ => {
            fields.error_at(KEY, "must be RSA or EC");
            None
        }
    };
    let uris = fields.text_list(LIST_KEY).unwrap_or_default();
    if uris.is_empty() {
        return key_algorithm;
    }
    // Apereo CAS defaults to the RSA key.
    let candidates = match key_algorithm {
        Some(algorithm) => vec![algorithm],
        None => vec![SigningAlgorithm::RsaSha256, SigningAlgorithm::EcdsaSha256],
    };
    let is_listed =
        |candidate: &SigningAlgorithm| uris.iter().any(|uri| uri.trim() == candidate.uri());
    let found = candidates.into_iter().find(is_listed);
    if found.is_none() {
        let message = format!(
            "lists neither supported signature algorithm, {} or {}: Castor signs with SHA-256 \
             anyway",
            SigningAlgorithm::RsaSha256.uri(),
            SigningAlgorithm::EcdsaSha256.uri()
        );
        fields.warn_at(LIST_KEY, &message);
    }
    found.or(key_algorithm)
}

/// Reads whether the SP may sign requests with SHA-1, which must be listed among the allowed
/// algorithms.
fn read_sha1_policy(fields: &mut FieldReader<'_, '_>) -> Sha1Policy {
    const KEY: &str = "signingSignatureWhiteListedAlgorithms";
    let uris = fields.text_list(KEY).unwrap_or_default();
    if !uris.iter().any(|uri| uri.trim() == RSA_SHA1) {
        return Sha1Policy::Deny;
    }
    let message = "accepts requests signed with SHA-1, which can be forged: remove it as soon as the \
                SP signs with SHA-256";
    fields.warn_at(KEY, message);
    Sha1Policy::Allow
}

fn read_key_fingerprint(fields: &mut FieldReader<'_, '_>) -> Option<Pattern> {
    const KEY: &str = "signingCredentialFingerprint";
    let source = fields.text(KEY)?;
    match Pattern::compile(source.trim(), MatchMode::Partial, true) {
        Ok(pattern) => Some(pattern),
        Err(e) => {
            fields.error_at(KEY, &e.to_string());
            None
        }
    }
}

pub(super) fn read_encryption(fields: &mut FieldReader<'_, '_>) -> SpEncryptionSettings {
    const LIST_KEY: &str = "encryptionDataAlgorithms";
    let always = fields.flag("encryptAssertions", false);
    let optional = fields.flag("encryptionOptional", false);
    let uris = fields.text_list(LIST_KEY).unwrap_or_default();
    let find_cipher = |uri: &String| {
        let mut ciphers = AssertionCipher::ALL.into_iter();
        ciphers.find(|candidate| candidate.uri() == uri.trim())
    };
    let mut algorithms: Vec<AssertionCipher> = uris.iter().filter_map(find_cipher).collect();
    if algorithms.is_empty() {
        algorithms = AssertionCipher::ALL.to_vec();
        if always && !uris.is_empty() {
            let [first, second, ..] = AssertionCipher::ALL.map(AssertionCipher::uri);
            let message = format!(
                "lists neither supported encryption algorithm, {first} or {second}: Castor uses \
                 what the metadata lists"
            );
            fields.warn_at(LIST_KEY, &message);
        }
    }
    SpEncryptionSettings {
        always,
        optional,
        algorithms,
    }
}
