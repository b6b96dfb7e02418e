//! The in-memory representation of SPs.
//!
//! A federation has thousands of SPs, of which few are used. The SPs of a large document are
//! therefore kept as compressed XML, a few dozen per block, and parsed again on demand.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use arc_swap::ArcSwapOption;
use castor_saml::metadata::{
    EncryptionSupport, EntityAttributes, MetadataError, MetadataValidity, ServiceProvider,
};
use castor_saml::xml::{Element, canonicalize};
use jiff::Timestamp;

/// Once a block reaches this size, it ends after the current SP.
const BLOCK_BYTES: usize = 128 << 10;
const ZSTD_LEVEL: i32 = 1;
/// How many SPs of one document are also cached in parsed form.
const CACHE_SLOTS: usize = 256;

/// Maps an entity id to the SP, or to the reason why it is unusable.
pub(crate) type SpEntities = BTreeMap<String, Result<SpEntity, MetadataError>>;

/// A validated SP. It is cheap to clone.
#[derive(Clone, Debug)]
pub(crate) enum SpEntity {
    Parsed(Arc<ServiceProvider>),
    Compressed(Arc<CompressedSps>, usize),
}

impl SpEntity {
    pub(crate) fn valid_until(&self) -> Option<Timestamp> {
        match self {
            Self::Parsed(provider) => provider.validity.valid_until,
            Self::Compressed(blocks, index) => blocks.spans.get(*index)?.validity.valid_until,
        }
    }

    /// Returns the SP's encryption support without decompressing its metadata.
    pub(crate) fn encryption_support(&self) -> Option<EncryptionSupport> {
        match self {
            Self::Parsed(provider) => Some(provider.encryption_support()),
            Self::Compressed(blocks, index) => Some(blocks.spans.get(*index)?.encryption),
        }
    }

    pub(crate) fn provider(&self) -> Result<Arc<ServiceProvider>, MetadataError> {
        match self {
            Self::Parsed(provider) => Ok(Arc::clone(provider)),
            // The text was parsed before, so this fails only for lack of memory.
            Self::Compressed(blocks, index) => {
                blocks.provider(*index).ok_or(MetadataError::UnexpectedRoot)
            }
        }
    }
}

/// The SPs of one document.
pub(crate) struct CompressedSps {
    /// Each block with its uncompressed size.
    blocks: Vec<(Box<[u8]>, usize)>,
    spans: Vec<EntitySpan>,
    /// A direct-mapped cache of parsed SPs, each with its index.
    cache: Vec<ArcSwapOption<(usize, Arc<ServiceProvider>)>>,
}

/// The location of an SP's XML, and the properties that it inherits.
struct EntitySpan {
    block: usize,
    range: Range<usize>,
    validity: MetadataValidity,
    registrar: Option<String>,
    group_attributes: Vec<Arc<EntityAttributes>>,
    /// Stored here so that listing all SPs need not parse them.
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

/// Collects SPs while a document is parsed.
#[derive(Default)]
pub(crate) struct CompressedSpsBuilder {
    buffer: String,
    blocks: Vec<(Box<[u8]>, usize)>,
    spans: Vec<EntitySpan>,
}

impl CompressedSpsBuilder {
    /// Returns the index of the SP.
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
        // Copy the block, because the allocator releases little of a vector that shrinks.
        self.blocks.push((Box::from(&*block), self.buffer.len()));
        self.buffer.clear();
    }
}
