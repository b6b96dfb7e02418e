//! A metadata source, together with the trust settings of a service definition.

use std::collections::HashMap;
use std::panic::resume_unwind;
use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use castor_documents::{SharedVersions, VersionSet};
use castor_saml::keys::Certificate;
use castor_saml::metadata::{
    MetadataError, MetadataValidity, MetadataVersion, ParsedMetadata, TrustPolicy, extract,
    parse_metadata, parse_metadata_with,
};
use castor_saml::signature;
use castor_saml::xml::{Element, normalize_declaration};
use castor_util::formatting::to_hex;
use jiff::{SignedDuration, Timestamp};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use rustix::process::setpriority_process;

use super::cache::{
    CachedExtract, CachedMetadata, CompressedMetadata, MAX_VERBATIM_BYTES, MetadataCompressor,
    ValidatedMetadata,
};
use super::entity::{CompressedSpsBuilder, SpEntities, SpEntity};
use super::errors::FeedError;
use super::state::FeedState;
use castor_services::ServiceRegistry;
use castor_services::saml::{MetadataSignature, MetadataSource, SpSettings};

/// In an MDQ URL template, stands for the SHA-1 hash of the entity id.
const SHA1_PLACEHOLDER: &str = "{sha1}{0}";

/// Returns the MDQ URL of an entity. In `template`, `{0}` stands for the entity id.
pub fn mdq_url(template: &str, entity_id: &str) -> String {
    if template.contains(SHA1_PLACEHOLDER) {
        let id = digest(&SHA1_FOR_LEGACY_USE_ONLY, entity_id.as_bytes());
        let id = format!("%7Bsha1%7D{}", to_hex(id.as_ref()));
        return template.replace(SHA1_PLACEHOLDER, &id);
    }
    let id = utf8_percent_encode(entity_id, NON_ALPHANUMERIC).to_string();
    template.replace("{0}", &id)
}

/// A source with its trust settings. Definitions with equal feeds share the loaded metadata.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct MetadataFeed {
    pub(crate) source: MetadataSource,
    pub(crate) signature: Option<MetadataSignature>,
    pub(crate) max_validity_secs: Option<u64>,
}

impl MetadataFeed {
    /// Returns the feeds of a definition, in order.
    pub(crate) fn from_settings(settings: &SpSettings) -> Vec<Self> {
        let metadata = &settings.metadata;
        let feeds = metadata.sources.iter().map(|source| Self {
            source: source.clone(),
            signature: metadata.signature.clone(),
            max_validity_secs: metadata.max_validity_secs,
        });
        feeds.collect()
    }

    /// Identifies the feed in the cache. Feeds with different trust settings never overwrite each
    /// other's entries.
    pub(crate) fn key(&self) -> String {
        let signer = self.signature.as_ref();
        let signer = signer.map(|signature| signature.certificate.display().to_string());
        let max_validity = self
            .max_validity_secs
            .map(|max_validity| max_validity.to_string());
        [Some(self.source.to_string()), signer, max_validity]
            .map(Option::unwrap_or_default)
            .join("\n")
    }

    /// Returns the URL that serves an SP's metadata.
    pub(crate) fn url_for(&self, entity_id: &str) -> Option<String> {
        match &self.source {
            MetadataSource::Url(url) => Some(url.clone()),
            MetadataSource::Query(template) => Some(mdq_url(template, entity_id)),
            _ => None,
        }
    }

    /// Local metadata without trust settings is never renewed, so it stays in use after it expires.
    pub(crate) fn ignores_expiry(&self) -> bool {
        let has_trust_settings = self.signature.is_some() || self.max_validity_secs.is_some();
        let is_local = matches!(
            self.source,
            MetadataSource::Path(_) | MetadataSource::Uploaded(_)
        );
        is_local && !has_trust_settings
    }

    /// Returns the entity, unless it is invalid or has expired.
    pub(crate) fn check_usable<'a>(
        &self,
        entity: &'a Result<SpEntity, MetadataError>,
        now: Timestamp,
    ) -> Result<&'a SpEntity, MetadataError> {
        let entity = entity.as_ref().map_err(Clone::clone)?;
        match entity.valid_until() {
            Some(until) if until <= now && !self.ignores_expiry() => Err(MetadataError::Expired),
            _ => Ok(entity),
        }
    }

    pub(crate) fn is_mdq(&self) -> bool {
        matches!(self.source, MetadataSource::Query(_))
    }

    /// Returns the cluster's cache entries for this feed.
    pub(crate) fn cached_entries(&self, versions: &VersionSet) -> Vec<CachedMetadata> {
        let key = self.key();
        if let MetadataSource::Url(url) = &self.source {
            return CachedMetadata::find(&key, url, versions)
                .into_iter()
                .collect();
        }
        let mut entries = CachedMetadata::list(versions);
        entries.retain(|cached| cached.feed == key);
        entries
    }
}

impl MetadataFeed {
    /// Returns the feeds of all definitions, each with its shortest refresh interval.
    pub(crate) fn refresh_intervals(services: &ServiceRegistry) -> HashMap<Self, Duration> {
        let mut feeds = HashMap::new();
        for service in services.snapshot().iter() {
            for settings in service.saml.iter() {
                let refresh = Duration::from_secs(settings.metadata.refresh_secs.into());
                for feed in Self::from_settings(settings) {
                    let interval = feeds.entry(feed).or_insert(refresh);
                    *interval = refresh.min(*interval);
                }
            }
        }
        feeds
    }

    /// Validates metadata, which may be an extract, and returns the entities that pass the filter.
    pub(crate) fn load_entities(
        &self,
        text: &[u8],
        extract: Option<&CachedExtract>,
        now: Timestamp,
        filter: impl Fn(&str) -> bool + Send,
    ) -> Result<SpEntities, FeedError> {
        let signers = self.required_signers(extract)?;
        let trust = self.trust_policy(signers.as_deref(), None, now);
        let entities = run_deprioritized(text.len(), || {
            if text.len() < LARGE_METADATA_BYTES {
                let convert = |service, _: &Element| SpEntity::Parsed(Arc::new(service));
                return Ok(parse_metadata_with(text, &trust, filter, convert)?.entities);
            }
            let mut blocks = CompressedSpsBuilder::default();
            let parsed =
                parse_metadata_with(text, &trust, filter, |sp, element| blocks.add(sp, element))?;
            let blocks = blocks.finish();
            let entity = |index| SpEntity::Compressed(Arc::clone(&blocks), index);
            let entities = parsed.entities.into_iter();
            Ok(entities.map(|(id, sp)| (id, sp.map(entity))).collect())
        });
        entities.map_err(FeedError::Invalid)
    }

    /// Loads metadata that is embedded in a definition. The text is part of the feed's identity, so
    /// it is parsed only once.
    pub(crate) fn load_uploaded(
        &self,
        text: &str,
        previous: Option<&FeedState>,
        now: Timestamp,
    ) -> FeedState {
        if let Some(previous) = previous.filter(|previous| previous.problem.is_none()) {
            return previous.clone();
        }
        let (entities, problem) =
            match self.load_entities(normalize_declaration(text).as_bytes(), None, now, |_| true) {
                Ok(entities) => (entities, None),
                Err(error) => (SpEntities::default(), Some(error.to_string())),
            };
        FeedState {
            entities: Arc::new(entities),
            problem,
            loaded_at: previous
                .and_then(|previous| previous.loaded_at)
                .or(Some(now)),
            ..FeedState::default()
        }
    }

    /// Returns the version of a cache entry, or `None` if it has expired or its signing key was
    /// replaced.
    pub(crate) fn cached_version(
        &self,
        cached: &CachedMetadata,
        versions: &SharedVersions,
        now: Timestamp,
    ) -> Option<MetadataVersion> {
        if let Some(extract) = &cached.extract {
            self.required_signers(Some(extract)).ok()?;
            return (!cached.is_expired(now)).then(|| cached.version(extract));
        }
        let text = cached.load_text(versions)?;
        let parsed = self.parse(&text, None, now, |_| false);
        Some(parsed.ok()?.version)
    }

    /// Validates fetched metadata, which must not be older than `previous`, and prepares it for
    /// storage. Returns `None` for an MDQ response without the requested SP.
    pub(crate) fn validate(
        &self,
        url: &str,
        text: &[u8],
        previous: Option<&MetadataVersion>,
        now: Timestamp,
    ) -> Result<Option<ValidatedMetadata>, FeedError> {
        if text.len() > MAX_VERBATIM_BYTES {
            let signers = self.load_signers()?;
            let trust = self.trust_policy(signers.as_deref(), previous, now);
            let mut compressor = MetadataCompressor::new();
            let extract = extract(text, &trust, |part| compressor.write(part.as_bytes()))?;
            let compressed = compressor.finish();
            return Ok(Some(ValidatedMetadata {
                validity: extract.validity,
                extract: Some(CachedExtract {
                    signer: extract.signer.map(|signer| signer.fingerprint()),
                    issued_s: extract.issued_at.map(Timestamp::as_second),
                    length: compressed.length,
                }),
                compressed,
            }));
        }
        let is_requested = |id: &str| self.is_mdq() && self.url_for(id).as_deref() == Some(url);
        let metadata = self.parse(text, previous, now, is_requested)?;
        // Anyone can trigger a lookup with the entity id of an IdP.
        let is_sp =
            |entity: &Result<_, _>| !matches!(entity, Err(MetadataError::NotServiceProvider));
        if self.is_mdq() && !metadata.entities.values().any(is_sp) {
            return Ok(None);
        }
        let validity = MetadataValidity {
            valid_until: metadata.version.valid_until,
            cache_duration: metadata.cache_duration,
        };
        Ok(Some(ValidatedMetadata {
            compressed: CompressedMetadata::new(text),
            validity,
            extract: None,
        }))
    }

    /// Loads the trusted certificates. Returns `None` if no signature is required.
    pub(crate) fn load_signers(&self) -> Result<Option<Vec<Certificate>>, FeedError> {
        let certificates = self.signature.as_ref().map(|signature| {
            let path = &signature.certificate;
            let text = castor_config::pem::read_certificate_text(path)
                .map_err(|error| FeedError::SignerFile(path.clone(), error))?;
            Certificate::parse_all(&text)
                .map_err(|error| FeedError::InvalidSigner(path.clone(), error))
        });
        certificates.transpose()
    }

    /// Returns the certificates to verify a text with. An extract was verified by the node that
    /// made it, so only its signer is checked.
    fn required_signers(
        &self,
        extract: Option<&CachedExtract>,
    ) -> Result<Option<Vec<Certificate>>, FeedError> {
        let signers = self.load_signers()?;
        let (Some(signer), Some(trusted)) = (
            extract.and_then(|extract| extract.signer.as_ref()),
            &signers,
        ) else {
            return Ok(signers);
        };
        if trusted
            .iter()
            .any(|trusted| trusted.fingerprint() == *signer)
        {
            Ok(None)
        } else {
            Err(MetadataError::from(signature::XmlSignatureError::Invalid).into())
        }
    }

    fn trust_policy<'a>(
        &self,
        certificates: Option<&'a [Certificate]>,
        previous: Option<&'a MetadataVersion>,
        now: Timestamp,
    ) -> TrustPolicy<'a> {
        let seconds =
            |seconds: u64| SignedDuration::from_secs(seconds.try_into().unwrap_or(i64::MAX));
        TrustPolicy {
            now,
            certificates,
            max_validity: self.max_validity_secs.map(seconds),
            previous,
            ignore_expiry: self.ignores_expiry(),
        }
    }

    fn parse(
        &self,
        text: &[u8],
        previous: Option<&MetadataVersion>,
        now: Timestamp,
        filter: impl Fn(&str) -> bool,
    ) -> Result<ParsedMetadata, FeedError> {
        let signers = self.load_signers()?;
        let trust = self.trust_policy(signers.as_deref(), previous, now);
        parse_metadata(text, &trust, filter).map_err(FeedError::Invalid)
    }
}

/// The nice value of the thread that processes large metadata.
const BACKGROUND_NICE: i32 = 10;
/// Metadata of at least this size is processed at low priority, and its SPs are kept compressed.
pub(crate) const LARGE_METADATA_BYTES: usize = 1 << 20;

/// Runs `work` on metadata of this length, at a lower priority than requests if it is large.
pub(crate) fn run_deprioritized<T: Send>(length: usize, work: impl FnOnce() -> T + Send) -> T {
    if length < LARGE_METADATA_BYTES {
        return work();
    }
    std::thread::scope(|scope| {
        let worker = scope.spawn(|| {
            // On Linux the nice value is per thread and cannot be lowered again, so use a temporary
            // thread.
            if let Err(error) = setpriority_process(None, BACKGROUND_NICE) {
                tracing::debug!(%error, "metadata is read at normal priority");
            }
            work()
        });
        worker.join().unwrap_or_else(|panic| resume_unwind(panic))
    })
}
