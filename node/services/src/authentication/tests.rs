//! The stored form of the marks, and who sees them.

use super::*;

fn user(attributes: &[(&str, &str)]) -> Principal {
    let pair = |(name, value): &(&str, &str)| ((*name).to_owned(), vec![(*value).to_owned()]);
    Principal {
        id: "jane".to_owned(),
        attributes: attributes.iter().map(pair).collect(),
    }
}

#[test]
fn marks_keep_the_bytes_of_earlier_releases() {
    let mut jane = user(&[]);
    AuthenticationMut::of(&mut jane).set_factor("mfa-gauth", FactorProof::BypassCode { until: 7 });
    let stored = [
        ("authnContextClass", "mfa-gauth"),
        ("isFromTrustedMultifactorAuthentication", "true"),
        ("castorDayPass", "7"),
    ];
    assert_eq!(jane, user(&stored));
    assert!(Authentication::of(&jane).has_verified_factor());
    assert_eq!(Authentication::of(&jane).released().count(), 2);
    assert_eq!(
        Authentication::of(&user(&stored[..2])).factor_proof(),
        Some(FactorProof::TrustedBrowser)
    );

    AuthenticationMut::of(&mut jane).set_passkey();
    assert_eq!(
        jane,
        user(&[
            ("authnContextClass", "mfa-webauthn"),
            ("castorPasskey", "true")
        ])
    );
    AuthenticationMut::of(&mut jane).add_duo_waiver(3, 10);
    assert_eq!(
        jane,
        user(&[("castorPasskey", "true"), ("castorWithoutDuo", "3 10")])
    );
}

#[test]
fn new_marks_have_no_values_that_an_older_node_could_release() {
    let mut jane = user(&[(FACTOR, "mfa-gauth")]);
    let mut marks = AuthenticationMut::of(&mut jane);
    marks.set_account_id("ldap:7");
    marks.set_factor_time(5);
    marks.set_proxy_service(9);
    marks.add_unknown(Unknown::new("urn:oid:1", UnknownCause::Withheld));
    assert!(
        jane.attributes[1..]
            .iter()
            .all(|(name, values)| is_hidden(name) && values.is_empty())
    );
    let read = Authentication::of(&jane);
    assert_eq!(
        (read.account_id(), read.factor_time(), read.proxy_service()),
        (Some("ldap:7"), Some(5), Some(9))
    );
    assert_eq!(
        read.unknown("URN:oid:1").unwrap().cause,
        UnknownCause::Withheld
    );
    assert_eq!(read.unknown("mail"), None);
}

#[test]
fn a_source_cannot_set_a_mark() {
    let mut jane = user(&[
        ("AuthnContextClass", "mfa-gauth"),
        ("CASTORPASSKEY", "true"),
        ("castor:id=ldap:1", "x"),
        ("mail", "j"),
    ]);
    AuthenticationMut::of(&mut jane).clear();
    assert_eq!(jane, user(&[("mail", "j")]));
}

#[test]
fn a_waiver_is_no_factor_and_expires() {
    let mut jane = user(&[]);
    AuthenticationMut::of(&mut jane).add_duo_waiver(1, 10);
    AuthenticationMut::of(&mut jane).add_duo_waiver(2, 20);
    let read = Authentication::of(&jane);
    assert!(read.has_duo_waiver(1) && !read.has_duo_waiver(3) && read.factor_proof().is_none());
    AuthenticationMut::of(&mut jane).expire_duo_waivers(15);
    assert_eq!(
        Authentication::of(&jane).duo_waivers().collect::<Vec<_>>(),
        [(2, 20)]
    );
}

#[test]
fn only_ids_of_one_source_tell_users_apart() {
    let with_id = |id| {
        let mut jane = user(&[]);
        AuthenticationMut::of(&mut jane).set_account_id(id);
        jane
    };
    assert!(!is_same_user(&with_id("ldap:1"), &with_id("ldap:2")));
    assert!(is_same_user(&with_id("ldap:1"), &with_id("file:2")));
    assert!(
        is_same_user(&with_id("ldap:1"), &user(&[]))
            && is_same_user(&user(&[]), &with_id("ldap:1"))
    );
}

#[test]
fn fresh_attributes_keep_the_login_and_what_the_idp_added() {
    let mut before = user(&[("mail", "old"), ("role", "admin"), (FACTOR, "mfa-gauth")]);
    let login = UpstreamLogin {
        added: vec!["role".to_owned(), "groups".to_owned()],
        ..UpstreamLogin::default()
    };
    let mut marks = AuthenticationMut::of(&mut before);
    marks.set_upstream("entra", &login, Vec::new());
    marks.add_unknown(Unknown::new("groups", UnknownCause::Withheld));
    marks.add_unknown(Unknown::new("title", UnknownCause::SourceDown));

    let mut now = user(&[]);
    AuthenticationMut::of(&mut now).inherit(Authentication::of(&before));
    let read = Authentication::of(&now);
    assert_eq!(
        (read.method(), read.factor_proof()),
        (Method::Upstream("entra"), Some(FactorProof::Presented))
    );
    assert!(read.unknown("groups").is_some() && read.unknown("title").is_none());
    assert!(
        attributes::get(&now.attributes, "role").is_some()
            && attributes::get(&now.attributes, "mail").is_none()
    );

    AuthenticationMut::of(&mut now).remove_upstream_attributes();
    assert!(
        Authentication::of(&now).unknown("groups").is_none()
            && attributes::get(&now.attributes, "role").is_none()
    );
}
