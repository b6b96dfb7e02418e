//! Tests of directories: nobody gets another name, and no property costs the others.

use super::super::judge::Verdict;
use super::super::report::verdict;
use super::{Import, import, loaded, row};
use castor_config::Directory;

/// A directory in which people are searched, with more lines.
fn with(more: &str) -> (Import, Vec<Directory>) {
    let beginning = "cas.authn.ldap[0].type=AUTHENTICATED\n\
        cas.authn.ldap[0].ldap-url=ldaps://ldap.example.edu\n\
        cas.authn.ldap[0].base-dn=ou=people,dc=example,dc=edu\n\
        cas.authn.ldap[0].bind-dn=cn=reader,dc=example,dc=edu\n\
        cas.authn.ldap[0].bind-credential=change-me\n";
    directories(&format!("{beginning}{more}"))
}

fn directories(text: &str) -> (Import, Vec<Directory>) {
    let import = import(text).unwrap_or_else(|error| panic!("{text}: {error:?}"));
    let directories = loaded(&import.toml("cas.properties")).authn.ldap.0;
    (import, directories)
}

#[test]
fn a_pattern_for_the_dn_counts_only_where_apereo_cas_uses_it() {
    let pattern = "cas.authn.ldap[0].dn-format=uid=%s,ou=people,dc=example,dc=edu\n";
    let (import, all) = with(&format!(
        "cas.authn.ldap[0].search-filter=uid={{user}}\n{pattern}"
    ));
    assert_eq!(all[0].bind_as, None);
    assert_eq!(verdict(row(&import, "dn-format")), "default anyway");

    let url = "cas.authn.ldap[0].ldap-url=ldaps://ldap.example.edu\n";
    let (_, all) = directories(&format!("cas.authn.ldap[0].type=DIRECT\n{url}{pattern}"));
    assert_eq!(
        all[0].bind_as.as_deref(),
        Some("uid=%s,ou=people,dc=example,dc=edu")
    );
    assert_eq!(all[0].base.all(), ["ou=people,dc=example,dc=edu"]);
    assert_eq!(
        (&*all[0].filter, &*all[0].user_name),
        ("(uid={user})", "uid")
    );
}

#[test]
fn who_has_two_names_keeps_the_short_one_and_the_operator_is_asked() {
    for (filter, user_name, asks) in [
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
        let (import, all) = with(&format!("cas.authn.ldap[0].search-filter={filter}\n"));
        assert_eq!(all[0].user_name, user_name, "{filter}");
        let row = row(&import, "search-filter");
        assert_eq!(
            verdict(row),
            if asks { "to check" } else { "mapped" },
            "{filter}"
        );
        assert_eq!(row.matters(), asks);
        let toml = import.toml("cas.properties");
        assert_eq!(toml.contains("# To check: user_name = "), asks, "{toml}");
    }
    let id = "cas.authn.ldap[0].principal-attribute-id=mail\n";
    let (import, all) = with(&format!(
        "cas.authn.ldap[0].search-filter=(|(mail={{user}})(uid={{user}}))\n{id}"
    ));
    assert_eq!(all[0].user_name, "mail");
    assert_eq!(verdict(row(&import, "search-filter")), "mapped");
}

#[test]
fn passwords_do_not_travel_in_clear_and_the_directory_is_taken_over() {
    for (more, told) in [
        ("", "ldap-url"),
        ("cas.authn.ldap[0].use-start-tls=false\n", "use-start-tls"),
    ] {
        let url = "cas.authn.ldap[0].ldap-url=ldap://ldap.example.edu:389\n";
        let (import, all) = with(&format!(
            "{url}cas.authn.ldap[0].search-filter=(uid={{user}})\n{more}"
        ));
        assert!(all[0].start_tls);
        assert_eq!(all[0].urls, ["ldap://ldap.example.edu:389"]);
        let last = import
            .outcomes
            .iter()
            .rfind(|row| row.name.ends_with(told))
            .unwrap();
        assert_eq!(verdict(last), "to check", "{told}");
        assert!(last.note.starts_with("start_tls = true"), "{}", last.note);
    }
    let local = "cas.authn.ldap[0].ldap-url=ldap://127.0.0.1:389\n";
    assert!(!with(local).1[0].start_tls);
}

#[test]
fn one_property_that_does_not_fit_does_not_cost_the_others() {
    let (import, all) = with(
        "cas.authn.ldap[0].search-filter=(uid={user})\n\
        cas.authn.ldap[0].max-pool-size=5000\n\
        cas.authn.ldap[0].principal-attribute-list=cn,mail\n",
    );
    assert_eq!(all[0].attributes, ["cn", "mail"]);
    assert!(all[0].bind_dn.is_some() && all[0].bind_password_file.is_some());
    assert_eq!(all[0].connections, 10);
    let size = row(&import, "max-pool-size");
    assert_eq!(size.verdict, Verdict::NotSupported { security: true });
    assert!(size.note.contains("1 to 200"), "{}", size.note);
}

#[test]
fn what_lacks_something_is_kept_as_a_comment() {
    let (import, all) = directories(
        "cas.authn.ldap[0].type=AUTHENTICATED\n\
        cas.authn.ldap[0].ldap-url=ldaps://ldap.example.edu\n\
        cas.authn.ldap[0].search-filter=(uid={user})\n",
    );
    assert!(all.is_empty());
    let toml = import.toml("cas.properties");
    assert!(
        toml.contains("# urls = [\"ldaps://ldap.example.edu\"]\n"),
        "{toml}"
    );
    assert!(row(&import, "ldap-url").note.contains("base"));
}

#[test]
fn one_that_knows_people_by_their_password_only_is_asked_last() {
    let (_, all) = directories(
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
    let names: Vec<&str> = all.iter().map(|one| one.name.as_str()).collect();
    assert_eq!(names, ["ldap1", "ldap0"]);
}

#[test]
fn a_domain_is_dropped_only_if_all_directories_drop_it() {
    const PATTERN: &str = "cas.authn.ldap[0].principal-transformation.pattern=";
    let filter = "cas.authn.ldap[0].search-filter=(uid={user})\n";
    let (import, _) = with(&format!("{filter}{PATTERN}(.+)@example\\\\.edu\n"));
    let config = loaded(&import.toml("cas.properties"));
    assert_eq!(
        config.authn.parse_typed_name("ada@example.edu").as_str(),
        "ada"
    );
    assert_eq!(
        config.authn.parse_typed_name("ada@other.edu").as_str(),
        "ada@other.edu"
    );

    let (import, _) = with(&format!("{filter}{PATTERN}(.+)@.+\n"));
    let config = loaded(&import.toml("cas.properties"));
    assert_eq!(
        config.authn.parse_typed_name("ada@example.edu").as_str(),
        "ada@example.edu"
    );
    assert!(row(&import, "pattern").matters());

    let other =
        "cas.authn.ldap[1].ldap-url=ldaps://b.example.edu\ncas.authn.ldap[1].base-dn=dc=b\n";
    let (import, all) = with(&format!("{filter}{PATTERN}(.+)@example.edu\n{other}"));
    assert_eq!(all.len(), 2);
    assert!(row(&import, "pattern").note.contains("all directories"));
}

#[test]
fn no_address_is_lost_without_a_word() {
    for (prefix, url) in [
        ("https://sso.example.edu/cas", "https://sso.example.edu/cas"),
        ("${CAS_PREFIX}", "https://login.example.edu/cas"),
    ] {
        let text =
            format!("cas.server.name=https://login.example.edu\ncas.server.prefix={prefix}\n");
        let import = import(&text).unwrap();
        let config = loaded(&import.toml("cas.properties"));
        assert_eq!(config.http.public_url.unwrap().0, url);
        let name = row(&import, "server.name");
        assert_ne!(name.verdict, Verdict::Anyway, "{prefix}: {}", name.note);
    }
}
