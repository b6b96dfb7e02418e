//! `GET /actuator`: the list of endpoints, as HAL links.

use axum::Json;
use axum::extract::State;
use http::{HeaderMap, header};
use serde_json::{Map, Value, json};

use super::Actuator;

/// Each endpoint with its path; the client fills in the parts in braces.
const ENDPOINTS: [(&str, &str); 19] = [
    ("self", ""),
    ("health", "/health"),
    ("health-path", "/health/{*path}"),
    ("info", "/info"),
    ("prometheus", "/prometheus"),
    ("statistics", "/statistics"),
    ("ssoSessions", "/ssoSessions"),
    ("ssoSessions-ticket", "/ssoSessions/{ticket}"),
    (
        "ssoSessions-users-username",
        "/ssoSessions/users/{username}",
    ),
    ("ticketRegistry-query", "/ticketRegistry/query"),
    ("registeredServices", "/registeredServices"),
    ("registeredServices-id", "/registeredServices/{id}"),
    ("auditLog", "/auditLog"),
    ("auditLog-interval", "/auditLog/{interval}"),
    ("auditevents", "/auditevents"),
    ("throttles", "/throttles"),
    ("releaseAttributes", "/releaseAttributes"),
    ("loggers", "/loggers"),
    ("loggers-name", "/loggers/{name}"),
];

pub(super) async fn links(State(actuator): State<Actuator>, headers: HeaderMap) -> Json<Value> {
    let base = base_url(&headers, actuator.sso.prefix());
    let links: Map<String, Value> = ENDPOINTS
        .into_iter()
        .map(|(name, path)| {
            let link = json!({ "href": format!("{base}{path}"), "templated": path.contains('{') });
            (name.to_owned(), link)
        })
        .collect();
    Json(json!({ "_links": links }))
}

/// Returns the URL that the client used, or only its path if the `Host` header is not a plain host
/// and port.
fn base_url(headers: &HeaderMap, prefix: &str) -> String {
    let host = headers.get(header::HOST);
    let host = host.and_then(|host| host.to_str().ok()).filter(|host| {
        let is_host_byte =
            |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'-' | b':' | b'[' | b']');
        (1..=255).contains(&host.len()) && host.bytes().all(is_host_byte)
    });
    match host {
        Some(host) => format!("http://{host}{prefix}/actuator"),
        None => format!("{prefix}/actuator"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_well_formed_host_is_echoed() {
        for (host, expected) in [
            ("127.0.0.1:8444", "http://127.0.0.1:8444/cas/actuator"),
            ("[::1]:8444", "http://[::1]:8444/cas/actuator"),
            ("a/b", "/cas/actuator"),
            ("a@b", "/cas/actuator"),
            ("", "/cas/actuator"),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert(header::HOST, host.parse().unwrap());
            assert_eq!(base_url(&headers, "/cas"), expected);
        }
    }
}
