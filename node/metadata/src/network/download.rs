//! Downloads a URL with a conditional request and compression. The content is not interpreted here.

use std::io::Read as _;
use std::time::Duration;

use flate2::bufread::MultiGzDecoder;
use http::{HeaderMap, HeaderValue, header};

use crate::cache::{CacheValidators, MAX_VERBATIM_BYTES};
use crate::errors::{FeedError, FetchError};
use crate::feed::MetadataFeed;
use castor_outbound::{
    CallError, CallPurpose, CallTarget, DownloadTimeouts, NetworkScope, OutboundClient,
    OutboundRequest, OutboundResponse,
};
use castor_saml::metadata::{MAX_METADATA_BYTES, MetadataError};

/// The total allows for 80 MB at 100 kbit/s. A link below 1 kB/s is considered dead.
const SLOW_LINK_TIMEOUTS: DownloadTimeouts = DownloadTimeouts {
    stall: Duration::from_secs(60),
    step_bytes: 64 << 10,
    total: Duration::from_hours(2),
};
/// Longer validators are ignored.
const MAX_VALIDATOR_BYTES: usize = 256;

/// Sends a GET request that is conditional on `validators`.
pub(super) async fn download(
    outbound: &OutboundClient,
    feed: &MetadataFeed,
    url: &str,
    validators: &CacheValidators,
) -> Result<OutboundResponse, FetchError> {
    let request = OutboundRequest {
        purpose: CallPurpose::Metadata,
        target: CallTarget::parse(url)?,
        // The author of a service definition must not gain access to private networks.
        scope: NetworkScope::Public,
        // Definitions allow plain http for signed metadata only.
        allow_http: feed.signature.is_some(),
        body: None,
        max_response_bytes: max_body_bytes(feed),
    };
    let accept = feed
        .is_mdq()
        .then_some("application/samlmetadata+xml, */*;q=0.1");
    let headers = [
        (header::ACCEPT, accept),
        (header::ACCEPT_ENCODING, Some("gzip")),
        (header::IF_NONE_MATCH, validators.etag.as_deref()),
        (
            header::IF_MODIFIED_SINCE,
            validators.last_modified.as_deref(),
        ),
    ];
    let headers = headers
        .into_iter()
        .filter_map(|(name, value)| Some((name, HeaderValue::from_str(value?).ok()?)));
    // A login may be waiting for an MDQ response.
    let timeouts = (!feed.is_mdq()).then_some(SLOW_LINK_TIMEOUTS);
    let response = outbound
        .download(request, headers.collect(), timeouts)
        .await;
    response.map_err(|error| match error {
        CallError::TooLarge(_) => FetchError::TooLarge(max_body_bytes(feed)),
        error => error.into(),
    })
}

pub(super) fn max_body_bytes(feed: &MetadataFeed) -> usize {
    if feed.is_mdq() {
        MAX_VERBATIM_BYTES
    } else {
        MAX_METADATA_BYTES
    }
}

pub(super) fn parse_validators(headers: &HeaderMap) -> CacheValidators {
    let value = |name| {
        let value = headers.get(name)?.to_str().ok()?;
        (value.len() <= MAX_VALIDATOR_BYTES).then(|| value.to_owned())
    };
    CacheValidators {
        etag: value(header::ETAG),
        last_modified: value(header::LAST_MODIFIED),
    }
}

/// Returns the uncompressed size that a gzip body declares, or `None` for other bodies. This checks
/// the magic bytes, because servers send no `Content-Encoding` for a file such as `all.xml.gz`.
pub(super) fn gzip_original_len(body: &[u8]) -> Option<usize> {
    let length = body.strip_prefix(&[0x1f, 0x8b])?.last_chunk()?;
    u32::from_le_bytes(*length).try_into().ok()
}

pub(super) fn gunzip(body: &[u8], max_bytes: usize) -> Result<Vec<u8>, FeedError> {
    let mut text = Vec::with_capacity(gzip_original_len(body).unwrap_or(0).min(max_bytes) + 1);
    let mut reader = MultiGzDecoder::new(body).take(max_bytes as u64 + 1);
    match reader.read_to_end(&mut text) {
        Ok(length) if length > max_bytes => Err(MetadataError::TooLong(max_bytes).into()),
        Ok(_) => Ok(text),
        Err(error) => Err(FeedError::Gzip(error)),
    }
}

#[cfg(test)]
pub(super) mod tests {
    use flate2::Compression;
    use flate2::bufread::GzEncoder;

    use super::*;

    pub(crate) fn gzip(text: &[u8]) -> Vec<u8> {
        let mut body = Vec::new();
        let mut reader = GzEncoder::new(text, Compression::fast());
        reader.read_to_end(&mut body).unwrap();
        body
    }

    #[test]
    fn decompressed_size_is_limited() {
        let body = gzip(&[b' '; 10_000]);
        assert_eq!(gzip_original_len(&body), Some(10_000));
        assert_eq!(gunzip(&body, 10_000).unwrap(), [b' '; 10_000]);
        assert!(
            gunzip(&body, 9_999)
                .unwrap_err()
                .to_string()
                .contains("larger than")
        );
        let truncated = gunzip(&body[..body.len() - 5], 10_000);
        assert!(
            truncated
                .unwrap_err()
                .to_string()
                .contains("not valid gzip")
        );
        assert_eq!(gzip_original_len(b"<?xml version"), None);
    }
}
