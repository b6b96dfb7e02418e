//! What real applications send is read, and everything else gets the answer that the standard gives.

use proptest::prelude::*;

use super::*;

const ISSUER: &str = "https://sso.example.org/cas/oidc";

const SMALL: [(&str, &str); 4] = [
    ("client_id", "app"),
    ("redirect_uri", "https://app.example.org/cb"),
    ("response_type", "code"),
    ("state", "a b&c"),
];

fn with<'a>(more: &[(&'a str, &'a str)]) -> (Sender, Result<Request, Error>) {
    read(SMALL.into_iter().chain(more.iter().copied())).unwrap()
}

fn error(name: &str, value: &str) -> Error {
    with(&[(name, value)]).1.unwrap_err()
}

#[test]
fn a_full_request_is_read() {
    let (sender, request) = with(&[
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
    assert_eq!(sender.mode, ResponseMode::FormPost);
    assert_eq!(request.scopes, ["profile", "openid", "email"]);
    assert!(request.is_openid());
    assert!(request.prompt.login && request.prompt.consent && !request.prompt.none);
    assert_eq!(request.max_age, Some(3600));
    assert_eq!(request.ui_locales, ["de", "en"]);
    assert_eq!(request.acr_values, ["gold", "silver"]);
    assert!(request.code_challenge.is_some());
    let printed = format!("{sender:?} {request:?}");
    assert!(
        !printed.contains("x.y.z") && !printed.contains("a b"),
        "{printed}"
    );
    let sealed = serde_json::to_string(&request).unwrap();
    let opened: Request = serde_json::from_str(&sealed).unwrap();
    assert_eq!(opened.id_token_hint.as_deref(), Some("x.y.z"));
}

#[test]
fn without_client_or_address_nobody_else_gets_an_answer() {
    for name in ["client_id", "redirect_uri"] {
        let without = SMALL.into_iter().filter(|(other, _)| *other != name);
        assert_eq!(read(without).unwrap_err(), ParameterError::Missing(name));
        let twice = SMALL.into_iter().chain([(name, "https://evil.example/")]);
        assert_eq!(read(twice).unwrap_err(), ParameterError::Repeated(name));
        let twice = SMALL.into_iter().chain([(name, "")]);
        assert_eq!(read(twice).unwrap_err(), ParameterError::Repeated(name));
    }
    let long = "a".repeat(URI_MAX + 1);
    let long = [("client_id", "app"), ("redirect_uri", &long)];
    assert_eq!(
        read(long).unwrap_err(),
        ParameterError::TooLong("redirect_uri")
    );
}

#[test]
fn each_mistake_has_its_own_code() {
    let without = SMALL
        .into_iter()
        .filter(|(name, _)| *name != "response_type");
    let missing = read(without).unwrap().1.unwrap_err();
    assert_eq!(missing.code(), "invalid_request");
    assert_eq!(error("response_type", "code").code(), "invalid_request");
    let implicit = SMALL.map(|(name, value)| (name, value.replace("code", "id_token")));
    let implicit = read(implicit.iter().map(|(name, value)| (*name, &**value)));
    let implicit = implicit.unwrap().1.unwrap_err();
    assert_eq!(implicit.code(), "unsupported_response_type");
    assert_eq!(error("request", "x.y.z").code(), "request_not_supported");
    assert_eq!(
        error("request_uri", "https://x").code(),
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
            error(name, value).code(),
            "invalid_request",
            "{name}={value}"
        );
    }
    let short = [("code_challenge", "E9"), ("code_challenge_method", "S256")];
    assert_eq!(with(&short).1.unwrap_err().code(), "invalid_request");
}

/// The example of OpenID Connect Core, 5.5, with an essential `acr`.
#[test]
fn single_claims_are_read() {
    let claims = r#"{
        "userinfo": {"given_name": {"essential": true}, "nickname": null,
            "http://example.info/claims/groups": null},
        "id_token": {"auth_time": {"essential": true}, "sub": {"value": "248289761001"},
            "acr": {"essential": true, "values": ["urn:mace:incommon:iap:silver"]}}}"#;
    let claims = with(&[("claims", claims)]).1.unwrap().claims;
    assert_eq!(claims.id_token, ["auth_time", "sub", "acr"]);
    assert_eq!(claims.userinfo.len(), 3);
    assert_eq!(claims.essential_acr, ["urn:mace:incommon:iap:silver"]);
    assert_eq!(claims.subject.as_deref(), Some("248289761001"));
    let wish = r#"{"id_token": {"acr": {"values": ["gold"]}}}"#;
    assert!(
        with(&[("claims", wish)])
            .1
            .unwrap()
            .claims
            .essential_acr
            .is_empty()
    );
}

#[test]
fn answers_carry_state_and_issuer() {
    let (mut sender, _) = with(&[]);
    let code = Secret::from("OC-1");
    let answer = sender.answer(Some(ISSUER), Ok(&code));
    assert_eq!(format!("{answer:?}"), "Redirect");
    let expected = "https://app.example.org/cb?code=OC-1&state=a%20b%26c\
        &iss=https%3A%2F%2Fsso.example.org%2Fcas%2Foidc";
    assert_eq!(answer, Answer::Redirect(expected.to_owned()));

    sender.redirect_uri.push_str("?x=y");
    sender.state = None;
    let expected = "https://app.example.org/cb?x=y&error=login_required\
        &error_description=login%20is%20required%2C%20but%20prompt%20is%20none";
    let answer = sender.answer(None, Err(Error::LoginRequired));
    assert_eq!(answer, Answer::Redirect(expected.to_owned()));

    sender.mode = ResponseMode::FormPost;
    let Answer::Form(to, fields) = sender.answer(Some(ISSUER), Ok(&code)) else {
        panic!("no form");
    };
    assert_eq!(to, sender.redirect_uri);
    assert_eq!(
        fields,
        [("code", "OC-1".to_owned()), ("iss", ISSUER.to_owned())]
    );
}

proptest! {
    #[test]
    fn whatever_comes_in_gets_an_answer(pairs in proptest::collection::vec(
        (proptest::sample::select(KNOWN).prop_map(|(name, _)| name), "(code|S256|none|\\{\\}|.{0,50})"), 0..12,
    )) {
        let pairs = pairs.iter().map(|(name, value)| (*name, &**value));
        if let Ok((sender, Err(error))) = read(pairs) {
            let text = error.to_string();
            // The standard allows no quotes, and no backslash.
            prop_assert!(text.bytes().all(|b| matches!(b, b' '..=b'~') && !b"\"\\".contains(&b)));
            drop(sender.answer(None, Err(error)));
        }
    }
}
