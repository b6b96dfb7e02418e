//! Validates and parses a metadata document, which describes one SP or a federation of thousands of
//! entities.

use std::collections::BTreeMap;
use std::iter::once;

use aws_lc_rs::digest::{SHA256, digest};
use jiff::{SignedDuration, Timestamp};

use super::chunks::{CHUNK_BYTES, MetadataChunk, MetadataChunks};
use super::extract::is_unneeded;
use super::group::{GroupContext, GroupWalker};
use super::validity::{MetadataValidity, parse_time_attribute};
use super::verifier::StreamingVerifier;
use super::{METADATA, MetadataError, ServiceProvider};
use crate::keys::Certificate;
use crate::xml::{self, Element, Namespace};

const PUBLICATION: Namespace = Namespace::new("mdrpi", "urn:oasis:names:tc:SAML:metadata:rpi");

/// How far the clock of a publisher may be ahead.
const MAX_CLOCK_SKEW: SignedDuration = SignedDuration::from_mins(5);

/// The size limit of a document. The largest federations publish 100 MB.
pub const MAX_METADATA_BYTES: usize = 256 << 20;
/// The limit on the entities that are kept from one document.
pub(super) const MAX_ENTITIES: usize = 50_000;

/// The conditions under which metadata is accepted.
///
/// *Security*: for metadata from the network, `certificates`, `max_validity` and `previous` are all
/// needed to prevent an attacker from adding an SP or restoring a removed one. Store the version
/// with the document on every node.
#[derive(Clone, Copy, Debug)]
pub struct TrustPolicy<'a> {
    pub now: Timestamp,
    /// One of these keys must have signed the whole document. `None` accepts unsigned metadata, for
    /// files that only operators can write.
    pub certificates: Option<&'a [Certificate]>,
    /// How far in the future `validUntil` may be. If this is set, `validUntil` is required.
    pub max_validity: Option<SignedDuration>,
    /// The version that was last accepted. An older document is rejected.
    pub previous: Option<&'a MetadataVersion>,
    /// Accepts expired metadata. This is for documents that an operator supplied and that are never
    /// refreshed.
    pub ignore_expiry: bool,
}

/// Identifies and orders the documents from one source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MetadataVersion {
    /// The SHA-256 hash of the document, in lower-case hexadecimal.
    pub digest: String,
    /// The publication time. Many publishers omit it, which leaves documents with the same
    /// `valid_until` unordered.
    pub issued_at: Option<Timestamp>,
    pub valid_until: Option<Timestamp>,
}

/// The result of [`parse_metadata`].
#[derive(Clone, Debug)]
pub struct ParsedMetadata<T = ServiceProvider> {
    pub version: MetadataVersion,
    /// How soon the publisher wants the metadata to be fetched again.
    pub cache_duration: Option<SignedDuration>,
    /// The selected entities by id. An error in one entity does not affect the others.
    pub entities: BTreeMap<String, Result<T, MetadataError>>,
}

/// Parses metadata, and keeps the entities whose id passes `filter`. In a group, entities without
/// an SP role are ignored, since half of a federation are IdPs.
///
/// The working memory does not grow with the size of the document. Do not call this while handling
/// a request, because a federation with thousands of entities takes a second.
///
/// *Security*: a publisher can describe any entity. `filter` must accept only the ids that this
/// source is responsible for.
///
/// # Errors
///
/// Fails if the document as a whole is rejected. Keep using the previous one until it expires.
pub fn parse_metadata(
    text: &[u8],
    trust: &TrustPolicy<'_>,
    filter: impl Fn(&str) -> bool,
) -> Result<ParsedMetadata, MetadataError> {
    parse_metadata_with(text, trust, filter, |service, _| service)
}

/// Like [`parse_metadata`], but stores each SP in the form that `convert` returns. `convert` also
/// gets the SP's element, for [`ServiceProvider::from_canonical`].
///
/// # Errors
///
/// As for [`parse_metadata`].
pub fn parse_metadata_with<T>(
    text: &[u8],
    trust: &TrustPolicy<'_>,
    filter: impl Fn(&str) -> bool,
    convert: impl FnMut(ServiceProvider, &Element) -> T,
) -> Result<ParsedMetadata<T>, MetadataError> {
    let mut collector = EntityCollector {
        trust,
        filter,
        convert,
        last_id: String::new(),
        entities: BTreeMap::new(),
    };
    let mut walker = GroupWalker::default();
    let info = for_each_sp_chunk(text, trust, |chunk| {
        walker.visit(&chunk, |entity, group| collector.collect(entity, group))
    })?;
    Ok(ParsedMetadata {
        version: info.version,
        cache_duration: info.validity.cache_duration,
        entities: collector.entities,
    })
}

/// The properties of a validated document.
pub(super) struct DocumentInfo {
    pub(super) version: MetadataVersion,
    pub(super) validity: MetadataValidity,
    /// The certificate that verified the signature.
    pub(super) signer: Option<Certificate>,
}

/// Like [`for_each_chunk`], but removes the elements that match [`is_unneeded`].
pub(super) fn for_each_sp_chunk(
    text: &[u8],
    trust: &TrustPolicy<'_>,
    mut visitor: impl FnMut(MetadataChunk) -> Result<(), MetadataError>,
) -> Result<DocumentInfo, MetadataError> {
    for_each_chunk(text, trust, |mut chunk| {
        chunk.root.prune(&is_unneeded);
        visitor(chunk)
    })
}

/// Validates a document and passes its chunks to `visitor`. The chunks are untrusted until this
/// returns `Ok`, because the signature covers them all.
pub(super) fn for_each_chunk(
    text: &[u8],
    trust: &TrustPolicy<'_>,
    mut visitor: impl FnMut(MetadataChunk) -> Result<(), MetadataError>,
) -> Result<DocumentInfo, MetadataError> {
    if text.len() > MAX_METADATA_BYTES {
        return Err(MetadataError::TooLong(MAX_METADATA_BYTES));
    }
    let decoded = xml::decode(text)?;
    let mut chunks = MetadataChunks::new(&decoded, CHUNK_BYTES);
    let first = chunks.next().ok_or(xml::XmlError::NoRoot)??;
    if !is_entity_or_group(&first.root) {
        return Err(MetadataError::UnexpectedRoot);
    }
    let verifier = trust
        .certificates
        .map(|keys| StreamingVerifier::for_document(&decoded, &first, keys));
    let mut verifier = verifier.transpose()?;
    let validity = MetadataValidity::parse(&first.root, MetadataValidity::default())?;
    let version = MetadataVersion::new(text, &first.root, validity)?;
    trust.check(&version)?;
    for chunk in once(Ok(first)).chain(chunks) {
        let chunk = chunk?;
        if let Some(verifier) = &mut verifier {
            verifier.update(&chunk)?;
        }
        visitor(chunk)?;
    }
    let signer = verifier.map(StreamingVerifier::finish).transpose()?;
    Ok(DocumentInfo {
        version,
        validity,
        signer,
    })
}

pub(super) fn is_entity_or_group(element: &Element) -> bool {
    element.is(METADATA, "EntityDescriptor") || element.is(METADATA, "EntitiesDescriptor")
}

/// Returns whether an element is an entity that has roles, none of which is the SP role.
pub fn is_non_sp_entity(element: &Element) -> bool {
    let is_role = |role: &&Element| {
        role.namespace() == METADATA.uri && role.local_name().ends_with("Descriptor")
    };
    let mut roles = element.elements().filter(is_role).peekable();
    element.is(METADATA, "EntityDescriptor")
        && roles.peek().is_some()
        && !roles.any(|role| role.is(METADATA, "SPSSODescriptor"))
}

/// Returns the registration authority that an entity or a group declares itself.
pub(super) fn registration_authority(element: &Element) -> Option<String> {
    let extensions = element.children(METADATA, "Extensions");
    let mut infos =
        extensions.flat_map(|extension| extension.children(PUBLICATION, "RegistrationInfo"));
    let authority = infos.next()?.trimmed_attribute("registrationAuthority")?;
    Some(authority.to_owned())
}

struct EntityCollector<'a, W, K, T> {
    trust: &'a TrustPolicy<'a>,
    filter: W,
    convert: K,
    last_id: String,
    entities: BTreeMap<String, Result<T, MetadataError>>,
}

impl<W: Fn(&str) -> bool, K: FnMut(ServiceProvider, &Element) -> T, T>
    EntityCollector<'_, W, K, T>
{
    /// Adds an entity if it passes the filter.
    fn collect(&mut self, element: &Element, group: &GroupContext) -> Result<(), MetadataError> {
        let id = match element.trimmed_attribute("entityID") {
            Some(id) => id.to_owned(),
            // Name the preceding entity, so that operators can locate this one.
            None => format!("(without entityID, after {})", self.last_id),
        };
        if (self.filter)(&id) {
            if self.entities.len() == MAX_ENTITIES {
                return Err(MetadataError::TooMany("EntityDescriptor"));
            }
            // Reject both duplicates, so that one entity cannot take over another's id.
            self.entities
                .entry(id.clone())
                .and_modify(|entity| *entity = Err(MetadataError::DuplicateEntity))
                .or_insert_with(|| {
                    let service = ServiceProvider::parse(element, group, Some(self.trust))?;
                    Ok((self.convert)(service, element))
                });
        }
        self.last_id = id;
        Ok(())
    }
}

impl TrustPolicy<'_> {
    pub(super) fn is_expired(&self, until: Option<Timestamp>) -> bool {
        !self.ignore_expiry && until.is_some_and(|until| until <= self.now)
    }

    fn check(&self, version: &MetadataVersion) -> Result<(), MetadataError> {
        let is_ahead = |time: Timestamp, limit| time.duration_since(self.now) > limit;
        if self.is_expired(version.valid_until) {
            return Err(MetadataError::Expired);
        }
        if let Some(limit) = self.max_validity
            && version
                .valid_until
                .is_none_or(|until| is_ahead(until, limit))
        {
            return Err(MetadataError::ValidityTooLong);
        }
        // Accepting a future date would make all correct documents look older.
        if version
            .issued_at
            .is_some_and(|issued| is_ahead(issued, MAX_CLOCK_SKEW))
        {
            return Err(MetadataError::IssuedInFuture);
        }
        match self.previous {
            Some(previous) if version.sort_key() < previous.sort_key() => {
                Err(MetadataError::Rollback)
            }
            _ => Ok(()),
        }
    }
}

impl MetadataVersion {
    fn new(text: &[u8], root: &Element, validity: MetadataValidity) -> Result<Self, MetadataError> {
        let publication = match root.child(METADATA, "Extensions")? {
            Some(extensions) => extensions.child(PUBLICATION, "PublicationInfo")?,
            None => None,
        };
        let issued = publication.map(|info| parse_time_attribute(info, "creationInstant"));
        let digest = digest(&SHA256, text);
        Ok(Self {
            digest: hex::encode(digest),
            issued_at: issued.transpose()?.flatten(),
            valid_until: validity.valid_until,
        })
    }

    /// Newer documents have a greater key. A missing time sorts as older.
    pub(super) fn sort_key(&self) -> (Option<Timestamp>, Option<Timestamp>) {
        (self.issued_at, self.valid_until)
    }
}
