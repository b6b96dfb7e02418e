//! A cookie jar for a single server.
//!
//! It handles names, paths, `Secure` and deletion as a browser does. Domains are ignored, because
//! each virtual user has one jar per server.

use http::{HeaderMap, HeaderValue, header};

/// Cookies beyond this limit are ignored.
const MAX_COOKIES: usize = 32;

/// The cookies of one virtual user. `Debug` shows only their names.
#[derive(Clone, Default)]
pub struct CookieJar {
    cookies: Vec<Cookie>,
}

#[derive(Clone)]
struct Cookie {
    name: String,
    value: String,
    path: String,
    secure: bool,
}

impl std::fmt::Debug for CookieJar {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list()
            .entries(self.cookies.iter().map(|cookie| &cookie.name))
            .finish()
    }
}

impl CookieJar {
    /// Applies the `Set-Cookie` headers of a response to a request for `path`.
    pub fn store(&mut self, headers: &HeaderMap, path: &str) {
        for header in headers.get_all(header::SET_COOKIE) {
            if let Some((cookie, removed)) =
                header.to_str().ok().and_then(|h| parse_set_cookie(h, path))
            {
                self.cookies
                    .retain(|old| old.name != cookie.name || old.path != cookie.path);
                if !removed && self.cookies.len() < MAX_COOKIES {
                    self.cookies.push(cookie);
                }
            }
        }
    }

    /// The `Cookie` header for a request, if any cookie applies. `trusted` is true for HTTPS and,
    /// as in browsers, for loopback.
    pub fn header(&self, path: &str, trusted: bool) -> Option<HeaderValue> {
        let pairs: Vec<String> = self
            .cookies
            .iter()
            .filter(|cookie| path_matches(path, &cookie.path) && (trusted || !cookie.secure))
            .map(|cookie| format!("{}={}", cookie.name, cookie.value))
            .collect();
        if pairs.is_empty() {
            None
        } else {
            HeaderValue::from_str(&pairs.join("; ")).ok()
        }
    }

    pub fn contains(&self, name: &str) -> bool {
        self.cookies.iter().any(|cookie| cookie.name == name)
    }
}

fn parse_set_cookie(header: &str, request_path: &str) -> Option<(Cookie, bool)> {
    let mut parts = header.split(';').map(str::trim);
    let (name, value) = parts.next()?.split_once('=')?;
    let directory = request_path
        .rfind('/')
        .map_or("/", |at| &request_path[..at]);
    let mut cookie = Cookie {
        name: name.trim().to_owned(),
        value: value.trim().to_owned(),
        path: if directory.is_empty() {
            "/".to_owned()
        } else {
            directory.to_owned()
        },
        secure: false,
    };
    let mut removed = false;
    let mut has_max_age = false;
    for part in parts {
        let (key, value) = part.split_once('=').unwrap_or((part, ""));
        match key.to_ascii_lowercase().as_str() {
            "path" if value.starts_with('/') => value.clone_into(&mut cookie.path),
            "secure" => cookie.secure = true,
            "max-age" => {
                has_max_age = true;
                removed = value
                    .trim()
                    .parse::<i64>()
                    .is_ok_and(|seconds| seconds <= 0);
            }
            // Servers write the epoch to remove a cookie; other dates are ignored. Max-Age takes
            // precedence.
            "expires" if !has_max_age => removed = value.contains("1970"),
            _ => {}
        }
    }
    if cookie.name.is_empty() {
        None
    } else {
        Some((cookie, removed))
    }
}

/// RFC 6265, 5.1.4.
fn path_matches(request_path: &str, cookie_path: &str) -> bool {
    request_path == cookie_path
        || (request_path.starts_with(cookie_path)
            && (cookie_path.ends_with('/') || request_path[cookie_path.len()..].starts_with('/')))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn jar(lines: &[&str]) -> CookieJar {
        let mut headers = HeaderMap::new();
        for line in lines {
            headers.append(header::SET_COOKIE, HeaderValue::from_str(line).unwrap());
        }
        let mut jar = CookieJar::default();
        jar.store(&headers, "/cas/login");
        jar
    }

    #[test]
    fn honors_path_and_secure() {
        let jar = jar(&["TGC=abc=d; Path=/cas; Secure; HttpOnly", "plain=1"]);
        assert_eq!(
            jar.header("/cas/login", true).unwrap(),
            "TGC=abc=d; plain=1"
        );
        assert_eq!(jar.header("/cas/login", false).unwrap(), "plain=1");
        assert!(jar.header("/castor", true).is_none());
    }

    #[test]
    fn replaces_and_removes() {
        let mut jar = jar(&["TGC=a; Path=/cas", "TGC=b; Path=/cas"]);
        assert_eq!(jar.header("/cas", true).unwrap(), "TGC=b");
        let mut headers = HeaderMap::new();
        headers.append(
            header::SET_COOKIE,
            HeaderValue::from_static("TGC=; Path=/cas; Max-Age=0"),
        );
        jar.store(&headers, "/cas/logout");
        assert!(!jar.contains("TGC"));
    }
}
