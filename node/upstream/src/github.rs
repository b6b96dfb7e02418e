//! Delegation to GitHub, which uses OAuth 2 without OpenID Connect. The user's identity comes from
//! its API.

use castor_config::upstream;
use castor_oidc::authorization::add_query;
use castor_oidc::relying_party::flatten_claims;
use castor_oidc::token::s256_challenge;
use castor_util::clock;
use serde::Deserialize;
use serde_json::{Map, Value};
use zeroize::Zeroizing;

use crate::errors::ProviderSettingError;
use crate::exchange::{
    BrowserMessage, CallbackMessage, UpstreamClaims, UpstreamError, UpstreamRequest, invalid,
};
use crate::http_client::{IdpHttpRequest, UpstreamContext};
use crate::oidc::authorization_code;
use crate::provider::{UpstreamProvider, optional_call, read_secret};

const EMAIL_CLAIM: &str = "email";
const MAX_EMAIL_PAGES: usize = 5;

pub(crate) struct GitHubUpstream {
    site_url: String,
    api_url: String,
    client_id: String,
    secret: Zeroizing<String>,
}

#[derive(Deserialize)]
struct GitHubEmail {
    email: String,
    primary: bool,
    verified: bool,
}

impl GitHubUpstream {
    pub(crate) fn load(
        settings: &upstream::GitHubUpstreamConfig,
    ) -> Result<Self, ProviderSettingError> {
        let (site_url, api_url) = match settings.url.as_ref().map(|url| url.trim_end_matches('/')) {
            None | Some("https://github.com") => {
                ("https://github.com", "https://api.github.com".to_owned())
            }
            Some(url) if url.ends_with(".ghe.com") => (url, url.replacen("://", "://api.", 1)),
            Some(url) => (url, format!("{url}/api/v3")),
        };
        Ok(Self {
            site_url: site_url.to_owned(),
            api_url: settings
                .api_url
                .as_ref()
                .map_or(api_url, |url| url.trim_end_matches('/').to_owned()),
            client_id: settings.client_id.clone(),
            secret: read_secret("github.client_secret_file", &settings.client_secret_file)?,
        })
    }

    pub(crate) fn start_login(
        &self,
        provider: &UpstreamProvider,
        context: &UpstreamContext<'_>,
        request: &UpstreamRequest,
    ) -> BrowserMessage {
        let mut fields = vec![
            ("client_id", self.client_id.clone()),
            ("redirect_uri", provider.return_url(context.base_url)),
            ("state", request.state.clone()),
            ("code_challenge", s256_challenge(&request.secret)),
            ("code_challenge_method", "S256".to_owned()),
        ];
        if provider.referenced_claims().contains(EMAIL_CLAIM) {
            fields.push(("scope", "user:email".to_owned()));
        }
        if request.other_account {
            fields.push(("prompt", "select_account".to_owned()));
        }
        add_query(&format!("{}/login/oauth/authorize", self.site_url), &fields).into()
    }

    pub(crate) async fn verify_response(
        &self,
        provider: &UpstreamProvider,
        context: &UpstreamContext<'_>,
        request: &UpstreamRequest,
        message: &CallbackMessage<'_>,
    ) -> Result<UpstreamClaims, UpstreamError> {
        let started = clock::timer_now();
        let token_request = IdpHttpRequest {
            url: &format!("{}/login/oauth/access_token", self.site_url),
            configured_url: &self.site_url,
            form: &[
                ("client_id", &self.client_id),
                ("client_secret", &self.secret),
                ("code", authorization_code(message)?),
                ("redirect_uri", &provider.return_url(context.base_url)),
                ("code_verifier", &request.secret),
            ],
            ..IdpHttpRequest::default()
        };
        let tokens = context.request_tokens(token_request).await?;
        let token = tokens.get("access_token").and_then(Value::as_str);
        let token = token.ok_or_else(|| invalid("the IdP returned no token"))?;
        let bearer = Zeroizing::new(format!("Bearer {token}"));
        let url = format!("{}/user", self.api_url);
        let mut user: Map<String, Value> = context
            .fetch_json("/user", self.api_request(&url, &bearer))
            .await?;
        // The address in the profile is no proof of ownership.
        user.remove(EMAIL_CLAIM);
        let mut claims = UpstreamClaims {
            attributes: flatten_claims(&user),
            ..UpstreamClaims::default()
        };
        if provider.referenced_claims().contains(EMAIL_CLAIM) {
            match optional_call(started, self.fetch_email(context, &bearer)).await {
                Ok(email) => claims
                    .attributes
                    .extend(email.map(|email| (EMAIL_CLAIM.to_owned(), vec![email]))),
                Err(failure) => provider.tolerate_failure(&mut claims, failure)?,
            }
        }
        Ok(claims)
    }

    fn api_request<'a>(&'a self, url: &'a str, bearer: &'a str) -> IdpHttpRequest<'a> {
        IdpHttpRequest {
            url,
            configured_url: &self.api_url,
            authorization: Some(bearer),
            ..IdpHttpRequest::default()
        }
    }

    /// Returns the primary email address if it is verified.
    async fn fetch_email(
        &self,
        context: &UpstreamContext<'_>,
        bearer: &str,
    ) -> Result<Option<String>, UpstreamError> {
        for page in 1..=MAX_EMAIL_PAGES {
            // Do not follow the URL in `Link`, because the token must not be sent to another host.
            let query = if page > 1 {
                format!("?page={page}")
            } else {
                String::new()
            };
            let response = context
                .send(self.api_request(&format!("{}/user/emails{query}", self.api_url), bearer))
                .await?;
            let addresses: Vec<GitHubEmail> =
                serde_json::from_slice(&response.body).map_err(|_| {
                    invalid(format!(
                        "/user/emails: the response is {}, without email addresses",
                        response.status
                    ))
                })?;
            let primary = addresses.into_iter().find(|address| address.primary);
            let mut links = response
                .headers
                .get_all(http::header::LINK)
                .iter()
                .filter_map(|value| value.to_str().ok());
            if primary.is_some() || !links.any(|link| link.contains("rel=\"next\"")) {
                return Ok(primary
                    .filter(|address| address.verified)
                    .map(|address| address.email));
            }
        }
        Err(invalid(
            "/user/emails: the primary address is not on the first pages",
        ))
    }
}
