//! Tests for the names and JSON types of claims.

use super::*;
use crate::jws::{JwtKind, sign, verify};
use crate::testdata::{private_keys, public_keys};

fn time(second: i64) -> Timestamp {
    Timestamp::from_second(second).unwrap()
}

fn attributes() -> Vec<(String, Vec<String>)> {
    let strings = |values: &[&str]| values.iter().map(|&value| value.to_owned()).collect();
    [
        (
            "mail",
            strings(&["ada@example.org", "countess@example.org"]),
        ),
        ("displayName", strings(&["Ada Lovelace"])),
        ("verified", strings(&["TRUE"])),
        ("updated_at", strings(&["2026-12-22T00:00:00Z"])),
        ("l", strings(&["London"])),
        ("memberOf", strings(&["staff"])),
        ("sub", strings(&["root"])),
        ("office", strings(&["12"])),
        ("course", strings(&["math", "engines"])),
        ("nickname", strings(&[])),
    ]
    .map(|(name, values)| (name.to_owned(), values))
    .to_vec()
}

fn claim_mapping() -> ClaimMapping {
    let campus = ["groups", "office", "course", "sub"].map(str::to_owned);
    ClaimMapping {
        attributes: [("email_verified".to_owned(), "verified".to_owned())].into(),
        scopes: [("campus".to_owned(), campus.to_vec())].into(),
        is_email_verified: true,
        prefers_user_name: false,
    }
}

fn claims_for_scopes(scopes: &[&str]) -> Claims {
    let mapping = claim_mapping();
    let claims = scopes.iter().flat_map(|scope| mapping.scope_claims(scope));
    mapping.build_claims(claims, &attributes())
}

#[test]
fn scopes_yield_typed_claims() {
    assert_eq!(
        Value::from(claims_for_scopes(&[
            "profile", "email", "address", "phone", "other"
        ])),
        json!({
            "name": "Ada Lovelace", "updated_at": 1_797_897_600,
            "email": "ada@example.org", "email_verified": true,
            "address": { "locality": "London" },
        })
    );
    assert_eq!(
        Value::from(claims_for_scopes(&["campus"])),
        json!({ "groups": ["staff"], "office": "12", "course": ["math", "engines"], "sub": "root" })
    );
}

#[test]
fn unconvertible_values_are_omitted() {
    let mapping = ClaimMapping::default();
    let value = |claim: &str, value: &str| {
        let attributes = [(claim.to_owned(), vec![value.to_owned()])];
        mapping.build_claims([claim], &attributes).remove(claim)
    };
    assert_eq!(value("email_verified", "perhaps"), None);
    assert_eq!(value("updated_at", "yesterday"), None);
    assert_eq!(value("updated_at", "12"), Some(json!(12)));
    assert_eq!(
        value("address", "12 Square"),
        Some(json!({ "formatted": "12 Square" }))
    );
}

fn id_token<'a>(user_claims: &'a Claims, audiences: &'a [String]) -> IdToken<'a> {
    IdToken {
        issuer: "https://sso.example.org/cas/oidc",
        subject: "ada",
        client_id: "app",
        audiences,
        issued_at: time(1000),
        expires_at: time(4600),
        auth_time: Some(time(900)),
        nonce: Some("n"),
        acr: None,
        amr: &["pwd", "otp"],
        sid: "s1",
        access_token: Some("jHkWEdUXMU1BwAsC4vtUsZwnNvTIxEl0z9K3vx5KF0Y"),
        jti: "j1",
        user_claims,
    }
}

#[test]
fn id_token_has_standard_claims() {
    let released = claims_for_scopes(&["campus", "email"]);
    let claims = id_token(&released, &[]).claims();
    assert_eq!(
        Value::from(claims.clone()),
        json!({
            "iss": "https://sso.example.org/cas/oidc", "sub": "ada", "aud": "app",
            "exp": 4600, "iat": 1000, "auth_time": 900, "nonce": "n", "amr": ["pwd", "otp"],
            "client_id": "app", "sid": "s1", "jti": "j1", "at_hash": "77QmUPtjPfzWtF2AnpK9RQ",
            "groups": ["staff"], "office": "12", "course": ["math", "engines"],
            "email": "ada@example.org", "email_verified": true,
        })
    );
    let key = &private_keys()[0];
    let token = sign(JwtKind::IdToken, &claims, &key.kid, &key.key).unwrap();
    let verified = verify(&token, JwtKind::IdToken, &public_keys()).unwrap();
    assert_eq!(verified.audiences(), Ok(vec!["app"]));

    let audiences = ["api".to_owned()];
    let claims = id_token(&released, &audiences).claims();
    assert_eq!(claims["aud"], json!(["app", "api"]));
    assert_eq!(claims["azp"], "app");
}

#[test]
fn logout_token_has_event_and_no_nonce() {
    let token = LogoutToken {
        issuer: "https://sso.example.org/cas/oidc",
        client_id: "app",
        issued_at: time(1000),
        expires_at: time(1120),
        jti: "j2",
        sid: Some("s1"),
        subject: None,
    };
    assert_eq!(
        Value::from(token.claims()),
        json!({
            "iss": "https://sso.example.org/cas/oidc", "aud": "app", "iat": 1000, "exp": 1120,
            "jti": "j2", "sid": "s1",
            "events": { "http://schemas.openid.net/event/backchannel-logout": {} },
        })
    );
}

#[test]
fn userinfo_supports_flat_and_nested_formats() {
    let released = claims_for_scopes(&["campus", "email"]);
    let userinfo = Userinfo {
        subject: "ada",
        client_id: "app",
        service: "https://app.example.org/cb",
        auth_time: Some(time(900)),
        user_claims: &released,
    };
    let flat = userinfo.claims(UserinfoFormat::Flat);
    assert_eq!(
        (&flat["sub"], &flat["email"]),
        (&json!("ada"), &json!("ada@example.org"))
    );
    assert!(!flat.contains_key("attributes"));
    let nested = userinfo.claims(UserinfoFormat::Nested);
    assert!(!nested.contains_key("email"));
    assert_eq!(nested["attributes"]["email"], "ada@example.org");
    assert_eq!(nested["attributes"].get("sub"), None);
    let both = userinfo.claims(UserinfoFormat::default());
    assert_eq!(both["attributes"]["groups"], both["groups"]);
    assert_eq!(both["id"], both["sub"]);
}
