//! The expiry time and cache duration of metadata.

use jiff::civil::date;
use jiff::fmt::temporal::SpanParser;
use jiff::{SignedDuration, Timestamp};

use super::MetadataError;
use crate::time;
use crate::xml::Element;

/// `validUntil` and `cacheDuration`. `None` means that the publisher sets no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MetadataValidity {
    pub valid_until: Option<Timestamp>,
    pub cache_duration: Option<SignedDuration>,
}

impl MetadataValidity {
    /// Returns an element's validity, capped by the inherited one.
    pub(super) fn parse(element: &Element, inherited: Self) -> Result<Self, MetadataError> {
        let cache = element.attribute("cacheDuration").and_then(|text| {
            let span = SpanParser::new().parse_span(text.trim()).ok()?;
            // Months and years have no fixed length, so they need a reference date. Any date will
            // do.
            let duration = span.to_duration(date(2000, 1, 1)).ok()?;
            // The duration is only a hint, so an invalid one is ignored.
            (!duration.is_negative()).then_some(duration)
        });
        Ok(Self {
            valid_until: min_some(
                inherited.valid_until,
                parse_time_attribute(element, "validUntil")?,
            ),
            cache_duration: min_some(inherited.cache_duration, cache),
        })
    }
}

fn min_some<T: Ord>(a: Option<T>, b: Option<T>) -> Option<T> {
    a.into_iter().chain(b).min()
}

pub(super) fn parse_time_attribute(
    element: &Element,
    name: &'static str,
) -> Result<Option<Timestamp>, MetadataError> {
    let text = element.trimmed_attribute(name);
    text.map(|text| time::parse(text).ok_or(MetadataError::InvalidValue(name)))
        .transpose()
}
