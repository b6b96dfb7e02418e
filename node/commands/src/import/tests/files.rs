//! Tests with whole files, and of the command.

use super::super::report::status_label;
use super::super::*;
use super::{import, load_config};

/// The file of a typical institution.
const TYPICAL_PROPERTIES: &str = "\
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
fn typical_file_is_converted() {
    let import = import(TYPICAL_PROPERTIES).unwrap();
    assert_eq!(import.attention_count(), 0, "{}", render_text(&import));
    let toml = import.to_toml("cas.properties");
    let config = load_config(&toml);
    assert_eq!(
        config.http.public_url.unwrap().0,
        "https://sso.example.org/cas"
    );
    assert_eq!(config.http.prefix.0, "/cas");
    assert_eq!(config.http.listen.to_string(), "127.0.0.1:8443");
    // The default idle timeout of 2 h would exceed the lifetime.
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
fn overridden_lines_are_listed() {
    let text =
        "cas.saml-core.issuer=first\ncas.samlCore.issuer=second\ncas.saml-core.issuer=third\n";
    let import = import(text).unwrap();
    let rows: Vec<_> = import
        .outcomes
        .iter()
        .map(|o| (o.line, status_label(o)))
        .collect();
    assert_eq!(rows, [(1, "overridden"), (2, "overridden"), (3, "mapped")]);
    assert!(
        import.outcomes[0].note.contains("line 2"),
        "{}",
        render_text(&import)
    );
    assert!(
        import.outcomes[1].note.contains("line 3"),
        "{}",
        render_text(&import)
    );
    assert_eq!(load_config(&import.to_toml("x")).saml.issuer, "third");
    assert!(
        !render_text(&import).contains("first"),
        "overridden values must not be shown"
    );
}

#[test]
fn throttle_weaker_than_default_is_noted() {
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
        let table = render_text(&import);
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
fn report_and_summary_count_same_decisions() {
    let text = "cas.authn.ldap[0].bind-credential={cas-cipher}a\n\
                cas.authn.oauth.a=1\ncas.authn.oauth.b=1\n";
    let import = import(text).unwrap();
    let summary = attention_summary(&import).unwrap();
    assert!(
        render_text(&import).starts_with(&format!("{summary}:\n")),
        "{summary}"
    );
}

#[test]
fn newer_property_name_wins_conflict() {
    let text = "cas.ticket.tgt.max-time-to-live-in-seconds=PT4H\n\
                cas.ticket.tgt.primary.max-time-to-live-in-seconds=PT8H\n";
    let import = import(text).unwrap();
    assert_eq!(import.attention_count(), 1);
    assert!(
        import.outcomes[0].note.contains("primary"),
        "{}",
        render_text(&import)
    );
    assert_eq!(
        load_config(&import.to_toml("x"))
            .tickets
            .tgt
            .max_life
            .as_secs(),
        8 * 3600
    );
}

#[test]
fn hostile_input_yields_valid_config_and_safe_report() {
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
        load_config(&import.to_toml("cas.properties"));
        let report = render_text(&import);
        assert!(!report.contains(['\u{1b}', '\u{0}']), "{report:?}");
    }
}

fn run_import(args: &[&str]) -> CommandResult {
    use clap::Parser as _;
    let argv = ["castor", "config", "import"].iter().chain(args);
    match crate::Cli::try_parse_from(argv).unwrap().command {
        crate::Command::Config(args) => crate::config::run(args),
        other => panic!("{other:?}"),
    }
}

#[test]
fn exit_code_shows_whether_review_is_needed() {
    let dir = tempfile::tempdir().unwrap();
    let path_to = |name: &str| dir.path().join(name).display().to_string();
    std::fs::write(path_to("good"), TYPICAL_PROPERTIES).unwrap();
    std::fs::write(
        path_to("bad"),
        "cas.authn.ldap[0].bind-credential=x\nserver.port=8443\n",
    )
    .unwrap();
    std::fs::write(path_to("huge"), vec![b'#'; 1 << 21]).unwrap();
    let (good, bad, out) = (path_to("good"), path_to("bad"), path_to("castor.toml"));
    run_import(&[&good]).unwrap();
    run_import(&[&good, "--json"]).unwrap();
    run_import(&[&good, "--out", &out]).unwrap();
    load_config(&std::fs::read_to_string(&out).unwrap());
    let overwrite_error = run_import(&[&good, "--out", &out]).unwrap_err();
    assert!(
        matches!(overwrite_error, CommandError::Failed(_)),
        "{overwrite_error:?}"
    );
    let failed = run_import(&[&bad, "--out", &out, "--force"]).unwrap_err();
    let CommandError::Failed(error) = failed else {
        panic!("{failed:?}");
    };
    assert!(
        error.to_string().starts_with("1 item needs your attention"),
        "{error}"
    );
    // The supported properties are written even though the command fails.
    assert!(
        std::fs::read_to_string(&out)
            .unwrap()
            .contains("127.0.0.1:8443")
    );
    for (name, text, expected) in [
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
        std::fs::write(path_to(name), bytes.collect::<Vec<u8>>()).unwrap();
        let failed = run_import(&[&path_to(name), "--out", &path_to("new.toml")]).unwrap_err();
        assert!(
            matches!(&failed, CommandError::Failed(error) if error.to_string().contains(expected)),
            "{failed:?}"
        );
        assert!(!dir.path().join("new.toml").exists());
    }
    for name in [path_to("none"), path_to("huge")] {
        assert!(run_import(&[&name]).is_err());
    }
}

#[test]
fn directories_are_imported_without_password() {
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
    let import = convert::import(properties::parse(text)).unwrap();
    let toml = import.to_toml("cas.properties");
    assert!(!toml.contains("s3cret"), "{toml}");
    assert_eq!(
        import.attention_count(),
        2,
        "the password and the handler order need attention"
    );
    let directories = load_config(&toml).authn.ldap.0;
    assert_eq!(directories.len(), 2, "{toml}");
    assert_eq!(directories[0].urls.len(), 2);
    assert_eq!(directories[0].attributes, ["mail", "cn:commonName"]);
    assert_eq!(directories[0].user_name, "uid");
    assert_eq!(directories[1].bind_as.as_deref(), Some("%s@example.edu"));
    assert_eq!(directories[1].user_name, "sAMAccountName");
}

#[test]
fn attribute_repositories_are_imported() {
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
    let import = convert::import(properties::parse(text)).unwrap();
    let toml = import.to_toml("cas.properties");
    let output = format!("{toml}{:?}", import.outcomes);
    assert!(
        !output.contains("s3cret") && !output.contains("hidden"),
        "{output}"
    );
    let sources = load_config(&toml).authn.attributes.0;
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
    let [ldap, users, roles, file] = sources.as_slice() else {
        panic!("{toml}");
    };
    assert_eq!(ldap.attributes, ["mail:mail", "mail:email"]);
    assert_eq!(
        users.url.as_deref(),
        Some("postgresql://cas@db.example.edu:5432/hr")
    );
    let query = "SELECT * FROM person WHERE uid = {user}";
    assert_eq!(users.query.as_deref(), Some(query));
    assert_eq!(users.attributes, ["dept_no:department"]);
    assert_eq!(roles.name_column.as_deref(), Some("attr_name"));
    assert_eq!(roles.value_column.as_deref(), Some("attr_value"));
    assert_eq!(file.file.as_deref(), Some("/etc/cas/people.json".as_ref()));
    assert!(sources.iter().all(|source| source.optional));
    let oracle = import
        .outcomes
        .iter()
        .find(|o| o.name.ends_with("jdbc[2].url"));
    assert!(oracle.unwrap().note.contains("only PostgreSQL"));
    let authn_outcome = import.outcomes.last().unwrap();
    assert!(
        authn_outcome.needs_attention() && authn_outcome.note.contains("database authentication")
    );
}
