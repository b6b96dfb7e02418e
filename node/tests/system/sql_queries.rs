//! Tests how account and attribute sources handle the names, columns and settings of a real
//! PostgreSQL and MariaDB.

use std::sync::Arc;

use castor_authn::attributes::AttributeResolver;
use castor_authn::password::HashPool;
use castor_authn::sql::SqlAuthenticator;
use castor_authn::{Authenticator as _, HandlerOutcome, PasswordCredential};
use castor_user::{Account, UserName};

use crate::support::database::{TestDatabase, USER};

const BY_NAME: &str = "SELECT * FROM account WHERE username = {user}";
/// Valid in both databases. `salt` is padded, and the password of `salted` is the MD5 of `word` and its salt.
const TABLES: &str = "\
    CREATE TABLE account (username varchar(20), email varchar(20), password char(40) DEFAULT '{noop}word', \
    salt char(8), disabled bool DEFAULT false, unit int DEFAULT 7);\n\
    INSERT INTO account (username, email) VALUES ('admin ', 'two@x'), ('admin', 'one@x'), ('bob ', 'bob@x'), \
    ('zo\u{eb}', 'nfc@x'), ('zoe\u{308}', 'nfd@x'), ('eve', 'eve@x'), ('eve ', 'eve');\n\
    INSERT INTO account (username, disabled) VALUES ('off', true);\n\
    INSERT INTO account (username, password, salt) VALUES ('salted', md5('wordk3x9'), 'k3x9');\n\
    CREATE TABLE unit (unit int, disabled bool);\nINSERT INTO unit VALUES (7, false);\n\
    CREATE TABLE mail (uid char(9), address char(9), is_main int);\n\
    INSERT INTO mail VALUES ('ada', 'alias', 0), ('ada', 'main', 1);\n";

struct SqlFixture {
    database: TestDatabase,
    url: String,
}

impl SqlFixture {
    fn settings(&self, query: &str, extra: &str) -> String {
        format!(
            "name = 'db'\nurl = {:?}\nca_file = {:?}\npassword_file = {:?}\nanswer_time = '5s'\nquery = {query:?}\n{extra}",
            self.url,
            self.database.ca_file(),
            self.database.password_file()
        )
    }

    /// Returns the user name, the reason for the refusal, or the error. A lookup without the password must agree.
    async fn log_in(&self, query: &str, extra: &str, name: &str) -> String {
        let settings = self.settings(query, &format!("allow_weak_hashes = true\n{extra}"));
        let settings = toml::from_str(&settings).expect("valid settings");
        let source =
            SqlAuthenticator::open(&settings, Arc::new(HashPool::inline())).expect("a source");
        let credential = PasswordCredential::new(name, "word").expect("a credential");
        let outcomes = [
            source.authenticate(&credential).await,
            source.check_account(name).await,
        ];
        let [login, lookup] = outcomes.map(|outcome| match outcome {
            HandlerOutcome::Accepted(user, _) => user.name.into(),
            HandlerOutcome::Rejected(reason) | HandlerOutcome::Restricted(reason) => {
                reason.as_str().to_owned()
            }
            other => format!("{other:?}"),
        });
        assert_eq!(login, lookup, "{name}: {query}");
        login
    }

    fn open_source(&self, query: &str, extra: &str) -> AttributeResolver {
        let settings = toml::from_str(&self.settings(query, extra)).expect("valid settings");
        AttributeResolver::open(&settings).expect("a source")
    }

    async fn query_attributes(&self, query: &str, name: &str) -> String {
        read_attributes(&self.open_source(query, ""), name).await
    }
}

/// Returns the attributes, `unknown`, or the error.
async fn read_attributes(source: &AttributeResolver, name: &str) -> String {
    let mut user = Account {
        name: UserName::from_stored(name),
        ..Account::default()
    };
    match source.add_to(&mut user).await {
        Ok(added) if added.is_truncated => "unknown".to_owned(),
        Ok(_) => {
            let pairs = user
                .attributes
                .iter()
                .map(|(name, values)| format!("{name}={}", values.join(",")));
            pairs.collect::<Vec<_>>().join(" ")
        }
        Err(error) => error.to_string(),
    }
}

async fn check_names(server: &SqlFixture) {
    let by_both = "SELECT * FROM account WHERE username = lower({user}) OR email = {user}";
    let by_email = "SELECT username, password FROM account WHERE email = {user} ORDER BY username";
    let trimmed = "SELECT * FROM account WHERE {user} IN (trim(username), email)";
    for (query, username, expected) in [
        (by_both, "admin", "admin"),
        (by_both, "Admin", "admin"),
        (by_both, "one@x", "admin"),
        (by_both, "two@x", "ambiguous"),
        (by_both, "nfc@x", "zo\u{eb}"),
        (by_both, "nfd@x", "ambiguous"),
        (by_email, "two@x", "ambiguous"),
        (by_email, "eve", "ambiguous"),
        (trimmed, "bob", "bob"),
        (trimmed, "bob@x", "bob"),
        (trimmed, "two@x", "ambiguous"),
        (&format!("{trimmed} LIMIT 1"), "two@x", "ambiguous"),
        (
            &format!("{trimmed} AND email <> 'one@x'"),
            "two@x",
            "ambiguous",
        ),
        (BY_NAME, "ADMIN", "unknown_user"),
        (
            "SELECT uid AS username, password FROM mail, account WHERE uid = {user} AND salt IS NULL LIMIT 1",
            "ada",
            "ada",
        ),
    ] {
        assert_eq!(
            server.log_in(query, "", username).await,
            expected,
            "{username}: {query}"
        );
    }
}

async fn check_columns(server: &SqlFixture) {
    let join = "SELECT * FROM account JOIN unit USING (unit) WHERE username = {user}";
    let flag = "disabled_column = 'disabled'";
    let optional = server.open_source(join, "attributes = ['disabled', 'email']\noptional = true");
    let incomplete = server.open_source(BY_NAME, "attributes = ['email', 'status']");
    for (result, part) in [
        (
            server.log_in(join, flag, "off").await,
            "several columns named disabled",
        ),
        (
            server.query_attributes(join, "off").await,
            "several columns named disabled",
        ),
        (
            read_attributes(&optional, "off").await,
            "several columns named disabled",
        ),
        // That row does not suspend the source for other users.
        (read_attributes(&optional, "admin").await, "one@x"),
        (
            read_attributes(&incomplete, "admin").await,
            "no column status",
        ),
    ] {
        assert!(result.contains(part), "{part}: {result}");
    }
    assert_eq!(server.log_in(join, flag, "admin").await, "admin");
    let salted = "hash_format = 'MD5'\nsalt_column = 'salt'";
    assert_eq!(server.log_in(BY_NAME, salted, "salted").await, "salted");
    let ordered = "SELECT address FROM mail WHERE uid = {user} ORDER BY is_main DESC -- main first";
    assert_eq!(
        server.query_attributes(ordered, "ada").await,
        "address=main,alias"
    );
    let merged = server.open_source(BY_NAME, "attributes = ['unit:tag', 'salt:tag']");
    assert_eq!(read_attributes(&merged, "salted").await, "tag=7,k3x9");
    let many = "SELECT a.unit FROM account a, account b, account c, account d WHERE {user} = 'ada'";
    for query in [many, &format!("{many} LIMIT 2000")] {
        assert_eq!(server.query_attributes(query, "ada").await, "unknown");
    }
}

#[tokio::test]
async fn postgresql_rows_keep_their_names_and_values() {
    let database = TestDatabase::postgres(&format!(
        "{TABLES}CREATE DOMAIN code AS char(4) NOT NULL;\n\
         CREATE TABLE student (username int, password text, prefs json, code code, codes char(4)[], pay numeric[], note text);\n\
         INSERT INTO student VALUES (42, '{{noop}}word', '{{\"a\":\"\\u0000\"}}', 'a', '{{b,NULL,c}}', '{{1.50}}', 'd ');\n\
         ALTER DATABASE postgres SET timezone = 'Europe/Berlin';\nALTER DATABASE postgres SET datestyle = 'ISO, DMY';\n\
         ALTER ROLE {USER} IN DATABASE postgres SET timezone = 'Asia/Shanghai';\n\
         ALTER SYSTEM SET timezone = 'Asia/Tokyo';\nALTER SYSTEM SET log_timezone = 'UTC';\nALTER SYSTEM SET datestyle = 'German';\n\
         CREATE ROLE by_password LOGIN CONNECTION LIMIT 1 PASSWORD 'pass''word';\n\
         SET password_encryption = md5;\nCREATE ROLE by_md5 LOGIN PASSWORD 'pass''word';\n\
         CREATE DATABASE latin ENCODING LATIN1 LOCALE 'C' TEMPLATE template0;\n"
    ));
    let url = format!("postgresql://{USER}@localhost:{}/postgres", database.port);
    let mut server = SqlFixture { database, url };
    check_names(&server).await;
    check_columns(&server).await;

    let numeric = "SELECT * FROM student WHERE username = {user}::int";
    assert_eq!(server.log_in(numeric, "", "42").await, "42");
    assert_eq!(
        server.query_attributes(numeric, "42").await,
        r#"code=a codes=b,c note=d  password={noop}word pay=1.50 prefs={"a":"\u0000"} username=42"#
    );
    for name in ["ada", "99999999999"] {
        assert_eq!(server.log_in(numeric, "", name).await, "unknown_user");
        assert_eq!(server.query_attributes(numeric, name).await, "");
    }
    let either = format!("{numeric} OR note = {{user}}");
    assert_eq!(server.query_attributes(&either, "ada").await, "unknown");
    // A failed cast of a row or a constant is an error of the source, not an unknown user.
    for condition in [
        "note::int = {user}::int",
        "note = {user} AND username = 'x'",
    ] {
        let query = format!("SELECT * FROM student WHERE {condition}");
        let result = server.log_in(&query, "", "42").await;
        assert!(result.starts_with("Unavailable"), "{result}");
    }

    let session = "SELECT '01/02/2024'::date AS day, current_setting('timezone') AS zone WHERE {user} = 'ada'";
    assert_eq!(
        server.query_attributes(session, "ada").await,
        "day=2024-02-01 zone=Asia/Shanghai"
    );
    server.url = server.url.replace("/postgres", "/latin");
    assert_eq!(
        server.query_attributes(session, "ada").await,
        "day=2024-02-01 zone=Asia/Tokyo"
    );
    let ended = "SELECT (now() AT TIME ZONE 'Asia/Tokyo') - interval '1 hour' < now() AS ended WHERE {user} = 'ada'";
    assert_eq!(server.query_attributes(ended, "ada").await, "ended=true");
    assert_eq!(server.log_in(session, "", "李").await, "unknown_user");
    server.url += "?options=-cTimeZone%3DAsia/Dubai";
    assert_eq!(
        server.query_attributes(session, "ada").await,
        "day=2024-02-01 zone=Asia/Dubai"
    );

    for role in ["by_md5", "by_password"] {
        let port = server.database.port;
        server.url = format!("postgresql://{role}@localhost:{port}/latin");
        let result = server.query_attributes(session, "ada").await;
        assert_eq!(result, "day=2024-02-01 zone=Asia/Tokyo", "{role}");
    }

    let (_pooler, port) = server.database.start_pgbouncer();
    server.url = format!("postgresql://{USER}@localhost:{port}/postgres");
    assert_eq!(
        server.query_attributes(session, "ada").await,
        "day=2024-02-01 zone=Asia/Shanghai"
    );
}

#[tokio::test]
async fn mariadb_rows_keep_their_names_and_values() {
    let database = TestDatabase::mariadb(&format!(
        "SET NAMES utf8mb4;\nALTER DATABASE hr CHARACTER SET utf8mb4;\n{TABLES}\
         CREATE TABLE big (username varchar(20) PRIMARY KEY) CHARACTER SET utf8mb3;\n\
         INSERT INTO big SELECT concat('u', seq) FROM seq_1_to_500;\n\
         SET GLOBAL time_zone = '+08:00';\nSET GLOBAL sql_mode = 'ANSI_QUOTES,PAD_CHAR_TO_FULL_LENGTH';\n"
    ));
    let url = format!("mysql://{USER}@localhost:{}/hr", database.port);
    let mut server = SqlFixture { database, url };
    check_names(&server).await;
    check_columns(&server).await;
    assert_eq!(server.log_in(BY_NAME, "", "bob").await, "bob");

    // The manual's remedy uses the index, and still compares exactly.
    let indexed =
        "SELECT * FROM big WHERE username = CONVERT({user} USING utf8mb3) AND username = {user}";
    for (name, expected) in [("u7", "username=u7"), ("U7", ""), ("😀", "")] {
        assert_eq!(server.query_attributes(indexed, name).await, expected);
    }
    let limited = format!("{indexed} LIMIT ROWS EXAMINED 10");
    assert_eq!(server.query_attributes(&limited, "u7").await, "username=u7");
    let refused = server.query_attributes("DO {user}", "u7").await;
    assert!(refused.contains("must be a SELECT"), "{refused}");

    let session = "SELECT @@sql_mode AS mode, @@time_zone AS zone FROM DUAL WHERE {user} = 'ada'";
    assert_eq!(
        server.query_attributes(session, "ada").await,
        "mode=ANSI_QUOTES zone=+08:00"
    );
    server.url += "?timezone=%2B01:00";
    assert_eq!(
        server.query_attributes(session, "ada").await,
        "mode=ANSI_QUOTES zone=+01:00"
    );
}
