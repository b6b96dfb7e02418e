//! The endpoints for the IdP metadata: the document that this node publishes, and its copies in
//! federations.
//!
//! The node fetches the copies on behalf of the command, because it has the proxy and the limits of
//! `[outbound]`. Nothing is stored.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use axum::response::{IntoResponse as _, Response};
use castor_saml::keys::{Certificate, SamlKeyError};
use castor_saml::metadata::{MAX_METADATA_BYTES, MetadataError, entity_id, find_entity};
use castor_saml::xml::XmlLimits;
use http::{HeaderMap, HeaderValue, StatusCode, header};
use jiff::Timestamp;
use tokio::task::{JoinError, JoinSet};

use super::Admin;
use super::api::error_response;
use castor_api::federation::{
    FederationCopies, FederationCopy, FederationCopyQuery, IdpMetadataResponse,
};
use castor_config::{LiveConfig, pem};
use castor_metadata::mdq_url;
use castor_outbound::{
    CallError, CallPurpose, CallTarget, DownloadTimeouts, NetworkScope, OutboundClient,
    OutboundRequest,
};
use castor_services::saml::MetadataSource;
use castor_services::{RegisteredService, ServiceRegistry};
use castor_util::clock;

/// Stands for the entity id in the URL of an MDQ server.
const ENTITY_ID_PLACEHOLDER: &str = "{0}";
const MAX_MDQ_SERVERS: usize = 8;
/// The time limits for downloading a federation's aggregate.
const AGGREGATE_TIMEOUTS: DownloadTimeouts = DownloadTimeouts {
    stall: Duration::from_secs(30),
    step_bytes: 1,
    total: Duration::from_secs(300),
};
const ACCEPT: HeaderValue = HeaderValue::from_static("application/samlmetadata+xml, */*;q=0.1");

/// A metadata aggregate or an MDQ server.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct FederationSource {
    url: String,
    signers: Option<SignerCertificates>,
}

/// The certificates that are trusted to sign the metadata of a source.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum SignerCertificates {
    Pem(String),
    Unreadable { path: PathBuf, reason: String },
}

#[derive(Debug, thiserror::Error)]
enum FetchEntityError {
    #[error("{path}: {reason}")]
    UnreadableCertificate { path: PathBuf, reason: String },
    #[error("the federation's certificate: {0}")]
    InvalidCertificate(#[from] SamlKeyError),
    #[error(transparent)]
    Download(#[from] CallError),
    #[error("status {0}")]
    Status(u16),
    #[error(transparent)]
    RejectedMetadata(#[from] MetadataError),
    #[error(transparent)]
    Task(#[from] JoinError),
}

/// `GET /admin/v1/saml/metadata`
pub(super) async fn show(State(admin): State<Admin>) -> Response {
    let Some(text) = admin.saml.metadata(&admin.config.load()) else {
        return no_metadata();
    };
    let services = admin.services.snapshot();
    let released = services
        .iter()
        .flat_map(|service| released_categories(service));
    let released: BTreeSet<String> = released.collect();
    let body = IdpMetadataResponse {
        text,
        released: released.into_iter().collect(),
        ca_file: admin.config.load().outbound.ca_file.clone(),
    };
    Json(body).into_response()
}

/// `POST /admin/v1/saml/metadata/copies`: fetches the IdP's entry from federations. Changes
/// nothing.
pub(super) async fn copies(
    State(admin): State<Admin>,
    Json(query): Json<FederationCopyQuery>,
) -> Response {
    let metadata = admin.saml.metadata(&admin.config.load());
    let Some(id) = metadata.and_then(|text| entity_id(&text)) else {
        return no_metadata();
    };
    let now = clock::timestamp(admin.replication.wall_now());
    let signers = query.certificates.map(SignerCertificates::Pem);
    let sources = match query.url {
        Some(url) => vec![FederationSource { url, signers }],
        None => {
            let services = Arc::clone(&admin.services);
            let servers = castor_util::blocking::spawn(move || mdq_servers(&services));
            servers.await.unwrap_or_default()
        }
    };
    let mut fetches = JoinSet::new();
    for source in sources {
        let outbound = admin.sso.outbound.clone();
        let id = id.clone();
        fetches.spawn(async move {
            let copy = source.fetch_entity(&outbound, id, now).await;
            let is_refused = matches!(copy, Err(FetchEntityError::RejectedMetadata(_)));
            FederationCopy {
                is_verified: source.signers.is_some(),
                source: source.url,
                is_refused,
                problem: copy.as_ref().err().map(ToString::to_string),
                text: copy.ok().flatten(),
            }
        });
    }
    let mut copies = fetches.join_all().await;
    copies.sort_by(|a, b| a.source.cmp(&b.source));
    Json(FederationCopies { copies }).into_response()
}

fn no_metadata() -> Response {
    let message = "there is no metadata yet: set http.public_url, and run `castor saml keys init`";
    error_response(StatusCode::NOT_FOUND, message)
}

/// Returns the entity categories to which a definition releases attributes.
fn released_categories(service: &RegisteredService) -> Vec<String> {
    // A category is trusted only in signed metadata.
    let saml = service.saml.as_ref();
    let is_signed = saml.is_some_and(|saml| saml.metadata.signature.is_some());
    let categories = service.release.categories().into_iter();
    categories
        .filter(|_| is_signed)
        .map(str::to_owned)
        .collect()
}

/// Returns whether the institution is configured as a current or prospective federation member.
pub(super) fn is_in_federation(config: &LiveConfig) -> bool {
    let federation = &config.load().federation;
    federation.organization.name.is_some() || !federation.categories.is_empty()
}

/// Returns the MDQ servers of the definitions. If some definitions release by category, only
/// their servers are considered federations. Blocks on file I/O.
fn mdq_servers(services: &ServiceRegistry) -> Vec<FederationSource> {
    let (mut federations, mut others) = (BTreeSet::new(), BTreeSet::new());
    for service in services.snapshot().iter() {
        let Some(metadata) = service.saml.as_ref().map(|saml| &saml.metadata) else {
            continue;
        };
        for source in &metadata.sources {
            let MetadataSource::Query(url) = source else {
                continue;
            };
            let signers = metadata.signature.as_ref().map(|signature| {
                let path = &signature.certificate;
                match pem::read_certificate_text(path) {
                    Ok(text) => SignerCertificates::Pem(text),
                    Err(error) => SignerCertificates::Unreadable {
                        path: path.clone(),
                        reason: error.to_string(),
                    },
                }
            });
            let url = url.clone();
            if released_categories(service).is_empty() {
                others.insert(FederationSource { url, signers })
            } else {
                federations.insert(FederationSource { url, signers })
            };
        }
    }
    let servers = if federations.is_empty() {
        others
    } else {
        federations
    };
    servers.into_iter().take(MAX_MDQ_SERVERS).collect()
}

impl FederationSource {
    /// Fetches an entity, or returns `None` if the source does not have it.
    async fn fetch_entity(
        &self,
        outbound: &OutboundClient,
        id: String,
        now: Timestamp,
    ) -> Result<Option<String>, FetchEntityError> {
        let signers = match self.signers.clone() {
            None => None,
            Some(SignerCertificates::Pem(text)) => Some(Certificate::parse_all(&text)?),
            Some(SignerCertificates::Unreadable { path, reason }) => {
                return Err(FetchEntityError::UnreadableCertificate { path, reason });
            }
        };
        let is_mdq = self.url.contains(ENTITY_ID_PLACEHOLDER);
        let url = mdq_url(&self.url, &id);
        let request = OutboundRequest {
            purpose: CallPurpose::Metadata,
            target: CallTarget::parse(&url)?,
            scope: NetworkScope::Public,
            allow_http: signers.is_some(),
            body: None,
            max_response_bytes: if is_mdq {
                XmlLimits::METADATA.max_bytes
            } else {
                MAX_METADATA_BYTES
            },
        };
        let headers = HeaderMap::from_iter([(header::ACCEPT, ACCEPT)]);
        let response = outbound
            .download(request, headers, (!is_mdq).then_some(AGGREGATE_TIMEOUTS))
            .await?;
        match response.status {
            StatusCode::NOT_FOUND | StatusCode::GONE if is_mdq => return Ok(None),
            status if !status.is_success() => {
                return Err(FetchEntityError::Status(status.as_u16()));
            }
            _ => {}
        }
        let parsed = castor_util::blocking::spawn(move || {
            find_entity(&response.body, signers.as_deref(), now, &id)
        });
        Ok(parsed.await??)
    }
}
