//! Tests the pending login between the password and the one-time code, which must not be
//! replayable.

use super::{CASUSER, enroll_totp, start_cluster, submit_code, submit_password};
use crate::util::sites::browser;

const LOGIN: &str = "/cas/account";

#[tokio::test]
async fn replayed_code_is_rejected_after_logout() {
    let cluster = start_cluster(&[]).await;
    let node = &cluster.nodes[0];
    let mut phone = enroll_totp(node, "casuser", "Phone").await;
    let mut jane = browser();
    let (page, login) = submit_password(&mut jane, node, LOGIN, CASUSER).await;
    let code = phone.next_code();
    // A double click submits the form again before the first response arrives.
    let mut duplicate = browser();
    duplicate.cookies.clone_from(&jane.cookies);
    for browser in [&mut jane, &mut duplicate] {
        let response = submit_code(browser, node, (&page, &login), &code).await;
        assert!(response.tgc().is_some(), "{response:?}");
    }
    // Submitting once more keeps the existing session.
    let response = submit_code(&mut jane, node, (&page, &login), "000000").await;
    assert!(response.status.is_redirection() && response.tgc().is_none());
    // After logout, the next user of the browser goes back and resubmits the form.
    jane.get(&node.router, "/cas/logout").await;
    let response = submit_code(&mut jane, node, (&page, &login), &code).await;
    assert!(response.tgc().is_none() && response.body.contains("id=\"password\""));
    // The form is rejected without the browser's cookies.
    let response = submit_code(&mut browser(), node, (&page, &login), &phone.next_code()).await;
    assert!(response.tgc().is_none() && response.body.contains("id=\"password\""));
}
