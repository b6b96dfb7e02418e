//! Detects requests that a browser or tool makes on its own.
//!
//! Browsers prefetch pages and load any URL that a page embeds as an image, and link checkers send
//! HEAD. Such requests carry the user's cookies but do not reflect the user's intent.

use http::{HeaderMap, Method, header};

/// Headers in which browsers announce a prefetch or a preview, the newest first.
const PREFETCH_HEADERS: [&str; 4] = ["sec-purpose", "purpose", "x-purpose", "x-moz"];

/// Returns whether the request is a navigation in a window or frame, or a call by a script or API
/// client.
pub fn is_intentional(method: &Method, headers: &HeaderMap) -> bool {
    if *method == Method::POST {
        return true;
    }
    let is_prefetch = PREFETCH_HEADERS.iter().any(|name| {
        let contains = |word| header_text(headers, name).is_some_and(|value| value.contains(word));
        contains("prefetch") || contains("prerender") || contains("preview")
    });
    *method != Method::HEAD && !is_prefetch && !is_subresource(headers)
}

/// Returns whether the response is loaded as part of another page, for example as an image.
fn is_subresource(headers: &HeaderMap) -> bool {
    match header_text(headers, "sec-fetch-dest") {
        Some(destination) => !matches!(
            destination.as_str(),
            "document" | "iframe" | "frame" | "fencedframe" | "empty"
        ),
        // Older browsers list image types first in `Accept` when they load an image.
        None => {
            let accept = header_text(headers, header::ACCEPT.as_str());
            accept.is_some_and(|accept| accept.trim_start().starts_with("image/"))
        }
    }
}

fn header_text(headers: &HeaderMap, name: &str) -> Option<String> {
    let value = headers.get(name)?.as_bytes();
    Some(String::from_utf8_lossy(value).to_ascii_lowercase())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefetches_and_subresources_are_not_intentional() {
        let is_intentional_get = |name: &'static str, value: &str| {
            let mut headers = HeaderMap::new();
            headers.insert(name, value.parse().unwrap());
            let check = |method| is_intentional(&method, &headers);
            assert!(
                check(Method::POST) && !check(Method::HEAD),
                "{name}: {value}"
            );
            check(Method::GET)
        };
        for (name, value) in [
            ("sec-purpose", "prefetch"),
            ("sec-purpose", "prefetch;prerender"),
            ("sec-purpose", "prefetch;anonymous-client-ip"),
            ("purpose", "prefetch"),
            ("purpose", "Preview"),
            ("x-purpose", "preview"),
            ("x-moz", "prefetch"),
            ("sec-fetch-dest", "image"),
            ("sec-fetch-dest", "style"),
            ("accept", "image/avif,image/webp,*/*;q=0.8"),
        ] {
            assert!(!is_intentional_get(name, value), "{name}: {value}");
        }
        for (name, value) in [
            ("sec-fetch-dest", "document"),
            ("sec-fetch-dest", "iframe"),
            ("sec-fetch-dest", "empty"),
            (
                "accept",
                "text/html,application/xhtml+xml,image/avif,*/*;q=0.8",
            ),
            ("accept", "*/*"),
            ("user-agent", "curl/8"),
        ] {
            assert!(is_intentional_get(name, value), "{name}: {value}");
        }
    }
}
