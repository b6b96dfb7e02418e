//! Fuzzes the parsing of query strings and form bodies.

use castor_web::form::{Form, encode};
use castor_web::multipart;

/// The input is a query string or a request body.
pub fn form(bytes: &[u8]) {
    // The multipart boundary is short enough for the fuzzer to guess.
    let urlencoded = multipart::to_urlencoded(
        Some("multipart/form-data; boundary=x"),
        bytes.to_vec().into(),
    );
    assert!(urlencoded.len() <= 3 * bytes.len());
    let _ = Form::parse(&urlencoded);
    let Ok(form) = super::with_memory_limit(16 * bytes.len() + 16_384, || Form::parse(bytes))
    else {
        return;
    };
    for name in [
        "service",
        "ticket",
        "renew",
        "execution",
        "username",
        "password",
    ] {
        let Ok(Some(value)) = form.single(name) else {
            continue;
        };
        assert!(form.has(name) && !value.is_empty());
        let round_trip = format!("{name}={}", encode(value));
        let round_trip = Form::parse(round_trip.as_bytes()).expect("an encoded value parses");
        assert_eq!(round_trip.single(name), Ok(Some(value)));
    }
    let _ = format!("{form:?}");
}
