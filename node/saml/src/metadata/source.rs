//! The metadata of a publisher: one service, or a federation with thousands of entities.

use std::collections::BTreeMap;
use std::iter::once;

use aws_lc_rs::digest::{SHA256, digest};
use jiff::{SignedDuration, Timestamp};

use super::extract::is_unneeded;
use super::group::{Around, Groups};
use super::pieces::{LENGTH, Piece, Pieces};
use super::signed::Signed;
use super::validity::{Validity, moment};
use super::{Error, METADATA, ServiceProvider};
use crate::keys::Certificate;
use crate::xml::{self, Element, Namespace};

const PUBLICATION: Namespace = Namespace::new("mdrpi", "urn:oasis:names:tc:SAML:metadata:rpi");

/// How far the clock of a publisher may be ahead.
const SKEW: SignedDuration = SignedDuration::from_mins(5);

/// Longest text, in bytes. The largest federations publish 100 MB.
pub const LENGTH_MAX: usize = 256 << 20;
/// Most entities that are kept of one text.
pub(super) const ENTITIES_MAX: usize = 50_000;

/// What makes metadata acceptable.
///
/// *Security*: over a network, only all three make sure that nobody can add a service or bring back a removed one: the
/// publisher's certificates, a maximum, and the stamp of the last copy. Keep that stamp with the copy, on every node.
#[derive(Clone, Copy, Debug)]
pub struct Trust<'a> {
    pub now: Timestamp,
    /// One of these keys must have signed the whole text. `None` takes unsigned text, for files that only operators
    /// can write.
    pub certificates: Option<&'a [Certificate]>,
    /// How far away `validUntil` may be. Text without it is then refused.
    pub max_validity: Option<SignedDuration>,
    /// From the copy that was accepted last. Older text is refused.
    pub last: Option<&'a Stamp>,
    /// Whether somebody gave the text by hand, and nobody renews it: it then counts after its end, too.
    pub by_hand: bool,
}

/// Tells copies of the same source apart, and which one is newer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stamp {
    /// SHA-256 over the text, in lower-case hexadecimal.
    pub digest: String,
    /// When the publisher made the text. Many do not say it, and then copies with the same `valid_until` have no order.
    pub issued: Option<Timestamp>,
    pub valid_until: Option<Timestamp>,
}

/// What [`read`] found.
#[derive(Clone, Debug)]
pub struct Metadata<T = ServiceProvider> {
    pub stamp: Stamp,
    /// After this time the publisher wants to be asked again.
    pub cache_duration: Option<SignedDuration>,
    /// The wanted entities by their id, or why one cannot be used. The others do not suffer from it.
    pub entities: BTreeMap<String, Result<T, Error>>,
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
pub fn read(
    text: &[u8],
    trust: &Trust<'_>,
    wanted: impl Fn(&str) -> bool,
) -> Result<Metadata, Error> {
    read_as(text, trust, wanted, |service, _| service)
}

/// The same for a caller who keeps services in another form. `keep` gets each with the element that it was read from,
/// for [`ServiceProvider::read_again`].
///
/// # Errors
///
/// As for [`read`].
pub fn read_as<T>(
    text: &[u8],
    trust: &Trust<'_>,
    wanted: impl Fn(&str) -> bool,
    keep: impl FnMut(ServiceProvider, &Element) -> T,
) -> Result<Metadata<T>, Error> {
    let mut found = Found {
        trust,
        wanted,
        keep,
        last: String::new(),
        entities: BTreeMap::new(),
    };
    let mut groups = Groups::default();
    let head = pass(text, trust, |piece| {
        groups.visit(&piece, |entity, around| found.collect(entity, around))
    })?;
    Ok(Metadata {
        stamp: head.stamp,
        cache_duration: head.validity.cache,
        entities: found.entities,
    })
}

/// What a text says about itself.
pub(super) struct Head {
    pub(super) stamp: Stamp,
    pub(super) validity: Validity,
    /// Whose signature was verified.
    pub(super) signer: Option<Certificate>,
}

/// The same as [`pass_whole`], without what [`is_unneeded`].
pub(super) fn pass(
    text: &[u8],
    trust: &Trust<'_>,
    mut take: impl FnMut(Piece) -> Result<(), Error>,
) -> Result<Head, Error> {
    pass_whole(text, trust, |mut piece| {
        piece.root.remove(&is_unneeded);
        take(piece)
    })
}

/// Checks a text and gives its pieces to `take`. What it takes counts only if the whole succeeds: the signature covers all pieces.
pub(super) fn pass_whole(
    text: &[u8],
    trust: &Trust<'_>,
    mut take: impl FnMut(Piece) -> Result<(), Error>,
) -> Result<Head, Error> {
    if text.len() > LENGTH_MAX {
        return Err(Error::TooLong(LENGTH_MAX));
    }
    let decoded = xml::decode(text)?;
    let mut pieces = Pieces::new(&decoded, LENGTH);
    let first = pieces.next().ok_or(xml::Error::NoRoot)??;
    if !is_part(&first.root) {
        return Err(Error::Kind);
    }
    let signed = trust
        .certificates
        .map(|keys| Signed::find(&decoded, &first, keys));
    let mut signed = signed.transpose()?;
    let validity = Validity::read(&first.root, Validity::default())?;
    let stamp = Stamp::new(text, &first.root, validity)?;
    trust.check(&stamp)?;
    for piece in once(Ok(first)).chain(pieces) {
        let piece = piece?;
        if let Some(signed) = &mut signed {
            signed.add(&piece)?;
        }
        take(piece)?;
    }
    let signer = signed.map(Signed::finish).transpose()?;
    Ok(Head {
        stamp,
        validity,
        signer,
    })
}

/// Whether this is an entity or a group of them.
pub(super) fn is_part(element: &Element) -> bool {
    element.is(METADATA, "EntityDescriptor") || element.is(METADATA, "EntitiesDescriptor")
}

/// Whether an entity has other roles than that of a service, such as an identity provider.
pub fn is_no_service(element: &Element) -> bool {
    let is_role = |role: &&Element| {
        role.namespace() == METADATA.uri && role.local_name().ends_with("Descriptor")
    };
    let mut roles = element.elements().filter(is_role).peekable();
    element.is(METADATA, "EntityDescriptor")
        && roles.peek().is_some()
        && !roles.any(|role| role.is(METADATA, "SPSSODescriptor"))
}

/// Who has registered an entity, or all of a group, if it says so itself.
pub(super) fn registrar(element: &Element) -> Option<String> {
    let extensions = element.children(METADATA, "Extensions");
    let mut infos = extensions.flat_map(|one| one.children(PUBLICATION, "RegistrationInfo"));
    let authority = infos.next()?.value("registrationAuthority")?;
    Some(authority.to_owned())
}

/// The entities that were found so far.
struct Found<'a, W, K, T> {
    trust: &'a Trust<'a>,
    wanted: W,
    keep: K,
    /// The id of the last entity.
    last: String,
    entities: BTreeMap<String, Result<T, Error>>,
}

impl<W: Fn(&str) -> bool, K: FnMut(ServiceProvider, &Element) -> T, T> Found<'_, W, K, T> {
    /// Takes an entity if it is wanted.
    fn collect(&mut self, element: &Element, around: &Around) -> Result<(), Error> {
        let id = match element.value("entityID") {
            Some(id) => id.to_owned(),
            // Its neighbour tells operators where it is.
            None => format!("(without entityID, after {})", self.last),
        };
        if (self.wanted)(&id) {
            if self.entities.len() == ENTITIES_MAX {
                return Err(Error::TooMany("EntityDescriptor"));
            }
            // Taking one of two would let whoever comes first replace the other.
            self.entities
                .entry(id.clone())
                .and_modify(|entity| *entity = Err(Error::Repeated))
                .or_insert_with(|| {
                    let service = ServiceProvider::read(element, around, Some(self.trust))?;
                    Ok((self.keep)(service, element))
                });
        }
        self.last = id;
        Ok(())
    }
}

impl Trust<'_> {
    /// Whether metadata with this end counts no more.
    pub(super) fn is_over(&self, until: Option<Timestamp>) -> bool {
        !self.by_hand && until.is_some_and(|until| until <= self.now)
    }

    fn check(&self, stamp: &Stamp) -> Result<(), Error> {
        let is_ahead = |time: Timestamp, most| time.duration_since(self.now) > most;
        if self.is_over(stamp.valid_until) {
            return Err(Error::Expired);
        }
        if let Some(most) = self.max_validity
            && stamp.valid_until.is_none_or(|until| is_ahead(until, most))
        {
            return Err(Error::Validity);
        }
        // Accepting it would make every correct copy look older.
        if stamp.issued.is_some_and(|issued| is_ahead(issued, SKEW)) {
            return Err(Error::Future);
        }
        match self.last {
            Some(last) if stamp.age() < last.age() => Err(Error::Older),
            _ => Ok(()),
        }
    }
}

impl Stamp {
    fn new(text: &[u8], root: &Element, validity: Validity) -> Result<Self, Error> {
        let publication = match root.child(METADATA, "Extensions")? {
            Some(extensions) => extensions.child(PUBLICATION, "PublicationInfo")?,
            None => None,
        };
        let issued = publication.map(|info| moment(info, "creationInstant"));
        let digest = digest(&SHA256, text);
        Ok(Self {
            digest: digest
                .as_ref()
                .iter()
                .map(|byte| format!("{byte:02x}"))
                .collect(),
            issued: issued.transpose()?.flatten(),
            valid_until: validity.until,
        })
    }

    /// Grows from copy to copy. Text that lacks a time which the last copy had counts as older.
    pub(super) fn age(&self) -> (Option<Timestamp>, Option<Timestamp>) {
        (self.issued, self.valid_until)
    }
}
