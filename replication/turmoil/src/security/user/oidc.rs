//! A user's authorization codes and tokens, and the OIDC client that uses them.

use std::time::Duration;

use castor_loadtest::http::HttpRequest;
use http::{HeaderValue, header};
use serde_json::Value;

use super::{Held, Proof, User};
use crate::client::BASE_URL;
use crate::machine::clock;
use crate::security::browser::{describe_unexpected, is_unavailable};
use crate::security::model::{Call, CredentialKind, Scope, Service, Subject};
use crate::security::operator::{NOTES_SECRET, NOTES_URL};

/// A code that is replayed this soon has not expired, and must revoke its tokens.
const CODE_LIFETIME: Duration = Duration::from_secs(8);

/// The outcome of a request to the token endpoint.
enum TokenAnswer {
    Issued(Value),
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

impl User {
    /// Asks for an authorization code with a session. Usually the client redeems it at once.
    pub(super) async fn authorize(&mut self, session: &Held) {
        if let Some(code) = self.request_code(session).await
            && self.browser.chance.percent(85)
        {
            self.redeem_code(code).await;

            // A replay ends the tokens, so most codes are forgotten.
            if self.browser.chance.percent(70) {
                self.proofs.remove(code);
            }
        }
    }

    /// Returns the index of a new authorization code.
    pub(super) async fn request_code(&mut self, session: &Held) -> Option<usize> {
        let (kind, scope) = self.browser.chance.weighted(&[
            (1, (CredentialKind::RefreshToken, "openid")),
            (2, (CredentialKind::OfflineToken, "openid%20offline_access")),
        ]);
        let url = format!(
            "{BASE_URL}/oidc/oidcAuthorize?response_type=code&client_id=notes&scope={scope}\
             &redirect_uri={NOTES_URL}"
        );

        let code = self.use_session(session, Service::Notes, url).await?;
        self.proofs[code].kind = kind;
        Some(code)
    }

    /// Redeems the kept code with this index, perhaps for the second time.
    pub(super) async fn redeem_code(&mut self, index: usize) -> Option<Held> {
        let code = self.proofs[index].clone();
        let login = self.world.model().login_of(code.session);
        let subject = Subject::Revocation(login);
        let grant = [
            ("grant_type", "authorization_code"),
            ("code", &code.value),
            ("redirect_uri", NOTES_URL),
        ];

        let open = (code.token).map(|_| {
            self.world
                .model()
                .begin_revocation(Scope::Tokens(login), clock::elapsed())
        });
        let answer = self.request_tokens(subject, &grant).await;
        let name = format!("the code of login {login} from {:?}", code.issued_at);
        self.note(
            subject,
            &format!("redeems {name} for a {:?}", code.kind),
            answer.describe(),
        );

        let call = self.browser.call();
        if let Some(open) = open {
            self.world.count("replayed authorization codes");
            self.world.model().end_revocation(open, &call, false);
        }
        match answer {
            TokenAnswer::Issued(tokens) => {
                let mut model = self.world.model();
                model.spend(name, subject);
                model.redeem(code.session, &call);

                let text = |field: &str| tokens[field].as_str().unwrap_or_default().to_owned();
                let token = Held {
                    id: model.issue_token(code.session, code.kind, &call),
                    secret: text("refresh_token"),
                    access_token: text("access_token"),
                };
                self.proofs[index].token = Some(token.id);
                self.tokens.push(token.clone());
                return Some(token);
            }
            TokenAnswer::InvalidGrant => self.expect_revocation(&code, &call),
            TokenAnswer::InvalidClient | TokenAnswer::Unavailable => {}
        }
        None
    }

    /// Tells the model that the replay of a fresh code must have ended its token (RFC 6749, 4.1.2).
    fn expect_revocation(&self, code: &Proof, replay: &Call) {
        let since_issue = Call {
            started: code.issued_at,
            ..replay.clone()
        };
        let mut model = self.world.model();

        if let Some(token) = code.token
            && replay.ended < code.issued_at + CODE_LIFETIME
            && model.timeline.is_calm(&since_issue)
        {
            let open = model.begin_revocation(Scope::Token(token), replay.started);
            model.end_revocation(open, replay, true);
        }
    }

    /// Uses a refresh token. Returns whether it has worked.
    pub(super) async fn refresh(&mut self, token: &Held) -> bool {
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
                return true;
            }
            TokenAnswer::InvalidGrant => self.world.model().refuse(token.id, &call),
            TokenAnswer::InvalidClient | TokenAnswer::Unavailable => {}
        }
        false
    }

    /// Revokes a refresh token (RFC 7009).
    pub(super) async fn revoke(&mut self, token: &Held) {
        let login = self.world.model().login_of(token.id);
        let open = self
            .world
            .model()
            .begin_revocation(Scope::Token(token.id), clock::elapsed());

        self.browser.begin(None);
        let request = build_client_request("revoke", &[("token", &token.secret)]);
        let status = self
            .browser
            .send(request)
            .await
            .map(|response| response.status);
        let action = format!("revokes token {} of login {login}", token.id);
        self.note(Subject::Revocation(login), &action, &format!("{status:?}"));

        let is_acknowledged = status.is_some_and(|status| status.is_success());
        self.world
            .model()
            .end_revocation(open, &self.browser.call(), is_acknowledged);
        if is_acknowledged {
            self.world.count("tokens revoked");
        }
    }

    /// Uses the access token that came with a refresh token. It may have expired.
    pub(super) async fn call_userinfo(&mut self, token: &Held) {
        let mut request = HttpRequest::get(format!("{BASE_URL}/oidc/oidcProfile"));
        let bearer = HeaderValue::try_from(format!("Bearer {}", token.access_token));
        request
            .headers
            .insert(header::AUTHORIZATION, bearer.expect("a token is ASCII"));

        self.browser.begin(None);
        let response = self.browser.send(request).await;
        if response.is_some_and(|response| response.status.is_success()) {
            let login = self.world.model().login_of(token.id);
            let action = format!("calls userinfo with token {} of login {login}", token.id);
            self.note(Subject::Login(login), &action, "granted");

            self.world.count("access tokens accepted");
            self.world
                .model()
                .authorize(token.id, Service::Notes, &self.browser.call());
        }
    }

    async fn request_tokens(&mut self, subject: Subject, grant: &[(&str, &str)]) -> TokenAnswer {
        let request = build_client_request("oidcAccessToken", grant);

        self.browser.begin(None);
        let response = self.browser.send(request).await;
        let Some(response) = response.filter(|response| !is_unavailable(response)) else {
            return TokenAnswer::Unavailable;
        };

        let body: Value = serde_json::from_slice(&response.body).unwrap_or_default();
        match body["error"].as_str() {
            None if body["access_token"].is_string() => TokenAnswer::Issued(body),
            Some("invalid_grant") => TokenAnswer::InvalidGrant,
            Some("invalid_client" | "unauthorized_client") => TokenAnswer::InvalidClient,
            _ => {
                self.report_unexpected(subject, &describe_unexpected(&response));
                TokenAnswer::Unavailable
            }
        }
    }
}

/// Returns a POST with the client's credentials.
fn build_client_request(endpoint: &str, fields: &[(&str, &str)]) -> HttpRequest {
    let client = [("client_id", "notes"), ("client_secret", NOTES_SECRET)];
    let fields: Vec<_> = (fields.iter().chain(&client))
        .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
        .collect();
    HttpRequest::post_form(format!("{BASE_URL}/oidc/{endpoint}"), &fields)
}
