//! Learns which node has which tag in ticket ids, by asking each node for a ticket once.
//!
//! Promises: signs in as the demo's user through the front door and signs out again.
//! Does not: matter when it fails; the applications then show tags in place of names.

use std::collections::BTreeMap;

use anyhow::{Context as _, bail};
use http::header;

use super::super::http_client::DemoClient;
use super::super::login::ScriptedBrowser;
use super::client::issuer_tag;
use castor_util::percent::encode;

/// Names of the nodes by tag; `nodes` are names and addresses, `service` is asked tickets for.
///
/// # Errors
/// When a step does not go as a browser's would.
pub(in super::super) async fn discover(
    client: &DemoClient,
    public_url: &str,
    credentials: (&str, &str),
    nodes: &[(String, String)],
    service: &str,
) -> anyhow::Result<BTreeMap<String, String>> {
    let mut browser = ScriptedBrowser::new(client);
    let response = browser
        .login(&format!("{public_url}/login"), credentials)
        .await?;
    if !browser.is_logged_in() {
        bail!("the login returned {} without a cookie", response.status);
    }
    let mut tags = BTreeMap::new();
    for (name, url) in nodes {
        let url = format!("{url}/login?service={}", encode(service));
        let response = browser.open(&url).await?;
        let tag = response
            .headers
            .get(header::LOCATION)
            .and_then(|location| location.to_str().ok())
            .and_then(|location| location.split("ticket=").nth(1))
            .map(issuer_tag)
            .with_context(|| format!("{name} gave no ticket ({})", response.status))?;
        tags.insert(tag.to_owned(), name.clone());
    }
    browser.open(&format!("{public_url}/logout")).await?;
    Ok(tags)
}
