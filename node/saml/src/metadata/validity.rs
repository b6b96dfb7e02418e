//! How long metadata counts, and how long a copy of it may be used before somebody asks again.

use jiff::civil::date;
use jiff::fmt::temporal::SpanParser;
use jiff::{SignedDuration, Timestamp};

use super::MetadataError;
use crate::time;
use crate::xml::Element;

/// `validUntil` and `cacheDuration`. Nothing where the publisher sets no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MetadataValidity {
    pub valid_until: Option<Timestamp>,
    pub cache_duration: Option<SignedDuration>,
}

impl MetadataValidity {
    /// What an element says, within what the elements around it say.
    pub(super) fn parse(element: &Element, inherited: Self) -> Result<Self, MetadataError> {
        let cache = element.attribute("cacheDuration").and_then(|text| {
            let span = SpanParser::new().parse_span(text.trim()).ok()?;
            // Months and years have no fixed length. Any day will do to count from.
            let duration = span.to_duration(date(2000, 1, 1)).ok()?;
            // It is only a hint, so a mistake in it costs nothing.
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
