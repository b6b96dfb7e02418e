//! Tests that every property that affects who can log in, or with which attributes, is either
//! imported or flagged.

use super::super::report::render_text;
use super::{import, load_config, outcome_for};

const SQL: &str = "cas.authn.jdbc.query[0].url=jdbc:mysql://db/idm\n\
    cas.authn.jdbc.query[0].sql=SELECT * FROM account WHERE username=?\n";
const LDAP: &str =
    "cas.authn.ldap[0].ldap-url=ldaps://ldap.example.edu\ncas.authn.ldap[0].base-dn=dc=example\n";
const REST: &str = "cas.authn.rest[0].uri=https://id.example.edu/check?key=s3cret\n";
const REPOSITORY: &str = "cas.authn.attribute-repository.jdbc[0].url=jdbc:postgresql://db/hr\n\
    cas.authn.attribute-repository.jdbc[0].sql=SELECT * FROM person WHERE {0}\n";

#[test]
fn only_differing_values_need_attention() {
    for (name, same, different) in [
        (
            "jdbc.query[0].password-encoder.character-encoding",
            "utf-8",
            "GBK",
        ),
        ("jdbc.query[0].password-encoder.strength", "10", "16"),
        (
            "jdbc.query[0].url",
            "jdbc:mysql://db/a?sslMode=VERIFY_IDENTITY&characterEncoding=utf8",
            "jdbc:mysql://db/a?sslMode=VERIFY_IDENTITY&serverTimezone=UTC",
        ),
        (
            "jdbc.query[0].url",
            "jdbc:postgresql://db/a?sslmode=verify-full",
            "jdbc:postgresql://db/a",
        ),
        (
            "attribute-repository.json[0].location",
            "file:/etc/cas/a.json",
            "https://hr.example.edu/a.json",
        ),
        ("ldap[0].follow-referrals", "FALSE", "true"),
        ("ldap[0].allow-multiple-dns", "false", "yes"),
        (
            "ldap[0].allow-missing-principal-attribute-value",
            "false",
            "true",
        ),
        ("ldap[0].deref-aliases", "ALWAYS", "NEVER"),
        ("ldap[0].name", "staff", "All staff"),
        ("ldap[0].password-policy.enabled", "true", "false"),
        ("ldap[0].password-policy.strategy", "DEFAULT", "GROOVY"),
        (
            "ldap[0].password-policy.policy-attributes.locked",
            "",
            "AccountLockedException",
        ),
        ("rest[0].charset", "UTF-8", "ISO-8859-1"),
        ("rest[0].method", "POST", "GET"),
        ("rest[0].password-encoder.type", "NONE", "DEFAULT"),
        ("attribute-repository.jdbc[0].username", "uid", "uid,mail"),
        (
            "attribute-repository.jdbc[0].column-mappings.name",
            "a",
            "a,b",
        ),
        ("attribute-repository.core.merger", "ADD", "DESTINATION"),
        ("attribute-repository.core.aggregation", "MERGE", "CASCADE"),
        (
            "attribute-repository.core.recover-exceptions",
            "true",
            "false",
        ),
    ] {
        for value in [same, different] {
            let import = import(&format!(
                "{SQL}{LDAP}{REST}{REPOSITORY}cas.authn.{name}={value}"
            ))
            .unwrap();
            let row = import.outcomes.last().unwrap();
            assert_eq!(
                row.needs_attention(),
                value == different,
                "{value}: {row:?}"
            );
        }
    }
    for (kind, differs) in [("postgresql", false), ("mysql", true)] {
        let import = import(&REPOSITORY.replace("postgresql", kind)).unwrap();
        assert_eq!(
            outcome_for(&import, "sql").needs_attention(),
            differs,
            "{kind}"
        );
    }
}

#[test]
fn multiple_sources_need_attention() {
    for second in ["", &SQL.replace("[0]", "[1]"), LDAP, REST] {
        let text = format!("{SQL}{second}");
        let report = render_text(&import(&text).unwrap());
        assert_eq!(
            report.contains("Castor asks sql0, then"),
            !second.is_empty(),
            "{report}"
        );
        let ordered = import(&format!("{text}cas.authn.jdbc.query[0].order=2")).unwrap();
        assert_eq!(
            outcome_for(&ordered, "order").needs_attention(),
            !second.is_empty()
        );
    }
    let second = REPOSITORY.replace("[0]", "[1]");
    let text = format!("{REPOSITORY}{second}cas.authn.attribute-repository.jdbc[0].order=2");
    assert!(outcome_for(&import(&text).unwrap(), "order").needs_attention());
}

#[test]
fn failover_url_uses_first_host_and_needs_attention() {
    for (jdbc, url) in [
        ("mysql://db1,db2", Some("mysql://sa@db1/idm")),
        (
            "mariadb:sequential://db1:3306,db2:3306",
            Some("mariadb://sa@db1:3306/idm"),
        ),
        (
            "postgresql://[2001:db8::1]:5432,db2",
            Some("postgresql://sa@[2001:db8::1]:5432/idm"),
        ),
        ("mysql://address=(host=db1)(password=s3cret)", None),
    ] {
        let import = import(&SQL.replace("mysql://db", jdbc)).unwrap();
        let row = outcome_for(&import, "url");
        assert!(
            row.needs_attention() && row.note.contains("one host"),
            "{row:?}"
        );
        let databases = load_config(&import.to_toml("")).authn.sql.0;
        assert_eq!(
            databases
                .first()
                .map(|database| database.database().unwrap().url),
            url
        );
    }
}

#[test]
fn only_first_rest_service_is_imported() {
    let import = import(&format!(
        "cas.authn.rest[1].uri=https://other.example.edu/\n{REST}"
    ))
    .unwrap();
    assert_eq!(
        load_config(&import.to_toml("")).authn.rest.url.unwrap(),
        "https://id.example.edu/check?key=s3cret"
    );
    assert!(
        !outcome_for(&import, "[0].uri").needs_attention()
            && outcome_for(&import, "[1].uri").needs_attention()
    );
    assert!(!render_text(&import).contains("s3cret"));
}

#[test]
fn inactive_or_conflicting_source_is_not_imported() {
    for text in [
        format!("{REST}cas.authn.rest[0].state=STANDBY"),
        format!("{REST}{LDAP}cas.authn.ldap[0].dn-format=uid=%s,dc=example"),
        format!("{REPOSITORY}cas.authn.attribute-repository.jdbc[0].state=DISABLED"),
    ] {
        let import = import(&text).unwrap();
        let authn = load_config(&import.to_toml("")).authn;
        assert!(
            authn.rest.url.is_none() && authn.attributes.0.is_empty(),
            "{text}"
        );
        assert!(import.outcomes[0].needs_attention(), "{text}");
    }
}

#[test]
fn booleans_follow_spring_syntax() {
    let text = format!(
        "{LDAP}cas.authn.ldap[0].subtree-search=TRUE\n{REPOSITORY}\
        cas.authn.attribute-repository.jdbc[0].single-row=No\n\
        cas.authn.attribute-repository.jdbc[0].column-mappings.name=value"
    );
    let toml = import(&text).unwrap().to_toml("");
    assert!(
        !toml.contains("scope") && toml.contains("name_column"),
        "{toml}"
    );
}
