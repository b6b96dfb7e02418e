//! Tests of which changes an import would undo.

use serde_json::{Value, json};

use super::*;
use crate::documents::SERVICES;

const COLLEAGUE: &str = "jane";

/// Returns the author that is recorded for this Unix account.
fn own_author(source: Option<&str>) -> String {
    let uid = rustix::process::geteuid().as_raw();
    let source = source.map(|source| format!("{SOURCE_SEPARATOR}{source}"));
    format!("uid {uid}, pid 1{}", source.unwrap_or_default())
}

/// Returns whether importing `imported` from `/srv/git` stops. `versions` begins with the oldest.
fn stops(versions: &[(&str, &Value)], imported: &Value) -> bool {
    let versions = versions
        .iter()
        .rev()
        .map(|(author, content)| DocumentVersionInfo {
            version: String::new(),
            created_at: String::new(),
            author: (*author).to_owned(),
            content: Some(content.to_string()),
            key: String::new(),
            superseded: None,
        });
    let versions: Vec<DocumentVersionInfo> = versions.collect();
    let history: Vec<&DocumentVersionInfo> = versions.iter().collect();

    let file = ImportSource::new(Path::new("/srv/git/wiki-1.json"));
    let content = imported.to_string();
    let document = ImportedDocument {
        kind: SERVICES,
        key: "1",
        content: Some(&content),
        file: file.as_ref(),
        base_version: None,
    };
    !document.find_reversals_in(&history).is_empty()
}

/// Like [`stops`], after an import of `original` and a colleague's change to `changed`.
fn stops_after(original: &Value, changed: &Value, imported: &Value) -> bool {
    let author = own_author(Some("/srv/git"));
    stops(
        &[(author.as_str(), original), (COLLEAGUE, changed)],
        imported,
    )
}

#[test]
fn a_new_list_member_does_not_replace_another() {
    let ban =
        |users: &[&str]| json!({ "accessStrategy": { "rejectedAttributes": { "uid": users } } });
    let original = ban(&["a"]);
    let changed = ban(&["a", "mallory"]);

    assert!(stops_after(&original, &changed, &ban(&["a", "bob"])));
    assert!(!stops_after(
        &original,
        &changed,
        &ban(&["a", "mallory", "bob"])
    ));
}

#[test]
fn single_values_and_secrets_can_be_replaced() {
    let url = |url: &str| json!({ "serviceId": url });
    assert!(!stops_after(&url("a"), &url("b"), &url("c")));

    let secret = |secret: &str| json!({ "clientSecrets": [{ "value": secret }] });
    assert!(!stops_after(&secret("a"), &secret("b"), &secret("c")));
}

#[test]
fn a_revoked_bypass_or_grant_is_not_restored() {
    for original in [
        json!({ "multifactorPolicy": { "bypassEnabled": true } }),
        json!({ "multifactorPolicy": { "bypassPrincipalAttributeName": "vip" } }),
        json!({ "accessStrategy": { "requiredAttributes": { "role": ["guest"] } } }),
    ] {
        assert!(stops_after(&original, &json!({}), &original), "{original}");
    }
}

#[test]
fn only_cosmetic_fields_are_overwritten() {
    let original = json!({});
    for changed in [
        json!({ "generateRefreshToken": false }),
        json!({ "requiredHandlers": ["ldap"] }),
        json!({ "clientId": "other" }),
        json!({ "evaluationOrder": 5 }),
    ] {
        assert!(stops_after(&original, &changed, &original), "{changed}");
    }

    assert!(!stops_after(
        &original,
        &json!({ "logo": "a.png" }),
        &original
    ));
}

#[test]
fn several_files_have_no_common_source() {
    let files = ["/srv/fix8.json", "/srv/fix9.json"].map(PathBuf::from);
    assert!(ImportSource::from_files(&files).is_none());
    assert!(ImportSource::from_files(&files[..1]).is_some());
}

#[test]
fn own_versions_from_an_older_release_protect_only_secrets_and_disabling() {
    let author = own_author(None);
    let reverts = |first: &Value, second: &Value| {
        stops(
            &[(author.as_str(), first), (author.as_str(), second)],
            first,
        )
    };
    let narrow = json!({ "scopes": ["openid"] });
    let wide = json!({ "scopes": ["openid", "email"] });

    assert!(!reverts(&narrow, &wide));
    assert!(reverts(
        &json!({ "clientSecret": "a" }),
        &json!({ "clientSecret": "b" })
    ));
    assert!(reverts(
        &json!({}),
        &json!({ "accessStrategy": { "enabled": false } })
    ));

    // A version that follows one with a source does not come from an older release.
    let importer = own_author(Some("/srv/git"));
    assert!(stops(
        &[(importer.as_str(), &wide), (author.as_str(), &narrow)],
        &wide
    ));
}
