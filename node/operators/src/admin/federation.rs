//! The endpoints for the metadata of the identity provider: what this node publishes, and what federations have made of it.
//!
//! The node fetches a copy, and not the command, because the node has the proxy and the limits of `[outbound]`. It stores nothing.

use std::collections::BTreeSet;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use axum::response::{IntoResponse as _, Response};
use castor_saml::keys::Certificate;
use castor_saml::metadata::{LENGTH_MAX, entity, entity_id};
use castor_saml::xml::Limits;
use http::{HeaderMap, HeaderValue, StatusCode, header};
use jiff::Timestamp;
use tokio::task::{JoinSet, spawn_blocking};

use super::Admin;
use super::api::refusal;
use castor_api::federation::{Copies, CopyQuery, FederationCopy, OwnMetadata};
use castor_config::pem;
use castor_metadata::query_url;
use castor_ops::outbound::{Outbound, OutboundRequest, Patience, Purpose, Reach, Target};
use castor_saml_idp::Saml;
use castor_services::RegisteredService;
use castor_services::saml::MetadataSource;
use castor_util::clock;

/// Stands for the entity id in the URL of an MDQ server.
const ENTITY_ID: &str = "{0}";
/// Most MDQ servers that are asked.
const SERVERS_MAX: usize = 8;
/// How long the file of a federation may be on its way.
const DOWNLOAD: Patience = Patience {
    pause: Duration::from_secs(30),
    step: 1,
    most: Duration::from_secs(300),
};
const ACCEPT: HeaderValue = HeaderValue::from_static("application/samlmetadata+xml, */*;q=0.1");

/// What these endpoints need.
#[derive(Clone, Debug)]
pub(super) struct Federation {
    pub(super) saml: Saml,
    pub(super) outbound: Outbound,
}

/// Where a copy is.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Source {
    url: String,
    /// The PEM text of those who may have signed it, or why it cannot be read.
    signers: Option<Result<String, String>>,
}

/// `GET /admin/v1/saml/metadata`
pub(super) async fn show(State(admin): State<Admin>) -> Response {
    let Some(text) = admin.own_metadata() else {
        return no_metadata();
    };
    let services = admin.services.snapshot();
    let released = services.iter().flat_map(|service| categories(service));
    let released: BTreeSet<String> = released.collect();
    let own = OwnMetadata {
        text,
        released: released.into_iter().collect(),
        ca_file: admin.config.load().outbound.ca_file.clone(),
    };
    Json(own).into_response()
}

/// `POST /admin/v1/saml/metadata/copies`: asks federations for the identity provider. Changes nothing.
pub(super) async fn copies(State(admin): State<Admin>, Json(query): Json<CopyQuery>) -> Response {
    let id = admin.own_metadata().and_then(|text| entity_id(&text));
    let (Some(id), Some(federation)) = (id, admin.federation.clone()) else {
        return no_metadata();
    };
    let now = clock::timestamp(admin.handle.date_now());
    let signers = query.certificates.map(Ok);
    let sources = match query.url {
        Some(url) => vec![Source { url, signers }],
        None => {
            let servers = spawn_blocking(move || admin.mdq_servers());
            servers.await.unwrap_or_default()
        }
    };
    let mut asking = JoinSet::new();
    for source in sources {
        let (outbound, id) = (federation.outbound.clone(), id.clone());
        asking.spawn(async move {
            let answer = source.ask(&outbound, id, now).await;
            let is_refused = matches!(answer, Ok(Err(_)));
            let found = answer.flatten();
            FederationCopy {
                is_verified: source.signers.is_some(),
                source: source.url,
                is_refused,
                problem: found.as_ref().err().cloned(),
                text: found.ok().flatten(),
            }
        });
    }
    let mut copies = asking.join_all().await;
    copies.sort_by(|one, other| one.source.cmp(&other.source));
    Json(Copies { copies }).into_response()
}

fn no_metadata() -> Response {
    let says = "there is no metadata yet: set http.public_url, and run `castor saml keys init`";
    refusal(StatusCode::NOT_FOUND, says)
}

/// The entity categories to which a definition releases attributes.
fn categories(service: &RegisteredService) -> Vec<String> {
    // A category counts only in signed metadata.
    let terms = service.saml.as_ref();
    let is_signed = terms.is_some_and(|terms| terms.metadata.signature.is_some());
    let categories = service.release.categories().into_iter();
    categories
        .filter(|_| is_signed)
        .map(str::to_owned)
        .collect()
}

impl Admin {
    fn own_metadata(&self) -> Option<String> {
        let federation = self.federation.as_ref()?;
        federation.saml.metadata(&self.config.load())
    }

    /// Whether the settings say that the institution is in a federation, or wants to join one.
    pub(super) fn is_in_federation(&self) -> bool {
        let own = &self.config.load().federation;
        own.organization.name.is_some() || !own.categories.is_empty()
    }

    /// The MDQ servers of the definitions. If some of these release by category, the others are no federations. Blocking.
    fn mdq_servers(&self) -> Vec<Source> {
        let (mut of_federations, mut others) = (BTreeSet::new(), BTreeSet::new());
        for service in self.services.snapshot().iter() {
            let Some(metadata) = service.saml.as_ref().map(|terms| &terms.metadata) else {
                continue;
            };
            for place in &metadata.sources {
                let MetadataSource::Query(url) = place else {
                    continue;
                };
                let signers = metadata.signature.as_ref().map(|signature| {
                    let path = &signature.certificate;
                    let text = pem::read_certificate_text(path);
                    text.map_err(|error| format!("{}: {error}", path.display()))
                });
                let url = url.clone();
                match categories(service).is_empty() {
                    true => others.insert(Source { url, signers }),
                    false => of_federations.insert(Source { url, signers }),
                };
            }
        }
        let servers = match of_federations.is_empty() {
            true => others,
            false => of_federations,
        };
        servers.into_iter().take(SERVERS_MAX).collect()
    }
}

impl Source {
    /// The entity as this source has it; `None` if it does not know it. The inner error is about the text that has come.
    async fn ask(
        &self,
        outbound: &Outbound,
        id: String,
        now: Timestamp,
    ) -> Result<Result<Option<String>, String>, String> {
        let signers = self.signers.clone().transpose()?;
        let signers = signers.map(|text| Certificate::read_all(&text)).transpose();
        let signers = signers.map_err(|error| format!("the federation's certificate: {error}"))?;
        let is_mdq = self.url.contains(ENTITY_ID);
        let url = query_url(&self.url, &id);
        let call = OutboundRequest {
            purpose: Purpose::Metadata,
            target: Target::parse(&url).map_err(|error| error.to_string())?,
            reach: Reach::Public,
            plain: signers.is_some(),
            posted: None,
            answer_max: if is_mdq {
                Limits::METADATA.bytes
            } else {
                LENGTH_MAX
            },
        };
        let headers = HeaderMap::from_iter([(header::ACCEPT, ACCEPT)]);
        let answer = outbound
            .download(call, headers, (!is_mdq).then_some(DOWNLOAD))
            .await;
        let answer = answer.map_err(|error| error.to_string())?;
        match answer.status {
            StatusCode::NOT_FOUND | StatusCode::GONE if is_mdq => return Ok(Ok(None)),
            status if !status.is_success() => return Err(format!("status {}", status.as_u16())),
            _ => {}
        }
        let found = spawn_blocking(move || entity(&answer.body, (signers.as_deref(), now), &id));
        let found = found.await.map_err(|error| error.to_string())?;
        Ok(found.map_err(|error| error.to_string()))
    }
}
