//! How long metadata counts, and how long a copy of it may be used before somebody asks again.

use jiff::civil::date;
use jiff::fmt::temporal::SpanParser;
use jiff::{SignedDuration, Timestamp};

use super::Error;
use crate::time;
use crate::xml::Element;

/// `validUntil` and `cacheDuration`. Nothing where the publisher sets no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Validity {
    pub until: Option<Timestamp>,
    pub cache: Option<SignedDuration>,
}

impl Validity {
    /// What an element says, within what the elements around it say.
    pub(super) fn read(element: &Element, around: Self) -> Result<Self, Error> {
        let cache = element.attribute("cacheDuration").and_then(|text| {
            let span = SpanParser::new().parse_span(text.trim()).ok()?;
            // Months and years have no fixed length. Any day will do to count from.
            let duration = span.to_duration(date(2000, 1, 1)).ok()?;
            // It is only a hint, so a mistake in it costs nothing.
            (!duration.is_negative()).then_some(duration)
        });
        Ok(Self {
            until: shorter(around.until, moment(element, "validUntil")?),
            cache: shorter(around.cache, cache),
        })
    }
}

fn shorter<T: Ord>(a: Option<T>, b: Option<T>) -> Option<T> {
    a.into_iter().chain(b).min()
}

pub(super) fn moment(element: &Element, name: &'static str) -> Result<Option<Timestamp>, Error> {
    let text = element.value(name);
    text.map(|text| time::read(text).ok_or(Error::Value(name)))
        .transpose()
}
