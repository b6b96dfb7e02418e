//! The page about one user: what the help desk sees there, what it does not, and what is unknown.

use super::{ADMIN, VIEWER, browser, cluster, follow, hidden, open_as};
use crate::factors::give_app;
use crate::util::operators::Who;
use crate::util::{Browser, Cluster, Options};

const HELPER: (&str, &str) = ("jdoe7", "Mellon");
const CASUSER: &str = "/cas/console/user?user=casuser";
const RULE: &str = "memberOf does not match ^faculty$";

/// One node with a help desk and these administrators.
async fn start(admins: &'static str, options: Options) -> Cluster {
    let options = Options {
        set: vec![("console.help_desk", HELPER.0), ("console.admins", admins)],
        documents: true,
        ..options
    };
    let cluster = Cluster::start(1, options).await;
    let documents = cluster.nodes[0].documents.as_ref().unwrap();
    documents.caught_up().await;
    cluster
}

/// Gives `casuser` a session, a refusal by an access rule, a second factor and a wrong password.
async fn make_history(cluster: &Cluster) {
    let (node, mut user) = (&cluster.nodes[0], Browser::new());
    let portal = "/cas/login?service=https://portal.example.edu/private";
    user.sign_in(&node.router, portal).await;
    let faculty = "/cas/login?service=https://faculty.example.edu/";
    let refused = user.get(&node.router, faculty).await;
    assert!(!refused.body.contains("memberOf"), "{}", refused.body);
    give_app(node, "casuser", "Old phone").await;
    let throttle = &node.sso.throttle;
    let guess = throttle.admit("casuser", Some([192, 0, 2, 9].into()));
    guess.unwrap().failed().await;
    // Only what is written can be found.
    cluster.audit(0);
}

#[tokio::test]
async fn the_help_desk_lands_on_the_search_and_sees_a_user_with_the_rule() {
    let cluster = start("professor", Options::default()).await;
    make_history(&cluster).await;
    let node = &cluster.nodes[0];
    for (language, words) in [
        ("en", ["The account is active", "1 wrong password"]),
        ("de", ["Das Konto ist aktiv", "1 falsches Passwort"]),
    ] {
        let mut helper = browser().with("accept-language", language);
        let page = open_as(&mut helper, &[&node.router], "/cas/console", HELPER).await;
        assert!(
            page.body.contains("action=\"/cas/console/user\""),
            "{page:?}"
        );
        let page = helper.get(&node.router, CASUSER).await;
        for part in [RULE, "Old phone", "Portal", words[0], words[1]] {
            assert!(page.body.contains(part), "{part}: {}", page.body);
        }
        for part in ["castor accounts", "/private", "/console/sessions"] {
            assert!(!page.body.contains(part), "{part}: {}", page.body);
        }
    }
    let path = "/admin/v1/refusals?user=casuser";
    let (_, text) = node.operators.ask_at(Who::HelpDesk, "GET", path, "").await;
    assert!(
        text.contains(RULE) && !text.contains("castor accounts"),
        "{text}"
    );
    let page = open_as(&mut browser(), &[&node.router], CASUSER, VIEWER).await;
    for part in [RULE, "/private", "/console/sessions/end"] {
        assert!(page.body.contains(part), "{part}: {}", page.body);
    }
}

#[tokio::test]
async fn clearing_failed_attempts_leads_back_to_the_user() {
    let cluster = start("professor", Options::default()).await;
    make_history(&cluster).await;
    let (mut helper, routers) = (browser(), [&cluster.nodes[0].router]);
    let page = open_as(&mut helper, &routers, CASUSER, HELPER).await;
    let place = "/cas/console/throttled/free";
    let fields = ["token", "handle", "back"].map(|name| (name, hidden(&page, place, name)));
    let answer = helper.post(routers[0], place, &fields).await;
    assert_eq!(answer.header("location"), CASUSER);
    let page = follow(&mut helper, &routers, answer).await;
    assert!(page.body.contains("No failed attempts"), "{}", page.body);
}

#[tokio::test]
async fn the_help_desk_sees_nothing_of_an_administrator() {
    for admins in [ADMIN.0, "memberOf=staff"] {
        let cluster = start(admins, Options::default()).await;
        make_history(&cluster).await;
        let (mut helper, router) = (browser(), &cluster.nodes[0].router);
        open_as(&mut helper, &[router], "/cas/console", HELPER).await;
        for path in [CASUSER, "/cas/console/user?user=CasUser"] {
            let page = helper.get(router, path).await;
            assert!(page.body.contains("has more privileges"), "{}", page.body);
            for part in [RULE, "Old phone", "Portal", "wrong password"] {
                assert!(!page.body.contains(part), "{part}: {}", page.body);
            }
        }
    }
}

#[tokio::test]
async fn a_source_that_does_not_answer_is_not_shown_as_none() {
    // It takes connections and says nothing.
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let source = format!(
        "name = \"hr\"\nurl = \"postgresql://castor@{}/hr\"\ntls = false\noptional = true\n\
         answer_time = \"100ms\"\nquery = \"SELECT 1 WHERE 'x' = {{user}}\"",
        silent.local_addr().unwrap()
    );
    for (admins, says, is_shown) in [
        ("professor", "did not answer in full", true),
        ("unit=it", "cannot determine whether casuser", false),
    ] {
        let options = Options {
            sources: vec![toml::from_str(&source).unwrap()],
            ..Options::default()
        };
        let cluster = start(admins, options).await;
        make_history(&cluster).await;
        let (mut helper, router) = (browser(), &cluster.nodes[0].router);
        let page = open_as(&mut helper, &[router], CASUSER, HELPER).await;
        assert!(page.body.contains(says), "{}", page.body);
        assert_eq!(page.body.contains("Old phone"), is_shown, "{}", page.body);
        let path = "/cas/console/refusals?user=casuser";
        let page = helper.get(router, path).await;
        let is_withheld = page.body.contains("Some refusals are not shown");
        assert_eq!(is_withheld, !is_shown, "{}", page.body);
        assert!(!page.body.contains("Nothing was refused"), "{}", page.body);
    }
}

#[tokio::test]
async fn nodes_that_do_not_answer_are_not_shown_as_none() {
    // These nodes replicate tickets, but answer no questions.
    let cluster = cluster(3, &[]).await;
    let router = &cluster.nodes[0].router;
    let page = open_as(&mut browser(), &[router], CASUSER, VIEWER).await;
    for part in ["n2, n3", "It is not known", "This node knows of none"] {
        assert!(page.body.contains(part), "{part}: {}", page.body);
    }
    for part in ["Nothing was refused", "No sessions", "No failed attempts"] {
        assert!(!page.body.contains(part), "{part}: {}", page.body);
    }
}
