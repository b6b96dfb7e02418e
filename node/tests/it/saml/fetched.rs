//! An application whose metadata a server has: what people and operators see of it.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use axum::Router;
use axum::http::StatusCode;
use castor_saml::binding::POST;
use castor_saml::keys::Credential;
use castor_saml::namespace::PROTOCOL;
use castor_saml::xml::{Draft, Namespace};
use tokio::net::TcpListener;

use super::application::{
    CONSUMER, REDIRECT_SSO, Stage, own_key, redirected, request_from, signed, url,
};
use crate::util::Browser;
use crate::util::operators::Who;

const METADATA: Namespace = Namespace::new("md", "urn:oasis:names:tc:SAML:2.0:metadata");
const SHOP: &str = "https://shop.example.edu/saml";

fn metadata(key: &Credential) -> String {
    let attributes = [("ID", "_1"), ("entityID", SHOP)];
    let entity = Draft::write(METADATA, "EntityDescriptor", attributes, |entity| {
        let protocol = [("protocolSupportEnumeration", PROTOCOL.uri)];
        entity.element(METADATA, "SPSSODescriptor", protocol, |role| {
            let consumer = [("Binding", POST), ("Location", CONSUMER)];
            role.leaf(METADATA, "AssertionConsumerService", consumer, "");
        });
    });
    signed(entity, key)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_address_is_told_with_the_age_of_the_copy() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (address, asked) = (
        listener.local_addr().unwrap(),
        Arc::new(AtomicUsize::new(0)),
    );
    let counted = Arc::clone(&asked);
    let server = Router::new().fallback(move || {
        counted.fetch_add(1, Ordering::Relaxed);
        std::future::ready(metadata(&own_key()))
    });
    tokio::spawn(async move { axum::serve(listener, server).await });
    let certificate = concat!(env!("CARGO_MANIFEST_DIR"), "/saml/testdata/sp.crt");
    let stage = Stage::fetching(&format!("http://{address}/entities/{{0}}"), certificate).await;
    let mut browser = Browser::new();
    for (consumer, is_served) in [(CONSUMER, true), ("https://shop.example.edu/new", false)] {
        let destination = url(REDIRECT_SSO);
        let changes = [
            ("Destination", &*destination),
            ("AssertionConsumerServiceURL", consumer),
        ];
        let request = request_from(SHOP, &changes);
        let path = redirected(REDIRECT_SSO, request.text(), None, &own_key());
        let answer = stage.get(&mut browser, &path).await;
        assert_eq!(answer.status.is_redirection(), is_served, "{answer:?}");
    }
    assert_eq!(asked.load(Ordering::Relaxed), 1);
    // Only what is written can be found.
    stage.cluster.audit(0);
    let (operators, path) = (
        &stage.cluster.nodes[0].operators,
        "/admin/v1/refusals?limit=1",
    );
    let (_, said) = operators.ask_at(Who::Socket, "GET", path, "").await;
    assert!(
        said.contains("the copy of its metadata was 0 minutes old"),
        "{said}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_outage_of_the_query_server_is_a_temporary_error() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let server = Router::new().fallback(|| std::future::ready(StatusCode::SERVICE_UNAVAILABLE));
    tokio::spawn(async move { axum::serve(listener, server).await });
    let certificate = concat!(env!("CARGO_MANIFEST_DIR"), "/saml/testdata/sp.crt");
    let stage = Stage::fetching(&format!("http://{address}/entities/{{0}}"), certificate).await;
    let request = request_from(SHOP, &[]);
    let path = redirected(REDIRECT_SSO, request.text(), None, &own_key());
    let answer = stage.get(&mut Browser::new(), &path).await;
    assert!(answer.status.is_server_error(), "{answer:?}");
    assert!(answer.body.contains("Please try again"), "{answer:?}");
    // Only what is written can be found.
    stage.cluster.audit(0);
    let operators = &stage.cluster.nodes[0].operators;
    let path = "/admin/v1/refusals?limit=1";
    let (_, said) = operators.ask_at(Who::Socket, "GET", path, "").await;
    assert!(said.contains("status 503"), "{said}");
}
