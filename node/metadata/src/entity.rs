//! How a service is kept in memory.
//!
//! A federation has thousands of services, and people use few of them. So those of a long text are kept as compressed XML,
//! some dozens in a block, and read again when somebody comes from one.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use arc_swap::ArcSwapOption;
use castor_saml::metadata::{
    EncryptionSupport, EntityAttributes, MetadataError, MetadataValidity, ServiceProvider,
};
use castor_saml::xml::{Element, canonicalize};
use jiff::Timestamp;

/// From this length on, in bytes, a block ends with the next service.
const BLOCK_BYTES: usize = 128 << 10;
/// Of zstd.
const ZSTD_LEVEL: i32 = 1;
/// Most services of one text that are also kept as they were read.
const CACHE_SLOTS: usize = 256;

/// Services by their entity id, or why one cannot be used.
pub(crate) type SpEntities = BTreeMap<String, Result<SpEntity, MetadataError>>;

/// A service that was accepted; cheap to clone.
#[derive(Clone, Debug)]
pub(crate) enum SpEntity {
    Parsed(Arc<ServiceProvider>),
    Compressed(Arc<CompressedSps>, usize),
}

impl SpEntity {
    /// When its metadata ends.
    pub(crate) fn valid_until(&self) -> Option<Timestamp> {
        match self {
            Self::Parsed(provider) => provider.validity.valid_until,
            Self::Compressed(blocks, index) => blocks.spans.get(*index)?.validity.valid_until,
        }
    }

    /// What its metadata says about encryption. Reads no text.
    pub(crate) fn encryption_support(&self) -> Option<EncryptionSupport> {
        match self {
            Self::Parsed(provider) => Some(provider.encryption_support()),
            Self::Compressed(blocks, index) => Some(blocks.spans.get(*index)?.encryption),
        }
    }

    pub(crate) fn provider(&self) -> Result<Arc<ServiceProvider>, MetadataError> {
        match self {
            Self::Parsed(provider) => Ok(Arc::clone(provider)),
            // What was read once can be read again, unless memory is short.
            Self::Compressed(blocks, index) => {
                blocks.provider(*index).ok_or(MetadataError::UnexpectedRoot)
            }
        }
    }
}

/// The services of one text.
pub(crate) struct CompressedSps {
    /// Each with its length before compression.
    blocks: Vec<(Box<[u8]>, usize)>,
    spans: Vec<EntitySpan>,
    /// A service can be at one place here, which it shares with others. With its number.
    cache: Vec<ArcSwapOption<(usize, Arc<ServiceProvider>)>>,
}

/// Where the text of a service is, and what this text alone does not say.
struct EntitySpan {
    block: usize,
    range: Range<usize>,
    validity: MetadataValidity,
    registrar: Option<String>,
    group_attributes: Vec<Arc<EntityAttributes>>,
    /// For the list of all services, which must not read each of them again.
    encryption: EncryptionSupport,
}

impl CompressedSps {
    fn provider(&self, index: usize) -> Option<Arc<ServiceProvider>> {
        let slot = self.cache.get(index % CACHE_SLOTS)?;
        if let Some((cached, provider)) = slot.load().as_deref()
            && *cached == index
        {
            return Some(Arc::clone(provider));
        }
        let span = self.spans.get(index)?;
        let (block, length) = self.blocks.get(span.block)?;
        let block = zstd::bulk::decompress(block, *length).ok()?;
        let text = block.get(span.range.clone())?;
        let parsed = ServiceProvider::from_canonical(
            text,
            span.validity,
            span.registrar.clone(),
            span.group_attributes.clone(),
        );
        let provider = Arc::new(parsed.ok()?);
        slot.store(Some(Arc::new((index, Arc::clone(&provider)))));
        Some(provider)
    }
}

impl std::fmt::Debug for CompressedSps {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "CompressedSps({} services)", self.spans.len())
    }
}

/// Makes [`CompressedSps`] while a text is read.
#[derive(Default)]
pub(crate) struct CompressedSpsBuilder {
    buffer: String,
    blocks: Vec<(Box<[u8]>, usize)>,
    spans: Vec<EntitySpan>,
}

impl CompressedSpsBuilder {
    /// Returns the number of the service.
    pub(crate) fn add(&mut self, service: ServiceProvider, element: &Element) -> usize {
        let start = self.buffer.len();
        self.buffer.push_str(&canonicalize(element, &[], None));
        self.spans.push(EntitySpan {
            block: self.blocks.len(),
            range: start..self.buffer.len(),
            validity: service.validity,
            encryption: service.encryption_support(),
            registrar: service.registrar,
            group_attributes: service.group_attributes,
        });
        if self.buffer.len() >= BLOCK_BYTES {
            self.flush_block();
        }
        self.spans.len() - 1
    }

    pub(crate) fn finish(mut self) -> Arc<CompressedSps> {
        self.flush_block();
        self.spans.shrink_to_fit();
        Arc::new(CompressedSps {
            blocks: self.blocks,
            spans: self.spans,
            cache: (0..CACHE_SLOTS).map(|_| ArcSwapOption::empty()).collect(),
        })
    }

    fn flush_block(&mut self) {
        let block = zstd::bulk::compress(self.buffer.as_bytes(), ZSTD_LEVEL).unwrap_or_default();
        // A copy, because the allocator keeps most of a vector that shrinks.
        self.blocks.push((Box::from(&*block), self.buffer.len()));
        self.buffer.clear();
    }
}
