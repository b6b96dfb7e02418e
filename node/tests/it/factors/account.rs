//! What people do on their own page.

use super::{
    ACCOUNT, CASUSER, PROFESSOR, Phone, cluster, give_app, record, send, signed_in, with_code,
    with_password,
};
use crate::util::scene::between;
use crate::util::sites::{browser, follow, hidden};

#[tokio::test]
async fn an_app_counts_after_its_first_right_code_and_then_at_every_visit() {
    let cluster = cluster(&[]).await;
    let node = &cluster.nodes[0];
    let (mut jane, page) = signed_in(node, CASUSER, None).await;
    let setup = send(&mut jane, node, (&page, "/app"), &[]).await;
    let key = between(&setup.body, "<code class=\"secret\">", "<").unwrap();
    let sealed = between(&setup.body, "name=\"sealed\" value=\"", "\"").unwrap();
    assert!(setup.body.contains("<svg") && setup.header("cache-control").contains("no-store"));

    let fields = [("sealed", sealed), ("name", "Phone <1>"), ("code", "12 34")];
    let again = send(&mut jane, node, (&setup, "/app-confirm"), &fields).await;
    assert!(again.status == 400 && again.body.contains("This code is not right"));
    assert!(again.body.contains(key) && again.body.contains("Phone &lt;1&gt;"));
    assert!(record(node, "casuser").apps.is_empty());

    let mut phone = Phone::new(key);
    let code = phone.code();
    let fields = [("sealed", sealed), ("name", "Phone <1>"), ("code", &*code)];
    // A double click registers one app.
    for _ in 0..2 {
        let page = send(&mut jane, node, (&again, "/app-confirm"), &fields).await;
        assert!(
            page.body.contains("Phone &lt;1&gt; is registered"),
            "{}",
            page.body
        );
    }
    assert_eq!(record(node, "casuser").apps.len(), 1);
    let page = jane.get(&node.router, ACCOUNT).await;
    let codes = send(&mut jane, node, (&page, "/codes"), &[]).await;
    assert!(
        codes.body.contains("We show these codes only now"),
        "no further question"
    );

    let mut elsewhere = browser();
    let (asked, login) = with_password(&mut elsewhere, node, ACCOUNT, CASUSER).await;
    assert!(asked.body.contains("Code from your app"), "{}", asked.body);
    let answer = with_code(&mut elsewhere, node, (&asked, &login), &phone.code()).await;
    let page = follow(&mut elsewhere, &[&node.router], answer).await;
    assert!(page.body.contains("Phone &lt;1&gt;"), "{}", page.body);
}

#[tokio::test]
async fn recovery_codes_are_shown_once_and_open_the_account() {
    let cluster = cluster(&[]).await;
    let node = &cluster.nodes[0];
    let (mut jane, page) = signed_in(node, CASUSER, None).await;
    assert!(
        !page.body.contains("Recovery codes"),
        "they need an app or a key beside them"
    );
    let mut phone = give_app(node, "casuser", "Phone").await;
    let (mut jane2, page) = signed_in(node, CASUSER, Some(&mut phone)).await;
    assert!(page.body.contains("You have no recovery codes."));
    let seen = hidden(&page, "action=\"/cas/account/codes\"", "seen").to_owned();
    let seen = [("seen", &*seen)];
    let shown = send(&mut jane2, node, (&page, "/codes"), &seen).await;
    // Whoever loads the page again keeps the codes that they have printed.
    let again = send(&mut jane2, node, (&page, "/codes"), &seen).await;
    assert!(again.body.contains("Your codes have not changed"));
    let codes: Vec<&str> = shown.body.split("<li><code>").skip(1).collect();
    assert_eq!(codes.len(), 10, "{}", shown.body);
    let code = codes[3].split('<').next().unwrap();
    let page = jane2.get(&node.router, ACCOUNT).await;
    assert!(page.body.contains("10 codes are left") && !page.body.contains(code));

    jane.get(&node.router, "/cas/logout").await;
    for (typed, is_good) in [(code.to_lowercase(), true), (code.to_owned(), false)] {
        let mut lost = browser();
        let (asked, login) = with_password(&mut lost, node, ACCOUNT, CASUSER).await;
        assert!(asked.body.contains("No phone or key at hand?"));
        // A remembered browser would not help here.
        assert!(!asked.body.contains("rememberBrowser"), "{asked:?}");
        let answer = with_code(&mut lost, node, (&asked, &login), &typed).await;
        assert_eq!(answer.status.is_redirection(), is_good, "{answer:?}");
        assert_eq!(answer.body.contains("Each works once"), !is_good);
    }
    assert_eq!(record(node, "casuser").recovery.len(), 9);
}

#[tokio::test]
async fn sessions_and_browsers_end_one_by_one_or_together() {
    let cluster = cluster(&[]).await;
    let node = &cluster.nodes[0];
    let (mut professor, _) = signed_in(node, PROFESSOR, None).await;
    let (mut first, _) = signed_in(node, CASUSER, None).await;
    let (mut second, _) = signed_in(node, CASUSER, None).await;
    let (mut jane, page) = signed_in(node, CASUSER, None).await;
    assert_eq!(
        page.body.matches("name=\"session\"").count(),
        2,
        "{}",
        page.body
    );
    let handle = between(&page.body, "name=\"session\" value=\"", "\"").unwrap();
    let page = send(&mut jane, node, (&page, "/end"), &[("session", handle)]).await;
    assert!(page.body.contains("were signed out: 1."), "{}", page.body);
    let page = send(&mut jane, node, (&page, "/end"), &[]).await;
    assert!(page.body.contains("were signed out: 1."), "{}", page.body);
    for (browser, is_in) in [
        (&mut first, false),
        (&mut second, false),
        (&mut jane, true),
        (&mut professor, true),
    ] {
        let page = browser.get(&node.router, "/cas/login").await;
        assert_eq!(!page.body.contains("id=\"password\""), is_in);
    }
}

#[tokio::test]
async fn a_remembered_browser_is_named_and_can_be_forgotten() {
    let cluster = cluster(&[("factors.demanded_of", "*")]).await;
    let node = &cluster.nodes[0];
    let mut phone = give_app(node, "casuser", "Phone").await;
    let agent = "Mozilla/5.0 (X11; Linux x86_64; rv:140.0) Gecko/20100101 Firefox/140.0";
    let mut jane = browser().with("user-agent", agent);
    let (asked, login) = with_password(&mut jane, node, "/cas/login", CASUSER).await;
    let (attempt, code) = (
        between(&asked.body, "name=\"attempt\" value=\"", "\"").unwrap(),
        phone.code(),
    );
    let fields = [
        ("attempt", attempt),
        ("code", &*code),
        ("rememberBrowser", "true"),
        ("_eventId", "factor"),
    ];
    let page = super::answer_login(&mut jane, node, (&login, &asked), &fields).await;
    assert!(page.body.contains("href=\"/cas/account\""), "{}", page.body);
    let page = jane.get(&node.router, ACCOUNT).await;
    let page = follow(&mut jane, &[&node.router], page).await;
    assert!(
        page.body.contains("Firefox on Linux <span"),
        "{}",
        page.body
    );
    let page = send(&mut jane, node, (&page, "/forget"), &[]).await;
    assert!(
        page.body.contains("asked for a second factor there again"),
        "{}",
        page.body
    );
    assert!(record(node, "casuser").browsers.is_empty());
}

#[tokio::test]
async fn the_template_folder_translates_the_page_and_replaces_its_templates() {
    let folder = tempfile::tempdir().unwrap();
    for (name, text) in [
        ("account.it.toml", "account_title = \"Il tuo account\""),
        (
            "account.frame.html",
            "<p>House style</p>{% block title %}{% endblock %}{% block head %}{% endblock %}\
             {% block main %}{% endblock %}",
        ),
        ("account.app.html", "{{ misspelt }}"),
    ] {
        std::fs::write(folder.path().join(name), text).unwrap();
    }
    let path: &str = folder.path().to_str().unwrap().to_owned().leak();
    let cluster = cluster(&[("web.template_folder", path)]).await;
    let node = &cluster.nodes[0];
    for (language, title) in [("it", "Il tuo account"), ("fr", "Votre compte")] {
        let (jane, _) = signed_in(node, CASUSER, None).await;
        let mut jane = jane.with("accept-language", language);
        let page = jane.get(&node.router, ACCOUNT).await;
        let is_own = page.body.contains("House style") && page.body.contains(title);
        assert!(is_own, "{}", page.body);
        // The built-in page stands in for a template that fails.
        let setup = send(&mut jane, node, (&page, "/app"), &[]).await;
        assert!(setup.body.contains("class=\"secret\""), "{}", setup.body);
    }
}

#[tokio::test]
async fn an_app_without_a_name_is_named_in_the_language_of_the_user() {
    let cluster = cluster(&[]).await;
    let node = &cluster.nodes[0];
    let (jane, page) = signed_in(node, CASUSER, None).await;
    let mut jane = jane.with("accept-language", "es");
    let setup = send(&mut jane, node, (&page, "/app"), &[]).await;
    let key = between(&setup.body, "<code class=\"secret\">", "<").unwrap();
    let sealed = between(&setup.body, "name=\"sealed\" value=\"", "\"").unwrap();
    let code = Phone::new(key).code();
    let fields = [("sealed", sealed), ("name", " "), ("code", &*code)];
    send(&mut jane, node, (&setup, "/app-confirm"), &fields).await;
    assert_eq!(record(node, "casuser").apps[0].name, "Aplicación");
}

#[tokio::test]
async fn the_page_speaks_both_languages() {
    let cluster = cluster(&[]).await;
    let node = &cluster.nodes[0];
    give_app(node, "casuser", "x").await;
    let (mut jane, _) = signed_in(node, PROFESSOR, None).await;
    jane = jane.with("accept-language", "de");
    let page = jane.get(&node.router, ACCOUNT).await;
    assert!(page.body.contains("<html lang=\"de\"") && page.body.contains("Noch keine App"));
    let setup = send(&mut jane, node, (&page, "/app"), &[]).await;
    assert!(
        setup.body.contains("Scannen Sie diesen QR-Code"),
        "{}",
        setup.body
    );
}

#[tokio::test]
async fn the_app_tells_test_from_production() {
    for (set, place) in [
        (
            vec![("http.public_url", "https://sso.example.edu:8443/cas")],
            "%28sso.example.edu%208443%29",
        ),
        // The host that the browser has asked.
        (vec![], "%28sso.example.edu%29"),
    ] {
        let cluster = cluster(&set).await;
        let node = &cluster.nodes[0];
        let (mut jane, page) = signed_in(node, CASUSER, None).await;
        let offer = send(&mut jane, node, (&page, "/app"), &[]).await;
        let address = between(&offer.body, "otpauth://totp/", "\"").unwrap();
        assert!(address.contains(place), "{address}");
    }
}
