//! The measured servers: their URLs, people who are signed in there, and the applications that
//! these visit.
//!
//! Promises: people sign in through the same URL that is measured, as browsers do. Does not:
//! measure.

use std::sync::Arc;

use anyhow::Context;
use serde::Serialize;

use crate::harness::Harness;
use crate::http::HttpClient;
use crate::issued::IssuedTickets;
use crate::verify::ExpectedAttributes;

/// Most people that a load signs in; when there are more connections, they share these.
const MAX_SESSIONS: usize = 32;
/// Number of applications that are visited.
const SERVICE_COUNT: u64 = 3;

/// A server, or several, under load.
pub struct LoadTarget {
    /// Its name in tables.
    pub name: String,
    /// Opens the connections.
    pub client: HttpClient,
    /// Base URLs with the context path; each worker has a connection to each.
    pub base_urls: Vec<String>,
    /// `Cookie` headers of people who are signed in.
    pub cookies: Vec<String>,
    /// The names of their sessions in the history.
    pub(super) sessions: Vec<String>,
    /// Applications.
    pub services: Vec<String>,
    /// The user name that every validation must return.
    pub user: String,
    /// The attributes that every validation must return.
    pub(super) attributes: ExpectedAttributes,
    /// Tickets so far; `None` for a server that always returns the same answer.
    pub(super) issued: Option<IssuedTickets>,
    /// Used by operations that create and end sessions.
    pub harness: Harness,
}

/// The way that requests take.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum RequestRoute {
    /// Through the front door.
    #[default]
    #[serde(rename = "front")]
    Proxy,
    /// Directly to the nodes: issue at one, validate at the next.
    Nodes,
}

impl RequestRoute {
    /// In words, for people.
    pub fn description(self) -> &'static str {
        match self {
            Self::Proxy => "through the reverse proxy",
            Self::Nodes => "straight at the nodes",
        }
    }
}

impl LoadTarget {
    /// The cluster of `lab`, with enough people for `connections` workers.
    ///
    /// # Errors
    /// When it is not healthy, or a person cannot sign in.
    pub async fn for_cluster(
        harness: &Harness,
        route: RequestRoute,
        connections: usize,
    ) -> anyhow::Result<Arc<Self>> {
        harness.preflight().await?;
        let base_urls = match route {
            RequestRoute::Proxy => vec![harness.cluster.proxy_url.clone()],
            RequestRoute::Nodes => harness
                .cluster
                .nodes
                .iter()
                .map(|n| n.url.clone())
                .collect(),
        };
        let users = harness
            .create_sessions(connections.clamp(1, MAX_SESSIONS))
            .await?;
        let path = format!("{}/login", context_path(&harness.cluster.proxy_url));
        let mut cookies = Vec::with_capacity(users.len());
        for user in &users {
            let cookie = user
                .cookie_header(&path)
                .context("a session without cookie")?;
            cookies.push(cookie.to_str()?.to_owned());
        }
        Ok(Arc::new(Self {
            name: "cluster".to_owned(),
            client: harness.client.clone(),
            base_urls,
            cookies,
            sessions: users.into_iter().map(|user| user.session).collect(),
            services: (0..SERVICE_COUNT)
                .map(|index| harness.service(index))
                .collect(),
            user: harness.cluster.principal().to_owned(),
            attributes: ExpectedAttributes::default(),
            issued: Some(IssuedTickets::default()),
            harness: harness.clone(),
        }))
    }

    /// A server at `doors` that returns the answers of `like` without doing the work.
    pub fn for_baseline(original: &Self, base_urls: Vec<String>) -> Arc<Self> {
        Arc::new(Self {
            name: "constant".to_owned(),
            client: original.client.clone(),
            base_urls,
            cookies: original.cookies.clone(),
            sessions: original.sessions.clone(),
            services: original.services.first().cloned().into_iter().collect(),
            user: original.user.clone(),
            attributes: ExpectedAttributes::default(),
            issued: None,
            harness: original.harness.clone(),
        })
    }
}

/// The path of a base URL: `/cas`.
pub fn context_path(base: &str) -> &str {
    let rest = base.split_once("://").map_or(base, |(_, rest)| rest);
    rest.find('/')
        .and_then(|at| rest.get(at..))
        .unwrap_or_default()
}
