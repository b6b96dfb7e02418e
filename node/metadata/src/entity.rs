//! How a service is kept in memory.
//!
//! A federation has thousands of services, and people use few of them. So those of a long text are kept as compressed XML,
//! some dozens in a block, and read again when somebody comes from one.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use arc_swap::ArcSwapOption;
use castor_saml::metadata::{
    EncryptionSupport, EntityAttributes, Error, ServiceProvider, Validity,
};
use castor_saml::xml::{Element, canonical};
use jiff::Timestamp;

/// From this length on, in bytes, a block ends with the next service.
const BLOCK: usize = 128 << 10;
/// Of zstd.
const LEVEL: i32 = 1;
/// Most services of one text that are also kept as they were read.
const CACHED_MAX: usize = 256;

/// Services by their entity id, or why one cannot be used.
pub(crate) type Entities = BTreeMap<String, Result<Entity, Error>>;

/// A service that was accepted; cheap to clone.
#[derive(Clone, Debug)]
pub(crate) enum Entity {
    Plain(Arc<ServiceProvider>),
    Compressed(Arc<Blocks>, usize),
}

impl Entity {
    /// When its metadata ends.
    pub(crate) fn until(&self) -> Option<Timestamp> {
        match self {
            Self::Plain(provider) => provider.validity.until,
            Self::Compressed(blocks, number) => blocks.places.get(*number)?.validity.until,
        }
    }

    /// What its metadata says about encryption. Reads no text.
    pub(crate) fn encryption_support(&self) -> Option<EncryptionSupport> {
        match self {
            Self::Plain(provider) => Some(provider.encryption_support()),
            Self::Compressed(blocks, number) => Some(blocks.places.get(*number)?.encryption),
        }
    }

    pub(crate) fn provider(&self) -> Result<Arc<ServiceProvider>, Error> {
        match self {
            Self::Plain(provider) => Ok(Arc::clone(provider)),
            // What was read once can be read again, unless memory is short.
            Self::Compressed(blocks, number) => blocks.provider(*number).ok_or(Error::Kind),
        }
    }
}

/// The services of one text.
pub(crate) struct Blocks {
    /// Each with its length before compression.
    compressed: Vec<(Box<[u8]>, usize)>,
    places: Vec<EntitySpan>,
    /// A service can be at one place here, which it shares with others. With its number.
    cache: Vec<ArcSwapOption<(usize, Arc<ServiceProvider>)>>,
}

/// Where the text of a service is, and what this text alone does not say.
struct EntitySpan {
    block: usize,
    range: Range<usize>,
    validity: Validity,
    registrar: Option<String>,
    group_attributes: Vec<Arc<EntityAttributes>>,
    /// For the list of all services, which must not read each of them again.
    encryption: EncryptionSupport,
}

impl Blocks {
    fn provider(&self, number: usize) -> Option<Arc<ServiceProvider>> {
        let slot = self.cache.get(number % CACHED_MAX)?;
        if let Some((cached, provider)) = slot.load().as_deref()
            && *cached == number
        {
            return Some(Arc::clone(provider));
        }
        let place = self.places.get(number)?;
        let (block, length) = self.compressed.get(place.block)?;
        let block = zstd::bulk::decompress(block, *length).ok()?;
        let text = block.get(place.range.clone())?;
        let read = ServiceProvider::read_again(
            text,
            place.validity,
            place.registrar.clone(),
            place.group_attributes.clone(),
        );
        let provider = Arc::new(read.ok()?);
        slot.store(Some(Arc::new((number, Arc::clone(&provider)))));
        Some(provider)
    }
}

impl std::fmt::Debug for Blocks {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Blocks({} services)", self.places.len())
    }
}

/// Makes [`Blocks`] while a text is read.
#[derive(Default)]
pub(crate) struct Compressing {
    open: String,
    compressed: Vec<(Box<[u8]>, usize)>,
    places: Vec<EntitySpan>,
}

impl Compressing {
    /// Returns the number of the service.
    pub(crate) fn add(&mut self, service: ServiceProvider, element: &Element) -> usize {
        let start = self.open.len();
        self.open.push_str(&canonical(element, &[], None));
        self.places.push(EntitySpan {
            block: self.compressed.len(),
            range: start..self.open.len(),
            validity: service.validity,
            encryption: service.encryption_support(),
            registrar: service.registrar,
            group_attributes: service.group_attributes,
        });
        if self.open.len() >= BLOCK {
            self.close();
        }
        self.places.len() - 1
    }

    pub(crate) fn finish(mut self) -> Arc<Blocks> {
        self.close();
        self.places.shrink_to_fit();
        Arc::new(Blocks {
            compressed: self.compressed,
            places: self.places,
            cache: (0..CACHED_MAX).map(|_| ArcSwapOption::empty()).collect(),
        })
    }

    fn close(&mut self) {
        let block = zstd::bulk::compress(self.open.as_bytes(), LEVEL).unwrap_or_default();
        // A copy, because the allocator keeps most of a vector that shrinks.
        self.compressed.push((Box::from(&*block), self.open.len()));
        self.open.clear();
    }
}
