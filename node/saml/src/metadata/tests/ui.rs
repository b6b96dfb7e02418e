//! Tests for `UIInfo` and the registration authority.

use super::{minimal_sp, parse_all, parse_single, trust_unsigned};
use crate::metadata::extract;

const ID: &str = "https://sp.example.org";

fn sp_with_ui_info(content: &str) -> String {
    let info = format!(
        r#"<Extensions><UIInfo xmlns="urn:oasis:names:tc:SAML:metadata:ui">{content}</UIInfo></Extensions>"#
    );
    minimal_sp(ID, "").replace("<Assertion", &format!("{info}<Assertion"))
}

fn extract_to_string(text: &str) -> String {
    let mut output = String::new();
    extract(text.as_bytes(), &trust_unsigned(), |chunk| {
        output.push_str(chunk)
    })
    .unwrap();
    output
}

#[test]
fn unsafe_and_oversized_values_are_dropped() {
    let logo = |url: &str| format!(r#"<Logo width="80" height=" 60 ">{url}</Logo>"#);
    let logos = [
        "",
        "http://sp.example.org/plain.png",
        "javascript:alert(1)",
        "data:image/svg+xml;base64,AAAA",
        "data:image/png;base64,AA\"AA",
        &format!("data:image/png;base64,{}", "A".repeat(20_000)),
        "data:image/png;base64,AAAA\n BBBB",
        "https://sp.example.org/logo.png",
    ];
    let text = sp_with_ui_info(&format!(
        r#"<Description xml:lang="en">Lends
             books</Description><Description xml:lang="de">{}</Description><Description xml:lang="fr"/>
           <PrivacyStatementURL xml:lang="en"> https://sp.example.org/privacy </PrivacyStatementURL>
           <PrivacyStatementURL xml:lang="de">javascript://a/%0Aalert(1)</PrivacyStatementURL>
           <InformationURL xml:lang="de">http://sp.example.org/</InformationURL>{}"#,
        "ü".repeat(5_000),
        logos.map(logo).concat(),
    ));
    let service = parse_single(&text).unwrap();
    assert_eq!(service.descriptions["en"], "Lends books");
    assert_eq!(service.descriptions["de"], "ü".repeat(1_000) + "…");
    assert_eq!(service.descriptions.len(), 2);
    let privacy = [("en".into(), "https://sp.example.org/privacy".into())];
    assert_eq!(service.privacy_urls, privacy.into());
    assert_eq!(service.information_urls["de"], "http://sp.example.org/");
    let urls: Vec<&str> = service.logos.iter().map(|logo| &*logo.url).collect();
    assert_eq!(urls, ["data:image/png;base64,AAAABBBB", logos[7]]);
    assert_eq!((service.logos[0].width, service.logos[0].height), (80, 60));
    assert_eq!(parse_single(&extract_to_string(&text)), Ok(service));
    let many = sp_with_ui_info(&logo(logos[7]).repeat(100));
    assert_eq!(parse_single(&many).unwrap().logos.len(), 4);
}

#[test]
fn registrar_comes_from_entity_or_innermost_group() {
    let registration = |registrar: &str| {
        format!(
            r#"<Extensions><RegistrationInfo xmlns="urn:oasis:names:tc:SAML:metadata:rpi" registrationAuthority="{registrar}"/></Extensions>"#
        )
    };
    let group = |content: String| {
        format!(
            r#"<EntitiesDescriptor xmlns="urn:oasis:names:tc:SAML:2.0:metadata">{content}</EntitiesDescriptor>"#
        )
    };
    // Enough for several chunks.
    let entities_for = |name: &str| -> String {
        let entity = |number| minimal_sp(&format!("{name}/{number}"), "");
        (0..400).map(entity).collect()
    };
    let own = minimal_sp("own/0", "").replace("<SPSSO", &format!("{}<SPSSO", registration("own")));
    let inner = group(registration("inner") + &entities_for("inner") + &own);
    let outer = group(
        registration("outer")
            + &inner
            + &group(entities_for("outer"))
            + &entities_for("outer/after"),
    );
    let text = group(outer + &group(entities_for("none")));
    for text in [extract_to_string(&text), text] {
        let entities = parse_all(&text).unwrap().entities;
        assert_eq!(entities.len(), 1_601);
        for (id, service) in entities {
            let expected = id.split('/').next().filter(|name| *name != "none");
            assert_eq!(service.unwrap().registrar.as_deref(), expected, "{id}");
        }
    }
}
