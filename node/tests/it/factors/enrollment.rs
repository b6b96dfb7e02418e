//! Tests that recovery codes follow a verified enrollment, and survive a lost page.

use castor_sso::factors::MfaRecord;
use castor_user::UserName;

use super::{
    CASUSER, TotpDevice, open_account_page, recovery_codes, save_codes, start_cluster,
    submit_account_form, submit_code, submit_login_form, submit_password,
};
use crate::util::cas_fixture::between;
use crate::util::sites::{browser, hidden_field};
use crate::util::{Browser, TestNode, TestResponse};

const LOGIN: &str =
    "/cas/login?service=https://portal.example.edu/home&renew=true&authn_method=mfa-gauth";

/// A login that has reached the recovery codes.
struct Enrollment {
    browser: Browser,
    phone: TotpDevice,
    setup: TestResponse,
    codes: TestResponse,
}

async fn enroll(node: &TestNode) -> Enrollment {
    let mut browser = browser();
    let (setup, _) = submit_password(&mut browser, node, LOGIN, CASUSER).await;
    assert!(recovery_codes(&setup).is_empty(), "{setup:?}");
    let mut phone = scan(&setup);
    let codes = submit_code(&mut browser, node, (&setup, LOGIN), &phone.next_code()).await;
    Enrollment {
        browser,
        phone,
        setup,
        codes,
    }
}

fn scan(page: &TestResponse) -> TotpDevice {
    TotpDevice::new(between(&page.body, "<code class=\"secret\">", "<").unwrap())
}

async fn assert_code_works(node: &TestNode, code: &str) {
    let mut other = browser();
    let (prompt, _) = submit_password(&mut other, node, LOGIN, CASUSER).await;
    let response = submit_code(&mut other, node, (&prompt, LOGIN), code).await;
    assert!(response.ticket().is_some(), "{response:?}");
}

#[tokio::test]
async fn reload_repeats_the_codes_until_they_are_saved() {
    let cluster = start_cluster(&[]).await;
    let node = &cluster.nodes[0];
    let mut jane = enroll(node).await;

    // A consumed attempt still answers retries for a few seconds. After that it is like an unknown one.
    let fields = [
        ("attempt", "gone"),
        ("code", "000000"),
        ("_eventId", "factor"),
    ];
    let reloaded = submit_login_form(&mut jane.browser, node, (LOGIN, &jane.setup), &fields).await;
    assert_eq!(recovery_codes(&reloaded), recovery_codes(&jane.codes));
    let response = save_codes(&mut jane.browser, node, &reloaded, LOGIN).await;
    assert!(response.ticket().is_some(), "{response:?}");

    for page in [&jane.setup, &reloaded] {
        let late = submit_code(&mut jane.browser, node, (page, LOGIN), "").await;
        assert!(recovery_codes(&late).is_empty() && late.ticket().is_none());
    }
    assert_code_works(node, recovery_codes(&jane.codes)[0]).await;
}

#[tokio::test]
async fn next_login_shows_codes_that_never_arrived() {
    let cluster = start_cluster(&[]).await;
    let node = &cluster.nodes[0];
    let mut jane = enroll(node).await;
    jane.browser.cookies.remove("__Host-CASENROLLED").unwrap();

    let (prompt, _) = submit_password(&mut jane.browser, node, LOGIN, CASUSER).await;
    let code = jane.phone.next_code();
    let page = submit_code(&mut jane.browser, node, (&prompt, LOGIN), &code).await;

    assert_eq!(recovery_codes(&page), recovery_codes(&jane.codes));
    let response = save_codes(&mut browser(), node, &page, LOGIN).await;
    assert!(response.tgc().is_none(), "another browser: {response:?}");
}

#[tokio::test]
async fn login_does_not_continue_after_the_factor_is_removed() {
    let cluster = start_cluster(&[]).await;
    let node = &cluster.nodes[0];
    let mut jane = enroll(node).await;
    let factors = &node.sso.factors;
    let remove = |record: &mut MfaRecord| record.totp.pop().is_some();
    let user = UserName::from_stored(CASUSER.0);
    assert!(factors.update(&user, CASUSER.0, remove).await.unwrap());

    let response = save_codes(&mut jane.browser, node, &jane.codes, LOGIN).await;

    assert!(
        response.tgc().is_none() && response.body.contains("id=\"password\""),
        "{response:?}"
    );
}

#[tokio::test]
async fn account_page_gives_codes_with_the_first_factor_only() {
    let cluster = start_cluster(&[]).await;
    let node = &cluster.nodes[0];
    let (mut jane, page) = open_account_page(node, CASUSER, None).await;
    let mut results = Vec::new();
    for _ in 0..2 {
        let setup = submit_account_form(&mut jane, node, (&page, "/app"), &[]).await;
        let code = scan(&setup).next_code();
        let fields = [
            ("sealed", hidden_field(&setup, "<form", "sealed")),
            ("code", &*code),
        ];
        for _ in 0..2 {
            results.push(
                submit_account_form(&mut jane, node, (&setup, "/app-confirm"), &fields).await,
            );
        }
    }

    let codes: Vec<_> = results.iter().map(recovery_codes).collect();
    assert_eq!(codes[0], codes[1]);
    assert!(codes[2].is_empty() && codes[3].is_empty(), "{codes:?}");
    assert_code_works(node, codes[0][0]).await;
}
