//! Serves `/sp/…/metadata`: Castor's SP metadata for an external SAML IdP, and Castor's copy of the
//! IdP's metadata.

use axum::extract::Path;
use axum::response::Response;

use crate::sign_in::idp::base_url;
use crate::sign_in::institution::{institution_metadata, saml_metadata};
use crate::sign_in::request::HttpRequest;
use castor_config::upstream::UpstreamProtocolConfig;
use castor_upstream::UpstreamProvider;
use castor_web::pages::ErrorPageKind;

/// Serves Castor's SP metadata, which is identical on all nodes.
pub(super) async fn sp_metadata(name: Option<Path<String>>, request: HttpRequest) -> Response {
    let config = request.sso.config.load_full();
    let build = |provider: &UpstreamProvider| {
        provider.sp_metadata(base_url(&config), &institution_metadata(&config))
    };
    respond(&request, name, |provider| {
        build(provider).map(String::into_bytes)
    })
}

pub(super) async fn idp_metadata(name: Option<Path<String>>, request: HttpRequest) -> Response {
    respond(&request, name, UpstreamProvider::idp_metadata)
}

/// Responds with the metadata for the named IdP, or for the first SAML IdP if there is no name.
fn respond(
    request: &HttpRequest,
    name: Option<Path<String>>,
    metadata: impl Fn(&UpstreamProvider) -> Option<Vec<u8>>,
) -> Response {
    let upstreams = &request.sso.upstreams;
    let provider = match name {
        Some(Path(name)) => upstreams.find(&name),
        None => {
            let providers = upstreams.all();
            providers
                .iter()
                .find(|provider| {
                    matches!(
                        provider.settings.protocol(),
                        Some(UpstreamProtocolConfig::Saml(_))
                    )
                })
                .cloned()
        }
    };
    let context = request.context();
    match provider.and_then(|provider| metadata(&provider)) {
        Some(metadata) => saml_metadata(&context, metadata),
        None => context.error(ErrorPageKind::NotFound),
    }
}
