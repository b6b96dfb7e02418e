//! Parses the location of an SP's metadata and the conditions for trusting it.

use std::path::PathBuf;

use super::super::is_script;
use super::super::lifetimes::parse_seconds;
use super::super::reader::{FieldReader, is_web_url, local_path};
use crate::pattern::{MatchMode, Pattern};
use crate::saml::{
    EntityFilter, MetadataSignature, MetadataSource, SpMetadataSettings, UploadedMetadata,
};
use crate::uploaded;

const MAX_LOCATIONS_BYTES: usize = 4096;
/// How often metadata is reloaded, unless the definition sets another interval.
const DEFAULT_REFRESH_SECS: u32 = 3600;

pub(super) fn read(fields: &mut FieldReader<'_, '_>) -> SpMetadataSettings {
    let signature = read_signature(fields);
    let max_validity = fields.number("metadataMaxValidity").unwrap_or(0);
    SpMetadataSettings {
        sources: read_sources(fields),
        signature,
        max_validity_secs: u64::try_from(max_validity).ok().filter(|s| *s > 0),
        refresh_secs: read_refresh_interval(fields),
        entities: read_entity_filter(fields),
    }
}

fn read_sources(fields: &mut FieldReader<'_, '_>) -> Vec<MetadataSource> {
    const KEY: &str = "metadataLocation";
    if let Some(text) = fields.text(uploaded::METADATA_KEY) {
        return read_inline(fields, &text).into_iter().collect();
    }
    let Some(list) = fields.required_text(KEY, MAX_LOCATIONS_BYTES) else {
        return Vec::new();
    };
    let is_signed = fields.is_set("metadataSignatureLocation");
    let mut sources = Vec::new();
    for location in list.split(',').map(str::trim).filter(|p| !p.is_empty()) {
        match parse_location(location, is_signed) {
            Ok(source) => sources.push(source),
            Err(error) => fields.error_at(KEY, &error.to_string()),
        }
    }
    sources
}

/// Reads metadata that is embedded in the definition. An additional `metadataLocation` would be
/// ambiguous, and is an error.
fn read_inline(fields: &mut FieldReader<'_, '_>, text: &str) -> Option<MetadataSource> {
    const LOCATION: &str = "metadataLocation";
    if fields.is_set(LOCATION) {
        let message = "the definition already has inline `metadata`: remove one of them";
        fields.error_at(LOCATION, message);
    }
    fields.ignore(&[LOCATION]);
    match uploaded::entity_id(text) {
        Ok(entity_id) => Some(MetadataSource::Uploaded(UploadedMetadata {
            entity_id,
            text: text.into(),
        })),
        Err(error) => {
            fields.error_at(uploaded::METADATA_KEY, &error.to_string());
            None
        }
    }
}

const LOCATION_HINT: &str =
    "write a file, a folder or a URL, such as file:/etc/castor/saml/app.xml";

/// Why a metadata location is invalid.
#[derive(Debug, thiserror::Error)]
enum LocationError {
    #[error("is a script, and scripts are not run; name the metadata itself")]
    Script,
    #[error("expressions are not evaluated; write the location itself")]
    Expression,
    #[error("must be a URL without a user name or spaces")]
    InvalidUrl,
    #[error(
        "metadata fetched over http can be modified in transit: use https, or set metadataSignatureLocation to the signer's certificate"
    )]
    UnsignedOverHttp,
    #[error("{{0}} is allowed only after the host")]
    PlaceholderInHost,
    #[error("is not an absolute path; {LOCATION_HINT}")]
    RelativePath,
    #[error("`{0}:` is not a supported location; {LOCATION_HINT}")]
    UnsupportedScheme(String),
}

fn parse_location(location: &str, is_signed: bool) -> Result<MetadataSource, LocationError> {
    if is_script(location) {
        return Err(LocationError::Script);
    }
    if location.contains("${") || location.contains("#{") {
        return Err(LocationError::Expression);
    }
    if let Some(path) = local_path(location) {
        return Ok(MetadataSource::Path(path.into()));
    }
    let scheme = location.split_once(':').map(|(scheme, _)| scheme);
    let scheme = scheme.unwrap_or_default().to_ascii_lowercase();
    if !["http", "https"].contains(&scheme.as_str()) {
        return Err(if scheme.is_empty() {
            LocationError::RelativePath
        } else {
            LocationError::UnsupportedScheme(scheme)
        });
    }
    if !is_web_url(location) {
        return Err(LocationError::InvalidUrl);
    }
    if scheme == "http" && !is_signed {
        return Err(LocationError::UnsignedOverHttp);
    }
    // Otherwise the sender of a request would choose the host that Castor calls.
    let host = location.split('/').nth(2).unwrap_or_default();
    if host.contains('{') {
        return Err(LocationError::PlaceholderInHost);
    }
    Ok(if location.contains("{0}") {
        MetadataSource::Query(location.to_owned())
    } else {
        MetadataSource::Url(location.to_owned())
    })
}

fn read_signature(fields: &mut FieldReader<'_, '_>) -> Option<MetadataSignature> {
    const KEY: &str = "metadataSignatureLocation";
    const SIGNED_ROOT: &str = "requireSignedRoot";
    let is_explicit = fields.is_set(SIGNED_ROOT);
    let signed_root = fields.flag(SIGNED_ROOT, true);
    let Some(location) = fields.text(KEY) else {
        if is_explicit && signed_root {
            let message = "has no effect without metadataSignatureLocation, as in Apereo CAS: metadata needs no signature";
            fields.warn_at(SIGNED_ROOT, message);
        }
        return None;
    };
    if !signed_root {
        let message = "has no effect: the whole document must be signed, not only the SP's entry";
        fields.warn_at(SIGNED_ROOT, message);
    }
    let certificate = local_path(&location).map(PathBuf::from);
    if certificate.is_none() {
        let message = "must name a file, such as file:/etc/castor/saml/federation.crt";
        fields.error_at(KEY, message);
    }
    Some(MetadataSignature {
        certificate: certificate?,
    })
}

fn read_refresh_interval(fields: &mut FieldReader<'_, '_>) -> u32 {
    const KEY: &str = "metadataExpirationDuration";
    let Some(text) = fields.scalar(KEY) else {
        return DEFAULT_REFRESH_SECS;
    };
    let interval = parse_seconds(&text).filter(|seconds| *seconds > 0);
    if interval.is_none() {
        fields.error_at(KEY, "must be a duration, such as PT60M or P1D");
    }
    interval.unwrap_or(DEFAULT_REFRESH_SECS)
}

fn read_entity_filter(fields: &mut FieldReader<'_, '_>) -> Option<EntityFilter> {
    const DIRECTION: &str = "metadataCriteriaDirection";
    let direction = fields.text(DIRECTION).unwrap_or_default();
    let include = match direction.trim().to_ascii_uppercase().as_str() {
        "" | "INCLUDE" => true,
        "EXCLUDE" => false,
        _ => {
            fields.error_at(DIRECTION, "must be INCLUDE or EXCLUDE");
            true
        }
    };
    let source = fields.text("metadataCriteriaPattern")?;
    match Pattern::compile(&source, MatchMode::Full, false) {
        Ok(pattern) => Some(EntityFilter { pattern, include }),
        Err(e) => {
            fields.error_at("metadataCriteriaPattern", &e.to_string());
            None
        }
    }
}
