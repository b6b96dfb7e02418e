//! The settings of a SAML 2 SP: its metadata source, signing, encryption, and name formats.
//!
//! These are plain data types without I/O. Most fields have the same meaning as in Apereo CAS, and
//! are parsed in [`definition`](super::definition).

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use castor_saml::encryption::AssertionCipher;
use castor_saml::keys::{Certificate, KeyKind};
use castor_saml::metadata::EncryptionSupport;
use castor_saml::signature::Sha1Policy;
use jiff::SignedDuration;

use super::attribute_names::{TARGETED_ID, friendly_name_for_urn};
use super::pattern::Pattern;

/// The SAML settings of a service definition.
#[derive(Debug, Clone)]
pub struct SpSettings {
    /// Where its metadata comes from, and which metadata is trusted.
    pub metadata: SpMetadataSettings,
    /// What is signed, and how.
    pub signing: SpSigningSettings,
    /// How assertions are encrypted.
    pub encryption: SpEncryptionSettings,
    /// The form of the subject's `NameID`.
    pub name_id: NameIdSettings,
    /// How attributes are encoded.
    pub attributes: AttributeFormats,
    /// How Castor responds to an SP-initiated logout.
    pub logout: SpLogoutSettings,
    /// A fixed `AuthnContextClassRef`, or `None` to derive it from the login. If it implies a
    /// second factor, the definition also requires one.
    pub context_class: Option<String>,
    /// Audiences in addition to the SP's entity id.
    pub audiences: Vec<String>,
    /// Overrides the cluster's entity id as the issuer.
    pub issuer: Option<String>,
    /// The allowed clock skew.
    pub skew_secs: u32,
    /// The fields that are left out of responses.
    pub omitted: OmittedFields,
}

impl SpSettings {
    /// Returns the allowed clock skew.
    pub fn skew(&self) -> SignedDuration {
        SignedDuration::from_secs(self.skew_secs.into())
    }
}

/// Where metadata comes from, and which metadata is trusted.
#[derive(Debug, Clone)]
pub struct SpMetadataSettings {
    /// Never empty. The first source that contains the entity is used.
    pub sources: Vec<MetadataSource>,
    /// The signature that the metadata must have; `None` when it needs none.
    pub signature: Option<MetadataSignature>,
    /// How far in the future `validUntil` may be. If set, metadata without `validUntil` is
    /// rejected.
    pub max_validity_secs: Option<u64>,
    /// The reload interval, at least 1.
    pub refresh_secs: u32,
    /// Restricts which entities are accepted.
    pub entities: Option<EntityFilter>,
}

/// A location of SP metadata.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum MetadataSource {
    /// An absolute path: a file, or a folder of files.
    Path(PathBuf),
    /// The URL of one entity's metadata or of an aggregate. Unless it is https, the metadata must
    /// be signed.
    Url(String),
    /// A Metadata Query Protocol URL, in which `{0}` is replaced by the percent-encoded entity id.
    /// Unless it is https, the metadata must be signed.
    Query(String),
    /// Metadata that is embedded in the definition.
    Uploaded(UploadedMetadata),
}

/// The metadata of one SP, embedded in its definition.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct UploadedMetadata {
    /// The SP's entity id.
    pub entity_id: String,
    /// The XML as published.
    pub text: Arc<str>,
}

impl fmt::Display for MetadataSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Path(path) => path.display().fmt(f),
            Self::Url(url) | Self::Query(url) => f.write_str(url),
            Self::Uploaded(_) => f.write_str("uploaded"),
        }
    }
}

/// Requires a signature over the whole metadata document.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct MetadataSignature {
    /// Absolute path of the signer's certificate or public key.
    pub certificate: PathBuf,
}

/// Selects entities by their ids.
#[derive(Debug, Clone)]
pub struct EntityFilter {
    /// The pattern for entity ids.
    pub pattern: Pattern,
    /// Whether matching entities are included rather than excluded.
    pub include: bool,
}

impl EntityFilter {
    /// Returns whether an entity passes the filter. It does not if the match is undecidable.
    pub fn accepts(&self, entity_id: &str) -> bool {
        self.pattern.matches(entity_id) == Ok(self.include)
    }
}

impl SpMetadataSettings {
    /// Returns the embedded metadata, if any.
    pub fn uploaded(&self) -> Option<&UploadedMetadata> {
        let mut sources = self.sources.iter();
        sources.find_map(|source| match source {
            MetadataSource::Uploaded(uploaded) => Some(uploaded),
            _ => None,
        })
    }

    /// Returns whether an entity may be loaded from these sources.
    pub fn accepts(&self, entity_id: &str) -> bool {
        let filter = self.entities.as_ref();
        filter.is_none_or(|filter| filter.accepts(entity_id))
    }
}

/// When a message or an assertion is signed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum SigningMode {
    /// Always sign.
    Always,
    /// Never sign.
    Never,
    /// Follow the SP's metadata, and sign if it states no preference.
    #[default]
    PerMetadata,
}

impl SigningMode {
    /// Returns whether to sign. `requested` is the preference in the SP's metadata.
    pub fn should_sign(self, requested: Option<bool>) -> bool {
        match self {
            Self::Always => true,
            Self::Never => false,
            Self::PerMetadata => requested.unwrap_or(true),
        }
    }
}

/// What is signed for an SP, and how.
#[derive(Debug, Clone)]
pub struct SpSigningSettings {
    /// Assertions; see [`Self::signed_parts`].
    pub assertions: SigningMode,
    /// Responses; see [`Self::signed_parts`].
    pub responses: SigningMode,
    /// Logout requests.
    pub logout_requests: SigningMode,
    /// Logout responses.
    pub logout_responses: SigningMode,
    /// Overrides the cluster's algorithm.
    pub algorithm: Option<SigningAlgorithm>,
    /// Selects one of several signing keys. The pattern is searched for in the hex SHA-1 digest of
    /// the `SubjectPublicKeyInfo`.
    pub key: Option<Pattern>,
    /// Whether the SP may sign its requests with SHA-1. Castor itself never does.
    pub sha1: Sha1Policy,
}

/// The parts of a response that are signed. At least one is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SignedParts {
    /// The assertion itself.
    pub assertion: bool,
    /// The response around it.
    pub response: bool,
}

impl SpSigningSettings {
    /// Returns whether this certificate's key may sign for the SP.
    pub fn allows_key(&self, certificate: &Certificate) -> bool {
        let kind = self.algorithm.map(|algorithm| match algorithm {
            SigningAlgorithm::RsaSha256 => KeyKind::Rsa,
            SigningAlgorithm::EcdsaSha256 => KeyKind::P256,
        });
        let key = self.key.as_ref();
        key.is_none_or(|key| key.matches(&certificate.key_sha1()) == Ok(true))
            && kind.is_none_or(|kind| kind == certificate.kind())
    }

    /// Decides which parts of a login response are signed. `requested` is the SP's
    /// `WantAssertionsSigned`.
    ///
    /// *Security*: anyone could forge an unsigned response, so the assertion is always signed if
    /// the response is not.
    pub fn signed_parts(&self, requested: Option<bool>) -> SignedParts {
        let response = self.responses.should_sign(None);
        SignedParts {
            assertion: self.assertions.should_sign(requested) || !response,
            response,
        }
    }
}

/// An XML signature algorithm.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SigningAlgorithm {
    /// RSA with SHA-256.
    RsaSha256,
    /// ECDSA with SHA-256.
    EcdsaSha256,
}

impl SigningAlgorithm {
    /// Returns the algorithm's URI.
    pub fn uri(self) -> &'static str {
        match self {
            Self::RsaSha256 => "http://www.w3.org/2001/04/xmldsig-more#rsa-sha256",
            Self::EcdsaSha256 => "http://www.w3.org/2001/04/xmldsig-more#ecdsa-sha256",
        }
    }
}

/// How assertions are encrypted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SpEncryptionSettings {
    /// Whether to encrypt even if the SP's metadata does not ask for it.
    pub always: bool,
    /// Whether an SP without a usable key receives unencrypted assertions instead of none.
    pub optional: bool,
    /// The allowed ciphers in order of preference. Never empty.
    pub algorithms: Vec<AssertionCipher>,
}

/// Why a service that has a key for encryption gets no encrypted assertion.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum EncryptionShortfall {
    /// Neither the definition nor the metadata asks for encryption.
    #[error(
        "assertions are sent unencrypted although the service has a key: the definition does not set encryptAssertions"
    )]
    NotRequested,
    /// Encryption is not possible, but is optional.
    #[error("assertions are sent unencrypted although the service has a key: {KEY_REQUIREMENTS}")]
    Unencrypted,
    /// Encryption is required, and is not possible.
    #[error(
        "no assertion is sent, because none can be encrypted for the key of the service: {KEY_REQUIREMENTS}"
    )]
    Refused,
}

const KEY_REQUIREMENTS: &str = "its metadata needs an RSA key of at least 2048 bits, with RSA-OAEP and an AES cipher that the definition allows";

impl SpEncryptionSettings {
    /// Returns why assertions are not encrypted for an SP, or `None` if they are or it has no key.
    pub fn shortfall(&self, support: EncryptionSupport) -> Option<EncryptionShortfall> {
        let mut ciphers = support.ciphers.iter().flatten();
        if !support.has_key {
            None
        } else if !self.always && !support.is_requested {
            Some(EncryptionShortfall::NotRequested)
        } else if ciphers.any(|cipher| self.algorithms.contains(cipher)) {
            None
        } else if self.optional {
            Some(EncryptionShortfall::Unencrypted)
        } else {
            Some(EncryptionShortfall::Refused)
        }
    }
}

/// The form of the subject's `NameID`. Its value is the released user name, unless the format is
/// transient.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct NameIdSettings {
    /// A format URI that overrides the SP's request and metadata.
    pub format: Option<String>,
    /// `NameQualifier`
    pub qualifier: NameIdQualifier,
    /// `SPNameQualifier`
    pub sp_qualifier: NameIdQualifier,
    /// Whether a transient `NameID` contains the user name instead of a random value.
    pub transient_is_user_name: bool,
    /// Whether the SP can choose only between the transient and persistent formats.
    pub is_opaque: bool,
}

/// The value of `NameQualifier` or `SPNameQualifier`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum NameIdQualifier {
    /// The entity id of the identity provider, or of the service provider.
    #[default]
    EntityId,
    /// Left out.
    Omitted,
    /// A fixed value.
    Text(String),
}

/// Overrides for the encoding of attributes, keyed by their released names.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct AttributeFormats {
    /// The `NameFormat` URIs.
    pub name_formats: Vec<(String, String)>,
    /// The `FriendlyName`s.
    pub friendly_names: Vec<(String, String)>,
    /// The value types.
    pub value_types: Vec<(String, AttributeValueType)>,
}

/// The encoding of one attribute. `None` selects the default.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AttributeFormat<'a> {
    /// `NameFormat`
    pub name_format: Option<&'a str>,
    /// `FriendlyName`
    pub friendly_name: Option<&'a str>,
    /// The type of its values.
    pub value_type: Option<AttributeValueType>,
}

impl AttributeFormats {
    /// Returns the encoding of an attribute.
    pub fn for_attribute(&self, name: &str) -> AttributeFormat<'_> {
        let friendly_name = lookup(&self.friendly_names, name).map(String::as_str);
        let default_type = (friendly_name_for_urn(name) == Some(TARGETED_ID))
            .then_some(AttributeValueType::PersistentName);
        AttributeFormat {
            name_format: lookup(&self.name_formats, name).map(String::as_str),
            friendly_name: friendly_name.or(friendly_name_for_urn(name)),
            value_type: lookup(&self.value_types, name).copied().or(default_type),
        }
    }
}

fn lookup<'a, N: AsRef<str>, T>(map: &'a [(N, T)], name: &str) -> Option<&'a T> {
    let entry = map.iter().find(|(other, _)| other.as_ref() == name);
    entry.map(|(_, value)| value)
}

/// The type of attribute values that are not plain strings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AttributeValueType {
    /// The value is wrapped in a persistent `NameID`.
    PersistentName,
    /// The value is replaced by the subject's `NameID`.
    SubjectName,
}

/// How Castor responds to an SP-initiated logout.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SpLogoutSettings {
    /// Whether a logout response is sent.
    pub sends_response: bool,
    /// Overrides the binding in the SP's metadata.
    pub binding: Option<LogoutBinding>,
}

/// The binding of a logout response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogoutBinding {
    /// HTTP-Redirect.
    Redirect,
    /// HTTP-POST.
    Post,
}

/// Fields that are left out of responses, for SPs that reject or misinterpret them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct OmittedFields {
    /// `InResponseTo` of the response.
    pub response_in_response_to: bool,
    /// `InResponseTo` of the subject's confirmation.
    pub confirmation_in_response_to: bool,
    /// `SessionNotOnOrAfter`, the end of the session.
    pub session_end: bool,
}
