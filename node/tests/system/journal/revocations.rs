//! Tests that a restore brings back nothing that has ended before or during the outage.

use std::fs;
use std::process::Command;

use serde_json::json;

use super::fixture::{APP, JournalCluster, Logout, PASSWORD_HASH, wait_for_logout_request};
use super::late_restores::wait_until_restored;
use super::oauth::{MOBILE, WEB};
use super::pending::{block_journal, unblock_journal};
use crate::support::client::validate_url;
use crate::support::database::{self, TestDatabase};
use crate::support::demo::READY_TIMEOUT;
use crate::support::listener::LogoutListener;
use crate::support::wait;

#[test]
fn crash_undoes_no_revocation_and_no_single_use() {
    let settings = [
        "tickets.st.life=5m",
        "tickets.max_sessions_per_user=1",
        // The tombstone of an access token then expires as soon as the marker of a pending login.
        "tickets.tgt.max_life=2h",
    ];
    let mut cluster = JournalCluster::start(3, &settings);
    let [
        mut active,
        logged_out,
        ended,
        disabled,
        evicted,
        mut consenting,
    ] = ["ann", "bob", "cat", "dan", "eve", "fay"].map(|user| cluster.log_in(0, user));
    let [kept, revoked, of_ended, of_disabled, without_consent] =
        [&logged_out, &active, &ended, &disabled, &consenting]
            .map(|browser| MOBILE.obtain_tokens(&cluster, browser));
    let [kept_access, revoked_access] = [(); 2].map(|()| WEB.obtain_tokens(&cluster, &active));
    let codes = [(); 3].map(|()| MOBILE.authorize(&cluster, &active));
    let [_, of_replayed_code] = [0, 1].map(|n| MOBILE.redeem(&cluster, &codes[n]).expect("tokens"));
    let device_code = MOBILE.authorize_device(&cluster, &active);
    let of_device = MOBILE.poll(&cluster, &device_code).expect("tokens");
    let tickets = [0, 1].map(|node| active.next_ticket(cluster.url(node), APP));
    let response = active.get(&validate_url(cluster.url(2), APP, &tickets[0]));
    assert_eq!(response.validation_result().as_deref(), Ok("ann"));
    let mut pending = cluster.demo.client();
    let prompt = cluster.begin_mfa_login(&mut pending);
    let successor = cluster.log_in(1, "eve");
    set_user_field(&cluster, "dan", "disabled", true.into());
    wait::until("the disabled user has no session", READY_TIMEOUT, || {
        (cluster.run(0, &["sessions", "list", "--user", "dan"])["sessions"] == json!([]))
            .then_some(())
    });
    cluster.wait_until_written(0..3);

    // The crash follows at once, so these must not depend on the periodic write.
    cluster.run(1, &["sessions", "end", "--user", "casfactor"]);
    let result = cluster.run(2, &["sessions", "end", "--user", "cat"]);
    assert_eq!(result["unconfirmed"], 0);
    let account = cluster.open(&mut consenting, "/account");
    cluster.submit(&mut consenting, &account, "take-back");
    assert!(MOBILE.redeem(&cluster, &codes[1]).is_none());
    MOBILE.revoke(&cluster, &revoked.refresh_token);
    WEB.revoke(&cluster, &revoked_access.access_token);
    assert_eq!(cluster.log_out(1, &logged_out), Logout::Complete);
    cluster.crash(0..3);
    // Remove the causes, which would end these sessions a second time.
    set_user_field(&cluster, "dan", "disabled", false.into());
    for node in cluster.nodes() {
        cluster
            .demo
            .restart_with(node, &[("CASTOR_TICKETS__MAX_SESSIONS_PER_USER", "0")]);
    }
    cluster
        .nodes()
        .for_each(|node| cluster.demo.wait_ready(node));

    let is_logged_in = |browser| cluster.is_logged_in(browser);
    assert_eq!(
        [&active, &successor, &consenting].map(is_logged_in),
        [true; 3]
    );
    assert_eq!(
        [&logged_out, &ended, &disabled, &evicted].map(is_logged_in),
        [false; 4]
    );
    let is_valid = |tokens| MOBILE.refresh(&cluster, &tokens).is_some();
    assert_eq!([kept, of_device].map(is_valid), [true; 2]);
    let ended_grants = [
        revoked,
        of_ended,
        of_disabled,
        without_consent,
        of_replayed_code,
    ];
    assert_eq!(ended_grants.map(is_valid), [false; 5]);
    assert_eq!(
        codes.map(|code| MOBILE.redeem(&cluster, &code).is_some()),
        [false; 3]
    );
    assert!(MOBILE.poll(&cluster, &device_code).is_none());
    for node in cluster.nodes() {
        for ticket in &tickets {
            let response = active.get(&validate_url(cluster.url(node), APP, ticket));
            assert_eq!(
                response.validation_result(),
                Err("INVALID_TICKET".to_owned())
            );
        }
    }
    let page = cluster.enter_code(&mut pending, &prompt);
    assert!(page.body.contains("type=\"password\""), "{page:?}");
    assert!(WEB.is_active(&cluster, &kept_access));
    assert!(!WEB.is_active(&cluster, &revoked_access));
}

#[test]
fn file_user_disabled_during_outage_is_logged_out_before_node_serves() {
    let mut cluster = JournalCluster::start(1, &[]);
    // Only the stored definition knows where the logout request must go.
    let (url, service) = ("https://stored.example.org/", LogoutListener::start());
    let definition = json!({
        "@class": "org.apereo.cas.services.CasRegisteredService",
        "id": 9, "name": "stored", "serviceId": url, "logoutUrl": service.url("/logout"),
    });
    let path = cluster.demo.folder().join("stored-9.json");
    fs::write(&path, definition.to_string()).expect("write a definition");
    cluster.run(0, &["services", "put", path.to_str().expect("UTF-8")]);
    cluster.crash(0..1);
    set_user_field(&cluster, "cat", "id", "first".into());
    cluster.start_nodes(0..1);
    let [active, mut disabled, mut replaced] =
        ["ann", "bob", "cat"].map(|user| cluster.log_in(0, user));
    let tickets =
        [&mut disabled, &mut replaced].map(|browser| browser.next_ticket(cluster.url(0), url));

    cluster.crash_when_written();
    set_user_field(&cluster, "bob", "disabled", true.into());
    set_user_field(&cluster, "cat", "id", "second".into());
    cluster.start_nodes(0..1);

    assert!(!cluster.is_logged_in(&disabled));
    assert!(!cluster.is_logged_in(&replaced));
    assert!(cluster.is_logged_in(&active));
    for ticket in &tickets {
        wait_for_logout_request(&service, ticket);
    }
}

#[test]
fn client_disabled_during_outage_loses_its_tokens() {
    let mut cluster = JournalCluster::start(1, &[]);
    let (browser, folder) = (
        cluster.log_in(0, "ann"),
        cluster.demo.folder().join("services"),
    );
    // In the second round, the client has an earlier revocation.
    for round in 0..2 {
        let [revoked, kept] = [MOBILE, WEB].map(|client| client.obtain_tokens(&cluster, &browser));
        cluster.crash_when_written();
        MOBILE.write_definition(&folder, false);
        cluster.start_nodes(0..1);
        assert!(!MOBILE.is_enabled(&cluster));
        MOBILE.write_definition(&folder, true);
        wait::until("the client is enabled", READY_TIMEOUT, || {
            MOBILE.is_enabled(&cluster).then_some(())
        });
        wait::until("a revocation is stored", READY_TIMEOUT, || {
            let log = fs::read(cluster.state_folder(0).join("documents-wal")).ok()?;
            String::from_utf8_lossy(&log).find("generations")
        });

        assert!(
            MOBILE.refresh(&cluster, &revoked).is_none(),
            "in round {round}"
        );
        assert!(WEB.is_active(&cluster, &kept));
    }
}

#[test]
fn account_source_is_checked_right_after_restore() {
    let database = TestDatabase::postgres(&format!(
        "CREATE TABLE account (username text, password text, disabled bool);\n\
         INSERT INTO account VALUES ('stays', '{PASSWORD_HASH}', false), \
         ('off', '{PASSWORD_HASH}', false), ('gone', '{PASSWORD_HASH}', false), \
         ('late', '{PASSWORD_HASH}', false);\n\
         GRANT ALL ON account TO {};\n",
        database::USER
    ));
    let url = format!(
        "postgresql://{}@localhost:{}/postgres",
        database::USER,
        database.port
    );
    // The first periodic check would end after the deadline below.
    let source = format!(
        "authn.sql=[{{ name = 'staff', url = '{url}', ca_file = '{}', password_file = '{}', absent_after = '45s', \
         answer_time = '5s', disabled_column = 'disabled', query = 'SELECT * FROM account WHERE username = {{user}}' }}]",
        database.ca_file().display(),
        database.password_file().display()
    );
    let mut cluster = JournalCluster::start(1, &[&source]);
    let [active, disabled, removed, restored_late] =
        ["stays", "off", "gone", "late"].map(|user| cluster.log_in(0, user));
    let execute = |statement: &str| {
        let output = Command::new("psql")
            .args([&url, "-c", statement])
            .env("PGPASSWORD", database::PASSWORD)
            .output()
            .expect("run psql");
        assert!(output.status.success(), "{output:?}");
    };

    cluster.crash_when_written();
    execute("DELETE FROM account WHERE username = 'gone'");
    execute("UPDATE account SET disabled = true WHERE username = 'off'");
    cluster.start_nodes(0..1);

    wait::until("the sessions have ended", READY_TIMEOUT, || {
        (!cluster.is_logged_in(&disabled) && !cluster.is_logged_in(&removed)).then_some(())
    });
    assert!(cluster.is_logged_in(&active) && cluster.is_logged_in(&restored_late));

    cluster.crash_when_written();
    execute("UPDATE account SET disabled = true WHERE username = 'late'");
    block_journal(&cluster);
    cluster.start_nodes(0..1);
    unblock_journal(&cluster);
    wait_until_restored(&cluster, 0..1, &active);

    wait::until("the late session has ended", READY_TIMEOUT, || {
        (!cluster.is_logged_in(&restored_late)).then_some(())
    });
}

pub(super) fn set_user_field(
    cluster: &JournalCluster,
    name: &str,
    field: &str,
    value: toml::Value,
) {
    let path = cluster.demo.folder().join("users.toml");
    let text = fs::read_to_string(&path).expect("read the users");
    let mut file: toml::Table = text.parse().expect("TOML");
    let mut users = file["user"].as_array_mut().expect("a list").iter_mut();
    let user = users.find(|user| user["name"].as_str() == Some(name));
    let user = user.and_then(toml::Value::as_table_mut).expect("the user");
    user.insert(field.to_owned(), value);
    fs::write(path, file.to_string()).expect("write the users");
}
