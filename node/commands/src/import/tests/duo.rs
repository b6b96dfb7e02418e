//! Tests the import of Duo settings.

use super::super::report::{render_json, render_text, status_label};
use super::{ConfigImport, import, load_config, outcome_for};

const DUO: &str = "cas.server.prefix=https://sso.example.edu/cas\n\
    cas.authn.mfa.triggers.global.global-provider-id=mfa-duo\n\
    cas.authn.mfa.duo[0].duo-api-host=api-1.example.com\n\
    cas.authn.mfa.duo[0].duo-integration-key=DIAAAAAAAAAAAAAAAAAA\n\
    cas.authn.mfa.duo[0].duoSecretKey=s3cret\n";

/// Returns the import and its `[factors]` table. Asserts that the output loads once the secret file
/// exists.
fn import_with(extra: &str) -> (ConfigImport, toml::Value) {
    let import = import(&format!("{DUO}{extra}")).unwrap();
    let toml = import.to_toml("cas.properties");
    let output = format!("{}{}", render_text(&import), render_json(&import, &toml));
    assert!(!output.contains("s3cret"), "{output}");
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "0".repeat(40)).unwrap();
    load_config(&toml.replace("/etc/castor/duo-secret", file.path().to_str().unwrap()));
    (
        import,
        toml.parse::<toml::Table>().unwrap()["factors"].clone(),
    )
}

#[test]
fn first_duo_provider_is_imported_without_secret() {
    let (import, factors) = import_with(
        "cas.authn.mfa.duo[0].failure-mode=OPEN\ncas.authn.mfa.duo[0].principal-attribute=mail\n\
         cas.authn.mfa.duo[0].id=mfa-duo-staff\ncas.authn.mfa.duo[0].duo-application-key=s3cret\n\
         cas.authn.mfa.duo[1].duo-api-host=api-2.example.com\n",
    );
    let expected = toml::toml! {
        required_for = ["*"]
        required_providers = ["mfa-duo"]
        remember = "0s"
        [duo]
        host = "api-1.example.com"
        client_id = "DIAAAAAAAAAAAAAAAAAA"
        client_secret_file = "/etc/castor/duo-secret"
        failure_mode = "open"
        user_attribute = "mail"
        id = "mfa-duo-staff"
    };
    assert_eq!(factors, expected.into());
    assert_eq!(
        status_label(outcome_for(&import, "global-provider-id")),
        "mapped"
    );
    for (field, expected_note) in [
        ("duoSecretKey", "/etc/castor/duo-secret"),
        ("application-key", "iframe prompt"),
        ("[1].duo-api-host", "only one Duo"),
    ] {
        let row = outcome_for(&import, field);
        assert!(
            row.needs_attention() && row.note.contains(expected_note),
            "{row:?}"
        );
    }
}

#[test]
fn existing_duo_section_is_not_modified() {
    let existing = format!(
        "[http]\npublic_url = \"https://sso.example.edu/cas\"\n[factors.duo]\nhost = \"api-9.example.com\"\n\
         client_id = \"DIBBBBBBBBBBBBBBBBBB\"\nclient_secret = \"{}\"\n",
        "1".repeat(40)
    );
    let (import, _) = import_with("cas.authn.mfa.duo[0].failure-mode=OPEN\n");
    let (text, _) = import.merge_into(&existing).unwrap();
    assert!(
        !text.contains("failure_mode") && !text.contains("duo-secret"),
        "{text}"
    );
    let (text, _) = import.merge_into("").unwrap();
    assert!(text.contains("api-1.example.com"), "{text}");
}

#[test]
fn mfa_stays_required_when_duo_is_incomplete() {
    let (import, factors) = import_with("cas.authn.mfa.duo[0].duo-integration-key=${DUO_KEY}\n");
    assert_eq!(factors["required_for"], vec!["*"].into());
    assert_eq!(factors.get("duo"), None);
    assert!(
        outcome_for(&import, "api-host")
            .note
            .contains("not imported")
    );
    assert_eq!(
        status_label(outcome_for(&import, "global-provider-id")),
        "to check"
    );
}
