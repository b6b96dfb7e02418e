//! Finds each node's tag in ticket ids by requesting one ticket from it.
//!
//! This logs in as the demo user and logs out again. If it fails, the applications show tags
//! instead of node names.

use std::collections::BTreeMap;

use anyhow::{Context as _, bail};
use http::header;

use super::super::http_client::DemoClient;
use super::super::login::ScriptedBrowser;
use super::client::issuer_tag;
use castor_util::percent::encode;

/// Maps tags to node names. `nodes` has the name and URL of each node, and tickets are requested
/// for `service`.
///
/// # Errors
/// Fails if the login or a ticket request fails.
pub(in super::super) async fn discover(
    client: &DemoClient,
    public_url: &str,
    user: &str,
    password: &str,
    nodes: &[(String, String)],
    service: &str,
) -> anyhow::Result<BTreeMap<String, String>> {
    let mut browser = ScriptedBrowser::new(client);
    let response = browser
        .login(&format!("{public_url}/login"), user, password)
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
