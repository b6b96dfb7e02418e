//! What a user and the services do with a session: CAS tickets, OIDC tokens and logout.

use castor_loadtest::cas;
use castor_loadtest::cas::validation::{self, ValidationResponse};
use castor_loadtest::http::HttpRequest;
use serde_json::Value;

use super::{Held, User};
use crate::client::BASE_URL;
use crate::files;
use crate::machine::clock;
use crate::security::browser::{Page, describe_unexpected, is_unavailable};
use crate::security::model::{CredentialKind, LoginId, Scope, Service, Subject};
use crate::security::operator::{NOTES_SECRET, NOTES_URL, WIKI_URL};

/// The outcome of a request to the token endpoint.
#[derive(Debug)]
enum TokenAnswer {
    /// Tokens were issued, perhaps with a refresh token.
    Issued(Option<String>),
    InvalidGrant,
    /// The client is disabled or unknown.
    InvalidClient,
    Unavailable,
}

impl TokenAnswer {
    fn describe(&self) -> &'static str {
        match self {
            Self::Issued(_) => "granted",
            Self::InvalidGrant => "invalid_grant",
            Self::InvalidClient => "invalid_client",
            Self::Unavailable => "unavailable",
        }
    }
}

/// Returns the URL at which a service receives tickets or codes.
pub(super) fn service_url(service: Service) -> String {
    match service {
        Service::Portal => files::service_url(0),
        Service::Wiki => WIKI_URL.to_owned(),
        Service::Notes => NOTES_URL.to_owned(),
    }
}

impl User {
    /// Asks for a service ticket with a session, and lets the service validate it.
    pub(super) async fn visit(&mut self, session: &Held, service: Service) {
        let url = cas::login_url(BASE_URL, &service_url(service));
        if let Some(ticket) = self.use_session(session, service, url).await {
            let login = self.world.model().login_of(session.id);
            self.validate(login, service, &ticket).await;
        }
    }

    /// Validates a ticket, sometimes twice. Returns whether it was accepted.
    pub(super) async fn validate(
        &mut self,
        login: LoginId,
        service: Service,
        ticket: &str,
    ) -> bool {
        let subject = Subject::Login(login);
        let url = cas::validate_url(BASE_URL, &service_url(service), ticket);
        let attempts = if self.browser.chance.percent(30) {
            2
        } else {
            1
        };

        let mut is_accepted = false;
        for _ in 0..attempts {
            self.browser.begin(None);
            let Some(response) = self.browser.send(HttpRequest::get(url.clone())).await else {
                continue;
            };

            match validation::from_response(Ok(response)) {
                ValidationResponse::Success { user, .. } if user == self.name => {
                    is_accepted = true;
                    self.world.count("tickets validated");
                    self.world.model().spend(ticket.to_owned(), subject);
                }
                other
                @ (ValidationResponse::Success { .. } | ValidationResponse::Unexpected(_)) => {
                    self.report_unexpected(subject, &format!("{other:?}"));
                }
                _ => {}
            }
        }
        is_accepted
    }

    /// Runs the authorization code flow with a session, and sometimes replays the code.
    pub(super) async fn authorize(&mut self, session: &Held) {
        let (kind, scope) = self.browser.chance.weighted(&[
            (1, (CredentialKind::RefreshToken, "openid")),
            (2, (CredentialKind::OfflineToken, "openid%20offline_access")),
        ]);
        let url = format!(
            "{BASE_URL}/oidc/oidcAuthorize?response_type=code&client_id=notes&scope={scope}\
             &redirect_uri={NOTES_URL}"
        );
        let Some(code) = self.use_session(session, Service::Notes, url).await else {
            return;
        };

        let login = self.world.model().login_of(session.id);
        let subject = Subject::Login(login);
        let grant = [
            ("grant_type", "authorization_code"),
            ("code", &code),
            ("redirect_uri", NOTES_URL),
        ];
        let name = format!("the authorization code from {:?}", clock::elapsed());

        let answer = self.request_tokens(subject, &grant).await;
        self.note(
            subject,
            &format!("redeems a code for a {kind:?}"),
            answer.describe(),
        );
        if let TokenAnswer::Issued(token) = answer {
            let mut model = self.world.model();
            model.spend(format!("{name} of login {login}"), subject);
            let id = model.issue_token(session.id, kind, &self.browser.call());
            self.tokens.extend(token.map(|secret| Held { id, secret }));
        }

        if self.browser.chance.percent(15) {
            let open = self
                .world
                .model()
                .begin_revocation(Scope::Tokens(login), clock::elapsed());
            let answer = self.request_tokens(subject, &grant).await;
            self.note(subject, "replays the code", answer.describe());

            let mut model = self.world.model();
            model.end_revocation(open, &self.browser.call(), false);
            if let TokenAnswer::Issued(_) = answer {
                model.spend(format!("{name} of login {login}"), subject);
            }
        }
    }

    /// Uses a refresh token.
    pub(super) async fn refresh(&mut self, token: &Held) {
        let login = self.world.model().login_of(token.id);
        let subject = Subject::Login(login);
        let grant = [
            ("grant_type", "refresh_token"),
            ("refresh_token", &token.secret),
        ];

        let answer = self.request_tokens(subject, &grant).await;
        let action = format!("refreshes token {} of login {login}", token.id);
        self.note(subject, &action, answer.describe());

        let call = self.browser.call();
        match answer {
            TokenAnswer::Issued(_) => {
                self.world.count("tokens refreshed");
                self.world.model().grant(token.id, Service::Notes, &call);
            }
            TokenAnswer::InvalidGrant => self.world.model().refuse(token.id, &call),
            TokenAnswer::InvalidClient | TokenAnswer::Unavailable => {}
        }
    }

    pub(super) async fn log_out(&mut self, session: &Held) {
        let login = self.world.model().login_of(session.id);
        let open = self
            .world
            .model()
            .begin_revocation(Scope::Logout(login), clock::elapsed());

        self.browser.begin(Some(&session.secret));
        let page = self
            .browser
            .navigate(HttpRequest::get(format!("{BASE_URL}/logout")))
            .await;
        self.note_page(
            Subject::Revocation(login),
            &format!("logs out of login {login}"),
            &page,
        );

        let is_acknowledged = matches!(page, Page::SignedOut);
        self.world
            .model()
            .end_revocation(open, &self.browser.call(), is_acknowledged);
        if is_acknowledged {
            self.world.count("logouts");
        }
    }

    /// Opens a URL with a session. Returns the ticket or code for the service.
    async fn use_session(
        &mut self,
        session: &Held,
        service: Service,
        url: String,
    ) -> Option<String> {
        self.browser.begin(Some(&session.secret));
        let page = self.browser.navigate(HttpRequest::get(url)).await;

        let login = self.world.model().login_of(session.id);
        self.note_page(
            Subject::Login(login),
            &format!("visits {service:?} with login {login}"),
            &page,
        );

        let call = self.browser.call();
        match page {
            Page::Granted(value) => {
                self.world.model().grant(session.id, service, &call);
                return Some(value);
            }
            Page::Login(_) => self.world.model().refuse(session.id, &call),
            _ => {}
        }
        None
    }

    async fn request_tokens(&mut self, subject: Subject, grant: &[(&str, &str)]) -> TokenAnswer {
        let client = [("client_id", "notes"), ("client_secret", NOTES_SECRET)];
        let fields = grant.iter().chain(&client);
        let fields: Vec<_> = fields
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
            .collect();
        let request = HttpRequest::post_form(format!("{BASE_URL}/oidc/oidcAccessToken"), &fields);

        self.browser.begin(None);
        let response = self.browser.send(request).await;
        let Some(response) = response.filter(|response| !is_unavailable(response)) else {
            return TokenAnswer::Unavailable;
        };

        let body: Value = serde_json::from_slice(&response.body).unwrap_or_default();
        match body["error"].as_str() {
            None if body["access_token"].is_string() => {
                TokenAnswer::Issued(body["refresh_token"].as_str().map(str::to_owned))
            }
            Some("invalid_grant") => TokenAnswer::InvalidGrant,
            Some("invalid_client" | "unauthorized_client") => TokenAnswer::InvalidClient,
            _ => {
                self.report_unexpected(subject, &describe_unexpected(&response));
                TokenAnswer::Unavailable
            }
        }
    }
}
