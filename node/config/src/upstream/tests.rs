//! Tests the rules that keep an external IdP from impersonating other users.

use super::*;

const OIDC: &str =
    r#"oidc = { issuer = "https://id.example.edu", client_id = "c", client_secret_file = "s" }"#;
const FEDERATION: &str = r#"saml = { metadata_url = "https://mdq.example.org/entities/{0}", signer_file = "f.pem", discovery_url = "https://ds.example.org", key_files = ["k.pem"] }"#;

/// Each table is given as its protocol and its other settings, which are separated by `;`.
fn parse(tables: &[(&str, &str)]) -> Result<UpstreamConfigs, String> {
    let tables = tables.iter().enumerate().map(|(number, (protocol, keys))| {
        let keys = keys.replace("; ", "\n");
        format!("[[list]]\nname = \"p{number}\"\n{protocol}\n{keys}\n")
    });
    let file: toml::Table = toml::from_str(&tables.collect::<String>()).unwrap();
    UpstreamConfigs::from_toml(&file["list"], Path::new("/etc/castor"))
        .map_err(|error| error.0.unwrap())
}

#[test]
fn user_mapping_must_be_explicit() {
    for (keys, expected) in [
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
        let error = parse(&[(OIDC, keys)]).unwrap_err();
        assert!(error.contains(expected), "{keys}: {error}");
    }
}

#[test]
fn stripping_federation_scope_requires_domains() {
    for account in ["'required'", "'none'; prefix = 'f:'"] {
        let keys = format!("user = 'eppn'; user_pattern = '(.+)@.+'; account = {account}");
        assert!(parse(&[(FEDERATION, &keys)]).is_err(), "{keys}");
        let keys = format!("{keys}; domains = ['example.edu']");
        assert!(parse(&[(FEDERATION, &keys)]).is_ok(), "{keys}");
    }
}

#[test]
fn idp_namespaces_must_not_overlap() {
    let without_account = |rule: &str| format!("user = 'sub'; account = 'none'; {rule}");
    for (first, second) in [
        ("prefix = 'g'", "prefix = 'GitHub:'"),
        ("prefix = ''", "prefix = ''"),
        ("domains = ['a.edu']", "domains = ['b.edu', 'A.edu']"),
    ] {
        let error = parse(&[
            (OIDC, &without_account(first)),
            (OIDC, &without_account(second)),
        ])
        .unwrap_err();
        assert!(error.contains("the same user names as \"p0\""), "{error}");
    }
    let idps = parse(&[
        (OIDC, &without_account("prefix = ''")),
        (FEDERATION, &without_account("")),
        (OIDC, &without_account("domains = ['a.edu']")),
        (OIDC, &without_account("prefix = 'github:'")),
    ])
    .unwrap();
    for (name, owner) in [
        ("ada", "p0"),
        ("ada@b.edu", "p1"),
        ("ada@A.edu", "p2"),
        ("GitHub:ada@a.edu", "p3"),
    ] {
        assert_eq!(idps.find_name_owner(name).unwrap().name, owner, "{name}");
    }
}

#[test]
fn only_secure_urls_are_accepted() {
    for url in ["https://a.edu/x?y", "http://127.0.0.1:80", "http://[::1]/"] {
        assert!(is_secure_url(url), "{url}");
    }
    for url in [
        "http://a.edu",
        "http://localhost.a.edu",
        "https://u@a.edu",
        "javascript:x",
        "/path",
        "",
    ] {
        assert!(!is_secure_url(url), "{url}");
    }
}

#[test]
fn paths_are_relative_to_config_file() {
    let idps = parse(&[(FEDERATION, "user = 'eppn'; account = 'none'")]).unwrap();
    let files = ["/etc/castor/k.pem", "/etc/castor/f.pem"].map(PathBuf::from);
    assert_eq!(idps.0[0].files(), files);
}
