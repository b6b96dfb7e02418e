//! Stores fetched metadata as cluster documents.
//!
//! A header document records what was fetched and when. The text is compressed and split over
//! further documents. It is stored as published, so that each node verifies the signature itself.
//! The exception is a large federation: the fetching node verifies the signature, and stores only
//! an extract with the SPs.

use std::cmp::Reverse;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use castor_documents::{
    DocumentId, DocumentVersion, MAX_VERSION_BYTES, SharedVersions, VersionSet,
};
use castor_saml::metadata::{MAX_METADATA_BYTES, MetadataValidity, MetadataVersion};
use jiff::Timestamp;
use miniz_oxide::deflate::compress_to_vec;
use miniz_oxide::deflate::core::{
    CompressorOxide, TDEFLFlush, compress_to_output, create_comp_flags_from_zip_params,
};
use miniz_oxide::inflate::{decompress_slice_iter_to_slice, decompress_to_vec_with_limit};
use serde::{Deserialize, Serialize};

use castor_cluster::documents::{DocumentChange, Precondition, SAML_METADATA};

/// Larger metadata is stored as an extract, because every node holds it in memory.
pub(crate) const MAX_VERBATIM_BYTES: usize = 32 << 20;
/// The size before base64 encoding. It leaves room in the document for the other fields.
const MAX_PART_BYTES: usize = MAX_VERSION_BYTES / 4 * 3 - 4096;
/// Higher levels take twice the time and gain little, because public keys do not compress.
const ZLIB_LEVEL: u8 = 3;
/// A shorter `cacheDuration` is raised to this.
const MIN_CACHE_SECS: u64 = 300;

/// The header of the metadata that was fetched from one URL.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CachedMetadata {
    /// The key of the feed.
    pub(crate) feed: String,
    pub(crate) url: String,
    /// When the text was last fetched or revalidated, in seconds since the Unix epoch.
    fetched_s: i64,
    /// The `cacheDuration` of the text, in seconds.
    cache_s: Option<u64>,
    /// Its `validUntil`, in seconds since the Unix epoch.
    until_s: Option<i64>,
    /// The digest of the stored text.
    pub(crate) digest: String,
    parts: usize,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) extract: Option<CachedExtract>,
    #[serde(flatten)]
    pub(crate) validators: CacheValidators,
}

/// The HTTP validators for a conditional request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CacheValidators {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) etag: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) last_modified: Option<String>,
}

/// Describes metadata of which only an extract is stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CachedExtract {
    /// The fingerprint of the certificate that verified the original, if a signature is required.
    pub(crate) signer: Option<String>,
    /// When the original was published, in seconds since the Unix epoch.
    pub(crate) issued_s: Option<i64>,
    /// The size of the extract, in bytes.
    pub(crate) length: usize,
}

/// Metadata that is validated and ready to store.
pub(crate) struct ValidatedMetadata {
    pub(crate) compressed: CompressedMetadata,
    pub(crate) validity: MetadataValidity,
    /// `None` if the text is stored as published.
    pub(crate) extract: Option<CachedExtract>,
}

/// One part of the compressed text. `digest` identifies the text that it belongs to.
#[derive(Serialize, Deserialize)]
struct MetadataPart {
    digest: String,
    /// The deflated bytes, in base64.
    data: String,
}

pub(crate) struct CompressedMetadata {
    data: Vec<u8>,
    /// The digest of the uncompressed text.
    digest: String,
    /// The uncompressed size, in bytes.
    pub(crate) length: usize,
}

impl CompressedMetadata {
    pub(crate) fn new(text: &[u8]) -> Self {
        Self {
            data: compress_to_vec(text, ZLIB_LEVEL),
            digest: short_digest(text),
            length: text.len(),
        }
    }
}

/// Compresses a text incrementally, so that it is never in memory as a whole.
pub(crate) struct MetadataCompressor {
    compressor: CompressorOxide,
    hasher: blake3::Hasher,
    data: Vec<u8>,
    length: usize,
}

impl MetadataCompressor {
    pub(crate) fn new() -> Self {
        let flags = create_comp_flags_from_zip_params(ZLIB_LEVEL.into(), 0, 0);
        Self {
            compressor: CompressorOxide::new(flags),
            hasher: blake3::Hasher::new(),
            data: Vec::new(),
            length: 0,
        }
    }

    pub(crate) fn write(&mut self, part: &[u8]) {
        self.hasher.update(part);
        self.length += part.len();
        self.compress(part, TDEFLFlush::None);
    }

    pub(crate) fn finish(mut self) -> CompressedMetadata {
        self.compress(&[], TDEFLFlush::Finish);
        CompressedMetadata {
            digest: truncate_hash(self.hasher.finalize()),
            data: self.data,
            length: self.length,
        }
    }

    fn compress(&mut self, part: &[u8], flush: TDEFLFlush) {
        let data = &mut self.data;
        let mut sink = |compressed: &[u8]| {
            data.extend_from_slice(compressed);
            true
        };
        compress_to_output(&mut self.compressor, part, flush, &mut sink);
    }
}

fn truncate_hash(digest: blake3::Hash) -> String {
    let digest = digest.to_hex();
    digest.as_str().get(..32).unwrap_or_default().to_owned()
}

fn short_digest(text: &[u8]) -> String {
    truncate_hash(blake3::hash(text))
}

/// The key and content of each document to write.
pub(crate) type DocumentContents = Vec<(String, String)>;

impl CachedMetadata {
    /// Builds the header and the documents for metadata that was just fetched.
    pub(crate) fn build(
        feed: String,
        url: &str,
        validated: ValidatedMetadata,
        validators: CacheValidators,
        now: Timestamp,
    ) -> (Self, DocumentContents) {
        let parts: Vec<&[u8]> = validated.compressed.data.chunks(MAX_PART_BYTES).collect();
        let cached = Self {
            feed,
            url: url.to_owned(),
            fetched_s: now.as_second(),
            cache_s: validated
                .validity
                .cache_duration
                .and_then(|cache| cache.as_secs().try_into().ok()),
            until_s: validated.validity.valid_until.map(Timestamp::as_second),
            digest: validated.compressed.digest,
            parts: parts.len(),
            extract: validated.extract,
            validators,
        };
        let data = parts.iter().map(|data| MetadataPart {
            digest: cached.digest.clone(),
            data: STANDARD.encode(data),
        });
        let texts = data.map(|part| serde_json::to_string(&part).unwrap_or_default());
        let mut contents: DocumentContents =
            (0..).map(|part| cached.part_key(part)).zip(texts).collect();
        // Documents are replicated in this order, so the parts arrive before the header.
        contents.push((
            cached.key(),
            serde_json::to_string(&cached).unwrap_or_default(),
        ));
        (cached, contents)
    }

    /// Returns the change that updates the fetch time after a `304 Not Modified`.
    pub(crate) fn mark_revalidated(mut self, now: Timestamp) -> DocumentChange {
        self.fetched_s = now.as_second();
        DocumentChange {
            id: DocumentId::new(SAML_METADATA, self.key()),
            content: Some(serde_json::to_string(&self).unwrap_or_default()),
            precondition: Precondition::Any,
        }
    }

    /// Returns the key of the header document for a URL.
    fn key_for(feed: &str, url: &str) -> String {
        short_digest(format!("{feed}\n{url}").as_bytes())
    }

    fn key(&self) -> String {
        Self::key_for(&self.feed, &self.url)
    }

    fn part_key(&self, part: usize) -> String {
        format!("{}-{part}", self.key())
    }

    /// Returns the changes that write `contents` and delete all other documents of this URL.
    pub(crate) fn replacement_changes(
        &self,
        contents: DocumentContents,
        versions: &VersionSet,
    ) -> Vec<DocumentChange> {
        let key = self.key();
        let stored = versions
            .by_kind(SAML_METADATA)
            .map(|version| &version.id().key);
        let existing = stored.filter(|stored| stored.starts_with(&key));
        let obsolete = existing.filter(|existing| contents.iter().all(|(key, _)| key != *existing));
        let obsolete: Vec<_> = obsolete.map(|key| (key.clone(), None)).collect();
        let contents = contents
            .into_iter()
            .map(|(key, content)| (key, Some(content)));
        let updates = contents.chain(obsolete);
        updates
            .map(|(key, content)| DocumentChange {
                id: DocumentId::new(SAML_METADATA, key),
                content,
                precondition: Precondition::Any,
            })
            .collect()
    }

    fn from_document(version: &DocumentVersion) -> Option<Self> {
        serde_json::from_str(version.content()?).ok()
    }

    /// Returns the header for a URL.
    pub(crate) fn find(feed: &str, url: &str, versions: &VersionSet) -> Option<Self> {
        let id = DocumentId::new(SAML_METADATA, Self::key_for(feed, url));
        Self::from_document(versions.latest(&id)?)
    }

    /// Returns the headers of all cached metadata.
    pub(crate) fn list(versions: &VersionSet) -> Vec<Self> {
        let documents = versions.by_kind(SAML_METADATA);
        let entries = documents.filter(|version| !version.id().key.contains('-'));
        entries.filter_map(Self::from_document).collect()
    }

    /// Returns whether a download is expensive for the publisher.
    pub(crate) fn is_large(&self) -> bool {
        self.parts > 1 || self.extract.is_some()
    }

    /// Returns `None` while a part is missing, or still belongs to another text.
    pub(crate) fn load_compressed(&self, versions: &SharedVersions) -> Option<Vec<u8>> {
        let stored = versions.read();
        let part = |part| {
            let id = DocumentId::new(SAML_METADATA, self.part_key(part));
            stored.latest(&id).cloned()
        };
        let versions: Option<Vec<DocumentVersion>> = (0..self.parts).map(part).collect();
        drop(stored);
        let mut compressed = Vec::new();
        for version in versions? {
            let part: MetadataPart = serde_json::from_str(&version.content_uncached()?).ok()?;
            if part.digest != self.digest {
                return None;
            }
            compressed.extend(STANDARD.decode(part.data).ok()?);
        }
        Some(compressed)
    }

    /// Returns the decompressed text, if it is complete.
    pub(crate) fn load_text(&self, versions: &SharedVersions) -> Option<Vec<u8>> {
        let compressed = self.load_compressed(versions)?;
        let text = match &self.extract {
            None => decompress_to_vec_with_limit(&compressed, MAX_VERBATIM_BYTES).ok()?,
            // Preallocate, because a growing vector takes up to three times the memory.
            Some(extract) => {
                let mut text = vec![0; extract.length.min(MAX_METADATA_BYTES)];
                let compressed = std::iter::once(&*compressed);
                decompress_slice_iter_to_slice(&mut text, compressed, false, true).ok()?;
                text
            }
        };
        (short_digest(&text) == self.digest).then_some(text)
    }

    pub(crate) fn fetched_at(&self) -> Timestamp {
        Timestamp::from_second(self.fetched_s).unwrap_or_default()
    }

    /// Returns the version of an extract, for rollback protection.
    pub(crate) fn version(&self, extract: &CachedExtract) -> MetadataVersion {
        let time = |at: Option<i64>| at.and_then(|at| Timestamp::from_second(at).ok());
        MetadataVersion {
            digest: self.digest.clone(),
            issued_at: time(extract.issued_s),
            valid_until: time(self.until_s),
        }
    }

    pub(crate) fn is_expired(&self, now: Timestamp) -> bool {
        self.until_s.is_some_and(|until| until <= now.as_second())
    }

    pub(crate) fn is_older_than(&self, age: Duration, now: Timestamp) -> bool {
        now.duration_since(self.fetched_at()).unsigned_abs() >= age
    }

    /// Returns whether to fetch again: after `refresh`, or after the `cacheDuration` if that is
    /// shorter.
    pub(crate) fn is_due(&self, refresh: Duration, now: Timestamp) -> bool {
        let cache = self
            .cache_s
            .map(|cache| Duration::from_secs(cache.max(MIN_CACHE_SECS)));
        self.is_older_than(cache.unwrap_or(refresh).min(refresh), now)
    }

    /// Returns all entries except the `capacity` most recently fetched.
    pub(crate) fn select_evictions(capacity: usize, mut entries: Vec<Self>) -> Vec<Self> {
        entries.sort_by_key(|cached| Reverse(cached.fetched_s));
        entries.split_off(capacity.min(entries.len()))
    }
}

#[cfg(test)]
mod tests {
    use castor_documents::{DocumentStore, SqliteDisk};
    use castor_proto::ids::NodeName;
    use castor_proto::time::WallMs;

    use super::*;

    const URL: &str = "https://federation.example.org/all.xml";

    fn incompressible(length: usize) -> Vec<u8> {
        let mut text = vec![0; length];
        blake3::Hasher::new().finalize_xof().fill(&mut text);
        text
    }

    fn cache_entry(text: &[u8], fetched_at_secs: i64) -> (CachedMetadata, DocumentContents) {
        let now = Timestamp::from_second(fetched_at_secs).unwrap();
        CachedMetadata::build(
            "feed".to_owned(),
            URL,
            validated(text),
            CacheValidators::default(),
            now,
        )
    }

    fn validated(text: &[u8]) -> ValidatedMetadata {
        ValidatedMetadata {
            compressed: CompressedMetadata::new(text),
            validity: MetadataValidity::default(),
            extract: None,
        }
    }

    #[test]
    fn streaming_compression_round_trips() {
        let text = [incompressible(300_000), vec![b'x'; 300_000]].concat();
        let mut compressor = MetadataCompressor::new();
        text.chunks(70_001).for_each(|part| compressor.write(part));
        let compressed = compressor.finish();
        assert_eq!(compressed.digest, short_digest(&text));
        let decompressed = decompress_to_vec_with_limit(&compressed.data, MAX_METADATA_BYTES);
        assert!(decompressed.unwrap() == text && compressed.data.len() < 310_000);
    }

    fn write(store: &mut DocumentStore, changes: Vec<DocumentChange>) {
        let node = NodeName::parse("n1").unwrap();
        let version = |change: DocumentChange| {
            let stamp =
                store
                    .versions()
                    .read()
                    .next_stamp(&change.id, WallMs::from_millis(1), &node);
            DocumentVersion::new(change.id, stamp, None, "n1", change.content).unwrap()
        };
        let versions: Vec<DocumentVersion> = changes.into_iter().map(version).collect();
        assert!(
            versions
                .iter()
                .all(|version| version.text().len() < MAX_VERSION_BYTES - 1000)
        );
        store.write(versions).unwrap();
    }

    #[test]
    fn round_trips_and_never_returns_partial_text() {
        let folder = tempfile::tempdir().unwrap();
        let disk = SqliteDisk::new(folder.path(), "test", WallMs::ZERO);
        let mut store = DocumentStore::open(Box::new(disk), |_| 2).unwrap();
        let replace = |store: &DocumentStore, cached: &CachedMetadata, contents| {
            cached.replacement_changes(contents, &store.versions().read())
        };
        for length in [2 * MAX_PART_BYTES + 5, 0, 10, MAX_PART_BYTES] {
            let text = incompressible(length);
            let (cached, contents) = cache_entry(&text, 7);
            let mut changes = replace(&store, &cached, contents);
            let rest = changes.split_off(1);
            write(&mut store, changes);
            let stored = CachedMetadata::list(&store.versions().read());
            let is_other = |stored: &CachedMetadata| {
                stored
                    .load_text(store.versions())
                    .is_none_or(|old| old != text)
            };
            assert!(stored.iter().all(is_other), "{length}");
            write(&mut store, rest);
            let stored = CachedMetadata::list(&store.versions().read());
            assert_eq!(stored, std::slice::from_ref(&cached));
            assert!(cached.load_text(store.versions()) == Some(text), "{length}");
        }
        let (cached, _) = cache_entry(b"", 8);
        let removal = replace(&store, &cached, DocumentContents::new());
        write(&mut store, removal);
        assert_eq!(store.versions().read().by_kind(SAML_METADATA).count(), 0);
    }

    #[test]
    fn format_of_earlier_release_round_trips() {
        let text = r#"{"feed":"f","url":"u","fetched_s":7,"cache_s":null,"until_s":9,"digest":"d","parts":1}"#;
        let cached: CachedMetadata = serde_json::from_str(text).unwrap();
        assert_eq!(serde_json::to_string(&cached).unwrap(), text);
    }

    #[test]
    fn evicts_least_recently_fetched() {
        let entries = [3, 9, 5].map(|fetched_at_secs| cache_entry(b"", fetched_at_secs).0);
        let evicted = CachedMetadata::select_evictions(2, entries.to_vec());
        assert_eq!(evicted, [entries[0].clone()]);
        assert!(CachedMetadata::select_evictions(3, entries.to_vec()).is_empty());
    }
}
