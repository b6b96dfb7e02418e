//! Metadata that one node fetched, as documents of the cluster have it.
//!
//! One document says what was fetched, and when. The text is in others: compressed, in parts that fit into a document. It is
//! kept as it was published, so that every node checks its signature itself. Only that of a large federation is too long:
//! the node that fetched it has checked the signature, and keeps what it says about services.

use std::cmp::Reverse;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use castor_documents::{Id, SharedVersions, TEXT_MAX, Version, Versions};
use castor_saml::metadata::{LENGTH_MAX, Stamp, Validity};
use jiff::Timestamp;
use miniz_oxide::deflate::compress_to_vec;
use miniz_oxide::deflate::core::{
    CompressorOxide, TDEFLFlush, compress_to_output, create_comp_flags_from_zip_params,
};
use miniz_oxide::inflate::{decompress_slice_iter_to_slice, decompress_to_vec_with_limit};
use serde::{Deserialize, Serialize};

use castor_cluster::documents::{Change, SAML_METADATA, Seen};

/// Longest text that is kept as it was published, in bytes. Of a longer one, only an extract is kept: every node has it in
/// memory.
pub(crate) const WHOLE_MAX: usize = 32 << 20;
/// Longest part, in bytes before base64; the rest of a document is for the other fields.
const PART_MAX: usize = TEXT_MAX / 4 * 3 - 4096;
/// Of zlib. Higher levels take twice the time, and gain little: most of what remains are keys.
const LEVEL: u8 = 3;
/// The shortest `cacheDuration` that counts, in seconds.
const CACHE_MIN_S: u64 = 300;

/// What was fetched from one URL.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Copy {
    /// The key of the feed.
    pub(crate) feed: String,
    pub(crate) url: String,
    /// When the publisher had this text last, in seconds since the Unix epoch.
    fetched_s: i64,
    /// The `cacheDuration` of the text, in seconds.
    cache_s: Option<u64>,
    /// Its `validUntil`, in seconds since the Unix epoch.
    until_s: Option<i64>,
    /// Of the text.
    pub(crate) digest: String,
    parts: usize,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) extract: Option<Extracted>,
    #[serde(flatten)]
    pub(crate) validators: Validators,
}

/// The headers by which a server tells whether it still has the same text.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Validators {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) etag: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) last_modified: Option<String>,
}

/// What the cluster knows of a text of which it keeps only an extract.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Extracted {
    /// The fingerprint of the certificate that has signed the whole, if it must be signed.
    pub(crate) signer: Option<String>,
    /// When the publisher made it, in seconds since the Unix epoch.
    pub(crate) issued_s: Option<i64>,
    /// Of the extract, in bytes.
    pub(crate) length: usize,
}

/// What is to be kept of a text that was checked.
pub(crate) struct CheckedText {
    pub(crate) packed: Packed,
    pub(crate) validity: Validity,
    /// Nothing if it is the text as it was published.
    pub(crate) extract: Option<Extracted>,
}

/// A part of the text. Its digest tells whether it belongs to the same text as the others.
#[derive(Serialize, Deserialize)]
struct Part {
    digest: String,
    /// Deflate, as base64.
    data: String,
}

/// A compressed text.
pub(crate) struct Packed {
    data: Vec<u8>,
    /// Of the text.
    digest: String,
    /// Of the text, in bytes.
    pub(crate) length: usize,
}

impl Packed {
    pub(crate) fn new(text: &[u8]) -> Self {
        Self {
            data: compress_to_vec(text, LEVEL),
            digest: short(text),
            length: text.len(),
        }
    }
}

/// Compresses a text that comes in parts, and is never in memory as a whole.
pub(crate) struct Packing {
    compressor: CompressorOxide,
    hasher: blake3::Hasher,
    data: Vec<u8>,
    length: usize,
}

impl Packing {
    pub(crate) fn new() -> Self {
        let flags = create_comp_flags_from_zip_params(LEVEL.into(), 0, 0);
        Self {
            compressor: CompressorOxide::new(flags),
            hasher: blake3::Hasher::new(),
            data: Vec::new(),
            length: 0,
        }
    }

    pub(crate) fn add(&mut self, part: &[u8]) {
        self.hasher.update(part);
        self.length += part.len();
        self.compress(part, TDEFLFlush::None);
    }

    pub(crate) fn finish(mut self) -> Packed {
        self.compress(&[], TDEFLFlush::Finish);
        Packed {
            digest: name_of(self.hasher.finalize()),
            data: self.data,
            length: self.length,
        }
    }

    fn compress(&mut self, part: &[u8], flush: TDEFLFlush) {
        let data = &mut self.data;
        let mut take = |packed: &[u8]| {
            data.extend_from_slice(packed);
            true
        };
        compress_to_output(&mut self.compressor, part, flush, &mut take);
    }
}

fn name_of(digest: blake3::Hash) -> String {
    let digest = digest.to_hex();
    digest.as_str().get(..32).unwrap_or_default().to_owned()
}

fn short(text: &[u8]) -> String {
    name_of(blake3::hash(text))
}

/// What the documents are to say, by their keys.
pub(crate) type Contents = Vec<(String, String)>;

impl Copy {
    /// Packs a text that was fetched at this moment.
    pub(crate) fn pack(
        (feed, url): (String, &str),
        kept: CheckedText,
        validators: Validators,
        now: Timestamp,
    ) -> (Self, Contents) {
        let parts: Vec<&[u8]> = kept.packed.data.chunks(PART_MAX).collect();
        let copy = Self {
            feed,
            url: url.to_owned(),
            fetched_s: now.as_second(),
            cache_s: kept
                .validity
                .cache
                .and_then(|cache| cache.as_secs().try_into().ok()),
            until_s: kept.validity.until.map(Timestamp::as_second),
            digest: kept.packed.digest,
            parts: parts.len(),
            extract: kept.extract,
            validators,
        };
        let data = parts.iter().map(|data| Part {
            digest: copy.digest.clone(),
            data: STANDARD.encode(data),
        });
        let texts = data.map(|part| serde_json::to_string(&part).unwrap_or_default());
        let mut contents: Contents = (0..).map(|part| copy.key_of(part)).zip(texts).collect();
        // Nodes get the documents in this order, so the text is there when the copy counts.
        contents.push((copy.key(), serde_json::to_string(&copy).unwrap_or_default()));
        (copy, contents)
    }

    /// The change that says that the publisher still has this text.
    pub(crate) fn confirm(mut self, now: Timestamp) -> Change {
        self.fetched_s = now.as_second();
        Change {
            id: Id::new(SAML_METADATA, self.key()),
            content: Some(serde_json::to_string(&self).unwrap_or_default()),
            seen: Seen::Any,
        }
    }

    /// The document of what a URL has.
    fn place(feed: &str, url: &str) -> String {
        short(format!("{feed}\n{url}").as_bytes())
    }

    fn key(&self) -> String {
        Self::place(&self.feed, &self.url)
    }

    fn key_of(&self, part: usize) -> String {
        format!("{}-{part}", self.key())
    }

    /// The changes after which there is nothing of this URL but `contents`.
    pub(crate) fn replace(&self, contents: Contents, versions: &Versions) -> Vec<Change> {
        let key = self.key();
        let stored = versions
            .of_kind(SAML_METADATA)
            .map(|version| &version.id().key);
        let own = stored.filter(|stored| stored.starts_with(&key));
        let surplus = own.filter(|own| contents.iter().all(|(key, _)| key != *own));
        let surplus: Vec<_> = surplus.map(|key| (key.clone(), None)).collect();
        let contents = contents
            .into_iter()
            .map(|(key, content)| (key, Some(content)));
        let all = contents.chain(surplus);
        all.map(|(key, content)| Change {
            id: Id::new(SAML_METADATA, key),
            content,
            seen: Seen::Any,
        })
        .collect()
    }

    fn read(version: &Version) -> Option<Self> {
        serde_json::from_str(version.content()?).ok()
    }

    /// The copy of a URL, without its text.
    pub(crate) fn find(feed: &str, url: &str, versions: &Versions) -> Option<Self> {
        let id = Id::new(SAML_METADATA, Self::place(feed, url));
        Self::read(versions.latest(&id)?)
    }

    /// All copies, without their texts.
    pub(crate) fn all(versions: &Versions) -> Vec<Self> {
        let documents = versions.of_kind(SAML_METADATA);
        let copies = documents.filter(|version| !version.id().key.contains('-'));
        copies.filter_map(Self::read).collect()
    }

    /// Whether fetching it is much work for the publisher.
    pub(crate) fn is_long(&self) -> bool {
        self.parts > 1 || self.extract.is_some()
    }

    /// The compressed text; `None` while a part of it is missing, or still that of another text.
    pub(crate) fn packed(&self, versions: &SharedVersions) -> Option<Vec<u8>> {
        let stored = versions.read();
        let part = |part| {
            let id = Id::new(SAML_METADATA, self.key_of(part));
            stored.latest(&id).cloned()
        };
        let versions: Option<Vec<Version>> = (0..self.parts).map(part).collect();
        drop(stored);
        let mut packed = Vec::new();
        for version in versions? {
            let part: Part = serde_json::from_str(&version.content_once()?).ok()?;
            if part.digest != self.digest {
                return None;
            }
            packed.extend(STANDARD.decode(part.data).ok()?);
        }
        Some(packed)
    }

    /// The text, if it is all there.
    pub(crate) fn text(&self, versions: &SharedVersions) -> Option<Vec<u8>> {
        let packed = self.packed(versions)?;
        let text = match &self.extract {
            None => decompress_to_vec_with_limit(&packed, WHOLE_MAX).ok()?,
            // The other way takes up to three times the memory.
            Some(extract) => {
                let mut text = vec![0; extract.length.min(LENGTH_MAX)];
                let packed = std::iter::once(&*packed);
                decompress_slice_iter_to_slice(&mut text, packed, false, true).ok()?;
                text
            }
        };
        (short(&text) == self.digest).then_some(text)
    }

    /// When the publisher had this text last.
    pub(crate) fn fetched(&self) -> Timestamp {
        Timestamp::from_second(self.fetched_s).unwrap_or_default()
    }

    /// What tells whether another text is older, for a copy with an extract.
    pub(crate) fn stamp(&self, extract: &Extracted) -> Stamp {
        let time = |at: Option<i64>| at.and_then(|at| Timestamp::from_second(at).ok());
        Stamp {
            digest: self.digest.clone(),
            issued: time(extract.issued_s),
            valid_until: time(self.until_s),
        }
    }

    /// Whether its time is over.
    pub(crate) fn has_ended(&self, now: Timestamp) -> bool {
        self.until_s.is_some_and(|until| until <= now.as_second())
    }

    /// Whether it is at least so old.
    pub(crate) fn is_older(&self, than: Duration, now: Timestamp) -> bool {
        now.duration_since(self.fetched()).unsigned_abs() >= than
    }

    /// Whether the publisher is to be asked again: after `refresh`, or sooner if it says so.
    pub(crate) fn is_due(&self, refresh: Duration, now: Timestamp) -> bool {
        let cache = self
            .cache_s
            .map(|cache| Duration::from_secs(cache.max(CACHE_MIN_S)));
        self.is_older(cache.unwrap_or(refresh).min(refresh), now)
    }

    /// Leaves the `most` copies that were fetched last, and returns the others.
    pub(crate) fn beyond(most: usize, mut copies: Vec<Self>) -> Vec<Self> {
        copies.sort_by_key(|copy| Reverse(copy.fetched_s));
        copies.split_off(most.min(copies.len()))
    }
}

#[cfg(test)]
mod tests {
    use castor_documents::{Sqlite, Store};
    use castor_proto::ids::NodeName;

    use super::*;

    const URL: &str = "https://federation.example.org/all.xml";

    /// A text that does not shrink.
    fn text(length: usize) -> Vec<u8> {
        let mut text = vec![0; length];
        blake3::Hasher::new().finalize_xof().fill(&mut text);
        text
    }

    fn pack(text: &[u8], at_s: i64) -> (Copy, Contents) {
        let now = Timestamp::from_second(at_s).unwrap();
        Copy::pack(
            ("feed".to_owned(), URL),
            checked(text),
            Validators::default(),
            now,
        )
    }

    fn checked(text: &[u8]) -> CheckedText {
        CheckedText {
            packed: Packed::new(text),
            validity: Validity::default(),
            extract: None,
        }
    }

    #[test]
    fn a_text_in_parts_comes_back_as_one() {
        let text = [text(300_000), vec![b'x'; 300_000]].concat();
        let mut packing = Packing::new();
        text.chunks(70_001).for_each(|part| packing.add(part));
        let packed = packing.finish();
        assert_eq!(packed.digest, short(&text));
        let found = decompress_to_vec_with_limit(&packed.data, LENGTH_MAX);
        assert!(found.unwrap() == text && packed.data.len() < 310_000);
    }

    fn write(store: &mut Store, changes: Vec<Change>) {
        let node = NodeName::parse("n1").unwrap();
        let version = |change: Change| {
            let stamp = store.versions().read().next_stamp(&change.id, 1, &node);
            Version::new(change.id, stamp, None, "n1", change.content).unwrap()
        };
        let versions: Vec<Version> = changes.into_iter().map(version).collect();
        assert!(
            versions
                .iter()
                .all(|one| one.text().len() < TEXT_MAX - 1000)
        );
        store.write(versions).unwrap();
    }

    #[test]
    fn metadata_of_any_length_comes_back_and_half_of_it_never_does() {
        let folder = tempfile::tempdir().unwrap();
        let disk = Sqlite::new(folder.path(), "test", 0);
        let (mut store, _) = Store::open(Box::new(disk), |_| 2).unwrap();
        let replace =
            |store: &Store, copy: &Copy, contents| copy.replace(contents, &store.versions().read());
        for length in [2 * PART_MAX + 5, 0, 10, PART_MAX] {
            let text = text(length);
            let (copy, contents) = pack(&text, 7);
            let mut changes = replace(&store, &copy, contents);
            let rest = changes.split_off(1);
            write(&mut store, changes);
            let known = Copy::all(&store.versions().read());
            let is_other =
                |known: &Copy| known.text(store.versions()).is_none_or(|old| old != text);
            assert!(known.iter().all(is_other), "{length}");
            write(&mut store, rest);
            let known = Copy::all(&store.versions().read());
            assert_eq!(known, std::slice::from_ref(&copy));
            assert!(copy.text(store.versions()) == Some(text), "{length}");
        }
        let (copy, _) = pack(b"", 8);
        let removal = replace(&store, &copy, Contents::new());
        write(&mut store, removal);
        assert_eq!(store.versions().read().of_kind(SAML_METADATA).count(), 0);
    }

    #[test]
    fn a_copy_of_an_earlier_release_is_read_and_written_as_it_was() {
        let text = r#"{"feed":"f","url":"u","fetched_s":7,"cache_s":null,"until_s":9,"digest":"d","parts":1}"#;
        let copy: Copy = serde_json::from_str(text).unwrap();
        assert_eq!(serde_json::to_string(&copy).unwrap(), text);
    }

    #[test]
    fn the_copies_that_were_fetched_last_stay() {
        let copies = [3, 9, 5].map(|at_s| pack(b"", at_s).0);
        let left = Copy::beyond(2, copies.to_vec());
        assert_eq!(left, [copies[0].clone()]);
        assert!(Copy::beyond(3, copies.to_vec()).is_empty());
    }
}
