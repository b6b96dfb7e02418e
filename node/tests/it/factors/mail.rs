//! Mail to people: what has happened to their second factors, once, and without secrets.

use std::time::Duration;

use castor_config::types::HostPort;
use castor_config::{MailSecurity, MailServer as Settings};
use prometheus::TextEncoder;
use serde_json::Value;
use tokio::net::TcpListener;

use super::guessing::{WRONG, end_pause};
use super::resets::reset;
use super::{
    ACCOUNT, CASUSER, PUBLIC_URL, Phone, cluster, give_app, record, send, signed_in, with_code,
    with_password,
};
use crate::util::Cluster;
use crate::util::cluster::{Node, until};
use crate::util::mail_server::{self, MailServer};
use crate::util::operators::Who;
use crate::util::scene::between;
use crate::util::sites::browser;

const FROM: (&str, &str) = ("mail.from", "Example University <noreply@example.edu>");

/// A cluster that sends its mail to this port.
async fn cluster_with(port: u16) -> Cluster {
    let place = format!("smtp://127.0.0.1:{port}");
    cluster(&[
        PUBLIC_URL,
        FROM,
        ("mail.server", place.leak()),
        ("web.help.factor", "mailto:help@example.edu"),
    ])
    .await
}

fn subject(letter: &str) -> &str {
    between(letter, "Subject: ", "\r\n").unwrap()
}

/// Gives somebody an app at their own page, with a form that is sent twice.
async fn add_app(node: &Node) -> Phone {
    let (mut jane, page) = signed_in(node, CASUSER, None).await;
    let setup = send(&mut jane, node, (&page, "/app"), &[]).await;
    let mut phone = Phone::new(between(&setup.body, "<code class=\"secret\">", "<").unwrap());
    let sealed = between(&setup.body, "name=\"sealed\" value=\"", "\"").unwrap();
    let code = phone.code();
    let name = "Call +1 555 0100 now";
    let fields = [("sealed", sealed), ("name", name), ("code", &*code)];
    for _ in 0..2 {
        let page = send(&mut jane, node, (&setup, "/app-confirm"), &fields).await;
        assert!(page.body.contains("is registered"), "{}", page.body);
    }
    phone
}

#[tokio::test]
async fn each_event_makes_one_mail_without_secrets() {
    let server = MailServer::start(MailSecurity::Plain, &[]).await;
    let cluster = cluster_with(server.port).await;
    let node = &cluster.nodes[0];
    let mut phone = add_app(node).await;
    server.letters(1).await;
    let (mut jane, page) = signed_in(node, CASUSER, Some(&mut phone)).await;
    let shown = send(&mut jane, node, (&page, "/codes"), &[]).await;
    let code = between(&shown.body, "<li><code>", "<").unwrap();
    server.letters(2).await;
    let mut lost = browser();
    let (asked, login) = with_password(&mut lost, node, ACCOUNT, CASUSER).await;
    with_code(&mut lost, node, (&asked, &login), code).await;
    server.letters(3).await;
    let id = record(node, "casuser").apps[0].id.clone();
    send(&mut jane, node, (&page, "/remove"), &[("factor", &id)]).await;
    server.letters(4).await;
    let answer = reset(node, Who::Socket, "casuser").await;

    let letters = server.letters(5).await;
    let subjects: Vec<&str> = letters.iter().map(|letter| subject(letter)).collect();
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
    assert!(letters[2].contains("Codes left: 9."), "{}", letters[2]);
    for letter in &letters {
        for part in [
            "From: \"Example University\" <noreply@example.edu>\r\n",
            "To: casuser@example.edu\r\n",
            "Auto-Submitted: auto-generated\r\n",
            "Account: casuser\r\n",
            "Help: help@example.edu\r\n",
            "https://sso.example.edu/cas/account\r\n",
        ] {
            assert!(letter.contains(part), "{part}{letter}");
        }
        for secret in ["555 0100", code, answer["pass"].as_str().unwrap()] {
            assert!(!letter.contains(secret), "{letter}");
        }
    }
    reset(node, Who::Socket, "casuser").await;
    server.letters(6).await;
}

#[tokio::test]
async fn somebody_who_guesses_codes_is_told_of_once_in_an_hour() {
    let server = MailServer::start(MailSecurity::Plain, &[]).await;
    let cluster = cluster_with(server.port).await;
    let node = &cluster.nodes[0];
    give_app(node, "casuser", "Phone").await;
    for number in 1..=10 {
        // Each at a sign-in of its own, so that no page counts them.
        let mut thief = browser();
        let (asked, login) = with_password(&mut thief, node, ACCOUNT, CASUSER).await;
        let again = with_code(&mut thief, node, (&asked, &login), WRONG).await;
        assert_eq!(again.status, 401, "{number}");
        end_pause(node).await;
        if number == 5 {
            server.letters(1).await;
        }
    }
    reset(node, Who::Socket, "casuser").await;
    let letters = server.letters(2).await;
    assert_eq!(subject(&letters[0]), "Somebody may know your password");
    let removed = "The help desk has removed your second factor";
    assert_eq!(subject(&letters[1]), removed);
    assert_eq!(letters.len(), 2, "{letters:?}");
}

/// The audit events about mail, and their texts.
fn mail_events(cluster: &Cluster) -> Vec<(String, String)> {
    let text = |event: &Value, key: &str| event[key].as_str().unwrap().to_owned();
    let events = cluster.audit(0).into_iter();
    let events = events.map(|event| (text(&event, "action"), text(&event, "what")));
    events
        .filter(|(action, _)| action.starts_with("MFA_MAIL"))
        .collect()
}

#[tokio::test]
async fn a_mail_is_tried_again_and_the_record_says_who_was_not_told() {
    let refusals = [
        "451 later",
        "550 relaying denied",
        "MAIL 550 nobody here",
        "250 go on",
        "550 5.1.1 nobody here",
        "550 no such user",
    ];
    let server = MailServer::start(MailSecurity::Plain, &refusals).await;
    let cluster = cluster_with(server.port).await;
    let node = &cluster.nodes[0];
    for (count, person, action, says) in [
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
        match person {
            "" => drop(add_app(node).await),
            person => drop(reset(node, Who::Socket, person).await),
        }
        until("the record has it", || mail_events(&cluster).len() == count).await;
        let (recorded, what) = mail_events(&cluster).remove(count - 1);
        assert!(
            recorded == action && what.contains(says),
            "{recorded}: {what}"
        );
    }
    assert_eq!(server.letters(1).await.len(), 1);
    let refused = "castor_mail_notices_total{outcome=\"refused\"} 2\n";
    let metrics = TextEncoder::new().encode_to_string(&node.metrics.gather());
    let metrics = metrics.unwrap();
    assert!(metrics.contains(refused), "{metrics}");
}

#[tokio::test]
async fn one_person_cannot_take_the_places_of_all_mails() {
    // It never answers, so the mails wait.
    let server = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let cluster = cluster_with(server.local_addr().unwrap().port()).await;
    let node = &cluster.nodes[0];
    let mut phone = give_app(node, "casuser", "Phone").await;
    let (mut jane, page) = signed_in(node, CASUSER, Some(&mut phone)).await;
    for _ in 0..6 {
        send(&mut jane, node, (&page, "/codes"), &[]).await;
    }
    until("a mail is left out", || !mail_events(&cluster).is_empty()).await;
    let (action, what) = mail_events(&cluster).remove(0);
    assert_eq!(action, "MFA_MAIL_FAILED");
    assert!(what.starts_with("codes: 5 other mails"), "{what}");
}

/// The answer to `castor mail test`.
async fn try_out(node: &Node) -> (u16, String) {
    let operators = &node.operators;
    let (path, form) = ("/admin/v1/mail/test", "address=jane%40example.edu");
    operators.ask_at(Who::Socket, "POST", path, form).await
}

#[tokio::test]
async fn tls_and_a_password_protect_the_way_to_the_server() {
    let cluster = cluster(&[FROM, ("mail.timeout", "5s")]).await;
    let node = &cluster.nodes[0];
    let (code, says) = try_out(node).await;
    assert!(code == 502 && says.contains("set mail.server"), "{says}");
    let password = tempfile::NamedTempFile::new().unwrap();
    for security in [MailSecurity::Tls, MailSecurity::StartTls] {
        let server = MailServer::start(security, &[]).await;
        let mut config = castor_config::Config::clone(&node.sso.config.load());
        let place = HostPort {
            host: "localhost".to_owned(),
            port: server.port,
        };
        config.mail.server = Some(Settings { place, security });
        config.mail.user = Some(mail_server::ACCOUNT.0.to_owned());
        config.mail.password_file = Some(password.path().to_owned());
        for (authority, secret, expected) in [
            (None, "secret\n", "certificate"),
            (Some(server.authority().to_owned()), "guess\n", "535"),
            (
                Some(server.authority().to_owned()),
                "secret\n",
                "\"sent\":true",
            ),
        ] {
            std::fs::write(password.path(), secret).unwrap();
            config.mail.ca_file = authority;
            node.sso.config.store(config.clone());
            let (code, says) = try_out(node).await;
            assert!(says.contains(expected), "{security:?}: {code} {says}");
        }
        let letters = server.letters(1).await;
        assert!(letters.len() == 1 && letters[0].contains("To: jane@example.edu"));
    }
}

#[tokio::test]
async fn a_node_that_stops_waits_until_the_record_says_who_was_told() {
    let refusals = ["451 later"; 20];
    let server = MailServer::start(MailSecurity::Plain, &refusals).await;
    let cluster = cluster_with(server.port).await;
    let node = &cluster.nodes[0];
    reset(node, Who::Socket, "casuser").await;
    let factors = node.sso.factors.as_ref().unwrap();
    factors.finish(Duration::from_secs(3)).await;
    let events = mail_events(&cluster);
    assert!(
        events.len() == 1 && events[0].0 == "MFA_MAIL_FAILED",
        "{events:?}"
    );
}

#[tokio::test]
async fn a_mail_that_the_server_may_have_taken_comes_twice_at_most() {
    let server = MailServer::start(MailSecurity::Plain, &["LETTER"; 5]).await;
    let cluster = cluster_with(server.port).await;
    reset(&cluster.nodes[0], Who::Socket, "casuser").await;
    until("the record has it", || !mail_events(&cluster).is_empty()).await;
    let (action, what) = mail_events(&cluster).remove(0);
    assert_eq!(action, "MFA_MAIL_FAILED");
    assert!(what.contains("it may have accepted the mail"), "{what}");
    assert_eq!(server.letters(2).await.len(), 2);
}

#[tokio::test]
async fn a_node_introduces_itself_with_a_full_name_to_a_server_that_takes_its_time() {
    let server = MailServer::start(MailSecurity::Plain, &["LETTER slowly"]).await;
    let place: &str = format!("smtp://127.0.0.1:{}", server.port).leak();
    let own = ("mail.own_name", "sso1.example.edu");
    let settings = [FROM, own, ("mail.server", place), ("mail.timeout", "1s")];
    let cluster = cluster(&settings).await;
    let (code, says) = try_out(&cluster.nodes[0]).await;
    assert!(code == 200 && says.contains("\"sent\":true"), "{says}");
    assert_eq!(server.greetings(), ["sso1.example.edu"]);
}
