//! Splits large metadata into chunks, so that neither the whole tree nor the whole canonical text
//! is ever in memory.
//!
//! Each chunk is wrapped in the start and end tags of its enclosing groups, so it parses like the
//! whole document with fewer entities. Every byte belongs to one chunk, and is read by the same
//! parser as all messages. The scanner in this module only chooses the split points.

use quick_xml::Reader;
use quick_xml::events::{BytesStart, Event};

use crate::xml::{Element, XmlError, XmlLimits, canonicalize, canonicalize_with_comments, parse};

/// Once a chunk reaches this size, it ends at the next entity boundary.
pub(super) const CHUNK_BYTES: usize = 64 * 1024;

/// A single entity can be large, because some embed their logo. No real entity has this many nodes,
/// and the limit bounds the memory for hostile input.
const CHUNK_LIMITS: XmlLimits = XmlLimits {
    max_bytes: 4 * 1024 * 1024,
    max_nodes: 40_000,
    ..XmlLimits::METADATA
};

/// A part of the metadata, wrapped so that it is a well-formed document.
pub(super) struct MetadataChunk {
    pub(super) root: Element,
    /// The first chunk has no repeated start tags.
    is_first: bool,
    /// How many groups began in an earlier chunk. They are the root, its first child, and so on.
    pub(super) continued_groups: usize,
    /// The length of the appended end tags, which belong to a later chunk.
    suffix_len: usize,
}

impl MetadataChunk {
    /// Returns this chunk's part of the canonical form of the whole document.
    pub(super) fn canonical(
        &self,
        prefixes: &[&str],
        excluded: Option<&Element>,
        comments: bool,
    ) -> String {
        let write = if comments {
            canonicalize_with_comments
        } else {
            canonicalize
        };
        let mut text = write(&self.root, prefixes, excluded);
        text.truncate(text.len().saturating_sub(self.suffix_len));
        // Canonical tags contain no line breaks, so the first one marks the end of the repeated
        // tags.
        match text.split_once('\n') {
            Some((_, content)) if !self.is_first => content.to_owned(),
            _ => text,
        }
    }
}

/// An iterator over the chunks of a document.
pub(super) struct MetadataChunks<'a> {
    text: &'a str,
    chunk_bytes: usize,
    reader: Reader<&'a [u8]>,
    /// The start tag and end tag of each group that is open at the current position.
    open_groups: Vec<(&'a str, String)>,
    /// The offset of the next chunk, or `None` after the last.
    start: Option<usize>,
}

impl<'a> MetadataChunks<'a> {
    /// The chunk size is normally [`CHUNK_BYTES`].
    pub(super) fn new(text: &'a str, chunk_bytes: usize) -> Self {
        Self {
            text,
            chunk_bytes,
            reader: Reader::from_str(text),
            open_groups: Vec::new(),
            start: Some(0),
        }
    }

    fn parse_chunk(&mut self, start: usize) -> Result<MetadataChunk, XmlError> {
        let mut text: String = self.open_groups.iter().map(|(tag, _)| *tag).collect();
        if start > 0 {
            text.push('\n');
        }
        let (prefix_len, continued_groups) = (text.len(), self.open_groups.len());
        let end = self.find_end(start, prefix_len)?;
        text.push_str(self.text.get(start..end).unwrap_or_default());
        let content_end = text.len();
        text.extend(self.open_groups.iter().rev().map(|(_, tag)| &**tag));
        let root = parse(text.as_bytes(), &CHUNK_LIMITS).map_err(|error| match error {
            XmlError::Malformed(at) => XmlError::Malformed((start + at).saturating_sub(prefix_len)),
            error => error,
        })?;
        Ok(MetadataChunk {
            root,
            is_first: start == 0,
            continued_groups,
            suffix_len: text.len() - content_end,
        })
    }

    /// Advances to the end of a chunk, tracking the open groups.
    ///
    /// At least half of each chunk is new content. Otherwise long group tags could multiply the
    /// amount of text to parse.
    fn find_end(&mut self, start: usize, prefix_len: usize) -> Result<usize, XmlError> {
        let min_len = self.chunk_bytes.max(prefix_len);
        let mut depth = 0_usize;
        loop {
            let event_start = self.offset();
            let event = self
                .reader
                .read_event()
                .map_err(|_| XmlError::Malformed(event_start))?;
            let event_end = self.offset();
            match event {
                Event::Start(tag) if depth == 0 && is_group(&tag) => {
                    let end_tag = format!("</{}>", tag.name().as_ref());
                    let tag = self.text.get(event_start..event_end).unwrap_or_default();
                    self.open_groups.push((tag, end_tag));
                }
                Event::Start(_) => depth += 1,
                Event::End(_) if depth == 0 => drop(self.open_groups.pop()),
                Event::End(_) => depth -= 1,
                Event::Eof => {
                    // Do not close unterminated groups, so that the parser rejects them.
                    self.open_groups.clear();
                    self.start = None;
                    return Ok(self.text.len());
                }
                _ => {}
            }
            if depth == 0 && !self.open_groups.is_empty() && event_end - start >= min_len {
                self.start = Some(event_end);
                return Ok(event_end);
            }
        }
    }

    fn offset(&self) -> usize {
        usize::try_from(self.reader.buffer_position()).unwrap_or(usize::MAX)
    }
}

fn is_group(tag: &BytesStart<'_>) -> bool {
    tag.local_name().as_ref() == "EntitiesDescriptor"
}

impl Iterator for MetadataChunks<'_> {
    type Item = Result<MetadataChunk, XmlError>;

    fn next(&mut self) -> Option<Self::Item> {
        let start = self.start?;
        Some(self.parse_chunk(start))
    }
}
