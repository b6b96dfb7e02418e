//! Tests precedence, value origins and error messages of the configuration.

use std::path::{Path, PathBuf};

use super::schema::Section as _;
use super::*;

struct TempConfigFile {
    _dir: tempfile::TempDir,
    path: PathBuf,
}

fn write_config(text: &str) -> TempConfigFile {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("castor.toml");
    std::fs::write(&path, text).unwrap();
    TempConfigFile { _dir: dir, path }
}

fn load_with(text: &str, env: &[(&str, &str)], set: &[&str]) -> Result<LoadedConfig, Vec<String>> {
    let file = write_config(text);
    let sources = ConfigSources {
        file: Some(file.path.clone()),
        env: env
            .iter()
            .map(|(k, v)| ((*k).to_owned(), (*v).to_owned()))
            .collect(),
        set: set.iter().map(|s| (*s).to_owned()).collect(),
    };
    let folder = format!("{}/", file.path.parent().unwrap().display());
    load(&sources).map_err(|error| {
        error
            .problems
            .into_iter()
            .map(|ConfigProblem(line)| line.replace(&folder, ""))
            .collect()
    })
}

fn load_errors(text: &str) -> Vec<String> {
    load_with(text, &[], &[]).expect_err("the configuration must be rejected")
}

#[test]
fn unknown_setting_suggests_nearest_name() {
    assert_eq!(
        load_errors("[http]\nlisen = \"127.0.0.1:1\"\n"),
        ["castor.toml:2: http.lisen: unknown setting; did you mean http.listen?"]
    );
    assert_eq!(
        load_errors("[htpt]\n[tickets.tgt]\nmax_live = \"1h\"\n"),
        [
            "castor.toml:1: htpt: unknown setting; did you mean http?",
            "castor.toml:3: tickets.tgt.max_live: unknown setting; did you mean tickets.tgt.max_life?",
        ]
    );
    assert_eq!(
        load_errors("[http]\nlisten_address = \"127.0.0.1:1\"\n"),
        ["castor.toml:2: http.listen_address: unknown setting; did you mean http.listen?"]
    );
}

#[test]
fn type_error_names_location_and_expected_type() {
    assert_eq!(
        load_errors("# one\n\n[http]\nheader_timeout = 5\n"),
        [
            "castor.toml:4: http.header_timeout: expected a duration such as \"500ms\", \"10s\" \
          or \"8h\", found integer 5"
        ]
    );
    assert_eq!(
        load_errors("[ops]\nallow = [\"10.0.0.0/40\"]\n"),
        [
            "castor.toml:2: ops.allow: expected a list such as [\"10.0.0.0/8\", \"192.0.2.7\"], \
          found list [\"10.0.0.0/40\"] (\"10.0.0.0/40\" is not an IP address range such as \
          \"10.0.0.0/8\": the prefix length must be 0 to 32)"
        ]
    );
    assert_eq!(
        load_errors("http = 1\n"),
        ["castor.toml:1: http: this is a section; write [http] and its settings below it"]
    );
}

#[test]
fn range_error_names_the_range() {
    assert_eq!(
        load_errors("[cluster]\nview_size = 9\n"),
        ["castor.toml:2: cluster.view_size: integer 9 is out of range; use 1 to 5"]
    );
}

#[test]
fn syntax_error_names_the_line() {
    let errors = load_errors("[http]\nlisten = \n");
    assert_eq!(errors.len(), 1);
    assert!(
        errors[0].starts_with("castor.toml:2: not valid TOML: "),
        "{errors:?}"
    );
}

#[test]
fn missing_file_error_suggests_remedy() {
    let sources = ConfigSources {
        file: Some("/nonexistent/castor.toml".into()),
        ..ConfigSources::default()
    };
    let message = load(&sources).unwrap_err().to_string();
    assert!(
        message.starts_with("/nonexistent/castor.toml: cannot read"),
        "{message}"
    );
    assert!(message.contains("--config"), "{message}");
    assert!(!message.contains('\n'), "expected a single line: {message}");
}

#[test]
fn env_overrides_file_and_set_overrides_both() {
    let text = "[http]\nidle_timeout = \"11s\"\nmax_connections = 11\nheader_timeout = \"1s\"\n";
    let env = [
        ("CASTOR_HTTP__MAX_CONNECTIONS", "12"),
        ("CASTOR_HTTP__HEADER_TIMEOUT", "2s"),
        ("CASTOR_HTTP__TRUSTED_PROXIES", "10.0.0.0/8, 192.0.2.7"),
        ("CASTOR_HOME", "ignored: it has no two underscores"),
        ("OTHER__KEY", "ignored: it is not ours"),
    ];
    let loaded = load_with(text, &env, &["http.header_timeout=3s"]).unwrap();
    let http = &loaded.config.http;
    assert_eq!(http.idle_timeout.as_millis(), 11_000);
    assert_eq!(http.max_connections, 12);
    assert_eq!(http.header_timeout.as_millis(), 3_000);
    assert_eq!(http.trusted_proxies.len(), 2);
    let output = reference::render_effective(&loaded.resolved);
    for line in [
        "castor.toml:2",
        "http.max_connections = 12  # environment CASTOR_HTTP__MAX_CONNECTIONS",
        "http.header_timeout = \"3s\"  # --set",
        "http.max_body = \"64KiB\"  # default",
    ] {
        assert!(output.contains(line), "{line} is not in {output}");
    }
}

#[test]
fn overrides_accept_toml_syntax() {
    let both_ranges = r#"["10.0.0.0/8", "192.0.2.7"]"#;
    let base = "[cluster]\nadvertise = \"192.0.2.1:8445\"\n";
    for (key, text, expected) in [
        (
            "http.trusted_proxies",
            r#"["10.0.0.0/8", "192.0.2.7"]"#,
            both_ranges,
        ),
        (
            "http.trusted_proxies",
            "[10.0.0.0/8,192.0.2.7]",
            both_ranges,
        ),
        ("http.trusted_proxies", "10.0.0.0/8, 192.0.2.7", both_ranges),
        ("http.trusted_proxies", "['::1']", r#"["::1"]"#),
        ("http.trusted_proxies", "[]", "[]"),
        ("cluster.seeds", "[::1]:8445", r#"["[::1]:8445"]"#),
        ("cluster.seeds", r#"["[::1]:8445"]"#, r#"["[::1]:8445"]"#),
        ("tickets.st.life", r#""20s""#, r#""20s""#),
        ("log.level", r#""warn""#, r#""warn""#),
    ] {
        let variable = format!("CASTOR_{}", key.to_ascii_uppercase().replace('.', "__"));
        let by_set = load_with(base, &[], &[&format!("{key}={text}")]);
        let by_variable = load_with(base, &[(&variable, text)], &[]);
        for loaded in [by_set, by_variable] {
            let resolved = loaded.unwrap().resolved;
            let actual = resolved.iter().find(|resolved| resolved.key == key);
            let actual = actual.and_then(|actual| actual.value.as_ref());
            assert_eq!(
                actual.map(ToString::to_string).as_deref(),
                Some(expected),
                "{key}={text}"
            );
        }
    }
}

#[test]
fn overrides_are_validated() {
    let errors = load_with(
        "",
        &[("CASTOR_HTTP__LISTN", "x"), ("CASTOR_LOG__LEVEL", "loud")],
        &["http.max_connections=many", "log.level"],
    )
    .unwrap_err();
    assert_eq!(
        errors,
        [
            "CASTOR_HTTP__LISTN: http.listn: unknown setting; did you mean http.listen?",
            "--set log.level: write it as section.key=value",
            "--set http.max_connections: expected a whole number, found \"many\"",
            "CASTOR_LOG__LEVEL: log.level: expected a level (error, warn, info, debug, trace) or \
             a filter such as \"info,castor_node=debug\", found \"loud\"",
        ]
    );
}

#[test]
fn plain_http_is_allowed_only_locally() {
    for address in ["0.0.0.0:8443", "192.0.2.1:80", "[::]:8443"] {
        let errors = load_errors(&format!("[http]\nlisten = \"{address}\"\n"));
        assert_eq!(errors.len(), 1, "{errors:?}");
        assert!(
            errors[0].contains("http.listen") && errors[0].contains("http.tls.certificate"),
            "{errors:?}"
        );
    }
    for address in ["127.0.0.1:0", "[::1]:8443", "unix:http.sock"] {
        load_with(&format!("[http]\nlisten = \"{address}\"\n"), &[], &[]).unwrap();
    }
}

#[test]
fn inconsistent_settings_are_rejected() {
    for (text, key) in [
        ("[http.tls]\ncertificate = \"c.pem\"\n", "http.tls.key"),
        ("[audit]\noutput = \"file\"\n", "audit.file"),
        ("[tickets.tgt]\nidle = \"9h\"\n", "tickets.tgt.max_life"),
        (
            "[http]\nplain_from_proxies = true\n",
            "http.trusted_proxies",
        ),
        (
            "[http]\npublic_url = \"https://a.example/sso\"\n",
            "http.prefix",
        ),
        ("[cluster]\nname = \"A B\"\n", "cluster.name"),
        ("[cluster]\nview_size = 2\n", "cluster.view_size"),
        (
            "[factors]\ndemanded_of = [\"memberOf=cn=staff\", \"dc=example\"]\n",
            "factors.required_for",
        ),
    ] {
        let errors = load_errors(text);
        assert!(
            errors.len() == 1 && errors[0].contains(key) && errors[0].starts_with("castor.toml:"),
            "{text}: {errors:?}"
        );
    }
}

#[test]
fn key_host_must_be_public_host_or_parent_domain() {
    for (host, is_valid) in [
        ("sso.example.org", true),
        ("example.org", true),
        ("org", false),
        ("ample.org", false),
        ("sso.exmaple.org", false),
    ] {
        let text = format!(
            "[http]\npublic_url = \"https://sso.example.org:8443/cas\"\n[factors]\nkey_host = \"{host}\"\n"
        );
        let errors = load_with(&text, &[], &[]).err().unwrap_or_default();
        assert_eq!(errors.is_empty(), is_valid, "{host}: {errors:?}");
    }
}

#[test]
fn relative_paths_resolve_against_config_directory() {
    let file = write_config("[services]\nfolder = \"services\"\n");
    let sources = ConfigSources {
        file: Some(file.path.clone()),
        set: vec!["authn.file.path=users.toml".to_owned()],
        ..ConfigSources::default()
    };
    let config = load(&sources).unwrap().config;
    assert_eq!(
        config.services.folder,
        file.path.with_file_name("services"),
        "a path in the file is relative to the file"
    );
    assert_eq!(
        config.authn.file.path,
        PathBuf::from("users.toml"),
        "a path from --set is relative to the working directory"
    );
}

#[test]
fn secret_on_command_line_is_rejected_and_not_echoed() {
    let secret = "0123456789abcdef0123";
    let errors = load_with("", &[], &[&format!("ops.token={secret}")]).unwrap_err();
    assert!(errors[0].starts_with("--set ops.token: "), "{errors:?}");
    assert!(errors[0].contains("ops.token_file=PATH"), "{errors:?}");
    assert!(!errors[0].contains(secret), "{errors:?}");
    load_with("", &[("CASTOR_OPS__TOKEN", secret)], &[]).unwrap();
}

#[test]
fn embedded_secrets_are_redacted_in_output_and_errors() {
    let text = r#"
        http.public_url = "https://sso.example.edu/cas"
        web.help.password = "https://id.example.edu/?page=reset"
        hook = { url = "https://hook.example.edu/?code=s3cret", secret = "s3cret-0123456789" }
        [authn]
        rest.url = "https://id.example.edu/?api_key=s3cret"
        sql = [{ url = "postgresql://castor:s3cret@db/a", query = "SELECT {user}" }]
        attributes = [{ name = "hr", url = "host=db password=s3cret", query = "SELECT {user}" }]
        [[authn.upstream]]
        name = "partner"
        user = "sub"
        user_pattern = ".+"
        account = "required"
        oidc = { issuer = "https://idp.example.edu", client_id = "a", client_secret_file = "a", parameters = { apiKey = "s3cret" } }
    "#;
    let resolved = load_with(text, &[], &[]).unwrap().resolved;
    let json = serde_json::to_string(&reference::EffectiveSetting::list(&resolved)).unwrap();
    for output in [reference::render_effective(&resolved), json] {
        assert!(!output.contains("s3cret"), "{output}");
        assert!(
            output.contains("castor:***@db/a") && output.contains("page=reset"),
            "{output}"
        );
    }
    for invalid in [
        text.replace("//idp.", "//a:my s3cret@idp.").as_str(),
        "authn.ldap = [{ urls = ['ldaps://a:s3cret@ldap'], base = 'dc=a' }]",
        "authn.ldap = [{ urls = 'ldaps://a:s3cret@ldap', base = 'dc=a' }]",
        "outbound.proxy = ['http://a:s3cret@proxy:3128']",
    ] {
        let message = load_errors(invalid).concat();
        assert!(!message.contains("s3cret"), "{message}");
    }
}

#[test]
fn masks_and_placeholders_are_not_secrets() {
    for (text, expected) in [
        ("ops.token = '***'", "mask"),
        ("ops.token = '{{ vault_castor_ops }}'", "placeholder"),
        ("hook.secret = '${CASTOR_HOOK_KEY}'", "placeholder"),
        ("hook.url = 'https://hook.example.edu/?code=***'", "mask"),
        (
            "authn.rest.url = 'https://a.example/?key=${KEY}'",
            "placeholder",
        ),
        ("outbound.proxy = 'http://castor:***@proxy:3128'", "mask"),
        (
            "authn.sql = [{ url = 'mysql://a:${PW}@db/a' }]",
            "placeholder",
        ),
        ("authn.attributes = [{ url = '***' }]", "mask"),
        (
            "authn.upstream = [{ oidc.parameters.apiKey = '***' }]",
            "mask",
        ),
    ] {
        let errors = load_errors(text).concat();
        assert!(errors.contains(expected), "{text}: {errors}");
    }

    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "__CASTOR_OPS_TOKEN__\n").unwrap();
    let set = format!("ops.token_file={}", file.path().display());
    let errors = load_with("", &[], &[&set]).unwrap_err();
    assert!(errors[0].contains("placeholder"), "{errors:?}");
}

#[test]
fn proxy_password_may_resemble_a_variable() {
    let text = "outbound.proxy = 'http://castor:$ummer_24@proxy:3128'";
    let errors = load_with(text, &[], &[]).err().unwrap_or_default();
    assert!(!errors.concat().contains("placeholder"), "{errors:?}");
}

#[test]
fn secret_is_read_from_file_and_never_shown() {
    let secret = "0123456789abcdef0123";
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("token");
    std::fs::write(&path, format!("{secret}\n")).unwrap();
    let set = format!("ops.token_file={}", path.display());
    let loaded = load_with("", &[], &[&set]).unwrap();
    let token = loaded.config.ops.token.as_ref().unwrap();
    assert_eq!(token.reveal(), secret);
    let output = format!(
        "{:?} {} {:?}",
        loaded.config,
        reference::render_effective(&loaded.resolved),
        reference::EffectiveSetting::list(&loaded.resolved)
    );
    assert!(!output.contains(secret));

    let short = load_with("[ops]\ntoken = \"hunter2\"\n", &[], &[]).unwrap_err();
    assert!(
        short.len() == 1 && !short[0].contains("hunter2"),
        "{short:?}"
    );
    let both = load_with(
        "[ops]\ntoken = \"0123456789abcdef\"\ntoken_file = \"t\"\n",
        &[],
        &[],
    );
    assert!(both.unwrap_err()[0].contains("keep one of them"));
    let unreadable = load_with("", &[], &["ops.token_file=/nonexistent"]).unwrap_err();
    assert!(
        unreadable[0].contains("--set ops.token_file: cannot read /nonexistent"),
        "{unreadable:?}"
    );
}

#[test]
fn defaults_in_reference_are_valid() {
    let file = reference::render_toml();
    assert!(file.contains("(docs/reference/authentication.md)") && !file.contains("]("));
    let uncommented: String = file
        .lines()
        .filter_map(|line| match line.strip_prefix('#') {
            Some(rest) if !rest.starts_with(' ') => (!rest.ends_with('=')).then_some(rest),
            Some(_) => None,
            None => Some(line),
        })
        .flat_map(|line| [line, "\n"])
        .collect();
    let loaded = load_with(&uncommented, &[], &[]).unwrap();
    let from_file = loaded
        .resolved
        .iter()
        .filter(|setting| matches!(setting.origin, source::SettingOrigin::File { .. }))
        .count();
    let with_default = sections()
        .iter()
        .flat_map(|section| &section.keys)
        .filter(|key| key.default_toml.is_some())
        .count();
    assert_eq!(from_file, with_default);
}

#[test]
fn every_setting_has_doc_and_default_in_range() {
    let mut specs = Vec::new();
    Config::describe(&mut specs);
    let keys: Vec<_> = specs.into_iter().flat_map(|section| section.keys).collect();
    assert!(keys.len() > 40, "too few settings were found");
    for key in keys {
        assert!(key.doc.ends_with('.'), "{}: {:?}", key.key, key.doc);
    }
    // This fails when a default is out of its own range.
    let all_set: Vec<String> = sections()
        .into_iter()
        .flat_map(|section| section.keys)
        .filter(|key| !key.default.is_empty())
        .map(|key| format!("{}={}", key.key, key.default))
        .collect();
    let sources = ConfigSources {
        set: all_set,
        ..ConfigSources::default()
    };
    load(&sources).unwrap();
}

#[test]
fn cidr_contains_expected_addresses() {
    let cidr = |text: &str| {
        <Cidr as value::SettingValue>::from_toml(
            &toml::Value::String(text.to_owned()),
            Path::new(""),
        )
    };
    for (range, address, inside) in [
        ("10.0.0.0/8", "10.255.0.1", true),
        ("10.0.0.0/8", "11.0.0.1", false),
        ("10.0.0.0/8", "::ffff:10.1.1.1", true),
        ("192.0.2.7", "192.0.2.7", true),
        ("192.0.2.7", "192.0.2.8", false),
        ("0.0.0.0/0", "203.0.113.1", true),
        ("0.0.0.0/0", "2001:db8::1", false),
        ("2001:db8::/32", "2001:db8:1::1", true),
        ("::/0", "2001:db8::1", true),
        ("::ffff:10.0.0.0/104", "10.1.1.1", true),
        ("::ffff:10.0.0.0/104", "11.1.1.1", false),
        ("::ffff:192.0.2.7", "192.0.2.7", true),
    ] {
        let actual = cidr(range).unwrap().contains(address.parse().unwrap());
        assert_eq!(actual, inside, "{range} {address}");
    }
    for bad in ["", "10.0.0.0/33", "10.0.0/8", "a", "::/129", "10.0.0.0/-1"] {
        assert!(cidr(bad).is_err(), "{bad}");
    }
}

#[test]
fn reload_applies_changes_and_reports_those_needing_restart() {
    let file = write_config("[log]\nlevel = \"info\"\n");
    let sources = ConfigSources {
        file: Some(file.path.clone()),
        ..ConfigSources::default()
    };
    let loaded = load(&sources).unwrap();
    let live = LiveConfig::from_loaded(loaded);
    std::fs::write(
        &file.path,
        "[log]\nlevel = \"debug\"\nformat = \"text\"\n[http]\ntrusted_proxies = [\"::1\"]\n",
    )
    .unwrap();
    assert_eq!(live.reload().unwrap(), ["log.format"]);
    assert_eq!(live.load().log.level.0, "debug");
    assert_eq!(live.load().http.trusted_proxies.len(), 1);
    assert_eq!(live.load().log.format, types::LogFormat::Json);

    std::fs::write(&file.path, "[log]\nlevel = 1\n").unwrap();
    let message = live.reload().unwrap_err().to_string();
    assert!(message.contains("castor.toml:2: log.level: "), "{message}");
    assert_eq!(
        live.load().log.level.0,
        "debug",
        "a failed reload keeps the previous value"
    );
}

#[test]
fn non_ascii_log_filter_is_rejected() {
    let errors = load_errors("[log]\nlevel = \"\\tª=\"\n");
    assert!(
        errors[0].starts_with("castor.toml:2: log.level: "),
        "{errors:?}"
    );
}

proptest::proptest! {
    #[test]
    fn arbitrary_file_does_not_panic(text in ".{0,400}") {
        let _ = load_with(&text, &[], &[]);
    }

    #[test]
    fn arbitrary_override_does_not_panic(key in "[a-z._]{0,30}", value in ".{0,60}") {
        let sources = ConfigSources { set: vec![format!("{key}={value}")], ..ConfigSources::default() };
        let _ = load(&sources);
    }

    #[test]
    fn arbitrary_value_of_known_setting_does_not_panic(index in 0_usize..60, value in ".{0,60}") {
        let keys: Vec<_> = sections().into_iter().flat_map(|section| section.keys).collect();
        let key = &keys[index % keys.len()].key;
        let sources = ConfigSources { set: vec![format!("{key}={value}")], ..ConfigSources::default() };
        let _ = load(&sources);
    }
}

#[test]
fn ineffective_claim_mapping_is_rejected() {
    for (claims, expected) in [
        ("\"sub=employeeNumber\"", "usernameAttributeProvider"),
        ("\"acr=level\"", "sets this claim itself"),
        ("\"email=mail,otherMail\"", "one attribute"),
        ("\"email=mail\", \"email=otherMail\"", "one attribute"),
    ] {
        let errors = load_errors(&format!("[oidc]\nclaims = [{claims}]\n"));
        assert!(
            errors[0].contains("oidc.claims") && errors[0].contains(expected),
            "{errors:?}"
        );
    }
}

#[test]
fn distinct_labels_map_to_distinct_zones() {
    let zone = |label: &str| {
        let sources = ConfigSources {
            env: vec![("CASTOR_NODE__ZONE".to_owned(), label.to_owned())],
            ..ConfigSources::default()
        };
        load(&sources).unwrap().config.node.zone_name()
    };
    assert_eq!((zone(""), zone("eu-1").unwrap().as_str()), (None, "eu-1"));
    let labels = [
        "eu-1",
        "EU-1",
        "eu_1",
        "eu.1",
        "1",
        &"a".repeat(62),
        &"a".repeat(63),
    ];
    assert_eq!(
        std::collections::BTreeSet::from(labels.map(|label| zone(label).unwrap())).len(),
        labels.len()
    );
}

#[test]
fn renamed_setting_has_both_names_in_every_source() {
    for (name, other) in [("counts_for", "valid_for"), ("valid_for", "counts_for")] {
        let overridden = format!("[factors]\n{other} = \"1h\"\n");
        let variable = format!("CASTOR_FACTORS__{}", name.to_uppercase());
        for loaded in [
            load_with(&format!("[factors]\n{name} = \"2h\"\n"), &[], &[]),
            load_with(&overridden, &[(&variable, "2h")], &[]),
            load_with(&overridden, &[], &[&format!("factors.{name}=2h")]),
        ] {
            let text = reference::render_effective(&loaded.unwrap().resolved);
            assert!(text.contains("factors.valid_for = \"2h\""), "{text}");
        }
        let errors = load_errors(&format!("{overridden}{name} = \"2h\"\n"));
        assert!(errors[0].ends_with("keep one of them"), "{errors:?}");
    }
}
