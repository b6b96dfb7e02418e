//! Requests to sign out: those of the application end the session, and no others do.

use axum::http::StatusCode;
use castor_saml::binding::{self, Kind};
use castor_saml::message::{Code, Detail, LogoutRequest, LogoutResponse, NameId, Status};
use castor_saml::namespace::{ASSERTION, PROTOCOL};
use castor_saml::xml::{Element, Limits, read};
use jiff::SignedDuration;

use super::application::{
    POST_SLO, REDIRECT_SLO, REDIRECT_SSO, SentBy, Stage, WIKI, carried, foreign_key, logout,
    metadata, now, own_key, posted, redirected, request, sent, signed,
};
use super::fields::{self, answered};
use crate::util::application::Application;
use crate::util::operators::Who;
use crate::util::{Answer, Browser};

const LOGOUT: &str = "https://wiki.example.edu/saml/slo";

fn service(binding: &str) -> String {
    format!("<SingleLogoutService Binding=\"{binding}\" Location=\"{LOGOUT}\"/>")
}

/// Signs in at the application. Returns the name and the index that it learns.
async fn sign_in(stage: &Stage, browser: &mut Browser) -> (NameId, String) {
    sign_in_by(stage, browser, request(REDIRECT_SSO).text()).await
}

/// The same with this request.
async fn sign_in_by(stage: &Stage, browser: &mut Browser, request: &str) -> (NameId, String) {
    let response = answered(stage, browser, request).await;
    let assertion = response.required(ASSERTION, "Assertion").unwrap();
    let subject = assertion.required(ASSERTION, "Subject").unwrap();
    let name = subject.required(ASSERTION, "NameID").unwrap();
    let attribute = |name: &Element, key: &str| name.attribute(key).map(str::to_owned);
    let statement = assertion.required(ASSERTION, "AuthnStatement").unwrap();
    let name_id = NameId {
        value: name.text().unwrap().to_owned(),
        format: attribute(name, "Format"),
        name_qualifier: attribute(name, "NameQualifier"),
        sp_name_qualifier: attribute(name, "SPNameQualifier"),
    };
    (name_id, attribute(statement, "SessionIndex").unwrap())
}

async fn is_signed_in(stage: &Stage, browser: &mut Browser) -> bool {
    let page = stage.get(browser, "/cas/login").await;
    !page.body.contains("name=\"password\"")
}

#[tokio::test]
async fn a_forged_request_ends_no_session() {
    let stage = Stage::start(&service(binding::REDIRECT)).await;
    let mut browser = Browser::new();
    let (name, index) = sign_in(&stage, &mut browser).await;
    let ago = |minutes| now() - SignedDuration::from_mins(minutes);
    let good = logout(name.clone(), &index, now()).write().into_text();
    let old = logout(name.clone(), &index, ago(7)).write().into_text();
    let mut expired = logout(name.clone(), &index, now());
    expired.not_on_or_after = Some(ago(2));
    let expired = expired.write().into_text();
    let own = |text: &str| SentBy::Url(redirected(REDIRECT_SLO, text, None, &own_key()));
    let foreign = |text: &str| SentBy::Url(redirected(REDIRECT_SLO, text, None, &foreign_key()));
    let by_form = |key| {
        posted(
            POST_SLO,
            &signed(logout(name.clone(), &index, now()).write(), key),
        )
    };
    for (what, asked) in [
        ("foreign key", foreign(&good)),
        ("foreign key in a form", by_form(&foreign_key())),
        ("old", own(&old)),
        ("expired", own(&expired)),
        (
            "for others",
            own(&good.replace("sso.example.edu", "sso.example.org")),
        ),
        (
            "an encrypted name",
            own(&good.replace("saml2:NameID", "saml2:EncryptedID")),
        ),
        ("a request to sign in", own(request(REDIRECT_SLO).text())),
    ] {
        // The page would be the same without a session, so the browser with the session asks, too.
        if let SentBy::Url(url) = &asked {
            stage.get(&mut browser, url).await;
        }
        stage.refuses(what, asked).await;
        assert!(is_signed_in(&stage, &mut browser).await, "{what}");
    }
    // Another person, or another session.
    let mut other = name.clone();
    other.value.push('x');
    for request in [logout(other, &index, now()), logout(name, "_other", now())] {
        let url = redirected(REDIRECT_SLO, request.write().text(), None, &own_key());
        let answer = stage.get(&mut browser, &url).await;
        assert!(answer.header("location").starts_with(LOGOUT), "{answer:?}");
        assert!(is_signed_in(&stage, &mut browser).await);
    }
}

#[tokio::test]
async fn a_request_without_a_good_signature_asks_the_person_and_leads_back() {
    let stage = Stage::start(&service(binding::REDIRECT)).await;
    for way in ["redirect", "SHA-1", "form"] {
        let mut browser = Browser::new();
        let (name, index) = sign_in(&stage, &mut browser).await;
        let text = logout(name, &index, now()).write().into_text();
        let fields = binding::post::fields(Kind::Request, &text, Some("back"));
        let fields: Vec<_> = fields.iter().map(|(a, b)| (&**a, &**b)).collect();
        let plain = binding::redirect::url(REDIRECT_SLO, Kind::Request, &text, Some("back"), None);
        let old = redirected(REDIRECT_SLO, &text, Some("back"), &own_key());
        let page = match way {
            "redirect" => stage.get(&mut browser, &plain.unwrap()).await,
            "SHA-1" => {
                let old = old.replace("rsa-sha256", "rsa-sha1");
                stage.get(&mut browser, &old).await
            }
            _ => stage.post(&mut browser, POST_SLO, &fields).await,
        };
        assert!(page.body.contains("Sign out?"), "{way}: {page:?}");
        assert!(is_signed_in(&stage, &mut browser).await, "{way}");
        let (_, action) = page.body.split_once("method=\"post\" action=\"").unwrap();
        let action = action.split('"').next().unwrap();
        let action = action
            .replace("&#x2f;", "/")
            .replace("&#x3d;", "=")
            .replace("&amp;", "&");
        let answer = stage.post(&mut browser, &action, &[]).await;
        assert!(!is_signed_in(&stage, &mut browser).await, "{way}");
        assert!(
            answer.header("location").contains("RelayState=back"),
            "{way}: {answer:?}"
        );
        let response = redirected_message(&answer);
        assert!(response.is(PROTOCOL, "LogoutResponse"));
        assert_eq!(response.attribute("InResponseTo"), Some("_out"));
        let response = LogoutResponse::read(&response).unwrap();
        assert_eq!(response.status, Status::SUCCESS, "{way}");
    }
}

#[tokio::test]
async fn a_request_of_the_application_ends_the_session_and_is_answered_as_it_takes_answers() {
    for (way, is_form) in [(binding::REDIRECT, false), (binding::POST, true)] {
        let stage = Stage::start(&service(way)).await;
        let mut browser = Browser::new();
        let (name, index) = sign_in(&stage, &mut browser).await;
        let request = logout(name, &index, now()).write().into_text();
        let url = redirected(REDIRECT_SLO, &request, Some("back"), &own_key());
        let answer = stage.get(&mut browser, &url).await;
        if is_form {
            let response = sent(&answer);
            assert!(response.is(PROTOCOL, "LogoutResponse"));
            assert_eq!(response.attribute("InResponseTo"), Some("_out"));
        } else {
            assert_eq!(answer.status, StatusCode::FOUND, "{answer:?}");
            let location = answer.header("location");
            assert!(location.starts_with(LOGOUT) && location.contains("RelayState=back"));
        }
        assert!(!is_signed_in(&stage, &mut browser).await);
    }
}

#[tokio::test]
async fn the_browser_goes_to_applications_that_only_it_can_tell_and_comes_back() {
    for (way, is_form) in [(binding::REDIRECT, false), (binding::POST, true)] {
        let stage = Stage::start(&service(way)).await;
        let mut browser = Browser::new();
        let (name, index) = sign_in(&stage, &mut browser).await;
        // Signing in again replaces the session. The application still knows the old one.
        let router = &stage.cluster.nodes[0].router;
        browser.sign_in(router, "/cas/login?renew=true").await;
        let answer = stage.get(&mut browser, "/cas/logout").await;
        let request = if is_form {
            carried(&answer, Kind::Request)
        } else {
            redirected_message(&answer)
        };
        let request = LogoutRequest::read(&request).unwrap();
        assert_eq!(request.name_id, name);
        assert_eq!(request.session_indexes, [index]);
        assert!(!is_signed_in(&stage, &mut browser).await);
        // Whatever the application answers, the browser goes on.
        let back = format!("{REDIRECT_SLO}?SAMLResponse=x");
        let page = stage.get(&mut browser, &back).await;
        assert!(page.body.contains("You are signed out"), "{page:?}");
        assert!(!browser.cookies.contains_key("CASROUND"));
    }
}

#[tokio::test]
async fn a_request_ends_the_session_that_replaced_its_own() {
    let stage = Stage::start(&service(binding::REDIRECT)).await;
    let mut browser = Browser::new();
    let (name, index) = sign_in(&stage, &mut browser).await;
    let router = &stage.cluster.nodes[0].router;
    browser.sign_in(router, "/cas/login?renew=true").await;
    let request = logout(name, &index, now()).write().into_text();
    let url = redirected(REDIRECT_SLO, &request, None, &own_key());
    stage.get(&mut browser, &url).await;
    assert!(!is_signed_in(&stage, &mut browser).await);
}

#[tokio::test]
async fn a_browser_that_keeps_cookies_back_asks_again_from_our_own_page() {
    let stage = Stage::start(&service(binding::REDIRECT)).await;
    let mut browser = Browser::new();
    let (name, index) = sign_in(&stage, &mut browser).await;
    let request = logout(name, &index, now());
    let url = redirected(REDIRECT_SLO, request.write().text(), None, &own_key());
    // Outside the prefix there are no cookies.
    let (_, root) = url.split_once("/cas").unwrap();
    let answer = stage.get(&mut Browser::new(), root).await;
    assert_eq!(answer.header("location"), url);
    // Nor are there any with the form of another site.
    let signed = signed(request.write(), &own_key());
    let fields = binding::post::fields(Kind::Request, &signed, None);
    let fields: Vec<_> = fields
        .iter()
        .map(|(a, b)| (a.as_str(), b.as_str()))
        .collect();
    let page = stage.post(&mut Browser::new(), POST_SLO, &fields).await;
    let again = format!("{POST_SLO}?again");
    assert!(
        page.body.replace("&#x2f;", "/").contains(&again),
        "{page:?}"
    );
    assert!(carried(&page, Kind::Request).is(PROTOCOL, "LogoutRequest"));
    assert!(is_signed_in(&stage, &mut browser).await);
    let answer = stage.post(&mut browser, &again, &fields).await;
    assert!(answer.header("location").starts_with(LOGOUT), "{answer:?}");
    assert!(!is_signed_in(&stage, &mut browser).await);
}

/// Applications with a number at the end of their entity ids, in one document.
fn several(logouts: &[&str]) -> String {
    let one = |(number, logout): (usize, &&str)| metadata(&format!("{WIKI}/{number}"), logout);
    let all: String = logouts.iter().enumerate().map(one).collect();
    format!(
        "<EntitiesDescriptor xmlns=\"urn:oasis:names:tc:SAML:2.0:metadata\">{all}</EntitiesDescriptor>"
    )
}

/// Signs in at one of [`several`] applications.
async fn visit(stage: &Stage, browser: &mut Browser, number: usize) -> (NameId, String) {
    let mut request = fields::request();
    request.header.issuer = format!("{WIKI}/{number}");
    sign_in_by(stage, browser, request.write().text()).await
}

/// The message in a redirect to an application.
fn redirected_message(answer: &Answer) -> Element {
    let (to, query) = answer.header("location").split_once('?').unwrap();
    assert_eq!(to, LOGOUT);
    let received = binding::redirect::decode(query).unwrap();
    read(&received.message, &Limits::MESSAGE).unwrap()
}

#[tokio::test]
async fn a_request_may_leave_out_the_format_of_the_name() {
    let stage = Stage::start(&service(binding::REDIRECT)).await;
    let mut browser = Browser::new();
    let mut request = fields::request();
    request.name_id_format =
        Some("urn:oasis:names:tc:SAML:2.0:nameid-format:persistent".to_owned());
    let (name, index) = sign_in_by(&stage, &mut browser, request.write().text()).await;
    assert_eq!(name.value, "casuser");
    let name = NameId {
        value: name.value,
        ..NameId::default()
    };
    let request = logout(name, &index, now()).write().into_text();
    let url = redirected(REDIRECT_SLO, &request, None, &own_key());
    stage.get(&mut browser, &url).await;
    assert!(!is_signed_in(&stage, &mut browser).await);
}

#[tokio::test]
async fn a_definition_can_leave_logout_messages_unsigned() {
    let fields = r#", "signLogoutRequest": "FALSE", "signLogoutResponse": "FALSE""#;
    let metadata = metadata(WIKI, &service(binding::REDIRECT));
    let stage = Stage::of(&metadata, fields, vec![]).await;
    let mut browser = Browser::new();
    sign_in(&stage, &mut browser).await;
    let answer = stage.get(&mut browser, "/cas/logout").await;
    let url = answer.header("location");
    assert!(url.contains("SAMLRequest=") && !url.contains("Signature="));
    let (name, index) = sign_in(&stage, &mut browser).await;
    let request = logout(name, &index, now()).write().into_text();
    let url = redirected(REDIRECT_SLO, &request, None, &own_key());
    let answer = stage.get(&mut browser, &url).await;
    let url = answer.header("location");
    assert!(url.contains("SAMLResponse=") && !url.contains("Signature="));
}

#[tokio::test]
async fn a_definition_says_whether_and_how_a_logout_is_answered() {
    let both = service(binding::REDIRECT) + &service(binding::POST);
    for (field, is_answered) in [
        (r#", "logoutResponseBinding": "HTTP-POST""#, true),
        (r#", "logoutResponseEnabled": false"#, false),
    ] {
        let stage = Stage::of(&metadata(WIKI, &both), field, vec![]).await;
        let mut browser = Browser::new();
        let (name, index) = sign_in(&stage, &mut browser).await;
        let request = logout(name, &index, now()).write().into_text();
        let url = redirected(REDIRECT_SLO, &request, None, &own_key());
        let answer = stage.get(&mut browser, &url).await;
        if is_answered {
            assert!(sent(&answer).is(PROTOCOL, "LogoutResponse"));
        } else {
            assert!(answer.body.contains("You are signed out"), "{answer:?}");
        }
    }
}

#[tokio::test]
async fn a_browser_visits_as_many_applications_as_there_are() {
    const MANY: usize = 40;
    let by_form = service(binding::POST);
    let stage = Stage::of(&several(&[by_form.as_str(); MANY]), "", vec![]).await;
    let mut browser = Browser::new();
    for number in 0..MANY {
        visit(&stage, &mut browser, number).await;
    }
    let mut page = stage.get(&mut browser, "/cas/logout").await;
    for _ in 0..MANY {
        assert!(carried(&page, Kind::Request).is(PROTOCOL, "LogoutRequest"));
        let back = format!("{REDIRECT_SLO}?SAMLResponse=x");
        page = stage.get(&mut browser, &back).await;
    }
    assert!(page.body.contains("You are signed out"), "{page:?}");
    assert!(page.body.contains("<li>Wiki</li>"), "{page:?}");
}

#[tokio::test]
async fn an_application_learns_that_another_was_not_told() {
    let by_redirect = service(binding::REDIRECT);
    for (other, is_partial) in [("", true), (by_redirect.as_str(), false)] {
        let stage = Stage::of(&several(&[by_redirect.as_str(), other]), "", vec![]).await;
        let mut browser = Browser::new();
        visit(&stage, &mut browser, 1).await;
        let (name, index) = visit(&stage, &mut browser, 0).await;
        let mut request = logout(name, &index, now());
        request.header.issuer = format!("{WIKI}/0");
        let url = redirected(REDIRECT_SLO, request.write().text(), None, &own_key());
        let mut answer = stage.get(&mut browser, &url).await;
        if !is_partial {
            assert!(redirected_message(&answer).is(PROTOCOL, "LogoutRequest"));
            let back = format!("{REDIRECT_SLO}?SAMLResponse=x");
            answer = stage.get(&mut browser, &back).await;
        }
        let response = LogoutResponse::read(&redirected_message(&answer)).unwrap();
        let partial = Status::failure(Code::Success, Detail::PartialLogout);
        let expected = if is_partial { partial } else { Status::SUCCESS };
        assert_eq!(response.status, expected);
    }
}

#[tokio::test]
async fn an_application_that_cannot_be_told_now_is_in_the_record() {
    let metadata = metadata(WIKI, &service(binding::REDIRECT));
    let stage = Stage::of(&metadata, "", vec![("logout.retries", "0")]).await;
    let mut browser = Browser::new();
    sign_in(&stage, &mut browser).await;
    stage.refresh(&[]);
    stage.get(&mut browser, "/cas/logout").await;
    let cluster = &stage.cluster;
    let is_failure = |event: &serde_json::Value| {
        event["action"] == "LOGOUT_FAILED" && event["what"].to_string().contains("Wiki")
    };
    let is_there = || cluster.audit(0).iter().any(is_failure);
    cluster.until("the record has it", is_there).await;
}

/// Its metadata has an address on loopback, which no node calls for it.
#[tokio::test]
async fn the_browser_goes_where_no_node_may_call() {
    let application = Application::start().await;
    let soap = format!(
        "<SingleLogoutService Binding=\"{}\" Location=\"{}\"/>",
        binding::SOAP,
        application.url("/slo")
    );
    let stage = Stage::start(&(soap + &service(binding::REDIRECT))).await;
    let mut browser = Browser::new();
    sign_in(&stage, &mut browser).await;
    let answer = stage.get(&mut browser, "/cas/logout").await;
    assert!(redirected_message(&answer).is(PROTOCOL, "LogoutRequest"));
    assert_eq!(application.requests().len(), 0);
}

#[tokio::test]
async fn an_application_signs_out_by_the_name_that_another_identity_provider_gave() {
    let targeted_id = r#""requiredNameIdFormat": "persistent", "attributeReleasePolicy": {
        "salt": "s", "useUniformResourceName": true,
        "@class": "org.apereo.cas.support.saml.services.EduPersonTargetedIdAttributeReleasePolicy"}"#;
    let stage = Stage::start_with_documents(targeted_id).await;
    let operators = &stage.cluster.nodes[0].operators;
    let import = async |person: &str, name: &str| {
        let names = format!(
            r#"{{"names": [{{"application": "{WIKI}", "person": "{person}", "name": "{name}"}}]}}"#
        );
        let path = "/admin/v1/saml/name-ids";
        let answer = operators.ask_at(Who::Socket, "POST", path, &names).await;
        assert_eq!(answer, (200, r#"{"changed":1}"#.to_owned()));
    };
    // The users file can have both.
    import("CasUser", "c29tZWJvZHk").await;
    let (name, _) = sign_in(&stage, &mut Browser::new()).await;
    assert_eq!(name.value, "casuser");
    import("casuser", "bm9ib2R5").await;
    let mut browser = Browser::new();
    let (name, index) = sign_in(&stage, &mut browser).await;
    assert_eq!(name.value, "bm9ib2R5");
    let response = answered(&stage, &mut browser, request(REDIRECT_SSO).text()).await;
    let assertion = response.required(ASSERTION, "Assertion").unwrap();
    let attributes = assertion.required(ASSERTION, "AttributeStatement").unwrap();
    let attribute = attributes.required(ASSERTION, "Attribute").unwrap();
    let value = attribute.required(ASSERTION, "AttributeValue").unwrap();
    let pseudonym = value.required(ASSERTION, "NameID").unwrap();
    assert_eq!(pseudonym.text(), Ok("bm9ib2R5"));

    let asks = logout(name, &index, now()).write();
    let path = redirected(REDIRECT_SLO, asks.text(), None, &own_key());
    stage.get(&mut browser, &path).await;
    assert!(!is_signed_in(&stage, &mut browser).await);
}

#[tokio::test]
async fn an_imported_name_id_ignores_case_unless_another_account_has_that_spelling() {
    use crate::accounts::sources::{Account, start_rest, write_users_file};

    let (_file, file) = write_users_file(&[Account::new(1, "ada")]);
    let accounts = [Account::new(2, "Ada"), Account::new(3, "Grace")];
    let (_, rest) = start_rest(&accounts).await;
    let (metadata, format) = (
        metadata(WIKI, ""),
        r#", "requiredNameIdFormat": "persistent""#,
    );
    let stage = Stage::begin((&metadata, format), vec![file, rest], true).await;
    let node = &stage.cluster.nodes[0];
    let names = ["ada", "grace"]
        .map(|user| serde_json::json!({ "application": WIKI, "person": user, "name": user }));
    let import = serde_json::json!({ "names": names }).to_string();
    let answer = node
        .operators
        .ask_at(Who::Socket, "POST", "/admin/v1/saml/name-ids", &import)
        .await;
    assert_eq!(answer.0, 200);

    for (account, status) in accounts.iter().zip([403_u16, 200]) {
        let mut browser = Browser::new();
        let path = redirected(REDIRECT_SSO, request(REDIRECT_SSO).text(), None, &own_key());
        let login = stage
            .get(&mut browser, &path)
            .await
            .header("location")
            .to_owned();
        let (at_login, _) =
            crate::factors::with_password(&mut browser, node, &login, (&account.key, &account.key))
                .await;
        for answer in [at_login, stage.get(&mut browser, &login).await] {
            assert_eq!(answer.status, status, "{}: {answer:?}", account.name);
            assert_eq!(answer.body.contains("SAMLResponse"), status == 200);
        }
    }
}
