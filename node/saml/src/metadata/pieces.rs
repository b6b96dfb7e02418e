//! Cuts long metadata into short pieces, so that neither its whole tree nor its whole canonical text is ever in memory.
//!
//! Each piece begins with the tags of the groups around it, and ends with their end tags. So it reads like the whole
//! document with fewer entities. Every byte is in one piece, which the parser of all messages reads. The search for the
//! places to cut decides nothing else.

use quick_xml::Reader;
use quick_xml::events::{BytesStart, Event};

use crate::xml::{Element, Error, Limits, canonical, canonical_with_comments, read};

/// From this length on, in bytes, a piece of metadata ends with the next entity.
pub(super) const LENGTH: usize = 64 * 1024;

/// Longest piece. One with a single entity is this long at most: some have their logo in it. None has so many elements, and
/// hostile text then needs little memory.
const LIMITS: Limits = Limits {
    bytes: 4 * 1024 * 1024,
    nodes: 40_000,
    ..Limits::METADATA
};

/// A short document, and which parts of it are repeated from or in another piece.
pub(super) struct Piece {
    pub(super) root: Element,
    /// Whether nothing is repeated at its start.
    is_first: bool,
    /// How many groups, the root and then always the first element, began in an earlier piece.
    pub(super) continued: usize,
    /// Length of the end tags that stand in a later piece.
    added: usize,
}

impl Piece {
    /// What this piece adds to the canonical text of the whole document.
    pub(super) fn canonical(
        &self,
        prefixes: &[&str],
        left_out: Option<&Element>,
        comments: bool,
    ) -> String {
        let write = if comments {
            canonical_with_comments
        } else {
            canonical
        };
        let mut text = write(&self.root, prefixes, left_out);
        text.truncate(text.len().saturating_sub(self.added));
        // The first line break is the one after the repeated tags: canonical tags have none.
        match text.split_once('\n') {
            Some((_, own)) if !self.is_first => own.to_owned(),
            _ => text,
        }
    }
}

/// The pieces of one document, in order.
pub(super) struct Pieces<'a> {
    text: &'a str,
    length: usize,
    reader: Reader<&'a [u8]>,
    /// Start tag and end tag of each group that is open at the current place.
    groups: Vec<(&'a str, String)>,
    /// How much of the text is in earlier pieces. Nothing after the last one.
    start: Option<usize>,
}

impl<'a> Pieces<'a> {
    /// Begins with a text. `length` is usually [`LENGTH`].
    pub(super) fn new(text: &'a str, length: usize) -> Self {
        Self {
            text,
            length,
            reader: Reader::from_str(text),
            groups: Vec::new(),
            start: Some(0),
        }
    }

    fn piece(&mut self, start: usize) -> Result<Piece, Error> {
        let mut text: String = self.groups.iter().map(|(tag, _)| *tag).collect();
        if start > 0 {
            text.push('\n');
        }
        let (repeated, continued) = (text.len(), self.groups.len());
        let end = self.find_end(start, repeated)?;
        text.push_str(self.text.get(start..end).unwrap_or_default());
        let own = text.len();
        text.extend(self.groups.iter().rev().map(|(_, tag)| &**tag));
        let root = read(text.as_bytes(), &LIMITS).map_err(|error| match error {
            Error::Malformed(at) => Error::Malformed((start + at).saturating_sub(repeated)),
            error => error,
        })?;
        Ok(Piece {
            root,
            is_first: start == 0,
            continued,
            added: text.len() - own,
        })
    }

    /// Goes to the end of a piece, and keeps track of the groups.
    ///
    /// At least half of a piece is new. Otherwise long tags of groups could multiply the text.
    fn find_end(&mut self, start: usize, repeated: usize) -> Result<usize, Error> {
        let length = self.length.max(repeated);
        let mut depth = 0_usize;
        loop {
            let before = self.read_so_far();
            let event = self
                .reader
                .read_event()
                .map_err(|_| Error::Malformed(before))?;
            let at = self.read_so_far();
            match event {
                Event::Start(tag) if depth == 0 && is_group(&tag) => {
                    let end_tag = format!("</{}>", tag.name().as_ref());
                    let tag = self.text.get(before..at).unwrap_or_default();
                    self.groups.push((tag, end_tag));
                }
                Event::Start(_) => depth += 1,
                Event::End(_) if depth == 0 => drop(self.groups.pop()),
                Event::End(_) => depth -= 1,
                Event::Eof => {
                    // Groups that are still open stay so, and the parser refuses them.
                    self.groups.clear();
                    self.start = None;
                    return Ok(self.text.len());
                }
                _ => {}
            }
            if depth == 0 && !self.groups.is_empty() && at - start >= length {
                self.start = Some(at);
                return Ok(at);
            }
        }
    }

    fn read_so_far(&self) -> usize {
        usize::try_from(self.reader.buffer_position()).unwrap_or(usize::MAX)
    }
}

fn is_group(tag: &BytesStart<'_>) -> bool {
    tag.local_name().as_ref() == "EntitiesDescriptor"
}

impl Iterator for Pieces<'_> {
    type Item = Result<Piece, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        let start = self.start?;
        Some(self.piece(start))
    }
}
