//! Writes responses for other products to check: `cargo run -p castor-saml --example response -- FOLDER $(date +%s)`.
//!
//! `testdata/check.py` runs it and hands them to xmlsec1 and python3-saml.

use std::path::Path;

use castor_saml::encryption::{AssertionCipher, EncryptionRecipient};
use castor_saml::keys::{Certificate, SamlCredential};
use castor_saml::message::{
    Assertion, AuthnResponse, MessageHeader, NameId, ResponseProtection, SamlAttribute,
    SamlAttributeValue, SamlStatus,
};
use jiff::{SignedDuration, Timestamp};

type BoxResult<T> = Result<T, Box<dyn std::error::Error>>;

fn response(now: Timestamp) -> AuthnResponse {
    let attribute = |number: u32| SamlAttribute {
        name: format!("urn:oid:1.3.6.1.4.1.5923.1.1.1.{number}"),
        name_format: Some("urn:oasis:names:tc:SAML:2.0:attrname-format:uri".to_owned()),
        friendly_name: Some(format!("attribute{number}")),
        values: vec![SamlAttributeValue::Text(format!(
            "Zoë <{number}> & \"friends\""
        ))],
    };
    AuthnResponse {
        header: MessageHeader {
            id: "_response".to_owned(),
            issue_instant: now,
            destination: Some("https://app.example.org/acs".to_owned()),
            issuer: "https://sso.example.org/idp".to_owned(),
        },
        in_response_to: Some("_r1".to_owned()),
        status: SamlStatus::SUCCESS,
        assertion: Some(Assertion {
            id: "_assertion".to_owned(),
            in_response_to: Some("_r1".to_owned()),
            name_id: NameId {
                value: "alice".to_owned(),
                format: Some("urn:oasis:names:tc:SAML:2.0:nameid-format:persistent".to_owned()),
                ..NameId::default()
            },
            not_before: now - SignedDuration::from_secs(60),
            not_on_or_after: now + SignedDuration::from_secs(300),
            audiences: vec!["https://app.example.org/sp".to_owned()],
            authn_instant: now,
            authn_context: "urn:oasis:names:tc:SAML:2.0:ac:classes:PasswordProtectedTransport"
                .to_owned(),
            session_index: Some("_session".to_owned()),
            session_not_on_or_after: None,
            attributes: (1..=10).map(attribute).collect(),
        }),
    }
}

fn main() -> BoxResult<()> {
    let mut arguments = std::env::args().skip(1);
    let folder = arguments
        .next()
        .ok_or("missing argument: output directory")?;
    let now = Timestamp::from_second(
        arguments
            .next()
            .ok_or("missing argument: Unix time in seconds")?
            .parse()?,
    )?;
    let samples = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata");
    let sample = |name: &str| std::fs::read_to_string(samples.join(name));
    let recipient = EncryptionRecipient::from(Certificate::parse(&sample("sp.crt")?)?);
    for key in ["idp", "ec"] {
        let (private, public) = (
            sample(&format!("{key}.key"))?,
            sample(&format!("{key}.crt"))?,
        );
        let credential = SamlCredential::from_pem(&private, &public)?;
        let encryptions = [
            ("signed", None),
            (
                "encrypted-128",
                Some((&recipient, AssertionCipher::Aes128Gcm)),
            ),
            (
                "encrypted-256",
                Some((&recipient, AssertionCipher::Aes256Gcm)),
            ),
            (
                "encrypted-cbc",
                Some((&recipient, AssertionCipher::Aes256Cbc)),
            ),
        ];
        for (name, encrypt_assertion) in encryptions {
            let protection = ResponseProtection {
                sign_assertion: Some(&credential),
                sign_response: Some(&credential),
                encrypt_assertion,
            };
            let text = response(now).write(protection)?.into_text();
            std::fs::write(Path::new(&folder).join(format!("{key}-{name}.xml")), text)?;
        }
    }
    Ok(())
}
