//! Each claim has the type that clients expect, in all places.

use super::*;
use crate::jws::{Kind, sign, verify};
use crate::testdata::{keys, private_keys};

fn time(second: i64) -> Timestamp {
    Timestamp::from_second(second).unwrap()
}

fn attributes() -> Vec<(String, Vec<String>)> {
    let several = |values: &[&str]| values.iter().map(|&value| value.to_owned()).collect();
    [
        (
            "mail",
            several(&["ada@example.org", "countess@example.org"]),
        ),
        ("displayName", several(&["Ada Lovelace"])),
        ("verified", several(&["TRUE"])),
        ("updated_at", several(&["2026-12-22T00:00:00Z"])),
        ("l", several(&["London"])),
        ("memberOf", several(&["staff"])),
        ("sub", several(&["root"])),
        ("office", several(&["12"])),
        ("course", several(&["math", "engines"])),
        ("nickname", several(&[])),
    ]
    .map(|(name, values)| (name.to_owned(), values))
    .to_vec()
}

fn names() -> Names {
    let campus = ["groups", "office", "course", "sub"].map(str::to_owned);
    Names {
        attributes: [("email_verified".to_owned(), "verified".to_owned())].into(),
        scopes: [("campus".to_owned(), campus.to_vec())].into(),
        is_email_verified: true,
    }
}

fn person(scopes: &[&str]) -> Claims {
    let names = names();
    let claims = scopes.iter().flat_map(|scope| names.of_scope(scope));
    names.select(claims, &attributes())
}

#[test]
fn scopes_bring_typed_claims() {
    assert_eq!(
        Value::from(person(&["profile", "email", "address", "phone", "other"])),
        json!({
            "name": "Ada Lovelace", "updated_at": 1_797_897_600,
            "email": "ada@example.org", "email_verified": true,
            "address": { "locality": "London" },
        })
    );
    assert_eq!(
        Value::from(person(&["campus"])),
        json!({ "groups": ["staff"], "office": "12", "course": ["math", "engines"], "sub": "root" })
    );
}

#[test]
fn what_cannot_have_its_type_is_left_out() {
    let names = Names::default();
    let value = |claim: &str, value: &str| {
        let attributes = [(claim.to_owned(), vec![value.to_owned()])];
        names.select([claim], &attributes).remove(claim)
    };
    assert_eq!(value("email_verified", "perhaps"), None);
    assert_eq!(value("updated_at", "yesterday"), None);
    assert_eq!(value("updated_at", "12"), Some(json!(12)));
    assert_eq!(
        value("address", "12 Square"),
        Some(json!({ "formatted": "12 Square" }))
    );
}

fn id_token<'a>(person: &'a Claims, audiences: &'a [String]) -> IdToken<'a> {
    IdToken {
        issuer: "https://sso.example.org/cas/oidc",
        subject: "ada",
        client_id: "app",
        audiences,
        issued: time(1000),
        expires: time(4600),
        auth_time: Some(time(900)),
        nonce: Some("n"),
        acr: None,
        amr: &["pwd", "otp"],
        session: "s1",
        access_token: Some("jHkWEdUXMU1BwAsC4vtUsZwnNvTIxEl0z9K3vx5KF0Y"),
        jti: "j1",
        person,
    }
}

#[test]
fn id_token_has_the_claims_of_the_standard() {
    let person = person(&["campus", "email"]);
    let claims = id_token(&person, &[]).claims();
    assert_eq!(
        Value::from(claims.clone()),
        json!({
            "iss": "https://sso.example.org/cas/oidc", "sub": "ada", "aud": "app",
            "exp": 4600, "iat": 1000, "auth_time": 900, "nonce": "n", "amr": ["pwd", "otp"],
            "sid": "s1", "jti": "j1", "at_hash": "77QmUPtjPfzWtF2AnpK9RQ",
            "groups": ["staff"], "office": "12", "course": ["math", "engines"],
            "email": "ada@example.org", "email_verified": true,
        })
    );
    let key = &private_keys()[0];
    let token = sign(Kind::IdToken, &claims, &key.kid, &key.key).unwrap();
    let read = verify(&token, Kind::IdToken, &keys()).unwrap();
    assert_eq!(read.audiences(), Ok(vec!["app"]));

    let others = ["api".to_owned()];
    let claims = id_token(&person, &others).claims();
    assert_eq!(claims["aud"], json!(["app", "api"]));
    assert_eq!(claims["azp"], "app");
}

#[test]
fn logout_token_cannot_pass_for_an_id_token() {
    let token = LogoutToken {
        issuer: "https://sso.example.org/cas/oidc",
        client_id: "app",
        issued: time(1000),
        expires: time(1120),
        jti: "j2",
        session: Some("s1"),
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
fn userinfo_has_the_shape_that_the_application_reads() {
    let person = person(&["campus", "email"]);
    let userinfo = Userinfo {
        subject: "ada",
        client_id: "app",
        service: "https://app.example.org/cb",
        auth_time: Some(time(900)),
        person: &person,
    };
    let flat = userinfo.claims(Shape::Flat);
    assert_eq!(
        (&flat["sub"], &flat["email"]),
        (&json!("ada"), &json!("ada@example.org"))
    );
    assert!(!flat.contains_key("attributes"));
    let nested = userinfo.claims(Shape::Nested);
    assert!(!nested.contains_key("email"));
    assert_eq!(nested["attributes"]["email"], "ada@example.org");
    assert_eq!(nested["attributes"].get("sub"), None);
    let both = userinfo.claims(Shape::default());
    assert_eq!(both["attributes"]["groups"], both["groups"]);
    assert_eq!(both["id"], both["sub"]);
}
