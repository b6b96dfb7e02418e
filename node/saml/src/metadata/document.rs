//! The metadata of a publisher: one service, or a federation with thousands of entities.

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

/// Longest text, in bytes. The largest federations publish 100 MB.
pub const MAX_METADATA_BYTES: usize = 256 << 20;
/// Most entities that are kept of one text.
pub(super) const MAX_ENTITIES: usize = 50_000;

/// What makes metadata acceptable.
///
/// *Security*: over a network, only all three make sure that nobody can add a service or bring back a removed one: the
/// publisher's certificates, a maximum, and the stamp of the last copy. Keep that stamp with the copy, on every node.
#[derive(Clone, Copy, Debug)]
pub struct TrustPolicy<'a> {
    pub now: Timestamp,
    /// One of these keys must have signed the whole text. `None` takes unsigned text, for files that only operators
    /// can write.
    pub certificates: Option<&'a [Certificate]>,
    /// How far away `validUntil` may be. Text without it is then refused.
    pub max_validity: Option<SignedDuration>,
    /// From the copy that was accepted last. Older text is refused.
    pub previous: Option<&'a MetadataVersion>,
    /// Whether somebody gave the text by hand, and nobody renews it: it then counts after its end, too.
    pub ignore_expiry: bool,
}

/// Tells copies of the same source apart, and which one is newer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MetadataVersion {
    /// SHA-256 over the text, in lower-case hexadecimal.
    pub digest: String,
    /// When the publisher made the text. Many do not say it, and then copies with the same `valid_until` have no order.
    pub issued_at: Option<Timestamp>,
    pub valid_until: Option<Timestamp>,
}

/// What [`parse_metadata`] found.
#[derive(Clone, Debug)]
pub struct ParsedMetadata<T = ServiceProvider> {
    pub version: MetadataVersion,
    /// After this time the publisher wants to be asked again.
    pub cache_duration: Option<SignedDuration>,
    /// The wanted entities by their id, or why one cannot be used. The others do not suffer from it.
    pub entities: BTreeMap<String, Result<T, MetadataError>>,
}

/// Reads metadata, and keeps the entities whose id is `wanted`. In a group, an entity without the role of a service does
/// not count: half of a federation are identity providers.
///
/// The memory that it needs beside the text does not grow with the text. Call it outside of requests: a federation with
/// thousands of entities takes a second.
///
/// *Security*: a publisher can describe any entity. Let `wanted` accept only ids that this source is responsible for.
///
/// # Errors
///
/// Nothing of the text can be used. Keep the last copy until it expires.
pub fn parse_metadata(
    text: &[u8],
    trust: &TrustPolicy<'_>,
    filter: impl Fn(&str) -> bool,
) -> Result<ParsedMetadata, MetadataError> {
    parse_metadata_with(text, trust, filter, |service, _| service)
}

/// The same for a caller who keeps services in another form. `keep` gets each with the element that it was read from,
/// for [`ServiceProvider::from_canonical`].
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

/// What a text says about itself.
pub(super) struct DocumentInfo {
    pub(super) version: MetadataVersion,
    pub(super) validity: MetadataValidity,
    /// Whose signature was verified.
    pub(super) signer: Option<Certificate>,
}

/// The same as [`for_each_chunk`], without what [`is_unneeded`].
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

/// Checks a text and gives its pieces to `take`. What it takes counts only if the whole succeeds: the signature covers all pieces.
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

/// Whether this is an entity or a group of them.
pub(super) fn is_entity_or_group(element: &Element) -> bool {
    element.is(METADATA, "EntityDescriptor") || element.is(METADATA, "EntitiesDescriptor")
}

/// Whether an entity has other roles than that of a service, such as an identity provider.
pub fn is_non_sp_entity(element: &Element) -> bool {
    let is_role = |role: &&Element| {
        role.namespace() == METADATA.uri && role.local_name().ends_with("Descriptor")
    };
    let mut roles = element.elements().filter(is_role).peekable();
    element.is(METADATA, "EntityDescriptor")
        && roles.peek().is_some()
        && !roles.any(|role| role.is(METADATA, "SPSSODescriptor"))
}

/// Who has registered an entity, or all of a group, if it says so itself.
pub(super) fn registration_authority(element: &Element) -> Option<String> {
    let extensions = element.children(METADATA, "Extensions");
    let mut infos =
        extensions.flat_map(|extension| extension.children(PUBLICATION, "RegistrationInfo"));
    let authority = infos.next()?.trimmed_attribute("registrationAuthority")?;
    Some(authority.to_owned())
}

/// The entities that were found so far.
struct EntityCollector<'a, W, K, T> {
    trust: &'a TrustPolicy<'a>,
    filter: W,
    convert: K,
    /// The id of the last entity.
    last_id: String,
    entities: BTreeMap<String, Result<T, MetadataError>>,
}

impl<W: Fn(&str) -> bool, K: FnMut(ServiceProvider, &Element) -> T, T>
    EntityCollector<'_, W, K, T>
{
    /// Takes an entity if it is wanted.
    fn collect(&mut self, element: &Element, group: &GroupContext) -> Result<(), MetadataError> {
        let id = match element.trimmed_attribute("entityID") {
            Some(id) => id.to_owned(),
            // Its neighbour tells operators where it is.
            None => format!("(without entityID, after {})", self.last_id),
        };
        if (self.filter)(&id) {
            if self.entities.len() == MAX_ENTITIES {
                return Err(MetadataError::TooMany("EntityDescriptor"));
            }
            // Taking one of two would let whoever comes first replace the other.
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
    /// Whether metadata with this end counts no more.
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
        // Accepting it would make every correct copy look older.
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
            digest: digest
                .as_ref()
                .iter()
                .map(|byte| format!("{byte:02x}"))
                .collect(),
            issued_at: issued.transpose()?.flatten(),
            valid_until: validity.valid_until,
        })
    }

    /// Grows from copy to copy. Text that lacks a time which the last copy had counts as older.
    pub(super) fn sort_key(&self) -> (Option<Timestamp>, Option<Timestamp>) {
        (self.issued_at, self.valid_until)
    }
}
