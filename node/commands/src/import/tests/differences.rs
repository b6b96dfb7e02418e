//! A property that changes who logs in, or with which attributes, is imported or needs attention.

use super::super::report::as_text;
use super::{import, loaded, row};

const SQL: &str = "cas.authn.jdbc.query[0].url=jdbc:mysql://db/idm\n\
    cas.authn.jdbc.query[0].sql=SELECT * FROM account WHERE username=?\n";
const LDAP: &str =
    "cas.authn.ldap[0].ldap-url=ldaps://ldap.example.edu\ncas.authn.ldap[0].base-dn=dc=example\n";
const REST: &str = "cas.authn.rest[0].uri=https://id.example.edu/check?key=s3cret\n";
const REPOSITORY: &str = "cas.authn.attribute-repository.jdbc[0].url=jdbc:postgresql://db/hr\n\
    cas.authn.attribute-repository.jdbc[0].sql=SELECT * FROM person WHERE {0}\n";

#[test]
fn only_a_value_that_differs_from_castor_needs_attention() {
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
            assert_eq!(row.matters(), value == different, "{value}: {row:?}");
        }
    }
    for (kind, differs) in [("postgresql", false), ("mysql", true)] {
        let import = import(&REPOSITORY.replace("postgresql", kind)).unwrap();
        assert_eq!(row(&import, "sql").matters(), differs, "{kind}");
    }
}

#[test]
fn several_sources_need_attention_because_the_first_decides() {
    for second in ["", &SQL.replace("[0]", "[1]"), LDAP, REST] {
        let text = format!("{SQL}{second}");
        let report = as_text(&import(&text).unwrap());
        assert_eq!(
            report.contains("Castor asks sql0, then"),
            !second.is_empty(),
            "{report}"
        );
        let ordered = import(&format!("{text}cas.authn.jdbc.query[0].order=2")).unwrap();
        assert_eq!(row(&ordered, "order").matters(), !second.is_empty());
    }
    let second = REPOSITORY.replace("[0]", "[1]");
    let text = format!("{REPOSITORY}{second}cas.authn.attribute-repository.jdbc[0].order=2");
    assert!(row(&import(&text).unwrap(), "order").matters());
}

#[test]
fn a_failover_url_gives_its_first_host_and_needs_attention() {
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
        let row = row(&import, "url");
        assert!(row.matters() && row.note.contains("one host"), "{row:?}");
        let databases = loaded(&import.toml("")).authn.sql.0;
        assert_eq!(
            databases.first().map(|one| one.database().unwrap().url),
            url
        );
    }
}

#[test]
fn the_first_indexed_rest_service_is_imported_and_the_second_is_reported() {
    let import = import(&format!(
        "cas.authn.rest[1].uri=https://other.example.edu/\n{REST}"
    ))
    .unwrap();
    assert_eq!(
        loaded(&import.toml("")).authn.rest.url.unwrap(),
        "https://id.example.edu/check?key=s3cret"
    );
    assert!(!row(&import, "[0].uri").matters() && row(&import, "[1].uri").matters());
    assert!(!as_text(&import).contains("s3cret"));
}

#[test]
fn an_inactive_or_conflicting_source_is_reported_and_not_imported() {
    for text in [
        format!("{REST}cas.authn.rest[0].state=STANDBY"),
        format!("{REST}{LDAP}cas.authn.ldap[0].dn-format=uid=%s,dc=example"),
        format!("{REPOSITORY}cas.authn.attribute-repository.jdbc[0].state=DISABLED"),
    ] {
        let import = import(&text).unwrap();
        let authn = loaded(&import.toml("")).authn;
        assert!(
            authn.rest.url.is_none() && authn.attributes.0.is_empty(),
            "{text}"
        );
        assert!(import.outcomes[0].matters(), "{text}");
    }
}

#[test]
fn flags_are_read_as_spring_reads_them() {
    let text = format!(
        "{LDAP}cas.authn.ldap[0].subtree-search=TRUE\n{REPOSITORY}\
        cas.authn.attribute-repository.jdbc[0].single-row=No\n\
        cas.authn.attribute-repository.jdbc[0].column-mappings.name=value"
    );
    let toml = import(&text).unwrap().toml("");
    assert!(
        !toml.contains("scope") && toml.contains("name_column"),
        "{toml}"
    );
}
