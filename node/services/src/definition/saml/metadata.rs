//! Reads where a provider's metadata comes from, and which metadata is trusted.

use std::path::PathBuf;

use super::super::lifetimes::seconds;
use super::super::reader::{Fields, is_web_url, path_of};
use super::super::scripted;
use crate::pattern::{Extent, Pattern};
use crate::saml::{EntityFilter, MetadataSignature, MetadataSource, MetadataTerms, Uploaded};
use crate::uploaded;

/// Longest list of places, in bytes.
const PLACES_MAX: usize = 4096;
/// How long metadata is used before it is read again, unless the definition says something else.
const REFRESH_S: u32 = 3600;

pub(super) fn read(fields: &mut Fields<'_, '_>) -> MetadataTerms {
    let signature = signature(fields);
    let max_validity = fields.number("metadataMaxValidity").unwrap_or(0);
    MetadataTerms {
        sources: sources(fields),
        signature,
        max_validity_s: u64::try_from(max_validity).ok().filter(|s| *s > 0),
        refresh_s: refresh(fields),
        entities: entities(fields),
    }
}

fn sources(fields: &mut Fields<'_, '_>) -> Vec<MetadataSource> {
    const KEY: &str = "metadataLocation";
    if let Some(text) = fields.text(uploaded::METADATA) {
        return of_definition(fields, &text).into_iter().collect();
    }
    let Some(list) = fields.required_text(KEY, PLACES_MAX) else {
        return Vec::new();
    };
    let is_signed = fields.says("metadataSignatureLocation");
    let mut sources = Vec::new();
    for place in list.split(',').map(str::trim).filter(|p| !p.is_empty()) {
        match source(place, is_signed) {
            Ok(source) => sources.push(source),
            Err(says) => fields.error_at(KEY, &says),
        }
    }
    sources
}

/// The metadata that stands in the definition. Nobody could tell which counts if there were a place, too.
fn of_definition(fields: &mut Fields<'_, '_>, text: &str) -> Option<MetadataSource> {
    const PLACE: &str = "metadataLocation";
    if fields.says(PLACE) {
        let says = "the definition already has inline `metadata`: remove one of them";
        fields.error_at(PLACE, says);
    }
    fields.ignore(&[PLACE]);
    match uploaded::entity_id(text) {
        Ok(entity_id) => Some(MetadataSource::Uploaded(Uploaded {
            entity_id,
            text: text.into(),
        })),
        Err(error) => {
            fields.error_at(uploaded::METADATA, &error.to_string());
            None
        }
    }
}

/// One place; an error says why Castor does not read it, and what to do.
fn source(place: &str, is_signed: bool) -> Result<MetadataSource, String> {
    if scripted(place) {
        return Err("is a script, and scripts are not run; name the metadata itself".to_owned());
    }
    if place.contains("${") || place.contains("#{") {
        return Err("expressions are not evaluated; write the location itself".to_owned());
    }
    if let Some(path) = path_of(place) {
        return Ok(MetadataSource::Path(path.into()));
    }
    let scheme = place.split_once(':').map(|(scheme, _)| scheme);
    let scheme = scheme.unwrap_or_default().to_ascii_lowercase();
    if !["http", "https"].contains(&scheme.as_str()) {
        let what = if scheme.is_empty() {
            "is not an absolute path".to_owned()
        } else {
            format!("`{scheme}:` is not a supported location")
        };
        return Err(format!(
            "{what}; write a file, a folder or a URL, such as file:/etc/castor/saml/app.xml"
        ));
    }
    if !is_web_url(place) {
        return Err("must be a URL without a user name or spaces".to_owned());
    }
    if scheme == "http" && !is_signed {
        return Err(
            "metadata fetched over http can be modified in transit: use https, or set \
             metadataSignatureLocation to the signer's certificate"
                .to_owned(),
        );
    }
    // Otherwise the sender of a request would choose the host that Castor calls.
    let host = place.split('/').nth(2).unwrap_or_default();
    if host.contains('{') {
        return Err("{0} is allowed only after the host".to_owned());
    }
    Ok(if place.contains("{0}") {
        MetadataSource::Query(place.to_owned())
    } else {
        MetadataSource::Url(place.to_owned())
    })
}

fn signature(fields: &mut Fields<'_, '_>) -> Option<MetadataSignature> {
    const KEY: &str = "metadataSignatureLocation";
    const ROOT: &str = "requireSignedRoot";
    let is_wanted = fields.says(ROOT);
    let whole = fields.flag(ROOT, true);
    let Some(location) = fields.text(KEY) else {
        if is_wanted && whole {
            let says = "has no effect without metadataSignatureLocation, as in Apereo CAS: metadata needs no signature";
            fields.warn_at(ROOT, says);
        }
        return None;
    };
    if !whole {
        let says = "has no effect: the whole document must be signed, not only the SP's entry";
        fields.warn_at(ROOT, says);
    }
    let certificate = path_of(&location).map(PathBuf::from);
    if certificate.is_none() {
        let says = "must name a file, such as file:/etc/castor/saml/federation.crt";
        fields.error_at(KEY, says);
    }
    Some(MetadataSignature {
        certificate: certificate?,
    })
}

fn refresh(fields: &mut Fields<'_, '_>) -> u32 {
    const KEY: &str = "metadataExpirationDuration";
    let Some(text) = fields.scalar(KEY) else {
        return REFRESH_S;
    };
    let read = seconds(&text).filter(|seconds| *seconds > 0);
    if read.is_none() {
        fields.error_at(KEY, "must be a duration, such as PT60M or P1D");
    }
    read.unwrap_or(REFRESH_S)
}

fn entities(fields: &mut Fields<'_, '_>) -> Option<EntityFilter> {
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
    match Pattern::compile(&source, Extent::Full, false) {
        Ok(pattern) => Some(EntityFilter { pattern, include }),
        Err(e) => {
            fields.error_at("metadataCriteriaPattern", &e.0);
            None
        }
    }
}
