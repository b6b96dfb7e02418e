//! Gets the text of one URL, with as few bytes as its server allows. Knows nothing of what the text says.

use std::io::Read as _;
use std::time::Duration;

use flate2::bufread::MultiGzDecoder;
use http::{HeaderMap, HeaderValue, header};

use crate::copy::{Validators, WHOLE_MAX};
use crate::feed::Feed;
use castor_ops::outbound::{
    Answer, CallError, Outbound, OutboundRequest, Patience, Purpose, Reach, Target,
};
use castor_saml::metadata::{Error, LENGTH_MAX};

/// A line with 100 kbit/s brings 80 MB in this time. One that brings less than 1 kB/s is as good as dead.
const SLOW_LINE: Patience = Patience {
    pause: Duration::from_secs(60),
    step: 64 << 10,
    most: Duration::from_hours(2),
};
/// Longest validator that is kept, in bytes.
const VALIDATOR_MAX: usize = 256;

/// Asks for a text, unless it is still the one with these validators.
pub(super) async fn download(
    outbound: &Outbound,
    (feed, url): (&Feed, &str),
    known: &Validators,
) -> Result<Answer, String> {
    let call = OutboundRequest {
        purpose: Purpose::Metadata,
        target: Target::parse(url).map_err(|error| error.to_string())?,
        // A definition may be written by somebody who must not reach the inner network from here.
        reach: Reach::Public,
        // Definitions allow plain http for signed metadata only.
        plain: feed.signature.is_some(),
        posted: None,
        answer_max: length_max(feed),
    };
    let accept = feed
        .is_asked()
        .then_some("application/samlmetadata+xml, */*;q=0.1");
    let headers = [
        (header::ACCEPT, accept),
        (header::ACCEPT_ENCODING, Some("gzip")),
        (header::IF_NONE_MATCH, known.etag.as_deref()),
        (header::IF_MODIFIED_SINCE, known.last_modified.as_deref()),
    ];
    let headers = headers
        .into_iter()
        .filter_map(|(name, value)| Some((name, HeaderValue::from_str(value?).ok()?)));
    // Somebody may be waiting for the answer about one application.
    let patience = (!feed.is_asked()).then_some(SLOW_LINE);
    let answer = outbound.download(call, headers.collect(), patience).await;
    answer.map_err(|error| match error {
        CallError::TooLarge(_) => Error::TooLong(length_max(feed)).to_string(),
        error => error.to_string(),
    })
}

/// Longest text, in bytes.
pub(super) fn length_max(feed: &Feed) -> usize {
    if feed.is_asked() {
        WHOLE_MAX
    } else {
        LENGTH_MAX
    }
}

pub(super) fn validators(headers: &HeaderMap) -> Validators {
    let value = |name| {
        let value = headers.get(name)?.to_str().ok()?;
        (value.len() <= VALIDATOR_MAX).then(|| value.to_owned())
    };
    Validators {
        etag: value(header::ETAG),
        last_modified: value(header::LAST_MODIFIED),
    }
}

/// The length that a body with gzip claims to have without it. Its first bytes tell it apart, because servers do not say it
/// of a file such as `all.xml.gz`.
pub(super) fn unzipped_length(body: &[u8]) -> Option<usize> {
    let length = body.strip_prefix(&[0x1f, 0x8b])?.last_chunk()?;
    u32::from_le_bytes(*length).try_into().ok()
}

/// The text in a body with gzip.
pub(super) fn unzip(body: &[u8], most: usize) -> Result<Vec<u8>, String> {
    let mut text = Vec::with_capacity(unzipped_length(body).unwrap_or(0).min(most) + 1);
    let mut reader = MultiGzDecoder::new(body).take(most as u64 + 1);
    match reader.read_to_end(&mut text) {
        Ok(length) if length > most => Err(Error::TooLong(most).to_string()),
        Ok(_) => Ok(text),
        Err(error) => Err(format!("the response is not valid gzip: {error}")),
    }
}

#[cfg(test)]
pub(super) mod tests {
    use flate2::Compression;
    use flate2::bufread::GzEncoder;

    use super::*;

    pub(crate) fn zip(text: &[u8]) -> Vec<u8> {
        let mut body = Vec::new();
        let mut reader = GzEncoder::new(text, Compression::fast());
        reader.read_to_end(&mut body).unwrap();
        body
    }

    #[test]
    fn a_short_body_cannot_grow_beyond_the_limit() {
        let body = zip(&[b' '; 10_000]);
        assert_eq!(unzipped_length(&body), Some(10_000));
        assert_eq!(unzip(&body, 10_000).unwrap(), [b' '; 10_000]);
        assert!(unzip(&body, 9_999).unwrap_err().contains("larger than"));
        let cut = unzip(&body[..body.len() - 5], 10_000);
        assert!(cut.unwrap_err().contains("not valid gzip"));
        assert_eq!(unzipped_length(b"<?xml version"), None);
    }
}
