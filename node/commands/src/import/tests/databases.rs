//! Tests of `cas.authn.jdbc` and `cas.authn.rest`.

use castor_config::{HashFormat, UserDatabaseConfig};

use super::{import, load_config, outcome_for};

const QUERY: &str = "cas.authn.jdbc.query[0].sql=SELECT * FROM users WHERE lower(login) = lower(?)\n\
    cas.authn.jdbc.query[0].url=jdbc:mysql://db.example.edu/sso?password=hidden\n\
    cas.authn.jdbc.query[0].user=cas\n\
    cas.authn.jdbc.query[0].password=s3cret\n\
    cas.authn.jdbc.query[0].field-password=hash\n\
    cas.authn.jdbc.query[0].field-disabled=locked\n\
    cas.authn.jdbc.query[0].principal-attribute-list=email:mail, name\n";
const ENCODER: &str = "cas.authn.jdbc.query[0].password-encoder";

#[test]
fn query_and_encoder_are_imported_without_password() {
    for (encoder, format, is_weak) in [
        (String::new(), Some(HashFormat::Plain), true),
        (format!("{ENCODER}.type=BCRYPT\n"), None, false),
        (
            format!("{ENCODER}.type=DEFAULT\n{ENCODER}.encoding-algorithm=md5\n"),
            Some(HashFormat::Md5),
            true,
        ),
    ] {
        let import = import(&format!("{QUERY}{encoder}")).unwrap();
        let toml = import.to_toml("cas.properties");
        let output = format!("{toml}{:?}", import.outcomes);
        assert!(
            !output.contains("s3cret") && !output.contains("hidden"),
            "{output}"
        );
        let database = load_config(&toml).authn.sql.0.remove(0);
        let connection = database.database().unwrap();
        assert_eq!(connection.url, "mysql://cas@db.example.edu/sso");
        assert_eq!(
            connection.query,
            "SELECT * FROM users WHERE lower(login) = lower({user})"
        );
        assert_eq!(
            (&*database.user_column, &*database.password_column),
            ("login", "hash")
        );
        assert_eq!(database.disabled_column.as_deref(), Some("locked"));
        assert_eq!(database.attributes, ["email:mail", "name"]);
        assert_eq!(
            (database.hash_format, database.allow_weak_hashes),
            (format, is_weak)
        );
    }
}

#[test]
fn unsupported_encoder_blocks_import() {
    let import = import(&format!("{QUERY}{ENCODER}.type=org.example.Encoder\n")).unwrap();
    assert!(
        load_config(&import.to_toml("cas.properties"))
            .authn
            .sql
            .0
            .is_empty()
    );
    assert!(
        outcome_for(&import, "sql").needs_attention()
            && outcome_for(&import, "sql")
                .note
                .contains("password encoder")
    );
}

fn import_databases(text: &str) -> Vec<UserDatabaseConfig> {
    load_config(&import(text).unwrap().to_toml("cas.properties"))
        .authn
        .sql
        .0
}

#[test]
fn jdbc_url_sets_schema_and_disables_tls_only_locally() {
    for (jdbc, url, tls, note) in [
        (
            "mysql://127.0.0.1:3306/a?b=c&useSSL=false",
            "mysql://cas@127.0.0.1:3306/a",
            false,
            "not encrypted",
        ),
        (
            "postgresql://localhost/a?sslmode=disable",
            "postgresql://cas@localhost/a",
            false,
            "not encrypted",
        ),
        (
            "mysql://db/a?useSSL=false",
            "mysql://cas@db/a",
            true,
            "enable TLS",
        ),
        (
            "postgresql://db/a?currentSchema=hr&sslmode=verify-full",
            "postgresql://cas@db/a?options=-csearch_path%3Dhr",
            true,
            "search_path",
        ),
    ] {
        let text = QUERY.replace("mysql://db.example.edu/sso?password=hidden", jdbc);
        let database = import_databases(&text).remove(0);
        let connection = database.database().unwrap();
        assert_eq!((connection.url, connection.tls), (url, tls));
        assert!(
            outcome_for(&import(&text).unwrap(), "url")
                .note
                .contains(note),
            "{jdbc}"
        );

        let text = text.replace("jdbc.query", "attribute-repository.jdbc");
        let source = load_config(&import(&text).unwrap().to_toml(""))
            .authn
            .attributes
            .0
            .remove(0);
        assert_eq!((source.url.as_deref(), source.tls), (Some(url), tls));
    }
}

#[test]
fn password_column_is_inferred_unless_query_compares_password() {
    let import_sql = |sql| {
        import_databases(&format!(
            "cas.authn.jdbc.query[0].url=jdbc:mysql://db/a\ncas.authn.jdbc.query[0].sql={sql}"
        ))
    };
    let single_column = import_sql("SELECT pwd FROM users WHERE email=?").remove(0);
    assert_eq!(single_column.password_column, "pwd");
    assert_eq!(
        single_column.database().unwrap().query,
        "SELECT pwd, email FROM users WHERE email={user}"
    );
    assert_eq!(
        import_sql("SELECT id FROM users WHERE email=?")[0].password_column,
        "password"
    );
    assert!(import_sql("SELECT count(*) AS total FROM users WHERE email=? AND pwd=?").is_empty());
}

#[test]
fn search_becomes_query_and_encode_is_reported() {
    let text = "cas.authn.jdbc.search[0].url=jdbc:mysql://db/a\n\
        cas.authn.jdbc.search[0].fieldUser=login\n\
        cas.authn.jdbc.search[0].fieldPassword=pwd\n\
        cas.authn.jdbc.search[0].tableUsers=m_user\n\
        cas.authn.jdbc.encode[0].staticSalt=s3cret\n";
    let databases = import_databases(&format!("{text}{QUERY}"));
    assert_eq!(databases.len(), 2);
    assert_eq!(
        databases[1].database().unwrap().query,
        "SELECT login, pwd FROM m_user WHERE login = {user}"
    );
    assert!(
        outcome_for(&import(text).unwrap(), "staticSalt")
            .note
            .contains("no iterated digests")
    );
}

#[test]
fn rest_service_requires_https() {
    for (url, is_imported) in [
        ("https://id.example.edu/check", true),
        ("http://id.example.edu/check", false),
    ] {
        let import = import(&format!("cas.authn.rest.uri={url}\n")).unwrap();
        assert_eq!(
            load_config(&import.to_toml("cas.properties"))
                .authn
                .rest
                .url
                .is_some(),
            is_imported
        );
    }
}

#[test]
fn unreadable_encoder_or_flag_blocks_import() {
    for line in [
        format!("{ENCODER}.type=${{NO_SUCH_ENCODER}}"),
        "cas.authn.jdbc.query[0].field-expired={cipher}AAAA".to_owned(),
    ] {
        let import = import(&format!("{QUERY}{line}")).unwrap();
        assert!(
            load_config(&import.to_toml("cas.properties"))
                .authn
                .sql
                .0
                .is_empty()
        );
        assert!(
            outcome_for(&import, "query[0].sql")
                .note
                .contains("cannot be read")
        );
    }
}

#[test]
fn principal_attribute_is_reported_and_url_password_dropped() {
    let query = QUERY.replace("//db.", "//app:in-the-url@db.");
    let text = format!("{query}cas.person-directory.principal-attribute=uuid");
    let import = import(&text).unwrap();
    let row = outcome_for(&import, "directory.principal-attribute");
    assert!(
        row.needs_attention() && row.note.contains("user_column"),
        "{row:?}"
    );
    let output = format!("{}{:?}", import.to_toml("cas.properties"), import.outcomes);
    assert!(!output.contains("in-the-url"), "{output}");
}
