//! Tests with whole files, and of the command.

use super::super::report::verdict;
use super::super::*;
use super::{import, loaded};

/// The file of a typical institution.
const HOUSE: &str = "\
# CAS
cas.server.name=https://sso.example.org
cas.server.prefix=${cas.server.name}/cas
server.servlet.context-path=/cas
server.port=8443
cas.ticket.tgt.primary.max-time-to-live-in-seconds=PT1H
cas.ticket.tgt.remember-me.enabled=true
cas.ticket.tgt.rememberMe.timeToKillInSeconds=604800
cas.service-registry.json.location=file:/etc/cas/services
cas.logout.follow-service-redirects=true
cas.tgc.crypto.signing.key=s3cret
cas.ticket.registry.hazelcast.cluster.network.members=\\
    10.0.0.1,\\
    10.0.0.2
cas.ticket.st.time-to-kill-in-seconds=PT20S
cas.ticket.st.timeToKillInSeconds=PT30S
";

#[test]
fn a_whole_file_becomes_a_configuration() {
    let import = import(HOUSE).unwrap();
    assert_eq!(import.security_relevant(), 0, "{}", as_text(&import));
    let toml = import.toml("cas.properties");
    let config = loaded(&toml);
    assert_eq!(
        config.http.public_url.unwrap().0,
        "https://sso.example.org/cas"
    );
    assert_eq!(config.http.prefix.0, "/cas");
    assert_eq!(config.http.listen.to_string(), "127.0.0.1:8443");
    // The default of 2 h would be longer than the life.
    assert_eq!(config.tickets.tgt.max_life.as_secs(), 3600);
    assert_eq!(config.tickets.tgt.idle.as_secs(), 3600);
    assert_eq!(config.tickets.remember_me.max_life.as_secs(), 604_800);
    assert!(config.tickets.remember_me.enabled && config.logout.follow_service_redirects);
    assert_eq!(config.tickets.st.life.as_secs(), 30);
    assert_eq!(
        config.services.folder.display().to_string(),
        "/etc/cas/services"
    );
    assert!(
        toml.contains("public_url = \"https://sso.example.org/cas\"  # cas.server.prefix"),
        "{toml}"
    );
    let lines: Vec<usize> = import.outcomes.iter().map(|o| o.line).collect();
    assert!(lines.is_sorted(), "{lines:?}");
}

#[test]
fn a_line_that_a_later_one_overrides_is_listed() {
    let text =
        "cas.saml-core.issuer=first\ncas.samlCore.issuer=second\ncas.saml-core.issuer=third\n";
    let import = import(text).unwrap();
    let rows: Vec<_> = import
        .outcomes
        .iter()
        .map(|o| (o.line, verdict(o)))
        .collect();
    assert_eq!(rows, [(1, "overridden"), (2, "overridden"), (3, "mapped")]);
    assert!(
        import.outcomes[0].note.contains("line 2"),
        "{}",
        as_text(&import)
    );
    assert!(
        import.outcomes[1].note.contains("line 3"),
        "{}",
        as_text(&import)
    );
    assert_eq!(loaded(&import.toml("x")).saml.issuer, "third");
    assert!(
        !as_text(&import).contains("first"),
        "a value that is not mapped"
    );
}

#[test]
fn a_throttle_that_is_weaker_than_the_default_is_told() {
    const FAILURE: &str = "cas.authn.throttle.failure.";
    for (property, weaker) in [
        ("threshold=100", true),
        ("threshold=6", true),
        ("threshold=5", false),
        ("threshold=0", true),
        ("range-seconds=60", true),
        ("range-seconds=899", true),
        ("range-seconds=900", false),
        ("range-seconds=1800", false),
    ] {
        let import = import(&format!("{FAILURE}{property}\n")).unwrap();
        let table = as_text(&import);
        assert_eq!(
            table.contains("weaker than Castor's default"),
            weaker,
            "{table}"
        );
        assert!(!weaker || table.contains("5 failures in 15m"), "{table}");
    }
    let defaults = castor_config::Config::defaults().unwrap().authn.throttle;
    assert_eq!(
        (defaults.user_failures, defaults.window.as_secs()),
        (5, 900)
    );
}

#[test]
fn the_table_and_the_last_line_count_the_same_decisions() {
    let text = "cas.authn.ldap[0].bind-credential={cas-cipher}a\n\
                cas.authn.oauth.a=1\ncas.authn.oauth.b=1\n";
    let import = import(text).unwrap();
    let says = open_decisions(&import).unwrap();
    assert!(
        as_text(&import).starts_with(&format!("{says}:\n")),
        "{says}"
    );
}

#[test]
fn names_that_say_different_things_do_not_both_count() {
    let text = "cas.ticket.tgt.max-time-to-live-in-seconds=PT4H\n\
                cas.ticket.tgt.primary.max-time-to-live-in-seconds=PT8H\n";
    let import = import(text).unwrap();
    assert_eq!(import.security_relevant(), 1);
    assert!(
        import.outcomes[0].note.contains("primary"),
        "{}",
        as_text(&import)
    );
    assert_eq!(
        loaded(&import.toml("x")).tickets.tgt.max_life.as_secs(),
        8 * 3600
    );
}

#[test]
fn hostile_files_end_in_a_table() {
    let long = format!("cas.saml-core.issuer={}", "x".repeat(70_000));
    for text in [
        "cas.saml-core.issuer=a\\u0000\\n\\\"]\n[http]\nlisten=\"0.0.0.0:1\"",
        "cas.saml-core.issuer\\n[http]\\n=x",
        "\u{1b}[2J=x",
        "cas.logout.redirect-url=https://x/\\u0022\\nlisten=1",
        &long,
        &"a\\\n".repeat(10_000),
        &"cas.server.name=${cas.server.name}\n".repeat(100),
        "",
    ] {
        let import = import(text).unwrap();
        loaded(&import.toml("cas.properties"));
        let shown = as_text(&import);
        assert!(!shown.contains(['\u{1b}', '\u{0}']), "{shown:?}");
    }
}

fn run_import(args: &[&str]) -> Done {
    use clap::Parser as _;
    let all = ["castor", "config", "import"].iter().chain(args);
    match crate::Castor::try_parse_from(all).unwrap().command {
        crate::Command::Config(args) => crate::config::run(args),
        other => panic!("{other:?}"),
    }
}

#[test]
fn the_exit_code_says_whether_something_must_be_looked_at() {
    let dir = tempfile::tempdir().unwrap();
    let at = |name: &str| dir.path().join(name).display().to_string();
    std::fs::write(at("good"), HOUSE).unwrap();
    std::fs::write(
        at("bad"),
        "cas.authn.ldap[0].bind-credential=x\nserver.port=8443\n",
    )
    .unwrap();
    std::fs::write(at("huge"), vec![b'#'; 1 << 21]).unwrap();
    let (good, bad, out) = (at("good"), at("bad"), at("castor.toml"));
    run_import(&[&good]).unwrap();
    run_import(&[&good, "--json"]).unwrap();
    run_import(&[&good, "--out", &out]).unwrap();
    loaded(&std::fs::read_to_string(&out).unwrap());
    let again = run_import(&[&good, "--out", &out]).unwrap_err();
    assert!(matches!(again, Failure::Failed(_)), "{again:?}");
    let failed = run_import(&[&bad, "--out", &out, "--force"]).unwrap_err();
    let Failure::Failed(error) = failed else {
        panic!("{failed:?}");
    };
    assert!(
        error.to_string().starts_with("1 item needs your attention"),
        "{error}"
    );
    // The supported properties are there in any case.
    assert!(
        std::fs::read_to_string(&out)
            .unwrap()
            .contains("127.0.0.1:8443")
    );
    for (wrong, text, says) in [
        ("cas.yml", "cas.server.name=https://a\n", "is YAML; line 1"),
        ("alias", "cas:\n  server: *all\n", "is YAML; line 2"),
        ("at", "@@\n", "contains no properties"),
        (
            "log4j",
            "rootLogger.level=info\n",
            "no Apereo CAS properties",
        ),
        (
            "codepage",
            "cas.saml-core.issuer=\u{1}",
            "line 1 is not UTF-8",
        ),
    ] {
        // A character of Windows-1252 that Latin-1 does not have.
        let bytes = text.bytes().map(|b| if b == 1 { 0x80 } else { b });
        std::fs::write(at(wrong), bytes.collect::<Vec<u8>>()).unwrap();
        let failed = run_import(&[&at(wrong), "--out", &at("new.toml")]).unwrap_err();
        assert!(
            matches!(&failed, Failure::Failed(error) if error.to_string().contains(says)),
            "{failed:?}"
        );
        assert!(!dir.path().join("new.toml").exists());
    }
    for wrong in [at("none"), at("huge")] {
        assert!(run_import(&[&wrong]).is_err());
    }
}

#[test]
fn a_directory_moves_over_and_its_password_does_not() {
    let text = "cas.authn.ldap[0].type=AUTHENTICATED\n\
        cas.authn.ldap[0].ldapUrl=ldaps://a.example.edu ldaps://b.example.edu\n\
        cas.authn.ldap[0].base-dn=ou=people,dc=example,dc=edu\n\
        cas.authn.ldap[0].search-filter=(&(objectClass=person)(uid={user}))\n\
        cas.authn.ldap[0].bind-dn=cn=cas,dc=example,dc=edu\n\
        cas.authn.ldap[0].bind-credential=s3cret\n\
        cas.authn.ldap[0].principal-attribute-list=mail,cn:commonName\n\
        cas.authn.ldap[1].ldap-url=ldaps://c.example.edu\n\
        cas.authn.ldap[1].dn-format=%s@example.edu\n\
        cas.authn.ldap[1].base-dn=dc=c\n\
        cas.authn.ldap[1].search-filter=sAMAccountName={user}\n";
    let import = judge::import(properties::parse(text)).unwrap();
    let toml = import.toml("cas.properties");
    assert!(!toml.contains("s3cret"), "{toml}");
    assert_eq!(import.security_relevant(), 2, "the password and the order");
    let directories = loaded(&toml).authn.ldap.0;
    assert_eq!(directories.len(), 2, "{toml}");
    assert_eq!(directories[0].urls.len(), 2);
    assert_eq!(directories[0].attributes, ["mail", "cn:commonName"]);
    assert_eq!(directories[0].user_name, "uid");
    assert_eq!(directories[1].bind_as.as_deref(), Some("%s@example.edu"));
    assert_eq!(directories[1].user_name, "sAMAccountName");
}

#[test]
fn what_is_known_of_people_elsewhere_moves_over() {
    let text = "cas.authn.attribute-repository.jdbc[0].sql=SELECT * FROM person WHERE {0}\n\
        cas.authn.attribute-repository.jdbc[0].username=uid\n\
        cas.authn.attribute-repository.jdbc[0].url=jdbc:postgresql://db.example.edu:5432/hr?password=hidden\n\
        cas.authn.attribute-repository.jdbc[0].user=cas\n\
        cas.authn.attribute-repository.jdbc[0].password=s3cret\n\
        cas.authn.attribute-repository.jdbc[0].attributes.dept_no=department\n\
        cas.authn.attribute-repository.jdbc[1].sql=SELECT * FROM role WHERE {0}\n\
        cas.authn.attribute-repository.jdbc[1].username=uid\n\
        cas.authn.attribute-repository.jdbc[1].url=jdbc:mariadb://db.example.edu/hr\n\
        cas.authn.attribute-repository.jdbc[1].single-row=false\n\
        cas.authn.attribute-repository.jdbc[1].column-mappings.attr_name=attr_value\n\
        cas.authn.attribute-repository.jdbc[2].url=jdbc:oracle:thin:@db:1521:hr\n\
        cas.authn.attribute-repository.jdbc[2].sql=SELECT * FROM role WHERE {0}\n\
        cas.authn.attribute-repository.ldap[0].ldap-url=ldaps://a.example.edu\n\
        cas.authn.attribute-repository.ldap[0].base-dn=dc=example\n\
        cas.authn.attribute-repository.ldap[0].search-filter=uid={user}\n\
        cas.authn.attribute-repository.ldap[0].attributes.mail=mail,email\n\
        cas.authn.attribute-repository.json[0].location=file:/etc/cas/people.json\n\
        cas.authn.attribute-repository.core.merger=MULTIVALUED\n\
        cas.authn.jdbc.query[0].sql=SELECT 1\n";
    let import = judge::import(properties::parse(text)).unwrap();
    let toml = import.toml("cas.properties");
    let told = format!("{toml}{:?}", import.outcomes);
    assert!(
        !told.contains("s3cret") && !told.contains("hidden"),
        "{told}"
    );
    let sources = loaded(&toml).authn.attributes.0;
    let names: Vec<&str> = sources.iter().map(|source| source.name.as_str()).collect();
    assert_eq!(
        names,
        [
            "attributes-ldap0",
            "attributes-jdbc0",
            "attributes-jdbc1",
            "attributes-json0"
        ],
        "{toml}"
    );
    let [ldap, people, roles, file] = sources.as_slice() else {
        panic!("{toml}");
    };
    assert_eq!(ldap.attributes, ["mail:mail", "mail:email"]);
    assert_eq!(
        people.url.as_deref(),
        Some("postgresql://cas@db.example.edu:5432/hr")
    );
    let query = "SELECT * FROM person WHERE uid = {user}";
    assert_eq!(people.query.as_deref(), Some(query));
    assert_eq!(people.attributes, ["dept_no:department"]);
    assert_eq!(roles.name_column.as_deref(), Some("attr_name"));
    assert_eq!(roles.value_column.as_deref(), Some("attr_value"));
    assert_eq!(file.file.as_deref(), Some("/etc/cas/people.json".as_ref()));
    assert!(sources.iter().all(|source| source.optional));
    let oracle = import
        .outcomes
        .iter()
        .find(|o| o.name.ends_with("jdbc[2].url"));
    assert!(oracle.unwrap().note.contains("only PostgreSQL"));
    let sign_in = import.outcomes.last().unwrap();
    assert!(sign_in.matters() && sign_in.note.contains("database authentication"));
}
