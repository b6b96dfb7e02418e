//! What a service shows to people, and who has registered it.

use super::{all, anything, one, small};
use crate::metadata::extract;

const ID: &str = "https://sp.example.org";

fn showing(parts: &str) -> String {
    let info = format!(
        r#"<Extensions><UIInfo xmlns="urn:oasis:names:tc:SAML:metadata:ui">{parts}</UIInfo></Extensions>"#
    );
    small(ID, "").replace("<Assertion", &format!("{info}<Assertion"))
}

fn extracted(text: &str) -> String {
    let mut short = String::new();
    extract(text.as_bytes(), &anything(), |part| short.push_str(part)).unwrap();
    short
}

#[test]
fn only_harmless_and_short_parts_are_kept_for_pages() {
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
    let text = showing(&format!(
        r#"<Description xml:lang="en">Lends
             books</Description><Description xml:lang="de">{}</Description><Description xml:lang="fr"/>
           <PrivacyStatementURL xml:lang="en"> https://sp.example.org/privacy </PrivacyStatementURL>
           <PrivacyStatementURL xml:lang="de">javascript://a/%0Aalert(1)</PrivacyStatementURL>
           <InformationURL xml:lang="de">http://sp.example.org/</InformationURL>{}"#,
        "ü".repeat(5_000),
        logos.map(logo).concat(),
    ));
    let service = one(&text).unwrap();
    assert_eq!(service.descriptions["en"], "Lends books");
    assert_eq!(service.descriptions["de"], "ü".repeat(1_000) + "…");
    assert_eq!(service.descriptions.len(), 2);
    let privacy = [("en".into(), "https://sp.example.org/privacy".into())];
    assert_eq!(service.privacy_urls, privacy.into());
    assert_eq!(service.information_urls["de"], "http://sp.example.org/");
    let urls: Vec<&str> = service.logos.iter().map(|logo| &*logo.url).collect();
    assert_eq!(urls, ["data:image/png;base64,AAAABBBB", logos[7]]);
    assert_eq!((service.logos[0].width, service.logos[0].height), (80, 60));
    assert_eq!(one(&extracted(&text)), Ok(service));
    let many = showing(&logo(logos[7]).repeat(100));
    assert_eq!(one(&many).unwrap().logos.len(), 4);
}

#[test]
fn the_registrar_is_that_of_the_entity_or_of_the_nearest_group() {
    let by = |registrar: &str| {
        format!(
            r#"<Extensions><RegistrationInfo xmlns="urn:oasis:names:tc:SAML:metadata:rpi" registrationAuthority="{registrar}"/></Extensions>"#
        )
    };
    let group = |inside: String| {
        format!(
            r#"<EntitiesDescriptor xmlns="urn:oasis:names:tc:SAML:2.0:metadata">{inside}</EntitiesDescriptor>"#
        )
    };
    // Enough for several pieces.
    let many = |name: &str| -> String {
        let one = |number| small(&format!("{name}/{number}"), "");
        (0..400).map(one).collect()
    };
    let own = small("own/0", "").replace("<SPSSO", &format!("{}<SPSSO", by("own")));
    let inner = group(by("inner") + &many("inner") + &own);
    let outer = group(by("outer") + &inner + &group(many("outer")) + &many("outer/after"));
    let text = group(outer + &group(many("none")));
    for text in [extracted(&text), text] {
        let entities = all(&text).unwrap().entities;
        assert_eq!(entities.len(), 1_601);
        for (id, service) in entities {
            let expected = id.split('/').next().filter(|name| *name != "none");
            assert_eq!(service.unwrap().registrar.as_deref(), expected, "{id}");
        }
    }
}
