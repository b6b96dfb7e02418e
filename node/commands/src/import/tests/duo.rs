//! Tests of Duo.

use super::super::report::{as_json, as_text, verdict};
use super::{Import, import, loaded, row};

const DUO: &str = "cas.server.prefix=https://sso.example.edu/cas\n\
    cas.authn.mfa.triggers.global.global-provider-id=mfa-duo\n\
    cas.authn.mfa.duo[0].duo-api-host=api-1.example.com\n\
    cas.authn.mfa.duo[0].duo-integration-key=DIAAAAAAAAAAAAAAAAAA\n\
    cas.authn.mfa.duo[0].duoSecretKey=s3cret\n";

/// The result, and its `[factors]`. Castor must read it once the secret is in its file.
fn with(more: &str) -> (Import, toml::Value) {
    let import = import(&format!("{DUO}{more}")).unwrap();
    let toml = import.toml("cas.properties");
    let shown = format!("{}{}", as_text(&import), as_json(&import, &toml));
    assert!(!shown.contains("s3cret"), "{shown}");
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "0".repeat(40)).unwrap();
    loaded(&toml.replace("/etc/castor/duo-secret", file.path().to_str().unwrap()));
    (
        import,
        toml.parse::<toml::Table>().unwrap()["factors"].clone(),
    )
}

#[test]
fn the_first_duo_moves_over_and_its_secret_does_not() {
    let (import, factors) = with(
        "cas.authn.mfa.duo[0].failure-mode=OPEN\ncas.authn.mfa.duo[0].principal-attribute=mail\n\
         cas.authn.mfa.duo[0].id=mfa-duo-staff\ncas.authn.mfa.duo[0].duo-application-key=s3cret\n\
         cas.authn.mfa.duo[1].duo-api-host=api-2.example.com\n",
    );
    let expected = toml::toml! {
        demanded_of = ["*"]
        [duo]
        host = "api-1.example.com"
        client_id = "DIAAAAAAAAAAAAAAAAAA"
        client_secret_file = "/etc/castor/duo-secret"
        failure_mode = "open"
        user_attribute = "mail"
        id = "mfa-duo-staff"
    };
    assert_eq!(factors, expected.into());
    assert_eq!(verdict(row(&import, "global-provider-id")), "mapped");
    for (field, says) in [
        ("duoSecretKey", "/etc/castor/duo-secret"),
        ("application-key", "iframe prompt"),
        ("[1].duo-api-host", "only one Duo"),
    ] {
        let row = row(&import, field);
        assert!(row.matters() && row.note.contains(says), "{row:?}");
    }
}

#[test]
fn a_node_keeps_its_own_duo_whole() {
    let own = format!(
        "[http]\npublic_url = \"https://sso.example.edu/cas\"\n[factors.duo]\nhost = \"api-9.example.com\"\n\
         client_id = \"DIBBBBBBBBBBBBBBBBBB\"\nclient_secret = \"{}\"\n",
        "1".repeat(40)
    );
    let (import, _) = with("cas.authn.mfa.duo[0].failure-mode=OPEN\n");
    let (text, _) = import.added_to(&own).unwrap();
    assert!(
        !text.contains("failure_mode") && !text.contains("duo-secret"),
        "{text}"
    );
    let (text, _) = import.added_to("").unwrap();
    assert!(text.contains("api-1.example.com"), "{text}");
}

#[test]
fn without_a_whole_duo_everybody_still_needs_a_factor() {
    let (import, factors) = with("cas.authn.mfa.duo[0].duo-integration-key=${DUO_KEY}\n");
    assert_eq!(factors, toml::toml! { demanded_of = ["*"] }.into());
    assert!(row(&import, "api-host").note.contains("not imported"));
    assert_eq!(verdict(row(&import, "global-provider-id")), "to check");
}
