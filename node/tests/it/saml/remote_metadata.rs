//! Tests what users and operators see when an SP's metadata is fetched from a server.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use axum::Router;
use axum::http::StatusCode;
use castor_saml::binding::POST;
use castor_saml::keys::SamlCredential;
use castor_saml::namespace::PROTOCOL;
use castor_saml::xml::{CanonicalXml, Namespace};
use tokio::net::TcpListener;

use super::fixture::{
    ACS_URL, REDIRECT_SSO, SamlFixture, encode_redirect, request_from, sign_xml, sp_key, url,
};
use crate::util::Browser;
use crate::util::operators::AdminCaller;

const METADATA: Namespace = Namespace::new("md", "urn:oasis:names:tc:SAML:2.0:metadata");
const SHOP: &str = "https://shop.example.edu/saml";

fn signed_metadata(key: &SamlCredential) -> String {
    let attributes = [("ID", "_1"), ("entityID", SHOP)];
    let entity = CanonicalXml::write(METADATA, "EntityDescriptor", attributes, |entity| {
        let protocol = [("protocolSupportEnumeration", PROTOCOL.uri)];
        entity.element(METADATA, "SPSSODescriptor", protocol, |role| {
            let acs = [("Binding", POST), ("Location", ACS_URL)];
            role.leaf(METADATA, "AssertionConsumerService", acs, "");
        });
    });
    sign_xml(entity, key)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refused_acs_url_is_reported_with_metadata_age() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (address, fetches) = (
        listener.local_addr().unwrap(),
        Arc::new(AtomicUsize::new(0)),
    );
    let counter = Arc::clone(&fetches);
    let server = Router::new().fallback(move || {
        counter.fetch_add(1, Ordering::Relaxed);
        std::future::ready(signed_metadata(&sp_key()))
    });
    tokio::spawn(async move { axum::serve(listener, server).await });
    let certificate = concat!(env!("CARGO_MANIFEST_DIR"), "/saml/testdata/sp.crt");
    let fixture =
        SamlFixture::with_remote_metadata(&format!("http://{address}/entities/{{0}}"), certificate)
            .await;
    let mut browser = Browser::new();
    for (acs, is_served) in [(ACS_URL, true), ("https://shop.example.edu/new", false)] {
        let destination = url(REDIRECT_SSO);
        let changes = [
            ("Destination", &*destination),
            ("AssertionConsumerServiceURL", acs),
        ];
        let request = request_from(SHOP, &changes);
        let path = encode_redirect(REDIRECT_SSO, request.text(), None, &sp_key());
        let response = fixture.get(&mut browser, &path).await;
        assert_eq!(response.status.is_redirection(), is_served, "{response:?}");
    }
    assert_eq!(fetches.load(Ordering::Relaxed), 1);
    // Wait until the audit events are written.
    fixture.cluster.audit_events(0);
    let (operators, path) = (
        &fixture.cluster.nodes[0].operators,
        "/admin/v1/refusals?limit=1",
    );
    let (_, refusals) = operators
        .request(AdminCaller::Socket, "GET", path, "")
        .await;
    assert!(
        refusals.contains("the copy of its metadata was 0 minutes old"),
        "{refusals}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mdq_outage_is_a_temporary_error() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let server = Router::new().fallback(|| std::future::ready(StatusCode::SERVICE_UNAVAILABLE));
    tokio::spawn(async move { axum::serve(listener, server).await });
    let certificate = concat!(env!("CARGO_MANIFEST_DIR"), "/saml/testdata/sp.crt");
    let fixture =
        SamlFixture::with_remote_metadata(&format!("http://{address}/entities/{{0}}"), certificate)
            .await;
    let request = request_from(SHOP, &[]);
    let path = encode_redirect(REDIRECT_SSO, request.text(), None, &sp_key());
    let response = fixture.get(&mut Browser::new(), &path).await;
    assert!(response.status.is_server_error(), "{response:?}");
    assert!(response.body.contains("Please try again"), "{response:?}");
    // Wait until the audit events are written.
    fixture.cluster.audit_events(0);
    let operators = &fixture.cluster.nodes[0].operators;
    let path = "/admin/v1/refusals?limit=1";
    let (_, refusals) = operators
        .request(AdminCaller::Socket, "GET", path, "")
        .await;
    assert!(refusals.contains("status 503"), "{refusals}");
}
