//! Reads what is signed and encrypted for a provider.

use castor_saml::encryption::Cipher;
use castor_saml::signature::Sha1;

use super::super::reader::Fields;
use crate::pattern::{Extent, Pattern};
use crate::saml::{EncryptionTerms, SigningAlgorithm, SigningTerms, Signs};

pub(super) const RSA_SHA1: &str = "http://www.w3.org/2000/09/xmldsig#rsa-sha1";

pub(super) fn signing(fields: &mut Fields<'_, '_>) -> SigningTerms {
    let terms = SigningTerms {
        assertions: signs(fields, "signAssertions"),
        responses: signs(fields, "signResponses"),
        logout_requests: signs(fields, "signLogoutRequest"),
        logout_responses: signs(fields, "signLogoutResponse"),
        algorithm: algorithm(fields),
        key: key(fields),
        sha1: sha1(fields),
    };
    if (terms.assertions, terms.responses) == (Signs::Never, Signs::Never) {
        let says = "together with signResponses leaves nothing signed, so anyone could forge a \
                    response: Castor signs the assertion";
        fields.warn_at("signAssertions", says);
    }
    terms
}

/// `TRUE`, `FALSE`, `UNDEFINED`, or a boolean as older definitions have it.
fn signs(fields: &mut Fields<'_, '_>, key: &str) -> Signs {
    let text = fields.scalar(key).unwrap_or_default();
    match text.trim().to_ascii_uppercase().as_str() {
        "" | "UNDEFINED" => Signs::AsAsked,
        "TRUE" => Signs::Always,
        "FALSE" => Signs::Never,
        _ => {
            fields.error_at(key, "must be TRUE, FALSE or UNDEFINED");
            Signs::AsAsked
        }
    }
}

fn algorithm(fields: &mut Fields<'_, '_>) -> Option<SigningAlgorithm> {
    const KEY: &str = "signingKeyAlgorithm";
    const LIST: &str = "signingSignatureAlgorithms";
    let text = fields.text(KEY).unwrap_or_default();
    let of_key = match text.trim().to_ascii_uppercase().as_str() {
        "" => None,
        "RSA" => Some(SigningAlgorithm::RsaSha256),
        "EC" | "ECDSA" => Some(SigningAlgorithm::EcdsaSha256),
        _ => {
            fields.error_at(KEY, "must be RSA or EC");
            None
        }
    };
    let listed = fields.texts(LIST).unwrap_or_default();
    if listed.is_empty() {
        return of_key;
    }
    // Without a kind of key, Apereo CAS takes the RSA key.
    let wanted = match of_key {
        Some(algorithm) => vec![algorithm],
        None => vec![SigningAlgorithm::RsaSha256, SigningAlgorithm::EcdsaSha256],
    };
    let is_listed = |one: &SigningAlgorithm| listed.iter().any(|uri| uri.trim() == one.uri());
    let found = wanted.into_iter().find(is_listed);
    if found.is_none() {
        let says = format!(
            "lists neither supported signature algorithm, {} or {}: Castor signs with SHA-256 \
             anyway",
            SigningAlgorithm::RsaSha256.uri(),
            SigningAlgorithm::EcdsaSha256.uri()
        );
        fields.warn_at(LIST, &says);
    }
    found.or(of_key)
}

/// SHA-1 in the list of accepted algorithms lets the provider sign its requests with it.
fn sha1(fields: &mut Fields<'_, '_>) -> Sha1 {
    const KEY: &str = "signingSignatureWhiteListedAlgorithms";
    let listed = fields.texts(KEY).unwrap_or_default();
    if !listed.iter().any(|uri| uri.trim() == RSA_SHA1) {
        return Sha1::Refused;
    }
    let says = "accepts requests signed with SHA-1, which can be forged: remove it as soon as the \
                SP signs with SHA-256";
    fields.warn_at(KEY, says);
    Sha1::Accepted
}

fn key(fields: &mut Fields<'_, '_>) -> Option<Pattern> {
    const KEY: &str = "signingCredentialFingerprint";
    let source = fields.text(KEY)?;
    match Pattern::compile(source.trim(), Extent::Part, true) {
        Ok(pattern) => Some(pattern),
        Err(e) => {
            fields.error_at(KEY, &e.0);
            None
        }
    }
}

pub(super) fn encryption(fields: &mut Fields<'_, '_>) -> EncryptionTerms {
    const LIST: &str = "encryptionDataAlgorithms";
    let always = fields.flag("encryptAssertions", false);
    let optional = fields.flag("encryptionOptional", false);
    let listed = fields.texts(LIST).unwrap_or_default();
    let known = |uri: &String| {
        let mut all = Cipher::ALL.into_iter();
        all.find(|one| one.uri() == uri.trim())
    };
    let mut algorithms: Vec<Cipher> = listed.iter().filter_map(known).collect();
    if algorithms.is_empty() {
        algorithms = Cipher::ALL.to_vec();
        if always && !listed.is_empty() {
            let [first, second, ..] = Cipher::ALL.map(Cipher::uri);
            let says = format!(
                "lists neither supported encryption algorithm, {first} or {second}: Castor uses \
                 what the metadata lists"
            );
            fields.warn_at(LIST, &says);
        }
    }
    EncryptionTerms {
        always,
        optional,
        algorithms,
    }
}
