//! Compares responses byte for byte, and reads them with an XML parser.

use super::*;
use crate::outcome::{AuthenticationFacts, ValidationSuccess};
use castor_audit::RefusalReason;
use castor_services::credentials::LoginCredentials;
use proptest::prelude::*;

fn attribute(name: &str, values: &[&str]) -> (String, Vec<String>) {
    (
        name.to_owned(),
        values.iter().map(|v| (*v).to_owned()).collect(),
    )
}

fn full_success() -> ValidationOutcome {
    ValidationOutcome::Success(Box::new(ValidationSuccess {
        user: "mlee7".into(),
        attributes: vec![
            attribute("mail", &["mlee7@example.edu"]),
            attribute("memberOf", &["staff", "R&D"]),
        ],
        facts: Some(AuthenticationFacts {
            long_term: false,
            new_login: true,
            credentials: LoginCredentials::new(&Default::default(), "staff"),
        }),
        authenticated_at: "2026-11-20T17:30:00.123Z".into(),
        pgt_iou: Some("PGTIOU-7-4dQ1kV0xAn9w3y-node1".into()),
        proxies: vec!["https://portal.example.edu/pgt".into()],
    }))
}

fn minimal_success(user: &str) -> ValidationSuccess {
    ValidationSuccess {
        user: user.into(),
        attributes: vec![],
        facts: None,
        authenticated_at: "2026-11-20T17:30:00.123Z".into(),
        pgt_iou: None,
        proxies: vec![],
    }
}

#[test]
fn xml_success_has_the_expected_format() {
    let expected = "\
<cas:serviceResponse xmlns:cas='http://www.yale.edu/tp/cas'>
  <cas:authenticationSuccess>
    <cas:user>mlee7</cas:user>
    <cas:attributes>
      <cas:authenticationDate>2026-11-20T17:30:00.123Z</cas:authenticationDate>
      <cas:longTermAuthenticationRequestTokenUsed>false\
</cas:longTermAuthenticationRequestTokenUsed>
      <cas:isFromNewLogin>true</cas:isFromNewLogin>
      <cas:credentialType>UsernamePasswordCredential</cas:credentialType>
      <cas:authenticationMethod>staff</cas:authenticationMethod>
      <cas:successfulAuthenticationHandlers>staff</cas:successfulAuthenticationHandlers>
      <cas:mail>mlee7@example.edu</cas:mail>
      <cas:memberOf>staff</cas:memberOf>
      <cas:memberOf>R&amp;D</cas:memberOf>
    </cas:attributes>
    <cas:proxyGrantingTicket>PGTIOU-7-4dQ1kV0xAn9w3y-node1</cas:proxyGrantingTicket>
    <cas:proxies>
      <cas:proxy>https://portal.example.edu/pgt</cas:proxy>
    </cas:proxies>
  </cas:authenticationSuccess>
</cas:serviceResponse>
";
    assert_eq!(xml::write(&full_success()), expected);
}

#[test]
fn user_attributes_cannot_pass_for_authentication_attributes() {
    let mut outcome = full_success();
    if let ValidationOutcome::Success(success) = &mut outcome {
        let names = ["credentialType", "AuthenticationMethod", "isfromnewlogin"];
        success.attributes = names.map(|name| attribute(name, &["forged"])).into();
    }
    let params = saml1::Saml1ResponseParams {
        in_response_to: None,
        response_id: "r",
        assertion_id: "a",
        issuer: "localhost",
        audience: "https://app.example.edu/",
        attribute_namespace: "cas",
        issue_instant: "now",
        not_before: "now",
        not_after: "later",
    };

    for body in [
        xml::write(&outcome),
        json::write(&outcome, SingleValueStyle::List),
        saml1::write(&outcome, &params),
    ] {
        assert!(body.contains("UsernamePasswordCredential"), "{body}");
        assert!(!body.contains("forged"), "{body}");
    }
}

#[test]
fn xml_without_attributes_has_no_empty_element() {
    let expected = "\
<cas:serviceResponse xmlns:cas='http://www.yale.edu/tp/cas'>
  <cas:authenticationSuccess>
    <cas:user>mlee7</cas:user>
  </cas:authenticationSuccess>
</cas:serviceResponse>
";
    assert_eq!(
        xml::write(&ValidationOutcome::Success(Box::new(minimal_success(
            "mlee7"
        )))),
        expected
    );
}

#[test]
fn xml_failure_escapes_the_ticket() {
    let expected = "\
<cas:serviceResponse xmlns:cas='http://www.yale.edu/tp/cas'>
  <cas:authenticationFailure code=\"INVALID_TICKET\">Ticket 'ST-&lt;&amp;&gt;' not recognized\
</cas:authenticationFailure>
</cas:serviceResponse>
";
    assert_eq!(
        xml::write(&ValidationOutcome::not_recognized("ST-<&>\u{0}")),
        expected
    );
}

#[test]
fn invalid_element_names_are_hex_encoded() {
    let mut success = minimal_success("u");
    success.attributes = vec![
        attribute("urn:oid:1", &["x"]),
        attribute("a b", &["x"]),
        attribute("1st", &["x"]),
        attribute("eduPerson-x.y_z", &["x"]),
    ];
    let text = xml::write(&ValidationOutcome::Success(Box::new(success)));
    for part in [
        "<cas:_75726e3a6f69643a31>x</",
        "<cas:_612062>x</",
        "<cas:_317374>x</",
        "<cas:eduPerson-x.y_z>x</",
    ] {
        assert!(text.contains(part), "{part}\n{text}");
    }
}

#[test]
fn json_has_the_expected_format() {
    let lists = concat!(
        r#"{"serviceResponse":{"authenticationSuccess":{"user":"mlee7","#,
        r#""proxyGrantingTicket":"PGTIOU-7-4dQ1kV0xAn9w3y-node1","#,
        r#""proxies":["https://portal.example.edu/pgt"],"#,
        r#""attributes":{"mail":["mlee7@example.edu"],"memberOf":["staff","R&D"],"#,
        r#""authenticationDate":["2026-11-20T17:30:00.123Z"],"#,
        r#""longTermAuthenticationRequestTokenUsed":[false],"isFromNewLogin":[true],"#,
        r#""credentialType":["UsernamePasswordCredential"],"authenticationMethod":["staff"],"#,
        r#""successfulAuthenticationHandlers":["staff"]}}}}"#,
    );
    assert_eq!(json::write(&full_success(), SingleValueStyle::List), lists);
    let scalars = concat!(
        r#"{"serviceResponse":{"authenticationSuccess":{"user":"mlee7","#,
        r#""proxyGrantingTicket":"PGTIOU-7-4dQ1kV0xAn9w3y-node1","#,
        r#""proxies":["https://portal.example.edu/pgt"],"#,
        r#""attributes":{"mail":"mlee7@example.edu","memberOf":["staff","R&D"],"#,
        r#""authenticationDate":"2026-11-20T17:30:00.123Z","#,
        r#""longTermAuthenticationRequestTokenUsed":false,"isFromNewLogin":true,"#,
        r#""credentialType":"UsernamePasswordCredential","authenticationMethod":"staff","#,
        r#""successfulAuthenticationHandlers":"staff"}}}}"#,
    );
    assert_eq!(
        json::write(&full_success(), SingleValueStyle::Scalar),
        scalars
    );
    let bare = json::write(
        &ValidationOutcome::Success(Box::new(minimal_success("u"))),
        SingleValueStyle::List,
    );
    assert_eq!(
        bare,
        r#"{"serviceResponse":{"authenticationSuccess":{"user":"u"}}}"#
    );
    assert_eq!(
        json::write(
            &ValidationOutcome::service_mismatch(),
            SingleValueStyle::List
        ),
        "{\"serviceResponse\":{\"authenticationFailure\":{\"code\":\"INVALID_SERVICE\",\
         \"description\":\"The ticket was issued for another service than the one supplied\"}}}"
    );
}

#[test]
fn plain_text_is_two_lines() {
    assert_eq!(plain::write(&full_success()), "yes\nmlee7\n");
    assert_eq!(plain::write(&ValidationOutcome::undecided()), "no\n\n");
    let multiline = ValidationOutcome::Success(Box::new(minimal_success("a\r\nyes")));
    assert_eq!(plain::write(&multiline), "yes\na  yes\n");
}

#[test]
fn only_undecided_has_status_503() {
    for (outcome, status) in [
        (full_success(), 200),
        (ValidationOutcome::missing_parameters(), 200),
        (ValidationOutcome::not_recognized("x"), 200),
        (
            ValidationOutcome::unauthorized(RefusalReason::NotRegistered),
            200,
        ),
        (ValidationOutcome::undecided(), 503),
    ] {
        for format in [
            ResponseFormat::Xml,
            ResponseFormat::Json(SingleValueStyle::List),
            ResponseFormat::Plain,
        ] {
            let response = respond(&outcome, format, false);
            assert_eq!(response.status().as_u16(), status, "{outcome:?}");
            assert_eq!(response.headers()["cache-control"], "no-store");
        }
    }
    let content_type =
        |format| respond(&full_success(), format, true).headers()["content-type"].clone();
    assert_eq!(
        content_type(ResponseFormat::Xml),
        "application/xml;charset=UTF-8"
    );
    assert_eq!(
        content_type(ResponseFormat::Json(SingleValueStyle::List)),
        "application/json"
    );
    let parse = |text| ResponseFormat::from_parameter(Some(text), SingleValueStyle::Scalar);
    assert_eq!(
        parse("jSoN"),
        ResponseFormat::Json(SingleValueStyle::Scalar)
    );
    assert_eq!(parse("yaml"), ResponseFormat::Xml);
}

/// Parses a document and returns the local name and text of each element.
fn element_texts(document: &str) -> Vec<(String, String)> {
    use quick_xml::events::Event;
    let mut reader = quick_xml::Reader::from_str(document);
    let mut open = Vec::new();
    let mut out: Vec<(String, String)> = Vec::new();
    loop {
        match reader.read_event().unwrap() {
            Event::Start(start) => {
                out.push((start.local_name().as_ref().to_owned(), String::new()));
                open.push(out.len() - 1);
            }
            Event::End(_) => {
                open.pop();
            }
            Event::Text(text) => {
                if let Some(index) = open.last() {
                    out[*index].1.push_str(&text);
                }
            }
            Event::GeneralRef(reference) => {
                let name = reference.to_string();
                let c = match reference.resolve_char_ref().unwrap() {
                    Some(c) => c.to_string(),
                    None => quick_xml::escape::resolve_predefined_entity(&name)
                        .unwrap()
                        .to_owned(),
                };
                if let Some(index) = open.last() {
                    out[*index].1.push_str(&c);
                }
            }
            Event::Eof => return out,
            _ => {}
        }
    }
}

proptest! {
    #[test]
    fn any_values_give_a_well_formed_document(
        user in "[ -~é\u{1}\u{fffe}]{1,30}",
        name in "[ -~é]{1,12}",
        value in "[ -~é\r\u{b}]{1,30}",
    ) {
        prop_assume!(!user.trim().is_empty());
        let mut success = minimal_success(&user);
        success.attributes = vec![(name, vec![value.clone()])];
        let outcome = ValidationOutcome::Success(Box::new(success));
        let elements = element_texts(&xml::write(&outcome));
        let keep = |text: &str| {
            text.trim().chars().filter(|c| !"\u{1}\u{fffe}\u{b}".contains(*c)).collect::<String>()
        };
        prop_assert_eq!(&elements[2], &("user".to_owned(), keep(&user)));
        prop_assert_eq!(&elements[4].1, &keep(&value));
        let parsed: serde_json::Value = serde_json::from_str(&json::write(&outcome, SingleValueStyle::List)).unwrap();
        let success = &parsed["serviceResponse"]["authenticationSuccess"];
        prop_assert_eq!(success["user"].as_str().unwrap(), user.trim());
    }
}
