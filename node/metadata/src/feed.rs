//! One source of metadata, under the conditions of a definition.

use std::collections::HashMap;
use std::panic::resume_unwind;
use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use castor_documents::{SharedVersions, Versions};
use castor_saml::keys::Certificate;
use castor_saml::metadata::{Error, Metadata, Stamp, Trust, Validity, extract, read, read_as};
use castor_saml::signature;
use castor_saml::xml::{Element, decoded};
use castor_util::words::hexadecimal;
use jiff::{SignedDuration, Timestamp};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use rustix::process::setpriority_process;

use super::copy::{CheckedText, Copy, Extracted, Packed, Packing, WHOLE_MAX};
use super::entity::{Compressing, Entities, Entity};
use super::state::State;
use castor_services::Registry;
use castor_services::saml::{MetadataSignature, MetadataSource, SamlTerms};

/// Stands in the URL of a server that is asked by the digest of an entity id.
const BY_DIGEST: &str = "{sha1}{0}";

/// The URL at which an MDQ server has an entity. `template` has `{0}` for its id.
pub fn query_url(template: &str, entity_id: &str) -> String {
    if template.contains(BY_DIGEST) {
        let id = digest(&SHA1_FOR_LEGACY_USE_ONLY, entity_id.as_bytes());
        let id = format!("%7Bsha1%7D{}", hexadecimal(id.as_ref()));
        return template.replace(BY_DIGEST, &id);
    }
    let id = utf8_percent_encode(entity_id, NON_ALPHANUMERIC).to_string();
    template.replace("{0}", &id)
}

/// A source, and what makes its metadata acceptable. Definitions that agree in both share what was read.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Feed {
    pub(crate) source: MetadataSource,
    pub(crate) signature: Option<MetadataSignature>,
    pub(crate) max_validity_s: Option<u64>,
}

impl Feed {
    /// The sources of a definition, in its order.
    pub(crate) fn all_of(terms: &SamlTerms) -> Vec<Self> {
        let metadata = &terms.metadata;
        let feeds = metadata.sources.iter().map(|source| Self {
            source: source.clone(),
            signature: metadata.signature.clone(),
            max_validity_s: metadata.max_validity_s,
        });
        feeds.collect()
    }

    /// Its name among the documents. Feeds under other conditions never replace each other's copies.
    pub(crate) fn key(&self) -> String {
        let signer = self.signature.as_ref();
        let signer = signer.map(|signature| signature.certificate.display().to_string());
        let most = self.max_validity_s.map(|most| most.to_string());
        [Some(self.source.to_string()), signer, most]
            .map(Option::unwrap_or_default)
            .join("\n")
    }

    /// The URL that has an application.
    pub(crate) fn url_of(&self, entity_id: &str) -> Option<String> {
        match &self.source {
            MetadataSource::Url(url) => Some(url.clone()),
            MetadataSource::Query(template) => Some(query_url(template, entity_id)),
            _ => None,
        }
    }

    /// Whether somebody has given the metadata by hand. Nobody renews it, so it counts after its end, too.
    pub(crate) fn is_by_hand(&self) -> bool {
        let has_conditions = self.signature.is_some() || self.max_validity_s.is_some();
        let is_here = matches!(
            self.source,
            MetadataSource::Path(_) | MetadataSource::Uploaded(_)
        );
        is_here && !has_conditions
    }

    /// One of its entities, or why nobody can sign in there.
    pub(crate) fn usable<'a>(
        &self,
        entity: &'a Result<Entity, Error>,
        now: Timestamp,
    ) -> Result<&'a Entity, Error> {
        let entity = entity.as_ref().map_err(Clone::clone)?;
        match entity.until() {
            Some(until) if until <= now && !self.is_by_hand() => Err(Error::Expired),
            _ => Ok(entity),
        }
    }

    /// Whether it is a server that is asked for single applications.
    pub(crate) fn is_asked(&self) -> bool {
        matches!(self.source, MetadataSource::Query(_))
    }

    /// What the cluster has fetched.
    pub(crate) fn copies(&self, versions: &Versions) -> Vec<Copy> {
        let key = self.key();
        if let MetadataSource::Url(url) = &self.source {
            return Copy::find(&key, url, versions).into_iter().collect();
        }
        let mut copies = Copy::all(versions);
        copies.retain(|copy| copy.feed == key);
        copies
    }
}

impl Feed {
    /// The sources of all definitions, and how often each is to be read.
    pub(crate) fn all_in(services: &Registry) -> HashMap<Self, Duration> {
        let mut feeds = HashMap::new();
        for service in services.snapshot().iter() {
            for terms in service.saml.iter() {
                let refresh = Duration::from_secs(terms.metadata.refresh_s.into());
                for feed in Self::all_of(terms) {
                    let known = feeds.entry(feed).or_insert(refresh);
                    *known = refresh.min(*known);
                }
            }
        }
        feeds
    }

    /// Checks metadata, and returns the wanted entities. The text may be an extract.
    pub(crate) fn accept(
        &self,
        text: &[u8],
        extract: Option<&Extracted>,
        now: Timestamp,
        wanted: impl Fn(&str) -> bool + Send,
    ) -> Result<Entities, String> {
        let signers = self.signers_beside(extract)?;
        let trust = self.trust(signers.as_deref(), None, now);
        let entities = after_requests(text.len(), || {
            if text.len() < LONG {
                let keep = |service, _: &Element| Entity::Plain(Arc::new(service));
                return Ok(read_as(text, &trust, wanted, keep)?.entities);
            }
            let mut blocks = Compressing::default();
            let read = read_as(text, &trust, wanted, |one, element| {
                blocks.add(one, element)
            })?;
            let blocks = blocks.finish();
            let entity = |number| Entity::Compressed(Arc::clone(&blocks), number);
            let entities = read.entities.into_iter();
            Ok(entities.map(|(id, one)| (id, one.map(entity))).collect())
        });
        entities.map_err(|error: Error| error.to_string())
    }

    /// Reads the metadata of a definition. Its text is a part of the feed, so it is read once.
    pub(crate) fn read_uploaded(&self, text: &str, known: Option<&State>, now: Timestamp) -> State {
        if let Some(known) = known.filter(|known| known.problem.is_none()) {
            return known.clone();
        }
        let (entities, problem) = match self.accept(decoded(text).as_bytes(), None, now, |_| true) {
            Ok(entities) => (entities, None),
            Err(says) => (Entities::default(), Some(says)),
        };
        State {
            entities: Arc::new(entities),
            problem,
            since: known.and_then(|known| known.since).or(Some(now)),
            ..State::default()
        }
    }

    /// What a copy says about its age. One that has ended, or is signed with a replaced key, has nothing to say.
    pub(crate) fn stamp(
        &self,
        copy: &Copy,
        versions: &SharedVersions,
        now: Timestamp,
    ) -> Option<Stamp> {
        if let Some(extract) = &copy.extract {
            self.signers_beside(Some(extract)).ok()?;
            return (!copy.has_ended(now)).then(|| copy.stamp(extract));
        }
        let text = copy.text(versions)?;
        let read = self.read(&text, None, now, |_| false);
        Some(read.ok()?.stamp)
    }

    /// Whether metadata from this URL is good, and not older than the `last`. Returns what to keep of it, or
    /// nothing if it is an answer without the service that was asked for.
    pub(crate) fn check(
        &self,
        (url, text): (&str, &[u8]),
        last: Option<&Stamp>,
        now: Timestamp,
    ) -> Result<Option<CheckedText>, String> {
        if text.len() > WHOLE_MAX {
            let signers = self.signers()?;
            let trust = self.trust(signers.as_deref(), last, now);
            let mut packing = Packing::new();
            let extract = extract(text, &trust, |part| packing.add(part.as_bytes()));
            let extract = extract.map_err(|error| error.to_string())?;
            let packed = packing.finish();
            return Ok(Some(CheckedText {
                validity: extract.validity,
                extract: Some(Extracted {
                    signer: extract.signer.map(|signer| signer.fingerprint()),
                    issued_s: extract.issued.map(Timestamp::as_second),
                    length: packed.length,
                }),
                packed,
            }));
        }
        let is_asked_for = |id: &str| self.is_asked() && self.url_of(id).as_deref() == Some(url);
        let metadata = self.read(text, last, now, is_asked_for)?;
        // Anybody can send the name of an identity provider.
        let is_service = |one: &Result<_, _>| !matches!(one, Err(Error::Role));
        if self.is_asked() && !metadata.entities.values().any(is_service) {
            return Ok(None);
        }
        let validity = Validity {
            until: metadata.stamp.valid_until,
            cache: metadata.cache_duration,
        };
        Ok(Some(CheckedText {
            packed: Packed::new(text),
            validity,
            extract: None,
        }))
    }

    /// The certificates of those who may sign, if somebody must.
    pub(crate) fn signers(&self) -> Result<Option<Vec<Certificate>>, String> {
        let certificates = self.signature.as_ref().map(|signature| {
            let path = &signature.certificate;
            let says = |error: &dyn std::fmt::Display| format!("{}: {error}", path.display());
            let text =
                castor_config::pem::read_certificate_text(path).map_err(|error| says(&error))?;
            Certificate::read_all(&text).map_err(|error| says(&error))
        });
        certificates.transpose()
    }

    /// Those who must have signed a text. Of an extract, the node that made it has verified the signature.
    fn signers_beside(
        &self,
        extract: Option<&Extracted>,
    ) -> Result<Option<Vec<Certificate>>, String> {
        let signers = self.signers()?;
        let (Some(signer), Some(known)) = (extract.and_then(|one| one.signer.as_ref()), &signers)
        else {
            return Ok(signers);
        };
        match known.iter().any(|known| known.fingerprint() == *signer) {
            true => Ok(None),
            false => Err(Error::from(signature::Error::Invalid).to_string()),
        }
    }

    fn trust<'a>(
        &self,
        certificates: Option<&'a [Certificate]>,
        last: Option<&'a Stamp>,
        now: Timestamp,
    ) -> Trust<'a> {
        let seconds =
            |seconds: u64| SignedDuration::from_secs(seconds.try_into().unwrap_or(i64::MAX));
        Trust {
            now,
            certificates,
            max_validity: self.max_validity_s.map(seconds),
            last,
            by_hand: self.is_by_hand(),
        }
    }

    fn read(
        &self,
        text: &[u8],
        last: Option<&Stamp>,
        now: Timestamp,
        wanted: impl Fn(&str) -> bool,
    ) -> Result<Metadata, String> {
        let signers = self.signers()?;
        let trust = self.trust(signers.as_deref(), last, now);
        read(text, &trust, wanted).map_err(|error| error.to_string())
    }
}

/// Nice value while a long text is read.
const NICE: i32 = 10;
/// From this length on, in bytes, metadata waits for requests, and its services are kept compressed.
pub(crate) const LONG: usize = 1 << 20;

/// Works on a text of this length. If it is long, requests get the processor first.
pub(crate) fn after_requests<T: Send>(length: usize, work: impl FnOnce() -> T + Send) -> T {
    if length < LONG {
        return work();
    }
    std::thread::scope(|scope| {
        let working = scope.spawn(|| {
            // On Linux each thread has its own nice value, and cannot lower it again. So this one ends with its work.
            if let Err(error) = setpriority_process(None, NICE) {
                tracing::debug!(%error, "metadata is read at normal priority");
            }
            work()
        });
        working.join().unwrap_or_else(|panic| resume_unwind(panic))
    })
}
