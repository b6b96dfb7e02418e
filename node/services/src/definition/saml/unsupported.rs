//! Checks the SP settings that Castor does not support. They are errors if they affect security,
//! and warnings if the SP could notice.

use super::super::reader::FieldReader;
use super::protection::RSA_SHA1;

const SHA256: &str = "http://www.w3.org/2001/04/xmlenc#sha256";
const EXCLUSIVE_C14N: &str = "http://www.w3.org/2001/10/xml-exc-c14n#";
const OAEP: &str = "http://www.w3.org/2001/04/xmlenc#rsa-oaep-mgf1p";
const ALGORITHMS_WARNING: &str = "has no effect: Castor uses RSA or ECDSA with SHA-256, AES-GCM and RSA-OAEP, and nothing weaker";

/// Flags that must not be enabled, each with a reason and a remedy.
const REJECTED_FLAGS: [(&str, &str); 4] = [
    (
        "skipValidatingAuthnRequest",
        "requests are always verified, or anyone could forge them; remove it, and correct the \
         certificate in the SP's metadata if its requests are refused",
    ),
    (
        "skipGeneratingAssertionNameId",
        "an assertion always has a NameID; to hide the user's identity, set requiredNameIdFormat \
         to transient",
    ),
    (
        "encryptAttributes",
        "attributes are encrypted only together with the assertion: use encryptAssertions",
    ),
    (
        "validateMetadataCertificates",
        "the validity dates of certificates in metadata are ignored; remove it, and remove old \
         certificates from the metadata",
    ),
];

/// Keys without effect, each with the value that matches Castor's behavior and the warning for any
/// other.
const FIXED_SETTINGS: [(&str, &str, &str); 16] = [
    (
        "metadataCriteriaRoles",
        "SPSSODescriptor",
        "has no effect: only service providers are taken from metadata (SPSSODescriptor)",
    ),
    (
        "metadataProxyLocation",
        "",
        "has no effect: metadata is fetched through outbound.proxy, if there is one",
    ),
    (
        "signUnsolicitedAuthnRequest",
        "false",
        "has no effect: IdP-initiated SSO has no request",
    ),
    (
        "signingCredentialType",
        "X509",
        "has no effect: a signature always includes the certificate",
    ),
    (
        "signingSignatureReferenceDigestMethods",
        SHA256,
        "has no effect: the digest is SHA-256",
    ),
    (
        "signingSignatureCanonicalizationAlgorithm",
        EXCLUSIVE_C14N,
        "has no effect: it is always exclusive canonicalization",
    ),
    (
        "signingSignatureBlackListedAlgorithms",
        "",
        ALGORITHMS_WARNING,
    ),
    (
        "signingSignatureWhiteListedAlgorithms",
        RSA_SHA1,
        ALGORITHMS_WARNING,
    ),
    ("encryptionBlackListedAlgorithms", "", ALGORITHMS_WARNING),
    ("encryptionWhiteListedAlgorithms", "", ALGORITHMS_WARNING),
    ("encryptionKeyAlgorithms", OAEP, ALGORITHMS_WARNING),
    (
        "subjectLocality",
        "",
        "has no effect: assertions do not contain the user's IP address",
    ),
    (
        "skipGeneratingSubjectConfirmationRecipient",
        "false",
        "has no effect: SAML requires Recipient",
    ),
    (
        "skipGeneratingSubjectConfirmationNotOnOrAfter",
        "false",
        "has no effect: SAML requires NotOnOrAfter in the subject confirmation",
    ),
    (
        "skipGeneratingSubjectConfirmationNotBefore",
        "true",
        "has no effect: SAML forbids NotBefore in the subject confirmation",
    ),
    (
        "skipGeneratingSubjectConfirmationNameId",
        "true",
        "has no effect: the subject confirmation never has its own NameID",
    ),
];

/// Keys whose value never matters.
const IGNORED_KEYS: [&str; 6] = [
    "encryptableAttributes",
    "metadataCriteriaRemoveEmptyEntitiesDescriptors",
    "metadataCriteriaRemoveRolelessEntityDescriptors",
    "skipGeneratingAuthenticatingAuthority",
    "skipGeneratingSubjectConfirmationAddress",
    "whiteListBlackListPrecedence",
];

pub(super) fn check(fields: &mut FieldReader<'_, '_>) {
    for (key, message) in REJECTED_FLAGS {
        if fields.flag(key, false) {
            fields.error_at(key, &format!("is not supported: {message}"));
        }
    }
    fields.reject_if_set(
        "metadataCriteriaEntityAttributes",
        "it limits which SPs are trusted; select them by entity id with metadataCriteriaPattern",
    );
    fields.reject_if_set(
        "idpMetadataLocation",
        "the cluster uses the same keys for all SPs; remove it, and give the SP the cluster's \
         metadata",
    );
    for (key, expected, message) in FIXED_SETTINGS {
        let texts = fields.text_list(key).unwrap_or_default();
        let mut values = texts
            .iter()
            .flat_map(|text| text.split(','))
            .map(str::trim)
            .filter(|value| !value.is_empty())
            .peekable();
        let is_set = values.peek().is_some();
        if is_set && !values.any(|value| value.eq_ignore_ascii_case(expected)) {
            fields.warn_at(key, message);
        }
    }
    fields.ignore(&IGNORED_KEYS);
}
