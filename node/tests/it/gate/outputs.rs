//! Gets each output in two steps: first the credential that a service keeps, later what it learns with it.

use axum::body::Body;
use axum::http::Method;
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use castor_saml::binding::{PAOS, soap};
use castor_saml::signature::sign;
use castor_web::form::encode;
use serde_json::Value;

use super::logins::User;
use super::table::{Login, Output};
use super::world::{API, PROXY, SECRET, Service, World};
use crate::routes::saml_validate::envelope;
use crate::saml::application::{CLIENT_CONSUMER, ECP, own_key, request_from};
use crate::upstream::stage::parameter;
use crate::util::scene::between;
use crate::util::slapd::PASSWORD;
use crate::util::{Answer, Browser};

const TOKEN: &str = "/cas/oidc/oidcAccessToken";
const DEVICE_PAGE: &str = "/cas/oauth2.0/device";
/// The services do not permit `phone` at first.
pub(super) const SCOPES: &str = "openid email phone";

/// What a service has learned.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Granted(String),
    Denied,
    /// It is told to try again.
    Unavailable,
}

impl Outcome {
    pub(super) fn is_granted(&self) -> bool {
        matches!(self, Self::Granted(_))
    }

    /// Whether it is granted, and contains none of these.
    pub(super) fn lacks(&self, texts: &[&str]) -> bool {
        matches!(self, Self::Granted(all) if !texts.iter().any(|text| all.contains(text)))
    }

    fn of(answer: &Answer, granted: Option<String>) -> Self {
        match granted {
            Some(text) => Self::Granted(text),
            None if answer.status == 503 => Self::Unavailable,
            None => Self::Denied,
        }
    }

    fn if_contains(answer: &Answer, sign_of_success: &str) -> Self {
        Self::of(
            answer,
            answer
                .body
                .contains(sign_of_success)
                .then(|| answer.body.clone()),
        )
    }

    /// The scopes, and the claims of the ID token.
    fn of_tokens(answer: &Answer) -> Self {
        let claims = member(answer, "id_token").map(|token| {
            let claims = URL_SAFE_NO_PAD
                .decode(token.split('.').nth(1).unwrap())
                .unwrap();
            member(answer, "scope").unwrap() + &String::from_utf8(claims).unwrap()
        });
        Self::of(answer, claims)
    }
}

/// The credential of an output; `None` if it was refused, or the output needs none.
pub(super) struct Held {
    pub(super) output: Output,
    service: Service,
    pub(super) credential: Option<String>,
}

pub(super) fn member(answer: &Answer, name: &str) -> Option<String> {
    let body: Value = serde_json::from_str(&answer.body).ok()?;
    body[name].as_str().map(str::to_owned)
}

fn redirect_uri(service: Service) -> String {
    format!("https://oidc.example.edu/{}", service.name())
}

pub(super) fn authorize_path(service: Service, scopes: &str) -> String {
    let (client, back) = (service.name(), encode(&redirect_uri(service)));
    format!(
        "/cas/oidc/oidcAuthorize?response_type=code&client_id={client}&redirect_uri={back}&scope={}",
        encode(scopes)
    )
}

impl World {
    pub(super) async fn hold(&self, user: &mut User, output: Output, service: Service) -> Held {
        let credential = match output {
            Output::Cas | Output::Saml1 | Output::Saml2 => None,
            Output::Proxy => self.get_pgt(user).await,
            Output::Code => self.get_code(user, service, SCOPES).await,
            Output::Refresh => self.get_token(user, service, SCOPES, "refresh_token").await,
            Output::Offline => {
                let scopes = format!("{SCOPES} offline_access");
                self.get_token(user, service, &scopes, "refresh_token")
                    .await
            }
            Output::Userinfo | Output::Introspection => {
                self.get_token(user, service, SCOPES, "access_token").await
            }
            Output::Device => self.get_device_code(user, service).await,
            Output::ClientCredentials => {
                let fields = [
                    ("grant_type", "client_credentials"),
                    ("scope", "email phone"),
                ];
                member(
                    &self.post_as(service.name(), TOKEN, &fields).await,
                    "access_token",
                )
            }
            Output::Console | Output::Account => {
                self.open_page(user, output).await;
                None
            }
        };
        Held {
            output,
            service,
            credential,
        }
    }

    pub(super) async fn redeem(&self, user: &mut User, held: &Held) -> Outcome {
        let (service, client) = (held.service, held.service.name());
        let credential = held.credential.as_deref().unwrap_or("none");
        match held.output {
            Output::Cas => {
                let ticket = self
                    .get_ticket(user, &service.url())
                    .await
                    .unwrap_or_default();
                self.validate("p3/serviceValidate", &service.url(), &ticket)
                    .await
            }
            Output::Proxy => {
                let answer = self
                    .get(&format!(
                        "/cas/proxy?pgt={credential}&targetService={}",
                        service.url()
                    ))
                    .await;
                let ticket = between(&answer.body, "<cas:proxyTicket>", "<").unwrap_or_default();
                self.validate("p3/proxyValidate", &service.url(), ticket)
                    .await
            }
            Output::Saml1 => {
                let ticket = self
                    .get_ticket(user, &service.url())
                    .await
                    .unwrap_or_default();
                let path = format!("/cas/samlValidate?TARGET={}", service.url());
                let answer = self
                    .post_xml(Browser::new(), &path, envelope(&ticket))
                    .await;
                Outcome::if_contains(&answer, "NameIdentifier")
            }
            Output::Saml2 if user.login == Login::Ecp => {
                self.get_assertion_by_ecp(user, service).await
            }
            Output::Saml2 => self.get_assertion(user, service).await,
            Output::Code => Outcome::of_tokens(&self.redeem_code(service, credential).await),
            Output::Refresh | Output::Offline => {
                let fields = [
                    ("grant_type", "refresh_token"),
                    ("refresh_token", credential),
                ];
                Outcome::of_tokens(&self.post_as(client, TOKEN, &fields).await)
            }
            Output::Device => {
                let fields = [
                    ("grant_type", "urn:ietf:params:oauth:grant-type:device_code"),
                    ("device_code", credential),
                ];
                Outcome::of_tokens(&self.post_as(client, TOKEN, &fields).await)
            }
            Output::Userinfo => {
                let mut program =
                    Browser::new().with("authorization", &format!("Bearer {credential}"));
                Outcome::if_contains(
                    &program
                        .get(&self.node().router, "/cas/oidc/oidcProfile")
                        .await,
                    "\"sub\"",
                )
            }
            Output::Introspection | Output::ClientCredentials => {
                let answer = self
                    .post_as(API, "/cas/oidc/introspect", &[("token", credential)])
                    .await;
                Outcome::if_contains(&answer, "\"active\":true")
            }
            Output::Console | Output::Account => self.open_page(user, held.output).await,
        }
    }

    /// Both steps at once.
    pub(super) async fn try_output(
        &self,
        user: &mut User,
        output: Output,
        service: Service,
    ) -> Outcome {
        let held = self.hold(user, output, service).await;
        self.redeem(user, &held).await
    }

    pub(super) async fn post_as(
        &self,
        client: &str,
        path: &str,
        fields: &[(&str, &str)],
    ) -> Answer {
        let fields = [&[("client_id", client), ("client_secret", SECRET)], fields].concat();
        Browser::new()
            .post(&self.node().router, path, &fields)
            .await
    }

    async fn get(&self, path: &str) -> Answer {
        Browser::new().get(&self.node().router, path).await
    }

    async fn post_xml(&self, mut program: Browser, path: &str, xml: String) -> Answer {
        program
            .send(&self.node().router, Method::POST, path, Body::from(xml))
            .await
    }

    /// Follows redirects within Castor.
    pub(super) async fn browse(&self, user: &mut User, path: &str) -> (String, Answer) {
        let mut path = path.to_owned();
        for _ in 0..10 {
            let answer = user.browser.get(&self.node().router, &path).await;
            match answer.header("location") {
                next if next.starts_with("/cas/") => next.clone_into(&mut path),
                _ => return (path, answer),
            }
        }
        panic!("the redirects do not end: {path}");
    }

    async fn get_ticket(&self, user: &mut User, url: &str) -> Option<String> {
        if user.login != Login::Rest {
            return self
                .browse(user, &format!("/cas/login?service={}", encode(url)))
                .await
                .1
                .ticket();
        }
        let path = Some(&user.rest_session).filter(|path| !path.is_empty())?;
        let answer = user
            .browser
            .post(&self.node().router, path, &[("service", url)])
            .await;
        answer.status.is_success().then_some(answer.body)
    }

    async fn validate(&self, endpoint: &str, url: &str, ticket: &str) -> Outcome {
        let answer = self
            .get(&format!("/cas/{endpoint}?service={url}&ticket={ticket}"))
            .await;
        Outcome::if_contains(&answer, "authenticationSuccess")
    }

    async fn get_pgt(&self, user: &mut User) -> Option<String> {
        let ticket = self.get_ticket(user, PROXY).await?;
        let ticket = format!(
            "{ticket}&pgtUrl=https://localhost:{}/pgt",
            self.callback.port
        );
        let outcome = self.validate("serviceValidate", PROXY, &ticket).await;
        outcome
            .is_granted()
            .then(|| self.callback.parameter("pgtId"))
    }

    async fn get_assertion(&self, user: &mut User, service: Service) -> Outcome {
        let path = format!(
            "/cas/idp/profile/SAML2/Unsolicited/SSO?providerId={}",
            encode(&service.entity_id())
        );
        let (_, page) = self.browse(user, &path).await;
        let response = between(&page.body, "name=\"SAMLResponse\" value=\"", "\"").map(|text| {
            let text = text.replace("&#x2f;", "/").replace("&#x3d;", "=");
            String::from_utf8(STANDARD.decode(text).unwrap()).unwrap()
        });
        Outcome::of(&page, response.filter(|xml| xml.contains("AuthnStatement")))
    }

    async fn get_assertion_by_ecp(&self, user: &User, service: Service) -> Outcome {
        let attributes = [
            ("AssertionConsumerServiceURL", CLIENT_CONSUMER),
            ("ProtocolBinding", PAOS),
        ];
        let request = sign(request_from(&service.entity_id(), &attributes), &own_key()).unwrap();
        let basic = format!(
            "Basic {}",
            STANDARD.encode(format!("{}:{PASSWORD}", user.name))
        );
        let program = Browser::new().with("authorization", &basic);
        Outcome::if_contains(
            &self.post_xml(program, ECP, soap::envelope(&request)).await,
            "AuthnStatement",
        )
    }

    pub(super) async fn get_code(
        &self,
        user: &mut User,
        service: Service,
        scopes: &str,
    ) -> Option<String> {
        parameter(
            &self.browse(user, &authorize_path(service, scopes)).await.1,
            "code",
        )
    }

    pub(super) async fn redeem_code(&self, service: Service, code: &str) -> Answer {
        let back = redirect_uri(service);
        let fields = [
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", &back),
        ];
        self.post_as(service.name(), TOKEN, &fields).await
    }

    async fn get_token(
        &self,
        user: &mut User,
        service: Service,
        scopes: &str,
        kind: &str,
    ) -> Option<String> {
        let code = self.get_code(user, service, scopes).await?;
        member(&self.redeem_code(service, &code).await, kind)
    }

    async fn get_device_code(&self, user: &mut User, service: Service) -> Option<String> {
        let begun = self
            .post_as(
                service.name(),
                "/cas/oidc/deviceAuthorization",
                &[("scope", SCOPES)],
            )
            .await;
        let typed = [("user_code", &*member(&begun, "user_code")?)];
        let onward = user
            .browser
            .post(&self.node().router, DEVICE_PAGE, &typed)
            .await;
        let (_, page) = self.browse(user, onward.header("location")).await;
        let execution = page
            .body
            .contains("Did you start this?")
            .then(|| page.execution())?;
        let fields = [("execution", &*execution), ("_eventId", "proceed")];
        user.browser
            .post(&self.node().router, DEVICE_PAGE, &fields)
            .await;
        member(&begun, "device_code")
    }

    async fn open_page(&self, user: &mut User, output: Output) -> Outcome {
        let wanted = match output {
            Output::Console => "/cas/console/sessions?user=nobody",
            _ => "/cas/account",
        };
        let (path, page) = self.browse(user, wanted).await;
        Outcome::of(
            &page,
            (path == wanted && page.status == 200).then(String::new),
        )
    }
}
