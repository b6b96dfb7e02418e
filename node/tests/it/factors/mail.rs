//! Tests the mail that notifies users of MFA events. Each event is reported once, without secrets.

use std::time::Duration;

use castor_config::types::HostPort;
use castor_config::{MailSecurity, MailServer as MailServerConfig};
use prometheus::TextEncoder;
use serde_json::Value;
use tokio::net::TcpListener;

use super::brute_force::{WRONG_CODE, clear_throttle};
use super::resets::reset_mfa;
use super::{
    ACCOUNT, CASUSER, PUBLIC_URL, TotpDevice, enroll_totp, mfa_record, open_account_page,
    start_cluster, submit_account_form, submit_code, submit_password,
};
use crate::util::TestCluster;
use crate::util::cas_fixture::between;
use crate::util::cluster::{TestNode, wait_until};
use crate::util::mail_server::{self, MockSmtpServer};
use crate::util::operators::AdminCaller;
use crate::util::sites::browser;

const FROM: (&str, &str) = ("mail.from", "Example University <noreply@example.edu>");

/// Starts a cluster that sends mail to this local port.
async fn start_with_smtp(port: u16) -> TestCluster {
    let url = format!("smtp://127.0.0.1:{port}");
    start_cluster(&[
        PUBLIC_URL,
        FROM,
        ("mail.server", url.leak()),
        ("web.help.factor", "mailto:help@example.edu"),
    ])
    .await
}

fn subject(mail: &str) -> &str {
    between(mail, "Subject: ", "\r\n").unwrap()
}

/// Enrolls a TOTP authenticator for `casuser`, submitting the confirmation twice.
async fn enroll_via_account_page(node: &TestNode) -> TotpDevice {
    let (mut jane, page) = open_account_page(node, CASUSER, None).await;
    let setup = submit_account_form(&mut jane, node, (&page, "/app"), &[]).await;
    let mut phone = TotpDevice::new(between(&setup.body, "<code class=\"secret\">", "<").unwrap());
    let sealed = between(&setup.body, "name=\"sealed\" value=\"", "\"").unwrap();
    let code = phone.next_code();
    let name = "Call +1 555 0100 now";
    let fields = [("sealed", sealed), ("name", name), ("code", &*code)];
    for _ in 0..2 {
        let page = submit_account_form(&mut jane, node, (&setup, "/app-confirm"), &fields).await;
        assert!(page.body.contains("is registered"), "{}", page.body);
    }
    phone
}

#[tokio::test]
async fn each_event_sends_one_mail_without_secrets() {
    let server = MockSmtpServer::start(MailSecurity::Plain, &[]).await;
    let cluster = start_with_smtp(server.port).await;
    let node = &cluster.nodes[0];
    let mut phone = enroll_via_account_page(node).await;
    server.wait_for_mails(1).await;
    let (mut jane, page) = open_account_page(node, CASUSER, Some(&mut phone)).await;
    let codes_page = submit_account_form(&mut jane, node, (&page, "/codes"), &[]).await;
    let code = between(&codes_page.body, "<li><code>", "<").unwrap();
    server.wait_for_mails(2).await;
    let mut other_browser = browser();
    let (prompt, login) = submit_password(&mut other_browser, node, ACCOUNT, CASUSER).await;
    submit_code(&mut other_browser, node, (&prompt, &login), code).await;
    server.wait_for_mails(3).await;
    let id = mfa_record(node, "casuser").totp[0].id.clone();
    submit_account_form(&mut jane, node, (&page, "/remove"), &[("factor", &id)]).await;
    server.wait_for_mails(4).await;
    let response = reset_mfa(node, AdminCaller::Socket, "casuser").await;

    let mails = server.wait_for_mails(5).await;
    let subjects: Vec<&str> = mails.iter().map(|mail| subject(mail)).collect();
    assert_eq!(
        subjects,
        [
            "An authenticator app was added to your account",
            "You have new recovery codes",
            "A recovery code was used for your account",
            "An authenticator app was removed from your account",
            "The help desk has issued a bypass code for your account",
        ]
    );
    assert!(mails[2].contains("Codes left: 9."), "{}", mails[2]);
    for mail in &mails {
        for part in [
            "From: \"Example University\" <noreply@example.edu>\r\n",
            "To: casuser@example.edu\r\n",
            "Auto-Submitted: auto-generated\r\n",
            "Account: casuser\r\n",
            "Help: help@example.edu\r\n",
            "https://sso.example.edu/cas/account\r\n",
        ] {
            assert!(mail.contains(part), "{part}{mail}");
        }
        for secret in ["555 0100", code, response["pass"].as_str().unwrap()] {
            assert!(!mail.contains(secret), "{mail}");
        }
    }
    reset_mfa(node, AdminCaller::Socket, "casuser").await;
    server.wait_for_mails(6).await;
}

#[tokio::test]
async fn brute_force_warning_is_sent_once_per_hour() {
    let server = MockSmtpServer::start(MailSecurity::Plain, &[]).await;
    let cluster = start_with_smtp(server.port).await;
    let node = &cluster.nodes[0];
    enroll_totp(node, "casuser", "Phone").await;
    for number in 1..=10 {
        // Each guess starts a new login, which avoids the per-login limit.
        let mut attacker = browser();
        let (prompt, login) = submit_password(&mut attacker, node, ACCOUNT, CASUSER).await;
        let result = submit_code(&mut attacker, node, (&prompt, &login), WRONG_CODE).await;
        assert_eq!(result.status, 401, "{number}");
        clear_throttle(node).await;
        if number == 5 {
            server.wait_for_mails(1).await;
        }
    }
    reset_mfa(node, AdminCaller::Socket, "casuser").await;
    let mails = server.wait_for_mails(2).await;
    assert_eq!(subject(&mails[0]), "Someone may know your password");
    let removed = "The help desk has removed your second factor";
    assert_eq!(subject(&mails[1]), removed);
    assert_eq!(mails.len(), 2, "{mails:?}");
}

/// Returns the action and detail of each audit event about mail.
fn mail_events(cluster: &TestCluster) -> Vec<(String, String)> {
    let text = |event: &Value, key: &str| event[key].as_str().unwrap().to_owned();
    let events = cluster.audit_events(0).into_iter();
    let events = events.map(|event| (text(&event, "action"), text(&event, "what")));
    events
        .filter(|(action, _)| action.starts_with("MFA_MAIL"))
        .collect()
}

#[tokio::test]
async fn delivery_is_retried_and_failures_are_audited() {
    let replies = [
        "451 later",
        "550 relaying denied",
        "MAIL 550 nobody here",
        "250 go on",
        "550 5.1.1 nobody here",
        "550 no such user",
    ];
    let server = MockSmtpServer::start(MailSecurity::Plain, &replies).await;
    let cluster = start_with_smtp(server.port).await;
    let node = &cluster.nodes[0];
    for (count, user, action, message) in [
        (1, "", "MFA_MAIL_SENT", "app_added: casuser@example.edu"),
        (
            2,
            "professor",
            "MFA_MAIL_FAILED",
            "reset: no address is known",
        ),
        (3, "casuser", "MFA_MAIL_FAILED", "nobody here"),
        (4, "casuser", "MFA_MAIL_FAILED", "no such user"),
    ] {
        match user {
            "" => drop(enroll_via_account_page(node).await),
            user => drop(reset_mfa(node, AdminCaller::Socket, user).await),
        }
        wait_until("the delivery result is audited", || {
            mail_events(&cluster).len() == count
        })
        .await;
        let (recorded, detail) = mail_events(&cluster).remove(count - 1);
        assert!(
            recorded == action && detail.contains(message),
            "{recorded}: {detail}"
        );
    }
    assert_eq!(server.wait_for_mails(1).await.len(), 1);
    let refused = "castor_mail_notices_total{outcome=\"refused\"} 2\n";
    let metrics = TextEncoder::new().encode_to_string(&node.metrics.gather());
    let metrics = metrics.unwrap();
    assert!(metrics.contains(refused), "{metrics}");
}

#[tokio::test]
async fn pending_mails_are_limited_per_user() {
    // The server never responds, so the mails stay pending.
    let server = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let cluster = start_with_smtp(server.local_addr().unwrap().port()).await;
    let node = &cluster.nodes[0];
    let mut phone = enroll_totp(node, "casuser", "Phone").await;
    let (mut jane, page) = open_account_page(node, CASUSER, Some(&mut phone)).await;
    for _ in 0..6 {
        submit_account_form(&mut jane, node, (&page, "/codes"), &[]).await;
    }
    wait_until("a mail is dropped", || !mail_events(&cluster).is_empty()).await;
    let (action, detail) = mail_events(&cluster).remove(0);
    assert_eq!(action, "MFA_MAIL_FAILED");
    assert!(detail.starts_with("codes: 5 other mails"), "{detail}");
}

/// Sends the request of `castor mail test`.
async fn send_test_mail(node: &TestNode) -> (u16, String) {
    let operators = &node.operators;
    let (path, form) = ("/admin/v1/mail/test", "address=jane%40example.edu");
    operators
        .request(AdminCaller::Socket, "POST", path, form)
        .await
}

#[tokio::test]
async fn smtp_uses_tls_and_authentication() {
    let cluster = start_cluster(&[FROM, ("mail.timeout", "5s")]).await;
    let node = &cluster.nodes[0];
    let (code, message) = send_test_mail(node).await;
    assert!(
        code == 502 && message.contains("set mail.server"),
        "{message}"
    );
    let password = tempfile::NamedTempFile::new().unwrap();
    for security in [MailSecurity::Tls, MailSecurity::StartTls] {
        let server = MockSmtpServer::start(security, &[]).await;
        let mut config = castor_config::Config::clone(&node.sso.config.load());
        let address = HostPort {
            host: "localhost".to_owned(),
            port: server.port,
        };
        config.mail.server = Some(MailServerConfig { address, security });
        config.mail.user = Some(mail_server::CREDENTIALS.0.to_owned());
        config.mail.password_file = Some(password.path().to_owned());
        for (ca_file, secret, expected) in [
            (None, "secret\n", "certificate"),
            (Some(server.ca_file().to_owned()), "guess\n", "535"),
            (
                Some(server.ca_file().to_owned()),
                "secret\n",
                "\"sent\":true",
            ),
        ] {
            std::fs::write(password.path(), secret).unwrap();
            config.mail.ca_file = ca_file;
            node.sso.config.store(config.clone());
            let (code, message) = send_test_mail(node).await;
            assert!(message.contains(expected), "{security:?}: {code} {message}");
        }
        let mails = server.wait_for_mails(1).await;
        assert!(mails.len() == 1 && mails[0].contains("To: jane@example.edu"));
    }
}

#[tokio::test]
async fn shutdown_waits_until_delivery_is_audited() {
    let replies = ["451 later"; 20];
    let server = MockSmtpServer::start(MailSecurity::Plain, &replies).await;
    let cluster = start_with_smtp(server.port).await;
    let node = &cluster.nodes[0];
    reset_mfa(node, AdminCaller::Socket, "casuser").await;
    let factors = &node.sso.factors;
    factors.mail().drain(Duration::from_secs(3)).await;
    let events = mail_events(&cluster);
    assert!(
        events.len() == 1 && events[0].0 == "MFA_MAIL_FAILED",
        "{events:?}"
    );
}

#[tokio::test]
async fn unacknowledged_mail_is_sent_at_most_twice() {
    let server = MockSmtpServer::start(MailSecurity::Plain, &["LETTER"; 5]).await;
    let cluster = start_with_smtp(server.port).await;
    reset_mfa(&cluster.nodes[0], AdminCaller::Socket, "casuser").await;
    wait_until("the delivery result is audited", || {
        !mail_events(&cluster).is_empty()
    })
    .await;
    let (action, detail) = mail_events(&cluster).remove(0);
    assert_eq!(action, "MFA_MAIL_FAILED");
    assert!(detail.contains("it may have accepted the mail"), "{detail}");
    assert_eq!(server.wait_for_mails(2).await.len(), 2);
}

#[tokio::test]
async fn greeting_uses_configured_name_and_slow_server_is_tolerated() {
    let server = MockSmtpServer::start(MailSecurity::Plain, &["LETTER slowly"]).await;
    let url: &str = format!("smtp://127.0.0.1:{}", server.port).leak();
    let hostname = ("mail.own_name", "sso1.example.edu");
    let settings = [FROM, hostname, ("mail.server", url), ("mail.timeout", "1s")];
    let cluster = start_cluster(&settings).await;
    let (code, message) = send_test_mail(&cluster.nodes[0]).await;
    assert!(
        code == 200 && message.contains("\"sent\":true"),
        "{message}"
    );
    assert_eq!(server.greetings(), ["sso1.example.edu"]);
}
