//! Checks the client settings that Castor does not support. They are errors if they affect
//! security, and warnings if the client could notice.

use super::super::reader::FieldReader;

/// Keys that are rejected unless set to `none`, each with a remedy.
const REJECTED_KEYS: [(&str, &str); 7] = [
    (
        "userInfoEncryptedResponseAlg",
        "responses are protected by TLS only; remove it, and configure the client for plain \
         responses",
    ),
    (
        "introspectionEncryptedResponseAlg",
        "responses are protected by TLS only; remove it, and configure the client for plain \
         responses",
    ),
    ("tlsClientAuthSubjectDn", MTLS_REMEDY),
    ("tlsClientAuthSanDns", MTLS_REMEDY),
    ("tlsClientAuthSanUri", MTLS_REMEDY),
    ("tlsClientAuthSanIp", MTLS_REMEDY),
    ("tlsClientAuthSanEmail", MTLS_REMEDY),
];

const MTLS_REMEDY: &str = "client authentication with certificates (mTLS) is not available; use a \
    clientSecret or private_key_jwt";

/// Flags without effect, each with its default and the warning for the other value.
const IGNORED_FLAGS: [(&str, bool, &str); 2] = [
    (
        "signIdToken",
        true,
        "has no effect: every id_token is signed",
    ),
    (
        "implicit",
        false,
        "has no effect: the client must use the response type code",
    ),
];

/// Keys that never matter, or only in combination with those above.
const IGNORED_KEYS: [&str; 21] = [
    "applicationType",
    "backchannelAuthenticationRequestSigningAlg",
    "backchannelClientNotificationEndpoint",
    "backchannelTokenDeliveryMode",
    "backchannelUserCodeParameterSupported",
    "dynamicRegistrationDateTime",
    "dynamicallyRegistered",
    "idTokenEncryptionAlg",
    "idTokenEncryptionEncoding",
    "idTokenEncryptionOptional",
    "includeIdTokenClaims",
    "introspectionEncryptedResponseEncoding",
    "introspectionSignedResponseAlg",
    "jsonFormat",
    "jwksCacheDuration",
    "jwksCacheTimeUnit",
    "jwksKeyId",
    "jwtAccessTokenSigningAlg",
    "jwtRefreshToken",
    "tokenExchangePolicy",
    "userInfoEncryptedResponseEncoding",
];

pub(super) fn check(fields: &mut FieldReader<'_, '_>) {
    if fields.flag("encryptIdToken", false) {
        let message = "is not supported: tokens are sent to the client directly over https. Set it \
                    to false, here and in the client";
        fields.error_at("encryptIdToken", message);
    }
    for (key, remedy) in REJECTED_KEYS {
        if fields
            .text(key)
            .is_some_and(|text| !text.eq_ignore_ascii_case("none"))
        {
            fields.error_at(key, &format!("is not supported: {remedy}"));
        }
    }
    for (key, default, message) in IGNORED_FLAGS {
        if fields.flag(key, default) != default {
            fields.warn_at(key, message);
        }
    }
    if fields
        .number("clientSecretExpiration")
        .is_some_and(|expiry| expiry > 0)
    {
        let message = "is not supported: put the date in expirationPolicy, or rotate the client \
                    secret on that date";
        fields.error_at("clientSecretExpiration", message);
    }
    for (key, message) in [
        (
            "userInfoSigningAlg",
            "has no effect: userinfo is plain JSON",
        ),
        (
            "responseMode",
            "has no effect: the client chooses with response_mode in its request",
        ),
    ] {
        let text = fields.text(key).unwrap_or_default().to_ascii_lowercase();
        if !["", "none", "query"].contains(&text.as_str()) {
            fields.warn_at(key, message);
        }
    }
    fields.ignore(&IGNORED_KEYS);
}
