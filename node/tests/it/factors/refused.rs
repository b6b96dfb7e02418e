//! What people and the help desk read when a second factor, or the password before it, was refused.

use castor_ops::audit::Reason;
use castor_sso::factors::Record;
use castor_user::UserName;
use serde_json::{Value, json};

use super::day_pass::lend;
use super::guessing::WRONG;
use super::{CASUSER, PROFESSOR, cluster, give_app, with_code, with_password};
use crate::util::cluster::Node;
use crate::util::operators::Who;
use crate::util::scene::between;
use crate::util::sites::{browser, hidden, open_as};
use crate::util::{Answer, Browser, Cluster};

const ACCOUNT: &str = "/cas/account";
/// It has the shape of a pass and of a recovery code.
const LONG: &str = "ABCD-EFGH-JKLM-NPQR";

/// The latest refusal of a person, as the help desk finds it.
async fn refusal(cluster: &Cluster, user: &str) -> Value {
    // Waits until the events are kept.
    cluster.audit(0);
    let operators = &cluster.nodes[0].operators;
    let path = format!("/admin/v1/refusals?user={user}&limit=1");
    let (code, text) = operators.ask_at(Who::HelpDesk, "GET", &path, "").await;
    assert_eq!(code, 200, "{text}");
    let answer: Value = serde_json::from_str(&text).unwrap();
    answer["refusals"][0].clone()
}

/// Types a code into one of the fields of the page.
async fn type_into(
    browser: &mut Browser,
    node: &Node,
    (page, login): (&Answer, &str),
    (field, code): (&str, &str),
) -> Answer {
    let attempt = hidden(page, "<form", "attempt").to_owned();
    let fields = [
        ("attempt", &*attempt),
        ("code", code),
        ("typed", field),
        ("_eventId", "factor"),
    ];
    super::answer_login(browser, node, (login, page), &fields).await
}

/// The field that is marked as wrong.
fn marked(page: &Answer) -> Option<&str> {
    let (before, _) = page.body.split_once(" aria-invalid")?;
    let (_, field) = before.rsplit_once("<input id=\"")?;
    field.split('"').next()
}

#[tokio::test]
async fn a_code_that_nobody_could_check_is_not_called_wrong() {
    let cluster = cluster(&[("factors.voters", "n1,n2,n3"), ("factors.demanded_of", "*")]).await;
    let node = &cluster.nodes[0];
    let mut jane = browser();
    let (setup, login) = with_password(&mut jane, node, ACCOUNT, CASUSER).await;
    let key = between(&setup.body, "<code class=\"secret\">", "<").unwrap();
    let code = super::Phone::new(key).code();
    let page = with_code(&mut jane, node, (&setup, &login), &code).await;
    assert!(page.body.contains("could not check the code"), "{page:?}");
    let refused = refusal(&cluster, "casuser").await;
    assert_eq!(refused["reason"], "second_factor_not_checked", "{refused}");
    let says = refused["says"].as_str().unwrap();
    assert!(
        says.contains("try again") && !says.contains("wrong"),
        "{says}"
    );
}

#[tokio::test]
async fn a_mistyped_pass_or_recovery_code_is_told_at_its_own_field() {
    let cluster = cluster(&[]).await;
    let node = &cluster.nodes[0];
    give_app(node, "casuser", "Phone").await;
    let factors = node.sso.factors.as_ref().unwrap();
    let code = castor_factors::recovery::Code::new(&[7; 10]);
    let hash = code.hash(&factors.recovery_key(&UserName::from_stored("casuser")));
    let add = |record: &mut Record| {
        record.recovery = vec![hash.clone()];
        true
    };
    factors
        .change(&UserName::from_stored("casuser"), "casuser", add)
        .await
        .unwrap();
    lend(node, Who::Socket, "user=casuser").await;
    let mut jane = browser();
    for (field, typed, id, says, reason) in [
        (
            "day_pass",
            LONG,
            "dayPass",
            "This bypass code is not right",
            "wrong_pass",
        ),
        (
            "day_pass",
            "ABCD",
            "dayPass",
            "This bypass code is not right",
            "wrong_pass",
        ),
        (
            "recovery",
            LONG,
            "recovery",
            "This recovery code is not right",
            "wrong_recovery_code",
        ),
        (
            "",
            WRONG,
            "code",
            "This code is not right",
            "wrong_second_factor",
        ),
    ] {
        let (page, login) = with_password(&mut jane, node, ACCOUNT, CASUSER).await;
        assert_eq!(marked(&page), None);
        let page = type_into(&mut jane, node, (&page, &login), (field, typed)).await;
        assert_eq!(marked(&page), Some(id), "{field}: {}", page.body);
        assert!(page.body.contains(says), "{field}: {}", page.body);
        let refused = refusal(&cluster, "casuser").await;
        assert_eq!(refused["reason"], reason, "{refused}");
        super::guessing::end_pause(node).await;
    }
}

#[tokio::test]
async fn only_people_with_a_phone_are_sent_to_its_clock() {
    let cluster = cluster(&[]).await;
    let node = &cluster.nodes[0];
    super::tokens::give(node, "T0001", "casuser").await;
    let mut jane = browser();
    let (page, login) = with_password(&mut jane, node, ACCOUNT, CASUSER).await;
    let page = with_code(&mut jane, node, (&page, &login), WRONG).await;
    let alert = between(&page.body, "role=\"alert\"", "</div>").unwrap();
    assert!(
        alert.contains("your token") && !alert.contains("phone"),
        "{alert}"
    );
    let refused = refusal(&cluster, "casuser").await;
    assert_eq!(refused["reason"], "wrong_token_code", "{refused}");
    for reason in Reason::ALL {
        let is_of_phone = [Reason::WrongFactor, Reason::PhoneClock].contains(reason);
        let says = reason.says();
        assert!(
            is_of_phone || !says.contains("phone set its time"),
            "{says}"
        );
    }
}

#[tokio::test]
async fn the_help_desk_finds_failed_passwords_by_user_name_and_reference() {
    let cluster = cluster(&[("console.help_desk", "professor")]).await;
    let node = &cluster.nodes[0];
    for (name, password, reason) in [
        ("casuser", "wrong", "wrong_password"),
        ("casusser", "Mellon", "unknown_user"),
        ("former", "Gone", "disabled"),
    ] {
        let mut jane = browser();
        let (page, _) = with_password(&mut jane, node, "/cas/login", (name, password)).await;
        // Only the right password tells about the account.
        let is_told = page.body.contains("Your account is disabled");
        assert_eq!(is_told, name == "former", "{}", page.body);
        let refused = refusal(&cluster, name).await;
        assert_eq!(refused["reason"], reason, "{refused}");
        assert_eq!(refused["person"], json!(name));
    }
    let reference = refusal(&cluster, "former").await["reference"].clone();
    let path = format!(
        "/cas/console/refusals?reference={}",
        reference.as_str().unwrap()
    );
    let page = open_as(&mut browser(), &[&node.router], &path, PROFESSOR).await;
    assert!(page.status == 200, "{page:?}");
    assert!(
        page.body.contains("The account is disabled"),
        "{}",
        page.body
    );
    assert!(
        !page.body.contains("/cas/console/sessions"),
        "{}",
        page.body
    );
}
