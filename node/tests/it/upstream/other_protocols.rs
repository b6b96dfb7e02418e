//! Tests login through GitHub, another CAS server, and an authenticating proxy.

use castor_web::form;
use serde_json::json;

use super::fixture::*;
use crate::util::{Browser, TestResponse};

#[tokio::test]
async fn github_user_is_read_from_api() {
    let table = r#"name = "GitHub", user = "id", prefix = "github:", account = "none", attributes = { email = "mail" },
        github = { url = "{url}", client_id = "castor", client_secret_file = "{folder}/secret" }"#;
    let fixture = UpstreamFixture::with_idps(&[table.replace('\n', "")]).await;
    fixture.set_response(
        "/login/oauth/access_token",
        200,
        json!({ "access_token": "t" }),
    );
    fixture.set_response(
        "/api/v3/user",
        200,
        json!({ "id": 583_231, "email": "shown@example.org" }),
    );
    for is_verified in [true, false] {
        let addresses = json!([
            { "email": "second@example.org", "primary": false, "verified": true },
            { "email": "first@example.org", "primary": true, "verified": is_verified },
        ]);
        fixture.set_response("/api/v3/user/emails", 200, addresses);
        let mut browser = Browser::new();
        let redirect = fixture.redirect_to_idp(&mut browser, "github", LOGIN).await;
        assert_eq!(
            redirect_param(&redirect, "redirect_uri"),
            Some(format!("{BASE_URL}/login?client_name=GitHub"))
        );
        let callback = format!(
            "/cas/login?client_name=GitHub&code=c&state={}",
            redirect_param(&redirect, "state").unwrap()
        );
        let validation = fixture
            .validate_ticket(&browser.get(fixture.router(0), &callback).await)
            .await;
        assert!(
            validation.contains("<cas:user>github:583231<"),
            "{validation}"
        );
        assert_eq!(
            validation.matches("@example.org").count(),
            usize::from(is_verified)
        );
        assert_eq!(validation.contains("first@"), is_verified);
    }
    fixture.set_response("/api/v3/user/emails", 404, "");
    let mut browser = Browser::new();
    let state = redirect_param(
        &fixture.redirect_to_idp(&mut browser, "github", LOGIN).await,
        "state",
    )
    .unwrap();
    let callback = browser
        .get(
            fixture.router(0),
            &format!("/cas/login?client_name=GitHub&code=c&state={state}"),
        )
        .await;
    assert_eq!(fixture.validated_user(&callback).await, "github:583231");
    let renewed = Browser::new()
        .get(fixture.router(0), &format!("{LOGIN}&renew=true"))
        .await;
    assert!(
        !renewed.body.contains("GitHub"),
        "GitHub cannot force reauthentication"
    );
}

#[tokio::test]
async fn cas_idp_validates_ticket_and_supports_single_logout() {
    let table = r#"name = "old", cas.url = "{url}/cas", user = "user", user_pattern = ".+", account = "required""#;
    let fixture = UpstreamFixture::with_idps(&[table.to_owned()]).await;
    let success = "\n<cas:serviceResponse xmlns:cas='http://www.yale.edu/tp/cas'><cas:authenticationSuccess>\
        <cas:user>jdoe7</cas:user><cas:attributes><cas:user>casuser</cas:user></cas:attributes>\
        </cas:authenticationSuccess></cas:serviceResponse>";
    fixture.set_response("/cas/p3/serviceValidate", 200, success);
    let mut browser = Browser::new();
    let redirect = fixture
        .redirect_to_idp(&mut browser, "old", &format!("{LOGIN}&renew=true"))
        .await;
    let service = redirect_param(&redirect, "service").unwrap();
    let path = service.replace("https://sso.example.edu", "");
    let response = browser
        .get(fixture.router(0), &format!("{path}&ticket=ST-1-old"))
        .await;
    assert_eq!(fixture.validated_user(&response).await, "jdoe7");
    let validation_param = |name| {
        form::find_single(
            fixture.requests_to("/cas/p3/serviceValidate")[0].as_bytes(),
            name,
        )
    };
    assert_eq!(
        (validation_param("service"), validation_param("renew")),
        (Some(service), Some("true".to_owned()))
    );

    for (ticket, stays_active) in [("ST-2-other", true), ("ST-1-old", false)] {
        let request = format!(
            "<p:LogoutRequest xmlns:p='urn:oasis:names:tc:SAML:2.0:protocol'>\
             <p:SessionIndex>{ticket}</p:SessionIndex></p:LogoutRequest>"
        );
        Browser::new()
            .post(fixture.router(0), &path, &[("logoutRequest", &request)])
            .await;
        assert_eq!(fixture.is_logged_in(&mut browser, 0).await, stays_active);
    }
}

#[tokio::test]
async fn header_login_requires_proxy_address_secret_and_path() {
    let table = r#"name = "krb", header = { proxies = ["127.0.0.1"], secret_file = "{folder}/secret" },
        user = "Remote-User", user_pattern = '(\w+)@EXAMPLE', account = "required""#;
    let fixture = UpstreamFixture::with_idps(&[table.replace('\n', "")]).await;
    let log_in = async |mut browser: Browser, path: &str| -> TestResponse {
        let redirect = fixture.redirect_to_idp(&mut browser, "krb", LOGIN).await;
        assert!(redirect.tgc().is_none());
        let callback = format!(
            "{path}state={}",
            redirect_param(&redirect, "state").unwrap()
        );
        browser.get(fixture.router(0), &callback).await
    };
    let with_user = |browser: Browser| browser.with_header("remote-user", "casuser@EXAMPLE");
    let with_secret = |browser| with_user(browser).with_header("castor-proxy-secret", SECRET);
    let callback_path = "/cas/login/krb?";
    assert_eq!(
        fixture
            .validated_user(&log_in(with_secret(Browser::new()), callback_path).await)
            .await,
        "casuser"
    );
    for (browser, path, message) in [
        (with_user(Browser::new()), callback_path, "missing or wrong"),
        (
            with_user(Browser::new()).with_header("castor-proxy-secret", "guessed"),
            callback_path,
            "missing or wrong",
        ),
        (
            with_user(with_secret(Browser::new())),
            callback_path,
            "is repeated",
        ),
        (
            with_secret(Browser::from_address("192.0.2.7:1"))
                .with_header("x-forwarded-for", "127.0.0.1"),
            callback_path,
            "header.proxies",
        ),
        (
            with_secret(Browser::new()),
            "/cas/login?client_name=krb&",
            "only at /login/NAME",
        ),
    ] {
        assert_refused(&log_in(browser, path).await, "could not accept");
        assert!(
            fixture.last_refusal().contains(message),
            "{message}: {}",
            fixture.last_refusal()
        );
    }
    assert!(
        with_secret(Browser::new())
            .get(fixture.router(0), LOGIN)
            .await
            .tgc()
            .is_none()
    );
}
