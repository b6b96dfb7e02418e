//! Serves style sheets and images at `/assets/{name}`.

use std::sync::Arc;

use axum::Extension;
use axum::body::Body;
use axum::extract::{Path, RawQuery, State};
use axum::response::Response;
use http::{HeaderMap, HeaderValue, StatusCode, header};

use super::Sso;
use super::request::ClientInfo;
use castor_web::headers;

/// The URL of an asset contains the digest of its content, so the content behind a URL never changes.
const CACHE_IMMUTABLE: HeaderValue =
    HeaderValue::from_static("public, max-age=31536000, immutable");
pub(crate) const CACHE_REVALIDATE: HeaderValue = HeaderValue::from_static("no-cache");

/// Serves an asset, even if the node is not ready, because the error page needs assets too.
pub async fn get(
    State(sso): State<Arc<Sso>>,
    Extension(client): Extension<ClientInfo>,
    Path(name): Path<String>,
    RawQuery(query): RawQuery,
    request_headers: HeaderMap,
) -> Response {
    let renderer = sso.web.renderer();
    let mut response = Response::new(Body::empty());
    let Some(asset) = renderer.assets.find(&name) else {
        *response.status_mut() = StatusCode::NOT_FOUND;
        return response;
    };
    let etag = format!("\"{}\"", asset.digest);
    let is_current = query.as_deref().and_then(|q| q.strip_prefix("v=")) == Some(&asset.digest);
    if matches_etag(&request_headers, &etag) {
        *response.status_mut() = StatusCode::NOT_MODIFIED;
    } else {
        *response.body_mut() = Body::from(asset.content.clone());
    }
    let response_headers = response.headers_mut();
    response_headers.insert(
        header::CONTENT_TYPE,
        HeaderValue::from_static(asset.media_type),
    );
    response_headers.insert(
        header::CACHE_CONTROL,
        if is_current {
            CACHE_IMMUTABLE
        } else {
            CACHE_REVALIDATE
        },
    );
    if let Ok(etag) = HeaderValue::try_from(etag) {
        response_headers.insert(header::ETAG, etag);
    }
    headers::add_asset_headers(response_headers, client.https);
    response
}

/// Returns whether `If-None-Match` lists the entity tag.
pub(crate) fn matches_etag(request_headers: &HeaderMap, etag: &str) -> bool {
    request_headers
        .get_all(header::IF_NONE_MATCH)
        .iter()
        .any(|value| {
            let tags = value.to_str().unwrap_or_default();
            tags.split(',').any(|candidate| candidate.trim() == etag)
        })
}
