//! GitHub, another CAS server, and a proxy that vouches.

use castor_web::form;
use serde_json::json;

use super::stage::*;
use crate::util::{Answer, Browser};

#[tokio::test]
async fn github_says_by_its_api_who_it_is() {
    let table = r#"name = "GitHub", user = "id", prefix = "github:", account = "none", attributes = { email = "mail" },
        github = { url = "{url}", client_id = "castor", client_secret_file = "{folder}/secret" }"#;
    let stage = Stage::with(&[table.replace('\n', "")]).await;
    stage.will_answer(
        "/login/oauth/access_token",
        200,
        json!({ "access_token": "t" }),
    );
    stage.will_answer(
        "/api/v3/user",
        200,
        json!({ "id": 583_231, "email": "shown@example.org" }),
    );
    for is_verified in [true, false] {
        let addresses = json!([
            { "email": "second@example.org", "primary": false, "verified": true },
            { "email": "first@example.org", "primary": true, "verified": is_verified },
        ]);
        stage.will_answer("/api/v3/user/emails", 200, addresses);
        let mut browser = Browser::new();
        let away = stage.leave(&mut browser, "github", LOGIN).await;
        assert_eq!(
            parameter(&away, "redirect_uri"),
            Some(format!("{BASE}/login?client_name=GitHub"))
        );
        let back = format!(
            "/cas/login?client_name=GitHub&code=c&state={}",
            parameter(&away, "state").unwrap()
        );
        let learnt = stage
            .validated(&browser.get(stage.node(0), &back).await)
            .await;
        assert!(learnt.contains("<cas:user>github:583231<"), "{learnt}");
        assert_eq!(
            learnt.matches("@example.org").count(),
            usize::from(is_verified)
        );
        assert_eq!(learnt.contains("first@"), is_verified);
    }
    stage.will_answer("/api/v3/user/emails", 404, "");
    let mut browser = Browser::new();
    let state = parameter(&stage.leave(&mut browser, "github", LOGIN).await, "state").unwrap();
    let back = browser
        .get(
            stage.node(0),
            &format!("/cas/login?client_name=GitHub&code=c&state={state}"),
        )
        .await;
    assert_eq!(stage.user(&back).await, "github:583231");
    let renewed = Browser::new()
        .get(stage.node(0), &format!("{LOGIN}&renew=true"))
        .await;
    assert!(!renewed.body.contains("GitHub"), "it cannot ask again");
}

#[tokio::test]
async fn a_cas_server_validates_its_ticket_for_this_attempt_and_ends_the_session() {
    let table = r#"name = "old", cas.url = "{url}/cas", user = "user", user_pattern = ".+", account = "required""#;
    let stage = Stage::with(&[table.to_owned()]).await;
    let success = "\n<cas:serviceResponse xmlns:cas='http://www.yale.edu/tp/cas'><cas:authenticationSuccess>\
        <cas:user>jdoe7</cas:user><cas:attributes><cas:user>casuser</cas:user></cas:attributes>\
        </cas:authenticationSuccess></cas:serviceResponse>";
    stage.will_answer("/cas/p3/serviceValidate", 200, success);
    let mut browser = Browser::new();
    let away = stage
        .leave(&mut browser, "old", &format!("{LOGIN}&renew=true"))
        .await;
    let service = parameter(&away, "service").unwrap();
    let path = service.replace("https://sso.example.edu", "");
    let back = browser
        .get(stage.node(0), &format!("{path}&ticket=ST-1-old"))
        .await;
    assert_eq!(stage.user(&back).await, "jdoe7");
    let sent = |name| form::only(stage.asked("/cas/p3/serviceValidate")[0].as_bytes(), name);
    assert_eq!(
        (sent("service"), sent("renew")),
        (Some(service), Some("true".to_owned()))
    );

    for (ticket, stays) in [("ST-2-other", true), ("ST-1-old", false)] {
        let request = format!(
            "<p:LogoutRequest xmlns:p='urn:oasis:names:tc:SAML:2.0:protocol'>\
             <p:SessionIndex>{ticket}</p:SessionIndex></p:LogoutRequest>"
        );
        Browser::new()
            .post(stage.node(0), &path, &[("logoutRequest", &request)])
            .await;
        assert_eq!(stage.is_signed_in(&mut browser, 0).await, stays);
    }
}

#[tokio::test]
async fn a_header_counts_only_from_the_proxy_with_its_secret_at_its_path() {
    let table = r#"name = "krb", header = { proxies = ["127.0.0.1"], secret_file = "{folder}/secret" },
        user = "Remote-User", user_pattern = '(\w+)@EXAMPLE', account = "required""#;
    let stage = Stage::with(&[table.replace('\n', "")]).await;
    let through = async |mut browser: Browser, path: &str| -> Answer {
        let away = stage.leave(&mut browser, "krb", LOGIN).await;
        assert!(away.tgc().is_none());
        let back = format!("{path}state={}", parameter(&away, "state").unwrap());
        browser.get(stage.node(0), &back).await
    };
    let named = |browser: Browser| browser.with("remote-user", "casuser@EXAMPLE");
    let vouched = |browser| named(browser).with("castor-proxy-secret", SECRET);
    let own = "/cas/login/krb?";
    assert_eq!(
        stage
            .user(&through(vouched(Browser::new()), own).await)
            .await,
        "casuser"
    );
    for (browser, path, says) in [
        (named(Browser::new()), own, "missing or wrong"),
        (
            named(Browser::new()).with("castor-proxy-secret", "guessed"),
            own,
            "missing or wrong",
        ),
        (named(vouched(Browser::new())), own, "is repeated"),
        (
            vouched(Browser::from("192.0.2.7:1")).with("x-forwarded-for", "127.0.0.1"),
            own,
            "header.proxies",
        ),
        (
            vouched(Browser::new()),
            "/cas/login?client_name=krb&",
            "only at /login/NAME",
        ),
    ] {
        assert_refused(&through(browser, path).await, "could not accept");
        assert!(stage.why().contains(says), "{says}: {}", stage.why());
    }
    assert!(
        vouched(Browser::new())
            .get(stage.node(0), LOGIN)
            .await
            .tgc()
            .is_none()
    );
}
