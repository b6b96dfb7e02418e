//! Creates the SAML and OIDC signing keys, as `castor saml keys init` and `castor oidc keys init`
//! do. Existing keys are never changed.

use std::time::Duration;

use anyhow::{Context as _, anyhow, bail};
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, header};
use serde_json::json;

use super::files::NodeFiles;
use super::http_client::{DemoClient, RequestTarget};
use super::wait_for_page;
use castor_api::oidc::{NewOidcKey, OidcKeys};
use castor_api::saml::SamlReport;
use castor_commands::saml::generate_signing_key;
use castor_web::paths::{OIDC_DISCOVERY, SAML_METADATA};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// A longer key would take longer to generate, and a demo does not need one.
const KEY_BITS: u32 = 2048;
const VALIDITY_DAYS: u32 = 3650;

/// Creates the missing keys, and waits until all nodes publish them.
///
/// # Errors
/// Fails if a node refuses or does not respond.
pub(super) async fn create_missing(client: &DemoClient, nodes: &[NodeFiles]) -> anyhow::Result<()> {
    let socket = &nodes.first().context("no node")?.admin_socket;
    let call = async |method, path: &str, body: Bytes| -> anyhow::Result<Bytes> {
        let content_type = HeaderValue::from_static("application/json");
        let headers = HeaderMap::from_iter([(header::CONTENT_TYPE, content_type)]);
        let target = RequestTarget::Socket(socket.clone(), path.to_owned());
        let response = client
            .call(method, &target, headers, body, REQUEST_TIMEOUT)
            .await?;
        if !response.status.is_success() {
            bail!("{}", String::from_utf8_lossy(&response.body).trim());
        }
        Ok(response.body)
    };
    let generate = async || {
        let generated =
            castor_util::blocking::spawn(|| generate_signing_key(KEY_BITS, VALIDITY_DAYS)).await?;
        generated.map_err(|failure| anyhow!("{failure:?}"))
    };
    let saml = call(Method::GET, "/admin/v1/saml", Bytes::new()).await?;
    if serde_json::from_slice::<SamlReport>(&saml)?.keys.is_empty() {
        let (key, certificate) = generate().await?;
        let request = json!({ "private_key": *key, "certificate": *certificate });
        let body = serde_json::to_vec(&request)?;
        call(Method::POST, "/admin/v1/saml/keys", body.into()).await?;
    }
    let oidc = call(Method::GET, "/admin/v1/oidc", Bytes::new()).await?;
    if serde_json::from_slice::<OidcKeys>(&oidc)?.keys.is_empty() {
        let (key, _) = generate().await?;
        let body = serde_json::to_vec(&NewOidcKey {
            kid: None,
            private_key: key.to_string(),
        })?;
        call(Method::POST, "/admin/v1/oidc/keys", body.into()).await?;
    }
    let [discovery, ..] = OIDC_DISCOVERY;
    for node in nodes {
        for page in [SAML_METADATA, discovery] {
            wait_for_page(client, &format!("{}{page}", node.url())).await?;
        }
    }
    Ok(())
}
