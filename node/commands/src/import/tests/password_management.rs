//! Tests of `cas.authn.pm`.

use castor_config::NewHashFormat;

use super::{import, load_config, outcome_for};

const ENABLED: &str = "cas.authn.pm.core.enabled=true\n\
    cas.authn.pm.reset.mail.from=help@example.edu\n\
    cas.authn.pm.reset.security-questions-enabled=false\n\
    cas.authn.pm.reset.expiration=PT5M\n";
const LDAP: &str = "cas.authn.ldap[0].ldap-url=ldaps://ldap.example.edu\n\
    cas.authn.ldap[0].base-dn=dc=example\n\
    cas.authn.ldap[0].search-filter=uid={user}\n\
    cas.authn.ldap[0].bind-dn=cn=cas\n\
    cas.authn.ldap[0].bind-credential=s3cret\n";

#[test]
fn reset_is_imported_only_if_it_admits_no_more_users() {
    let connection = LDAP.replace("authn.", "authn.pm.");
    for (extra, can_change, address) in [
        ("reset.mail.subject=Reset", true, Some("mail")),
        ("reset.mail.attribute-name=homeMail", true, Some("homeMail")),
        ("reset.mail.attribute-name=${UNSET}", true, None),
        ("reset.security-questions-enabled=true", true, None),
        ("reset.security-questions-enabled=", true, None),
        (
            "ldap[0].search-filter=(&(uid={user})(ou=guests))",
            true,
            None,
        ),
        ("ldap[0].base-dn=ou=guests,dc=example", false, None),
        ("core.enabled=false", false, None),
    ] {
        let import = import(&format!(
            "{ENABLED}{LDAP}{connection}cas.authn.pm.{extra}\n"
        ))
        .unwrap();
        let toml = import.to_toml("cas.properties");
        let directory = &load_config(&toml).authn.ldap.0[0];
        assert_eq!(directory.change_password, can_change, "{extra}");
        assert_eq!(directory.recovery_address.as_deref(), address, "{extra}");
        assert!(!format!("{toml}{:?}", import.outcomes).contains("s3cret"));
    }
}

#[test]
fn jdbc_statements_become_settings_of_the_database() {
    let text = format!(
        "{ENABLED}cas.authn.jdbc.query[0].url=jdbc:postgresql://db.example.edu/portal\n\
         cas.authn.jdbc.query[0].user=reader\n\
         cas.authn.jdbc.query[0].sql=SELECT * FROM account WHERE uid=?\n\
         cas.authn.pm.jdbc.url=jdbc:postgresql://db.example.edu/portal\n\
         cas.authn.pm.jdbc.user=writer\n\
         cas.authn.pm.jdbc.password-encoder.type=BCRYPT\n\
         cas.authn.pm.jdbc.sql-find-email=SELECT email FROM account WHERE uid=?\n\
         cas.authn.pm.jdbc.sql-change-password=UPDATE account SET password=? WHERE uid=?\n"
    );
    let config = load_config(&import(&text).unwrap().to_toml(""));
    let database = &config.authn.sql.0[0];
    assert_eq!(
        database.update_password.as_deref(),
        Some("UPDATE account SET password={hash} WHERE uid={user} AND password = {old_hash}")
    );
    assert_eq!(database.recovery_address.as_deref(), Some("email"));
    assert_eq!(database.new_hash, NewHashFormat::Bcrypt);
    assert_eq!(config.authn.reset.link_lifetime.0.as_secs(), 300);

    let text = text.replace("cas.authn.pm.reset.security-questions-enabled=false", "");
    let import = import(&format!(
        "{text}cas.authn.pm.jdbc.sql-get-security-questions=SELECT 1\n"
    ))
    .unwrap();
    assert!(outcome_for(&import, "security-questions").needs_attention());
    assert!(!load_config(&import.to_toml("")).authn.has_password_reset());
}
