//! `/sp/…/metadata`: what a SAML provider has to know of Castor, and what Castor has of the provider.

use axum::extract::Path;
use axum::response::Response;
use castor_config::upstream::Protocol;
use castor_upstream::Provider;

use super::base;
use crate::sign_in::institution::institution;
use crate::sign_in::request::HttpRequest;
use castor_web::pages::ErrorKind;

/// Castor's metadata. Every node gives the same bytes.
pub(super) async fn own(name: Option<Path<String>>, request: HttpRequest) -> Response {
    let config = request.sso.config.load_full();
    let write = |provider: &Provider| provider.own_metadata(base(&config), &institution(&config));
    answer(&request, name, |provider| {
        write(provider).map(String::into_bytes)
    })
}

pub(super) async fn of_provider(name: Option<Path<String>>, request: HttpRequest) -> Response {
    answer(&request, name, Provider::metadata)
}

/// Without a name, the first SAML provider is meant.
fn answer(
    request: &HttpRequest,
    name: Option<Path<String>>,
    text: impl Fn(&Provider) -> Option<Vec<u8>>,
) -> Response {
    let upstreams = &request.sso.upstreams;
    let provider = match name {
        Some(Path(name)) => upstreams.find(&name),
        None => {
            let all = upstreams.all();
            all.iter()
                .find(|one| matches!(one.settings.protocol(), Some(Protocol::Saml(_))))
                .cloned()
        }
    };
    let context = request.context();
    match provider.and_then(|provider| text(&provider)) {
        Some(text) => context.saml_metadata(text),
        None => context.error(ErrorKind::Missing),
    }
}
