//! Tests of `cas.authn.jdbc.query` and `cas.authn.rest`.

use castor_config::HashFormat;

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
