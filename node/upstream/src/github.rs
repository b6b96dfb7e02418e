//! GitHub, which speaks OAuth 2 without OpenID Connect: its API says who has signed in.

use castor_config::upstream;
use castor_oidc::authorization::add_query;
use castor_oidc::relying_party::attributes;
use castor_oidc::token::challenge;
use serde::Deserialize;
use serde_json::{Map, Value};
use zeroize::Zeroizing;

use crate::calls::{Calls, Question};
use crate::exchange::{Claims, Failure, Hop, Message, Request, invalid};
use crate::oidc::code;
use crate::provider::{Provider, secret};

const MAIL: &str = "email";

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
            Some(url) => (url, format!("{url}/api/v3")),
        };
        Ok(Self {
            site: site.to_owned(),
            api,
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
        add_query(&format!("{}/login/oauth/authorize", self.site), &fields).into()
    }

    pub(crate) async fn accept(
        &self,
        provider: &Provider,
        calls: &Calls<'_>,
        request: &Request,
        message: &Message<'_>,
    ) -> Result<Claims, Failure> {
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
        let token = token.ok_or_else(|| invalid("the provider gave no token"))?;
        let bearer = Zeroizing::new(format!("Bearer {token}"));
        let urls = ["user", "user/emails"].map(|path| format!("{}/{path}", self.api));
        let [user, addresses] = urls.each_ref().map(|url| Question {
            url,
            configured: &self.api,
            authorization: Some(&bearer),
            ..Question::default()
        });
        let mut user: Map<String, Value> = calls.json("/user", user).await?;
        // That of the profile says nothing about who owns it.
        user.remove(MAIL);
        if provider.named().contains(MAIL) {
            let addresses: Vec<Address> = calls.json("/user/emails", addresses).await?;
            let own = addresses.into_iter().find(|it| it.primary && it.verified);
            user.extend(own.map(|own| (MAIL.to_owned(), own.email.into())));
        }
        Ok(Claims {
            attributes: attributes(&user),
            ..Claims::default()
        })
    }
}
