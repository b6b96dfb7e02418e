//! Tests the import of LDAP directories: user names must not change, and one invalid property must
//! not block the others.

use super::super::convert::ImportStatus;
use super::super::report::status_label;
use super::{ConfigImport, import, load_config, outcome_for};
use castor_config::DirectoryConfig;

/// Imports a search-based directory with `extra` properties.
fn import_with(extra: &str) -> (ConfigImport, Vec<DirectoryConfig>) {
    let base = "cas.authn.ldap[0].type=AUTHENTICATED\n\
        cas.authn.ldap[0].ldap-url=ldaps://ldap.example.edu\n\
        cas.authn.ldap[0].base-dn=ou=people,dc=example,dc=edu\n\
        cas.authn.ldap[0].bind-dn=cn=reader,dc=example,dc=edu\n\
        cas.authn.ldap[0].bind-credential=change-me\n";
    import_directories(&format!("{base}{extra}"))
}

fn import_directories(text: &str) -> (ConfigImport, Vec<DirectoryConfig>) {
    let import = import(text).unwrap_or_else(|error| panic!("{text}: {error:?}"));
    let directories = load_config(&import.to_toml("cas.properties")).authn.ldap.0;
    (import, directories)
}

#[test]
fn dn_format_applies_only_to_direct_bind() {
    let pattern = "cas.authn.ldap[0].dn-format=uid=%s,ou=people,dc=example,dc=edu\n";
    let (import, directories) = import_with(&format!(
        "cas.authn.ldap[0].search-filter=uid={{user}}\n{pattern}"
    ));
    assert_eq!(directories[0].bind_as, None);
    assert_eq!(
        status_label(outcome_for(&import, "dn-format")),
        "not needed"
    );

    let url = "cas.authn.ldap[0].ldap-url=ldaps://ldap.example.edu\n";
    let (_, directories) =
        import_directories(&format!("cas.authn.ldap[0].type=DIRECT\n{url}{pattern}"));
    assert_eq!(
        directories[0].bind_as.as_deref(),
        Some("uid=%s,ou=people,dc=example,dc=edu")
    );
    assert_eq!(
        directories[0].base.as_slice(),
        ["ou=people,dc=example,dc=edu"]
    );
    assert_eq!(
        (&*directories[0].filter, &*directories[0].user_name),
        ("(uid={user})", "uid")
    );
}

#[test]
fn ambiguous_user_name_prefers_short_name_and_needs_review() {
    for (filter, user_name, needs_review) in [
        ("(|(mail={user})(uid={user}))", "uid", true),
        (
            "(&(objectClass=person)(|(userPrincipalName={user})(sAMAccountName={user})))",
            "sAMAccountName",
            true,
        ),
        ("(|(uid={user})(uid={0}))", "uid", false),
        ("(mail={user})", "mail", false),
        ("(userid={user})", "uid", false),
        ("uid={user}", "uid", false),
    ] {
        let (import, directories) =
            import_with(&format!("cas.authn.ldap[0].search-filter={filter}\n"));
        assert_eq!(directories[0].user_name, user_name, "{filter}");
        let row = outcome_for(&import, "search-filter");
        assert_eq!(
            status_label(row),
            if needs_review { "to check" } else { "mapped" },
            "{filter}"
        );
        assert_eq!(row.needs_attention(), needs_review);
        let toml = import.to_toml("cas.properties");
        assert_eq!(
            toml.contains("# To check: user_name = "),
            needs_review,
            "{toml}"
        );
    }
    let id = "cas.authn.ldap[0].principal-attribute-id=mail\n";
    let (import, directories) = import_with(&format!(
        "cas.authn.ldap[0].search-filter=(|(mail={{user}})(uid={{user}}))\n{id}"
    ));
    assert_eq!(directories[0].user_name, "mail");
    assert_eq!(
        status_label(outcome_for(&import, "search-filter")),
        "mapped"
    );
}

#[test]
fn plain_ldap_is_imported_with_start_tls() {
    for (extra, flagged) in [
        ("", "ldap-url"),
        ("cas.authn.ldap[0].use-start-tls=false\n", "use-start-tls"),
    ] {
        let url = "cas.authn.ldap[0].ldap-url=ldap://ldap.example.edu:389\n";
        let (import, directories) = import_with(&format!(
            "{url}cas.authn.ldap[0].search-filter=(uid={{user}})\n{extra}"
        ));
        assert!(directories[0].start_tls);
        assert_eq!(directories[0].urls, ["ldap://ldap.example.edu:389"]);
        let last = import
            .outcomes
            .iter()
            .rfind(|row| row.name.ends_with(flagged))
            .unwrap();
        assert_eq!(status_label(last), "to check", "{flagged}");
        assert!(last.note.starts_with("start_tls = true"), "{}", last.note);
    }
    let local = "cas.authn.ldap[0].ldap-url=ldap://127.0.0.1:389\n";
    assert!(!import_with(local).1[0].start_tls);
}

#[test]
fn invalid_property_does_not_block_others() {
    let (import, directories) = import_with(
        "cas.authn.ldap[0].search-filter=(uid={user})\n\
        cas.authn.ldap[0].max-pool-size=5000\n\
        cas.authn.ldap[0].principal-attribute-list=cn,mail\n",
    );
    assert_eq!(directories[0].attributes, ["cn", "mail"]);
    assert!(directories[0].bind_dn.is_some() && directories[0].bind_password_file.is_some());
    assert_eq!(directories[0].connections, 10);
    let size = outcome_for(&import, "max-pool-size");
    assert_eq!(size.status, ImportStatus::NotSupported { security: true });
    assert!(size.note.contains("1 to 200"), "{}", size.note);
}

#[test]
fn incomplete_directory_is_commented_out() {
    let (import, directories) = import_directories(
        "cas.authn.ldap[0].type=AUTHENTICATED\n\
        cas.authn.ldap[0].ldap-url=ldaps://ldap.example.edu\n\
        cas.authn.ldap[0].search-filter=(uid={user})\n",
    );
    assert!(directories.is_empty());
    let toml = import.to_toml("cas.properties");
    assert!(
        toml.contains("# urls = [\"ldaps://ldap.example.edu\"]\n"),
        "{toml}"
    );
    assert!(outcome_for(&import, "ldap-url").note.contains("base"));
}

#[test]
fn bind_only_directory_is_ordered_last() {
    let (_, directories) = import_directories(
        "cas.authn.ldap[0].type=AD\n\
        cas.authn.ldap[0].ldap-url=ldaps://ad.example.edu\n\
        cas.authn.ldap[0].dn-format=%s@example.edu\n\
        cas.authn.ldap[0].base-dn=dc=example,dc=edu\n\
        cas.authn.ldap[0].search-filter=(sAMAccountName={user})\n\
        cas.authn.ldap[1].type=ANONYMOUS\n\
        cas.authn.ldap[1].ldap-url=ldaps://ldap.example.edu\n\
        cas.authn.ldap[1].base-dn=dc=example,dc=edu\n\
        cas.authn.ldap[1].search-filter=(uid={user})\n",
    );
    let names: Vec<&str> = directories
        .iter()
        .map(|directory| directory.name.as_str())
        .collect();
    assert_eq!(names, ["ldap1", "ldap0"]);
}

#[test]
fn domain_is_stripped_only_if_all_directories_agree() {
    const PATTERN: &str = "cas.authn.ldap[0].principal-transformation.pattern=";
    let filter = "cas.authn.ldap[0].search-filter=(uid={user})\n";
    let (import, _) = import_with(&format!("{filter}{PATTERN}(.+)@example\\\\.edu\n"));
    let config = load_config(&import.to_toml("cas.properties"));
    assert_eq!(
        config.authn.parse_typed_name("ada@example.edu").as_str(),
        "ada"
    );
    assert_eq!(
        config.authn.parse_typed_name("ada@other.edu").as_str(),
        "ada@other.edu"
    );

    let (import, _) = import_with(&format!("{filter}{PATTERN}(.+)@.+\n"));
    let config = load_config(&import.to_toml("cas.properties"));
    assert_eq!(
        config.authn.parse_typed_name("ada@example.edu").as_str(),
        "ada@example.edu"
    );
    assert!(outcome_for(&import, "pattern").needs_attention());

    let other =
        "cas.authn.ldap[1].ldap-url=ldaps://b.example.edu\ncas.authn.ldap[1].base-dn=dc=b\n";
    let (import, directories) = import_with(&format!("{filter}{PATTERN}(.+)@example.edu\n{other}"));
    assert_eq!(directories.len(), 2);
    assert!(
        outcome_for(&import, "pattern")
            .note
            .contains("all directories")
    );
}

#[test]
fn server_name_is_never_ignored_silently() {
    for (prefix, url) in [
        ("https://sso.example.edu/cas", "https://sso.example.edu/cas"),
        ("${CAS_PREFIX}", "https://login.example.edu/cas"),
    ] {
        let text =
            format!("cas.server.name=https://login.example.edu\ncas.server.prefix={prefix}\n");
        let import = import(&text).unwrap();
        let config = load_config(&import.to_toml("cas.properties"));
        assert_eq!(config.http.public_url.unwrap().0, url);
        let name = outcome_for(&import, "server.name");
        assert_ne!(
            name.status,
            ImportStatus::NotNeeded,
            "{prefix}: {}",
            name.note
        );
    }
}
