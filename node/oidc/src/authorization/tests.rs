//! Tests for parsing authorization requests and building responses.

use proptest::prelude::*;

use super::*;

const ISSUER: &str = "https://sso.example.org/cas/oidc";

const MINIMAL_REQUEST: [(&str, &str); 4] = [
    ("client_id", "app"),
    ("redirect_uri", "https://app.example.org/cb"),
    ("response_type", "code"),
    ("state", "a b&c"),
];

fn parse_with<'a>(
    extra: &[(&'a str, &'a str)],
) -> (
    ClientCallback,
    Result<AuthorizationRequest, AuthorizationError>,
) {
    parse_request(MINIMAL_REQUEST.into_iter().chain(extra.iter().copied())).unwrap()
}

fn error_for(name: &str, value: &str) -> AuthorizationError {
    parse_with(&[(name, value)]).1.unwrap_err()
}

#[test]
fn parses_full_request() {
    let (callback, request) = parse_with(&[
        ("scope", "profile openid email profile"),
        ("nonce", "n"),
        ("prompt", "login consent"),
        ("max_age", "3600"),
        ("login_hint", "ada"),
        ("ui_locales", "de en"),
        ("id_token_hint", "x.y.z"),
        ("acr_values", "gold silver"),
        ("response_mode", "form_post"),
        (
            "code_challenge",
            "E9Melhoa2OwvFrEMTJguCHaoeK1t8URWbuGJSstw-cM",
        ),
        ("code_challenge_method", "S256"),
        ("display", "popup"),
        ("resource", "https://one.example.org"),
        ("resource", "https://two.example.org"),
    ]);
    let request = request.unwrap();
    assert_eq!(callback.mode, ResponseMode::FormPost);
    assert_eq!(request.scopes, ["profile", "openid", "email"]);
    assert!(request.is_openid());
    assert!(request.prompt.login && request.prompt.consent && !request.prompt.none);
    assert_eq!(request.max_age, Some(3600));
    assert_eq!(request.ui_locales, ["de", "en"]);
    assert_eq!(request.acr_values, ["gold", "silver"]);
    assert!(request.code_challenge.is_some());
    let debug = format!("{callback:?} {request:?}");
    assert!(
        !debug.contains("x.y.z") && !debug.contains("a b"),
        "{debug}"
    );
    let json = serde_json::to_string(&request).unwrap();
    let decoded: AuthorizationRequest = serde_json::from_str(&json).unwrap();
    assert_eq!(decoded.id_token_hint.as_deref(), Some("x.y.z"));
}

#[test]
fn bad_client_id_or_redirect_uri_is_an_outer_error() {
    for name in ["client_id", "redirect_uri"] {
        let incomplete = MINIMAL_REQUEST
            .into_iter()
            .filter(|(other, _)| *other != name);
        assert_eq!(
            parse_request(incomplete).unwrap_err(),
            ParameterError::Missing(name)
        );
        let repeated = MINIMAL_REQUEST
            .into_iter()
            .chain([(name, "https://evil.example/")]);
        assert_eq!(
            parse_request(repeated).unwrap_err(),
            ParameterError::Repeated(name)
        );
        let repeated = MINIMAL_REQUEST.into_iter().chain([(name, "")]);
        assert_eq!(
            parse_request(repeated).unwrap_err(),
            ParameterError::Repeated(name)
        );
    }
    let long = "a".repeat(MAX_URI_BYTES + 1);
    let long = [("client_id", "app"), ("redirect_uri", &long)];
    assert_eq!(
        parse_request(long).unwrap_err(),
        ParameterError::TooLong("redirect_uri")
    );
}

#[test]
fn errors_map_to_standard_codes() {
    let incomplete = MINIMAL_REQUEST
        .into_iter()
        .filter(|(name, _)| *name != "response_type");
    let missing = parse_request(incomplete).unwrap().1.unwrap_err();
    assert_eq!(missing.code(), "invalid_request");
    assert_eq!(error_for("response_type", "code").code(), "invalid_request");
    let implicit = MINIMAL_REQUEST.map(|(name, value)| (name, value.replace("code", "id_token")));
    let implicit = parse_request(implicit.iter().map(|(name, value)| (*name, &**value)));
    let implicit = implicit.unwrap().1.unwrap_err();
    assert_eq!(implicit.code(), "unsupported_response_type");
    assert_eq!(
        error_for("request", "x.y.z").code(),
        "request_not_supported"
    );
    assert_eq!(
        error_for("request_uri", "https://x").code(),
        "request_uri_not_supported"
    );
    for (name, value) in [
        ("state", "twice"),
        ("response_mode", "jwt"),
        ("prompt", "none login"),
        ("max_age", "-1"),
        ("max_age", "soon"),
        ("claims", "{"),
        ("claims", r#"{"userinfo": 1}"#),
        (
            "code_challenge",
            "E9Melhoa2OwvFrEMTJguCHaoeK1t8URWbuGJSstw-cM",
        ),
    ] {
        assert_eq!(
            error_for(name, value).code(),
            "invalid_request",
            "{name}={value}"
        );
    }
    let short = [("code_challenge", "E9"), ("code_challenge_method", "S256")];
    assert_eq!(parse_with(&short).1.unwrap_err().code(), "invalid_request");
}

/// The example of OpenID Connect Core, 5.5, with an essential `acr`.
#[test]
fn parses_claims_parameter() {
    let claims = r#"{
        "userinfo": {"given_name": {"essential": true}, "nickname": null,
            "http://example.info/claims/groups": null},
        "id_token": {"auth_time": {"essential": true}, "sub": {"value": "248289761001"},
            "acr": {"essential": true, "values": ["urn:mace:incommon:iap:silver"]}}}"#;
    let claims = parse_with(&[("claims", claims)]).1.unwrap().claims;
    assert_eq!(claims.id_token, ["auth_time", "sub", "acr"]);
    assert_eq!(claims.userinfo.len(), 3);
    assert_eq!(claims.essential_acr, ["urn:mace:incommon:iap:silver"]);
    assert_eq!(claims.subject.as_deref(), Some("248289761001"));
    let voluntary = r#"{"id_token": {"acr": {"values": ["gold"]}}}"#;
    assert!(
        parse_with(&[("claims", voluntary)])
            .1
            .unwrap()
            .claims
            .essential_acr
            .is_empty()
    );
}

#[test]
fn response_includes_state_and_issuer() {
    let (mut callback, _) = parse_with(&[]);
    let code = Secret::from("OC-1");
    let response = callback.build_response(Some(ISSUER), Ok(&code));
    assert_eq!(format!("{response:?}"), "Redirect");
    let expected = "https://app.example.org/cb?code=OC-1&state=a%20b%26c\
        &iss=https%3A%2F%2Fsso.example.org%2Fcas%2Foidc";
    assert_eq!(
        response,
        AuthorizationResponse::Redirect(expected.to_owned())
    );

    callback.redirect_uri.push_str("?x=y");
    callback.state = None;
    let expected = "https://app.example.org/cb?x=y&error=login_required\
        &error_description=login%20is%20required%2C%20but%20prompt%20is%20none";
    let response = callback.build_response(None, Err(AuthorizationError::LoginRequired));
    assert_eq!(
        response,
        AuthorizationResponse::Redirect(expected.to_owned())
    );

    callback.mode = ResponseMode::FormPost;
    let AuthorizationResponse::Form(action, fields) =
        callback.build_response(Some(ISSUER), Ok(&code))
    else {
        panic!("expected a form response");
    };
    assert_eq!(action, callback.redirect_uri);
    assert_eq!(
        fields,
        [("code", "OC-1".to_owned()), ("iss", ISSUER.to_owned())]
    );
}

proptest! {
    #[test]
    fn arbitrary_input_yields_valid_error_description(pairs in proptest::collection::vec(
        (proptest::sample::select(PARAMETER_LIMITS).prop_map(|(name, _)| name), "(code|S256|none|\\{\\}|.{0,50})"), 0..12,
    )) {
        let pairs = pairs.iter().map(|(name, value)| (*name, &**value));
        if let Ok((callback, Err(error))) = parse_request(pairs) {
            let text = error.to_string();
            // The standard allows no quotes, and no backslash.
            prop_assert!(text.bytes().all(|b| matches!(b, b' '..=b'~') && !b"\"\\".contains(&b)));
            drop(callback.build_response(None, Err(error)));
        }
    }
}
