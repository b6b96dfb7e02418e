//! GitHub, which speaks OAuth 2 without OpenID Connect: its API says who has signed in.

use castor_config::upstream;
use castor_oidc::authorization::add_query;
use castor_oidc::relying_party::attributes;
use castor_oidc::token::challenge;
use castor_util::clock;
use serde::Deserialize;
use serde_json::{Map, Value};
use zeroize::Zeroizing;

use crate::calls::{Calls, Question};
use crate::exchange::{Claims, Failure, Hop, Message, Request, invalid};
use crate::oidc::code;
use crate::provider::{Provider, optional_call, secret};

const MAIL: &str = "email";
/// Most pages of mail addresses that are read.
const PAGES_MAX: usize = 5;

pub(crate) struct GitHub {
    site: String,
    api: String,
    client_id: String,
    secret: Zeroizing<String>,
}

#[derive(Deserialize)]
struct Address {
    email: String,
    primary: bool,
    verified: bool,
}

impl GitHub {
    pub(crate) fn open(settings: &upstream::GitHub) -> Result<Self, String> {
        let (site, api) = match settings.url.as_ref().map(|url| url.trim_end_matches('/')) {
            None | Some("https://github.com") => {
                ("https://github.com", "https://api.github.com".to_owned())
            }
            Some(url) if url.ends_with(".ghe.com") => (url, url.replacen("://", "://api.", 1)),
            Some(url) => (url, format!("{url}/api/v3")),
        };
        Ok(Self {
            site: site.to_owned(),
            api: settings
                .api_url
                .as_ref()
                .map_or(api, |url| url.trim_end_matches('/').to_owned()),
            client_id: settings.client_id.clone(),
            secret: secret("github.client_secret_file", &settings.client_secret_file)?,
        })
    }

    pub(crate) fn ask(&self, provider: &Provider, calls: &Calls<'_>, request: &Request) -> Hop {
        let mut fields = vec![
            ("client_id", self.client_id.clone()),
            ("redirect_uri", provider.return_url(calls.base)),
            ("state", request.state.clone()),
            ("code_challenge", challenge(&request.secret)),
            ("code_challenge_method", "S256".to_owned()),
        ];
        if provider.named().contains(MAIL) {
            fields.push(("scope", "user:email".to_owned()));
        }
        if request.other_account {
            fields.push(("prompt", "select_account".to_owned()));
        }
        add_query(&format!("{}/login/oauth/authorize", self.site), &fields).into()
    }

    pub(crate) async fn accept(
        &self,
        provider: &Provider,
        calls: &Calls<'_>,
        request: &Request,
        message: &Message<'_>,
    ) -> Result<Claims, Failure> {
        let began = clock::timer_now();
        let question = Question {
            url: &format!("{}/login/oauth/access_token", self.site),
            configured: &self.site,
            form: &[
                ("client_id", &self.client_id),
                ("client_secret", &self.secret),
                ("code", code(message)?),
                ("redirect_uri", &provider.return_url(calls.base)),
                ("code_verifier", &request.secret),
            ],
            ..Question::default()
        };
        let tokens = calls.tokens(question).await?;
        let token = tokens.get("access_token").and_then(Value::as_str);
        let token = token.ok_or_else(|| invalid("the IdP returned no token"))?;
        let bearer = Zeroizing::new(format!("Bearer {token}"));
        let url = format!("{}/user", self.api);
        let mut user: Map<String, Value> =
            calls.json("/user", self.question(&url, &bearer)).await?;
        // That of the profile says nothing about who owns it.
        user.remove(MAIL);
        let mut claims = Claims {
            attributes: attributes(&user),
            ..Claims::default()
        };
        if provider.named().contains(MAIL) {
            match optional_call(began, self.fetch_mail(calls, &bearer)).await {
                Ok(own) => claims
                    .attributes
                    .extend(own.map(|own| (MAIL.to_owned(), vec![own]))),
                Err(failure) => provider.do_without(&mut claims, failure)?,
            }
        }
        Ok(claims)
    }

    fn question<'a>(&'a self, url: &'a str, bearer: &'a str) -> Question<'a> {
        Question {
            url,
            configured: &self.api,
            authorization: Some(bearer),
            ..Question::default()
        }
    }

    /// The primary mail address, if it is verified.
    async fn fetch_mail(&self, calls: &Calls<'_>, bearer: &str) -> Result<Option<String>, Failure> {
        for page in 1..=PAGES_MAX {
            // Not the address in `Link`: the token must not go to another host.
            let query = if page > 1 {
                format!("?page={page}")
            } else {
                String::new()
            };
            let answer = calls
                .ask(self.question(&format!("{}/user/emails{query}", self.api), bearer))
                .await?;
            let addresses: Vec<Address> = serde_json::from_slice(&answer.body).map_err(|_| {
                invalid(format!(
                    "/user/emails: the response is {}, without email addresses",
                    answer.status
                ))
            })?;
            let primary = addresses.into_iter().find(|address| address.primary);
            let mut links = answer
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
