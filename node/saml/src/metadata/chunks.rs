//! Cuts long metadata into short pieces, so that neither its whole tree nor its whole canonical text is ever in memory.
//!
//! Each piece begins with the tags of the groups around it, and ends with their end tags. So it reads like the whole
//! document with fewer entities. Every byte is in one piece, which the parser of all messages reads. The search for the
//! places to cut decides nothing else.

use quick_xml::Reader;
use quick_xml::events::{BytesStart, Event};

use crate::xml::{Element, XmlError, XmlLimits, canonicalize, canonicalize_with_comments, parse};

/// From this length on, in bytes, a piece of metadata ends with the next entity.
pub(super) const CHUNK_BYTES: usize = 64 * 1024;

/// Longest piece. One with a single entity is this long at most: some have their logo in it. None has so many elements, and
/// hostile text then needs little memory.
const CHUNK_LIMITS: XmlLimits = XmlLimits {
    max_bytes: 4 * 1024 * 1024,
    max_nodes: 40_000,
    ..XmlLimits::METADATA
};

/// A short document, and which parts of it are repeated from or in another piece.
pub(super) struct MetadataChunk {
    pub(super) root: Element,
    /// Whether nothing is repeated at its start.
    is_first: bool,
    /// How many groups, the root and then always the first element, began in an earlier piece.
    pub(super) continued_groups: usize,
    /// Length of the end tags that stand in a later piece.
    suffix_len: usize,
}

impl MetadataChunk {
    /// What this piece adds to the canonical text of the whole document.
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
        // The first line break is the one after the repeated tags: canonical tags have none.
        match text.split_once('\n') {
            Some((_, content)) if !self.is_first => content.to_owned(),
            _ => text,
        }
    }
}

/// The pieces of one document, in order.
pub(super) struct MetadataChunks<'a> {
    text: &'a str,
    chunk_bytes: usize,
    reader: Reader<&'a [u8]>,
    /// Start tag and end tag of each group that is open at the current place.
    open_groups: Vec<(&'a str, String)>,
    /// How much of the text is in earlier pieces. Nothing after the last one.
    start: Option<usize>,
}

impl<'a> MetadataChunks<'a> {
    /// Begins with a text. `length` is usually [`CHUNK_BYTES`].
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

    /// Goes to the end of a piece, and keeps track of the groups.
    ///
    /// At least half of a piece is new. Otherwise long tags of groups could multiply the text.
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
                    // Groups that are still open stay so, and the parser refuses them.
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
