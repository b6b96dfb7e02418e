//! Obtains each output in two steps: first the credential that a service keeps, then the data that
//! it is redeemed for.

use axum::body::Body;
use axum::http::Method;
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use castor_saml::binding::{PAOS, soap};
use castor_saml::signature::sign;
use castor_web::form::encode;
use serde_json::Value;

use super::fixture::{API_CLIENT, GateFixture, PROXY_SERVICE_URL, SECRET, TestService};
use super::logins::TestUser;
use super::table::{Login, Output};
use crate::routes::saml_validate::envelope;
use crate::saml::fixture::{ECP, ECP_ACS_URL, request_from, sp_key};
use crate::upstream::fixture::redirect_param;
use crate::util::cas_fixture::between;
use crate::util::slapd::PASSWORD;
use crate::util::{Browser, TestResponse};

const TOKEN_ENDPOINT: &str = "/cas/oidc/oidcAccessToken";
const DEVICE_PAGE: &str = "/cas/oauth2.0/device";
/// The services do not permit `phone` at first.
pub(super) const SCOPES: &str = "openid email phone";

/// The result of redeeming a credential, with the released data if access was granted.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum AccessOutcome {
    Granted(String),
    Denied,
    /// The service should retry.
    Unavailable,
}

impl AccessOutcome {
    pub(super) fn is_granted(&self) -> bool {
        matches!(self, Self::Granted(_))
    }

    /// Returns whether access is granted and the released data contains none of `texts`.
    pub(super) fn is_granted_without(&self, texts: &[&str]) -> bool {
        matches!(self, Self::Granted(body) if !texts.iter().any(|text| body.contains(text)))
    }

    fn from_response(response: &TestResponse, granted: Option<String>) -> Self {
        match granted {
            Some(text) => Self::Granted(text),
            None if response.status == 503 => Self::Unavailable,
            None => Self::Denied,
        }
    }

    fn granted_if_contains(response: &TestResponse, success_marker: &str) -> Self {
        Self::from_response(
            response,
            response
                .body
                .contains(success_marker)
                .then(|| response.body.clone()),
        )
    }

    /// Uses the scopes and the ID token's claims as the released data.
    fn from_token_response(response: &TestResponse) -> Self {
        let claims = json_field(response, "id_token").map(|token| {
            let claims = URL_SAFE_NO_PAD
                .decode(token.split('.').nth(1).unwrap())
                .unwrap();
            json_field(response, "scope").unwrap() + &String::from_utf8(claims).unwrap()
        });
        Self::from_response(response, claims)
    }
}

/// An output that is ready to be redeemed. `credential` is `None` if it was refused or the output
/// needs none.
pub(super) struct PreparedOutput {
    pub(super) output: Output,
    service: TestService,
    pub(super) credential: Option<String>,
}

pub(super) fn json_field(response: &TestResponse, name: &str) -> Option<String> {
    let body: Value = serde_json::from_str(&response.body).ok()?;
    body[name].as_str().map(str::to_owned)
}

fn redirect_uri(service: TestService) -> String {
    format!("https://oidc.example.edu/{}", service.name())
}

pub(super) fn authorize_path(service: TestService, scopes: &str) -> String {
    let (client, callback) = (service.name(), encode(&redirect_uri(service)));
    format!(
        "/cas/oidc/oidcAuthorize?response_type=code&client_id={client}&redirect_uri={callback}&scope={}",
        encode(scopes)
    )
}

impl GateFixture {
    pub(super) async fn prepare_output(
        &self,
        user: &mut TestUser,
        output: Output,
        service: TestService,
    ) -> PreparedOutput {
        let credential = match output {
            Output::Cas | Output::Saml1 | Output::Saml2 => None,
            Output::Proxy => self.request_pgt(user).await,
            Output::Code => self.request_code(user, service, SCOPES).await,
            Output::Refresh => {
                self.request_token(user, service, SCOPES, "refresh_token")
                    .await
            }
            Output::Offline => {
                let scopes = format!("{SCOPES} offline_access");
                self.request_token(user, service, &scopes, "refresh_token")
                    .await
            }
            Output::Userinfo | Output::Introspection => {
                self.request_token(user, service, SCOPES, "access_token")
                    .await
            }
            Output::Device => self.request_device_code(user, service).await,
            Output::ClientCredentials => {
                let fields = [
                    ("grant_type", "client_credentials"),
                    ("scope", "email phone"),
                ];
                json_field(
                    &self.post_as(service.name(), TOKEN_ENDPOINT, &fields).await,
                    "access_token",
                )
            }
            Output::Console | Output::Account => {
                self.open_page(user, output).await;
                None
            }
        };
        PreparedOutput {
            output,
            service,
            credential,
        }
    }

    pub(super) async fn redeem(
        &self,
        user: &mut TestUser,
        prepared: &PreparedOutput,
    ) -> AccessOutcome {
        let (service, client) = (prepared.service, prepared.service.name());
        let credential = prepared.credential.as_deref().unwrap_or("none");
        match prepared.output {
            Output::Cas => {
                let ticket = self
                    .request_ticket(user, &service.url())
                    .await
                    .unwrap_or_default();
                self.validate("p3/serviceValidate", &service.url(), &ticket)
                    .await
            }
            Output::Proxy => {
                let response = self
                    .get(&format!(
                        "/cas/proxy?pgt={credential}&targetService={}",
                        service.url()
                    ))
                    .await;
                let ticket = between(&response.body, "<cas:proxyTicket>", "<").unwrap_or_default();
                self.validate("p3/proxyValidate", &service.url(), ticket)
                    .await
            }
            Output::Saml1 => {
                let ticket = self
                    .request_ticket(user, &service.url())
                    .await
                    .unwrap_or_default();
                let path = format!("/cas/samlValidate?TARGET={}", service.url());
                let response = self
                    .post_xml(Browser::new(), &path, envelope(&ticket))
                    .await;
                AccessOutcome::granted_if_contains(&response, "NameIdentifier")
            }
            Output::Saml2 if user.login == Login::Ecp => {
                self.request_ecp_assertion(user, service).await
            }
            Output::Saml2 => self.request_assertion(user, service).await,
            Output::Code => {
                AccessOutcome::from_token_response(&self.redeem_code(service, credential).await)
            }
            Output::Refresh | Output::Offline => {
                let fields = [
                    ("grant_type", "refresh_token"),
                    ("refresh_token", credential),
                ];
                AccessOutcome::from_token_response(
                    &self.post_as(client, TOKEN_ENDPOINT, &fields).await,
                )
            }
            Output::Device => {
                let fields = [
                    ("grant_type", "urn:ietf:params:oauth:grant-type:device_code"),
                    ("device_code", credential),
                ];
                AccessOutcome::from_token_response(
                    &self.post_as(client, TOKEN_ENDPOINT, &fields).await,
                )
            }
            Output::Userinfo => {
                let mut api_client =
                    Browser::new().with_header("authorization", &format!("Bearer {credential}"));
                AccessOutcome::granted_if_contains(
                    &api_client
                        .get(&self.node().router, "/cas/oidc/oidcProfile")
                        .await,
                    "\"sub\"",
                )
            }
            Output::Introspection | Output::ClientCredentials => {
                let response = self
                    .post_as(API_CLIENT, "/cas/oidc/introspect", &[("token", credential)])
                    .await;
                AccessOutcome::granted_if_contains(&response, "\"active\":true")
            }
            Output::Console | Output::Account => self.open_page(user, prepared.output).await,
        }
    }

    /// Obtains a credential and redeems it immediately.
    pub(super) async fn try_output(
        &self,
        user: &mut TestUser,
        output: Output,
        service: TestService,
    ) -> AccessOutcome {
        let prepared = self.prepare_output(user, output, service).await;
        self.redeem(user, &prepared).await
    }

    pub(super) async fn post_as(
        &self,
        client: &str,
        path: &str,
        fields: &[(&str, &str)],
    ) -> TestResponse {
        let fields = [&[("client_id", client), ("client_secret", SECRET)], fields].concat();
        Browser::new()
            .post(&self.node().router, path, &fields)
            .await
    }

    async fn get(&self, path: &str) -> TestResponse {
        Browser::new().get(&self.node().router, path).await
    }

    async fn post_xml(&self, mut api_client: Browser, path: &str, xml: String) -> TestResponse {
        api_client
            .send(&self.node().router, Method::POST, path, Body::from(xml))
            .await
    }

    /// Follows redirects within Castor.
    pub(super) async fn browse(&self, user: &mut TestUser, path: &str) -> (String, TestResponse) {
        let mut path = path.to_owned();
        for _ in 0..10 {
            let response = user.browser.get(&self.node().router, &path).await;
            match response.header("location") {
                next if next.starts_with("/cas/") => next.clone_into(&mut path),
                _ => return (path, response),
            }
        }
        panic!("redirect loop at {path}");
    }

    async fn request_ticket(&self, user: &mut TestUser, url: &str) -> Option<String> {
        if user.login != Login::Rest {
            return self
                .browse(user, &format!("/cas/login?service={}", encode(url)))
                .await
                .1
                .ticket();
        }
        let path = Some(&user.rest_session).filter(|path| !path.is_empty())?;
        let response = user
            .browser
            .post(&self.node().router, path, &[("service", url)])
            .await;
        response.status.is_success().then_some(response.body)
    }

    async fn validate(&self, endpoint: &str, url: &str, ticket: &str) -> AccessOutcome {
        let response = self
            .get(&format!("/cas/{endpoint}?service={url}&ticket={ticket}"))
            .await;
        AccessOutcome::granted_if_contains(&response, "authenticationSuccess")
    }

    async fn request_pgt(&self, user: &mut TestUser) -> Option<String> {
        let ticket = self.request_ticket(user, PROXY_SERVICE_URL).await?;
        let ticket = format!(
            "{ticket}&pgtUrl=https://localhost:{}/pgt",
            self.callback.port
        );
        let outcome = self
            .validate("serviceValidate", PROXY_SERVICE_URL, &ticket)
            .await;
        outcome
            .is_granted()
            .then(|| self.callback.parameter("pgtId"))
    }

    async fn request_assertion(&self, user: &mut TestUser, service: TestService) -> AccessOutcome {
        let path = format!(
            "/cas/idp/profile/SAML2/Unsolicited/SSO?providerId={}",
            encode(&service.entity_id())
        );
        let (_, page) = self.browse(user, &path).await;
        let response = between(&page.body, "name=\"SAMLResponse\" value=\"", "\"").map(|text| {
            let text = text.replace("&#x2f;", "/").replace("&#x3d;", "=");
            String::from_utf8(STANDARD.decode(text).unwrap()).unwrap()
        });
        AccessOutcome::from_response(&page, response.filter(|xml| xml.contains("AuthnStatement")))
    }

    async fn request_ecp_assertion(&self, user: &TestUser, service: TestService) -> AccessOutcome {
        let attributes = [
            ("AssertionConsumerServiceURL", ECP_ACS_URL),
            ("ProtocolBinding", PAOS),
        ];
        let request = sign(request_from(&service.entity_id(), &attributes), &sp_key()).unwrap();
        let basic = format!(
            "Basic {}",
            STANDARD.encode(format!("{}:{PASSWORD}", user.name))
        );
        let api_client = Browser::new().with_header("authorization", &basic);
        AccessOutcome::granted_if_contains(
            &self
                .post_xml(api_client, ECP, soap::envelope(&request))
                .await,
            "AuthnStatement",
        )
    }

    pub(super) async fn request_code(
        &self,
        user: &mut TestUser,
        service: TestService,
        scopes: &str,
    ) -> Option<String> {
        redirect_param(
            &self.browse(user, &authorize_path(service, scopes)).await.1,
            "code",
        )
    }

    pub(super) async fn redeem_code(&self, service: TestService, code: &str) -> TestResponse {
        let callback = redirect_uri(service);
        let fields = [
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", &callback),
        ];
        self.post_as(service.name(), TOKEN_ENDPOINT, &fields).await
    }

    async fn request_token(
        &self,
        user: &mut TestUser,
        service: TestService,
        scopes: &str,
        kind: &str,
    ) -> Option<String> {
        let code = self.request_code(user, service, scopes).await?;
        json_field(&self.redeem_code(service, &code).await, kind)
    }

    async fn request_device_code(
        &self,
        user: &mut TestUser,
        service: TestService,
    ) -> Option<String> {
        let authorization = self
            .post_as(
                service.name(),
                "/cas/oidc/deviceAuthorization",
                &[("scope", SCOPES)],
            )
            .await;
        let code_form = [("user_code", &*json_field(&authorization, "user_code")?)];
        let redirect = user
            .browser
            .post(&self.node().router, DEVICE_PAGE, &code_form)
            .await;
        let (_, page) = self.browse(user, redirect.header("location")).await;
        let execution = page
            .body
            .contains("Did you start this?")
            .then(|| page.execution())?;
        let fields = [("execution", &*execution), ("_eventId", "proceed")];
        user.browser
            .post(&self.node().router, DEVICE_PAGE, &fields)
            .await;
        json_field(&authorization, "device_code")
    }

    async fn open_page(&self, user: &mut TestUser, output: Output) -> AccessOutcome {
        let target = match output {
            Output::Console => "/cas/console/sessions?user=nobody",
            _ => "/cas/account",
        };
        let (path, page) = self.browse(user, target).await;
        AccessOutcome::from_response(
            &page,
            (path == target && page.status == 200).then(String::new),
        )
    }
}
