//! Compares every response to a service byte for byte with the snapshots in
//! `node/testdata/answers`. They cover success and each error code in text, XML, JSON and SAML 1.1,
//! with status and headers.
//!
//! Values that differ in each run (ticket ids, times, ports) are replaced by placeholders. After a
//! deliberate change, record the snapshots again with `CASTOR_WRITE_ANSWERS=1 cargo test -p
//! castor-node --test it answers`, and review the diff. That run fails, because it compares
//! nothing. HTML pages are not compared.

mod clients;
mod proxy;
mod saml;
mod validation;

use std::path::{Path, PathBuf};

use regex::Regex;

use crate::util::cas_fixture::encode;
use crate::util::{Browser, CasFixture, ClusterOptions, TestCluster, TestResponse};

/// A service that receives attributes and may proxy with a callback on `localhost`.
const WIKI: &str = r#"{"@class": "org.apereo.cas.services.CasRegisteredService", "id": 30,
    "name": "Wiki", "serviceId": "^https://wiki\\.example\\.edu/.*", "evaluationOrder": 5,
    "attributeReleasePolicy": {
      "@class": "org.apereo.cas.services.ReturnAllowedAttributeReleasePolicy",
      "allowedAttributes": ["java.util.ArrayList", ["mail", "memberOf"]]},
    "proxyPolicy": {
      "@class": "org.apereo.cas.services.RegexMatchingRegisteredServiceProxyPolicy",
      "pattern": "^https://localhost(:\\d+)?/pgt.*$"}}"#;

/// A service that receives only the user name.
const BARE: &str = r#"{"@class": "org.apereo.cas.services.CasRegisteredService", "id": 31,
    "name": "Bare", "serviceId": "^https://bare\\.example\\.edu/.*", "evaluationOrder": 6,
    "attributeReleasePolicy": {
      "@class": "org.apereo.cas.services.DenyAllAttributeReleasePolicy",
      "authorizedToReleaseAuthenticationAttributes": false}}"#;

const SERVICE: &str = "https://wiki.example.edu/page?id=1";
const BARE_SERVICE: &str = "https://bare.example.edu/";

fn snapshot_dir() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/answers")
}

fn is_recording() -> bool {
    std::env::var_os("CASTOR_WRITE_ANSWERS").is_some()
}

/// Compares a response with the snapshot file `name`.
fn assert_snapshot(name: &str, response: &TestResponse) {
    let actual = format_snapshot(response);
    let file = snapshot_dir().join(name);
    if is_recording() {
        std::fs::write(&file, &actual).unwrap();
    }
    let expected = std::fs::read_to_string(&file).unwrap_or_default();
    assert_eq!(
        actual, expected,
        "{name} differs from the recorded response"
    );
}

/// Formats status, sorted headers and body. `Content-Length` is omitted, because it depends on the
/// length of the ids.
fn format_snapshot(response: &TestResponse) -> String {
    let mut headers: Vec<String> = response
        .headers
        .iter()
        .filter(|(name, _)| *name != "content-length")
        .map(|(name, value)| format!("{name}: {}\n", value.to_str().unwrap()))
        .collect();
    headers.sort();
    let mut text = format!(
        "{}\n{}\n{}",
        response.status.as_u16(),
        headers.concat(),
        response.body
    );
    for (pattern, placeholder) in [
        (r"\b(ST|PT|PGT|PGTIOU)-[0-9]+-[A-Za-z0-9-]{20,}", "$1-ID"),
        (r"\b\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}Z", "TIME"),
        (r"\b_[0-9a-f]{64}\b", "_ID"),
        (r"\blocalhost:\d+", "localhost:PORT"),
    ] {
        let pattern = Regex::new(pattern).unwrap();
        text = pattern.replace_all(&text, placeholder).into_owned();
    }
    text
}

async fn start_fixture() -> CasFixture {
    CasFixture::with_services(&[WIKI, BARE]).await
}

/// Starts a node that keeps waiting for an unreachable seed.
async fn start_unready_node() -> TestCluster {
    let options = ClusterOptions {
        unreachable_seeds: 1,
        tune: Some(|engine| engine.bootstrap_wait = 3_600_000_000),
        ..ClusterOptions::default()
    };
    TestCluster::start_first_node(options).await
}

fn clear_services(fixture: &CasFixture) {
    let services = &fixture.cluster.nodes[0].sso.services;
    services.replace(Default::default());
}

async fn send_get(cluster: &TestCluster, path: &str) -> TestResponse {
    let router = &cluster.nodes[0].router;
    Browser::new().get(router, &format!("/cas{path}")).await
}

/// Every file must belong to a test, because an unused one would look as if it were checked.
#[test]
fn every_snapshot_is_used() {
    assert!(
        !is_recording(),
        "snapshots were recorded; run again to compare them"
    );
    let sources = [
        include_str!("validation.rs"),
        include_str!("proxy.rs"),
        include_str!("saml.rs"),
    ];
    let mut count = 0;
    for entry in std::fs::read_dir(snapshot_dir()).unwrap() {
        let name = entry.unwrap().file_name().into_string().unwrap();
        let (stem, _) = name.rsplit_once('.').unwrap();
        let (group, case) = stem.split_once('.').unwrap();
        assert!(["validation", "proxy", "saml"].contains(&group), "{name}");
        let quoted = format!("\"{case}\"");
        assert!(sources.iter().any(|text| text.contains(&quoted)), "{name}");
        count += 1;
    }
    assert!(count > 30, "{count} files");
}
