//! Tests of `cas.authn.jdbc` and `cas.authn.rest`.

use castor_config::{HashFormat, UserDatabase};

use super::{import, loaded, row};

const QUERY: &str = "cas.authn.jdbc.query[0].sql=SELECT * FROM users WHERE lower(login) = lower(?)\n\
    cas.authn.jdbc.query[0].url=jdbc:mysql://db.example.edu/sso?password=hidden\n\
    cas.authn.jdbc.query[0].user=cas\n\
    cas.authn.jdbc.query[0].password=s3cret\n\
    cas.authn.jdbc.query[0].field-password=hash\n\
    cas.authn.jdbc.query[0].field-disabled=locked\n\
    cas.authn.jdbc.query[0].principal-attribute-list=email:mail, name\n";
const ENCODER: &str = "cas.authn.jdbc.query[0].password-encoder";

#[test]
fn a_query_and_its_encoder_become_a_database_without_its_password() {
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
        let toml = import.toml("cas.properties");
        let told = format!("{toml}{:?}", import.outcomes);
        assert!(
            !told.contains("s3cret") && !told.contains("hidden"),
            "{told}"
        );
        let database = loaded(&toml).authn.sql.0.remove(0);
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
fn an_encoder_that_castor_lacks_imports_no_database() {
    let import = import(&format!("{QUERY}{ENCODER}.type=org.example.Encoder\n")).unwrap();
    assert!(
        loaded(&import.toml("cas.properties"))
            .authn
            .sql
            .0
            .is_empty()
    );
    assert!(row(&import, "sql").matters() && row(&import, "sql").note.contains("password encoder"));
}

fn databases(text: &str) -> Vec<UserDatabase> {
    loaded(&import(text).unwrap().toml("cas.properties"))
        .authn
        .sql
        .0
}

#[test]
fn the_jdbc_url_gives_the_schema_and_turns_tls_off_on_this_host_only() {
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
        let database = databases(&text).remove(0);
        let connection = database.database().unwrap();
        assert_eq!((connection.url, connection.tls), (url, tls));
        assert!(
            row(&import(&text).unwrap(), "url").note.contains(note),
            "{jdbc}"
        );

        let text = text.replace("jdbc.query", "attribute-repository.jdbc");
        let source = loaded(&import(&text).unwrap().toml(""))
            .authn
            .attributes
            .0
            .remove(0);
        assert_eq!((source.url.as_deref(), source.tls), (Some(url), tls));
    }
}

#[test]
fn a_query_needs_no_field_password_unless_it_compares_the_password() {
    let with = |sql| {
        databases(&format!(
            "cas.authn.jdbc.query[0].url=jdbc:mysql://db/a\ncas.authn.jdbc.query[0].sql={sql}"
        ))
    };
    let only = with("SELECT pwd FROM users WHERE email=?").remove(0);
    assert_eq!(only.password_column, "pwd");
    assert_eq!(
        only.database().unwrap().query,
        "SELECT pwd, email FROM users WHERE email={user}"
    );
    assert_eq!(
        with("SELECT id FROM users WHERE email=?")[0].password_column,
        "password"
    );
    assert!(with("SELECT count(*) AS total FROM users WHERE email=? AND pwd=?").is_empty());
}

#[test]
fn a_search_becomes_a_query_and_encode_says_what_is_missing() {
    let text = "cas.authn.jdbc.search[0].url=jdbc:mysql://db/a\n\
        cas.authn.jdbc.search[0].fieldUser=login\n\
        cas.authn.jdbc.search[0].fieldPassword=pwd\n\
        cas.authn.jdbc.search[0].tableUsers=m_user\n\
        cas.authn.jdbc.encode[0].staticSalt=s3cret\n";
    let all = databases(&format!("{text}{QUERY}"));
    assert_eq!(all.len(), 2);
    assert_eq!(
        all[1].database().unwrap().query,
        "SELECT login, pwd FROM m_user WHERE login = {user}"
    );
    assert!(
        row(&import(text).unwrap(), "staticSalt")
            .note
            .contains("no iterated digests")
    );
}

#[test]
fn a_rest_service_is_imported_only_with_https() {
    for (url, is_taken) in [
        ("https://id.example.edu/check", true),
        ("http://id.example.edu/check", false),
    ] {
        let import = import(&format!("cas.authn.rest.uri={url}\n")).unwrap();
        assert_eq!(
            loaded(&import.toml("cas.properties"))
                .authn
                .rest
                .url
                .is_some(),
            is_taken
        );
    }
}

#[test]
fn a_database_is_not_imported_with_an_unknown_encoder_or_flag() {
    for line in [
        format!("{ENCODER}.type=${{NO_SUCH_ENCODER}}"),
        "cas.authn.jdbc.query[0].field-expired={cipher}AAAA".to_owned(),
    ] {
        let import = import(&format!("{QUERY}{line}")).unwrap();
        assert!(
            loaded(&import.toml("cas.properties"))
                .authn
                .sql
                .0
                .is_empty()
        );
        assert!(row(&import, "query[0].sql").note.contains("cannot be read"));
    }
}

#[test]
fn another_user_name_is_reported_and_a_password_in_the_url_is_dropped() {
    let query = QUERY.replace("//db.", "//app:in-the-url@db.");
    let text = format!("{query}cas.person-directory.principal-attribute=uuid");
    let import = import(&text).unwrap();
    let row = row(&import, "directory.principal-attribute");
    assert!(row.matters() && row.note.contains("user_column"), "{row:?}");
    let told = format!("{}{:?}", import.toml("cas.properties"), import.outcomes);
    assert!(!told.contains("in-the-url"), "{told}");
}
