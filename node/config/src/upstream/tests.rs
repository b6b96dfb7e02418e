//! The rules that keep a provider from naming other people.

use super::*;

const OIDC: &str =
    r#"oidc = { issuer = "https://id.example.edu", client_id = "c", client_secret_file = "s" }"#;
const FEDERATION: &str = r#"saml = { metadata_url = "https://mdq.example.org/entities/{0}", signer_file = "f.pem", discovery_url = "https://ds.example.org", key_files = ["k.pem"] }"#;

/// Each table has a protocol and further keys, with `;` between them.
fn read(tables: &[(&str, &str)]) -> Result<Upstreams, String> {
    let tables = tables.iter().enumerate().map(|(number, (protocol, keys))| {
        let keys = keys.replace("; ", "\n");
        format!("[[list]]\nname = \"p{number}\"\n{protocol}\n{keys}\n")
    });
    let file: toml::Table = toml::from_str(&tables.collect::<String>()).unwrap();
    Upstreams::from_toml(&file["list"], Path::new("/etc/castor")).map_err(|why| why.0.unwrap())
}

#[test]
fn nothing_about_who_somebody_is_has_a_default() {
    for (keys, says) in [
        ("account = 'none'; prefix = 'a:'", "`user`"),
        ("user = 'sub'", "`account`"),
        ("user = 'sub'; account = 'required'", "user_pattern: must"),
        ("user = 'sub'; account = 'none'", "prefix: users"),
        (
            "user = 'upn'; account = 'none'; domains = ['a.edu']; user_pattern = '(.+)@.*'",
            "prefix: users",
        ),
        (
            "user = 'Email'; account = 'required'; user_pattern = '.+'",
            "domains: must",
        ),
        (
            "user = 'sub'; account = 'required'; user_pattern = 'a)|(b'",
            "not a valid regular expression",
        ),
        (
            "user = 'sub'; account = 'required'; user_pattern = '(a)(b)'",
            "several capture groups",
        ),
    ] {
        let found = read(&[(OIDC, keys)]).unwrap_err();
        assert!(found.contains(says), "{keys}: {found}");
    }
}

#[test]
fn a_federation_cannot_lose_the_scope_of_its_names() {
    for account in ["'required'", "'none'; prefix = 'f:'"] {
        let keys = format!("user = 'eppn'; user_pattern = '(.+)@.+'; account = {account}");
        assert!(read(&[(FEDERATION, &keys)]).is_err(), "{keys}");
        let keys = format!("{keys}; domains = ['example.edu']");
        assert!(read(&[(FEDERATION, &keys)]).is_ok(), "{keys}");
    }
}

#[test]
fn two_providers_never_give_one_name() {
    let none = |rule: &str| format!("user = 'sub'; account = 'none'; {rule}");
    for (first, second) in [
        ("prefix = 'g'", "prefix = 'GitHub:'"),
        ("prefix = ''", "prefix = ''"),
        ("domains = ['a.edu']", "domains = ['b.edu', 'A.edu']"),
    ] {
        let found = read(&[(OIDC, &none(first)), (OIDC, &none(second))]).unwrap_err();
        assert!(found.contains("the same user names as \"p0\""), "{found}");
    }
    let all = read(&[
        (OIDC, &none("prefix = ''")),
        (FEDERATION, &none("")),
        (OIDC, &none("domains = ['a.edu']")),
        (OIDC, &none("prefix = 'github:'")),
    ])
    .unwrap();
    for (name, owner) in [
        ("ada", "p0"),
        ("ada@b.edu", "p1"),
        ("ada@A.edu", "p2"),
        ("GitHub:ada@a.edu", "p3"),
    ] {
        assert_eq!(all.owner_of(name).unwrap().name, owner, "{name}");
    }
}

#[test]
fn only_protected_addresses_are_taken() {
    for url in ["https://a.edu/x?y", "http://127.0.0.1:80", "http://[::1]/"] {
        assert!(is_protected(url), "{url}");
    }
    for url in [
        "http://a.edu",
        "http://localhost.a.edu",
        "https://u@a.edu",
        "javascript:x",
        "/path",
        "",
    ] {
        assert!(!is_protected(url), "{url}");
    }
}

#[test]
fn files_are_found_beside_the_configuration() {
    let all = read(&[(FEDERATION, "user = 'eppn'; account = 'none'")]).unwrap();
    let files = ["/etc/castor/k.pem", "/etc/castor/f.pem"].map(PathBuf::from);
    assert_eq!(all.0[0].files(), files);
}
