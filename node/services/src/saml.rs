//! What a definition says about a SAML 2 service provider: where its metadata is, what is signed and encrypted for it, and how
//! names are written for it.
//!
//! Plain data. Nothing here reads files, calls anybody or writes XML. Most fields have the name and the meaning that they have in
//! Apereo CAS; [`definition`](super::definition) reads them.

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

/// The terms under which a service provider is served.
#[derive(Debug, Clone)]
pub struct SpSettings {
    /// Where its metadata comes from, and which metadata is trusted.
    pub metadata: SpMetadataSettings,
    /// What is signed for it, and how.
    pub signing: SpSigningSettings,
    /// How assertions are encrypted for it.
    pub encryption: SpEncryptionSettings,
    /// How the person is named in the assertion.
    pub name_id: NameIdSettings,
    /// How attributes are written.
    pub attributes: AttributeFormats,
    /// How a logout that it began is answered.
    pub logout: SpLogoutSettings,
    /// The `AuthnContextClassRef` of every assertion; `None` where the sign-in decides. If it stands for a second factor, the
    /// definition also demands one.
    pub context_class: Option<String>,
    /// Audiences of its assertions besides its own entity id.
    pub audiences: Vec<String>,
    /// The issuer, in place of the entity id of the cluster.
    pub issuer: Option<String>,
    /// By how many seconds its clock may be wrong.
    pub skew_secs: u32,
    /// What an answer does not contain.
    pub omitted: OmittedFields,
}

impl SpSettings {
    /// By how much the clock of the provider may be wrong.
    pub fn skew(&self) -> SignedDuration {
        SignedDuration::from_secs(self.skew_secs.into())
    }
}

/// Where metadata comes from, and which metadata is trusted.
#[derive(Debug, Clone)]
pub struct SpMetadataSettings {
    /// At least one. The first that has the entity counts.
    pub sources: Vec<MetadataSource>,
    /// The signature that the metadata must have; `None` when it needs none.
    pub signature: Option<MetadataSignature>,
    /// The furthest that `validUntil` may lie ahead, in seconds. Metadata without `validUntil` is then refused.
    pub max_validity_secs: Option<u64>,
    /// After how many seconds it is read again, at least 1.
    pub refresh_secs: u32,
    /// The entities that are taken from it; `None` for all.
    pub entities: Option<EntityFilter>,
}

/// One place of metadata.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum MetadataSource {
    /// An absolute path: a file, or a folder of files.
    Path(PathBuf),
    /// A URL that has the metadata of one entity or of many. It is https, or the metadata must be signed.
    Url(String),
    /// A server that is asked for one entity (Metadata Query Protocol): a URL in which `{0}` stands for the entity id,
    /// percent-encoded. It is https, or the metadata must be signed.
    Query(String),
    /// The definition itself has it.
    Uploaded(UploadedMetadata),
}

/// Metadata of one application, which stands in its definition.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct UploadedMetadata {
    /// The application.
    pub entity_id: String,
    /// The text as it was published.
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

/// The signature that the whole text of metadata must have.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct MetadataSignature {
    /// Absolute path of the signer's certificate or public key.
    pub certificate: PathBuf,
}

/// Selects entities by their ids.
#[derive(Debug, Clone)]
pub struct EntityFilter {
    /// Compared with the id.
    pub pattern: Pattern,
    /// Whether the covered entities are taken, or all others.
    pub include: bool,
}

impl EntityFilter {
    /// Whether it takes an entity. A pattern that cannot be decided within its limits takes none.
    pub fn accepts(&self, entity_id: &str) -> bool {
        self.pattern.matches(entity_id) == Ok(self.include)
    }
}

impl SpMetadataSettings {
    /// The metadata that stands in the definition.
    pub fn uploaded(&self) -> Option<&UploadedMetadata> {
        let mut sources = self.sources.iter();
        sources.find_map(|source| match source {
            MetadataSource::Uploaded(uploaded) => Some(uploaded),
            _ => None,
        })
    }

    /// Whether an entity may be taken from this metadata.
    pub fn accepts(&self, entity_id: &str) -> bool {
        let filter = self.entities.as_ref();
        filter.is_none_or(|filter| filter.accepts(entity_id))
    }
}

/// Whether something is signed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum SigningMode {
    /// Yes.
    Always,
    /// No.
    Never,
    /// As the provider's metadata asks for; without a word there, it is signed.
    #[default]
    PerMetadata,
}

impl SigningMode {
    /// Decides; `asked` is what the provider's metadata says.
    pub fn should_sign(self, requested: Option<bool>) -> bool {
        match self {
            Self::Always => true,
            Self::Never => false,
            Self::PerMetadata => requested.unwrap_or(true),
        }
    }
}

/// What is signed for a provider, and how.
#[derive(Debug, Clone)]
pub struct SpSigningSettings {
    /// Assertions; see [`Self::signed_parts`].
    pub assertions: SigningMode,
    /// Responses; see [`Self::signed_parts`].
    pub responses: SigningMode,
    /// Logout requests.
    pub logout_requests: SigningMode,
    /// Answers to logout requests.
    pub logout_responses: SigningMode,
    /// `None` where the cluster's algorithm applies.
    pub algorithm: Option<SigningAlgorithm>,
    /// The key to sign with, when there are several: a pattern for any part of the SHA-1 of the public key
    /// (`SubjectPublicKeyInfo`), in hexadecimal digits.
    pub key: Option<Pattern>,
    /// Whether the provider may sign its requests with SHA-1. Castor never does.
    pub sha1: Sha1Policy,
}

/// The signed parts of an answer; at least one of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SignedParts {
    /// The assertion itself.
    pub assertion: bool,
    /// The response around it.
    pub response: bool,
}

impl SpSigningSettings {
    /// Whether a key may sign for the provider.
    pub fn allows_key(&self, certificate: &Certificate) -> bool {
        let kind = self.algorithm.map(|algorithm| match algorithm {
            SigningAlgorithm::RsaSha256 => KeyKind::Rsa,
            SigningAlgorithm::EcdsaSha256 => KeyKind::P256,
        });
        let key = self.key.as_ref();
        key.is_none_or(|key| key.matches(&certificate.key_sha1()) == Ok(true))
            && kind.is_none_or(|kind| kind == certificate.kind())
    }

    /// What is signed in the answer to a sign-in. `asked` is the provider's `WantAssertionsSigned`, if its metadata has it.
    ///
    /// *Security*: anybody could write an answer without a signature, so the assertion has one if nothing else has.
    pub fn signed_parts(&self, requested: Option<bool>) -> SignedParts {
        let response = self.responses.should_sign(None);
        SignedParts {
            assertion: self.assertions.should_sign(requested) || !response,
            response,
        }
    }
}

/// How signatures are made.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SigningAlgorithm {
    /// RSA with SHA-256.
    RsaSha256,
    /// ECDSA with SHA-256.
    EcdsaSha256,
}

impl SigningAlgorithm {
    /// Its name in signatures.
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
    /// Whether they are always encrypted, and not only if the provider's metadata asks for it.
    pub always: bool,
    /// Whether a provider without a usable key gets them in clear; otherwise it gets none.
    pub optional: bool,
    /// The allowed algorithms, the preferred one first; at least one.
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
    /// Encryption is wanted but optional, and is not possible.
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
    /// `None` if assertions are encrypted for a service, or it has no key.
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

/// How the person is named. The value is the user name that the definition makes, except for a transient name.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct NameIdSettings {
    /// The full name of the format, whatever the provider asks for; `None` where request and metadata decide.
    pub format: Option<String>,
    /// `NameQualifier`
    pub qualifier: NameIdQualifier,
    /// `SPNameQualifier`
    pub sp_qualifier: NameIdQualifier,
    /// Whether a transient name is the user name, too, and not a random one.
    pub transient_is_user_name: bool,
    /// Whether request and metadata can choose only between a transient and a persistent name.
    pub is_opaque: bool,
}

/// A qualifier of a name.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum NameIdQualifier {
    /// The entity id of the identity provider, or of the service provider.
    #[default]
    EntityId,
    /// Left out.
    Omitted,
    /// This text.
    Text(String),
}

/// How attributes are written, by the names under which they are released.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct AttributeFormats {
    /// Full names of the formats of names.
    pub name_formats: Vec<(String, String)>,
    /// Names for people.
    pub friendly_names: Vec<(String, String)>,
    /// Types of the values.
    pub value_types: Vec<(String, AttributeValueType)>,
}

/// The form of one attribute; `None` where the default applies.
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
    /// The form of an attribute.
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

/// The type of an attribute's values, where they are no texts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AttributeValueType {
    /// A `NameID` of the format persistent around the value.
    PersistentName,
    /// The `NameID` of the subject in place of the value.
    SubjectName,
}

/// How a logout that the provider began is answered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SpLogoutSettings {
    /// Whether it is answered at all.
    pub sends_response: bool,
    /// `None` where the provider's metadata decides.
    pub binding: Option<LogoutBinding>,
}

/// How an answer goes through the browser.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogoutBinding {
    /// In the query of a redirect.
    Redirect,
    /// In a form that is posted.
    Post,
}

/// What an answer does not contain, for providers that refuse it or misread it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct OmittedFields {
    /// `InResponseTo` of the response.
    pub response_in_response_to: bool,
    /// `InResponseTo` of the subject's confirmation.
    pub confirmation_in_response_to: bool,
    /// `SessionNotOnOrAfter`, the end of the session.
    pub session_end: bool,
}
