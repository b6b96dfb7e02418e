//! Tests the precedence of configuration sources, and the errors for rejected cluster-wide
//! settings.

use super::*;
use crate::ConfigSources;
use crate::LiveConfig;
use crate::load;
use crate::load_text;

fn load_local(text: &str) -> LoadedConfig {
    let sources = ConfigSources {
        file: Some("castor.toml".into()),
        ..ConfigSources::default()
    };
    load_text(&sources, text).unwrap()
}

fn settings(pairs: &[(&str, &str)]) -> ClusterSettingMap {
    let pairs = pairs.iter().map(|(key, value)| {
        let setting = ClusterSetting {
            value: (*value).to_owned(),
            changed_by: "ada".to_owned(),
            changed_at: WallMs::ZERO,
        };
        ((*key).to_owned(), setting)
    });
    pairs.collect()
}

fn origin<'a>(
    live: &LiveConfig,
    resolved: &'a mut Vec<super::super::schema::ResolvedSetting>,
    key: &str,
) -> &'a SettingOrigin {
    *resolved = live.resolved();
    &resolved
        .iter()
        .find(|setting| setting.key == key)
        .unwrap()
        .origin
}

#[test]
fn file_overrides_cluster_and_cluster_overrides_default() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("castor.toml");
    std::fs::write(&file, "[tickets.tgt]\nidle = \"1h\"\n").unwrap();
    let sources = ConfigSources {
        file: Some(file.clone()),
        ..ConfigSources::default()
    };
    let live = LiveConfig::from_loaded(load(&sources).unwrap());
    let changed = live.watch_cluster_settings();
    live.apply_cluster_settings(settings(&[
        ("tickets.tgt.idle", "\"30m\""),
        ("tickets.tgt.max_life", "\"12h\""),
        ("web.title", "\"Ours\""),
    ]));
    assert!(changed.has_changed().unwrap());
    let minutes = |live: &LiveConfig| {
        let tgt = live.load().tickets.tgt.clone();
        (tgt.idle.as_secs() / 60, tgt.max_life.as_secs() / 60)
    };
    assert_eq!(minutes(&live), (60, 720));
    assert_eq!(live.load().web.title, "Ours");
    let mut resolved = Vec::new();
    let by_ada = SettingOrigin::Cluster {
        changed_by: "ada".to_owned(),
        changed_at: WallMs::ZERO,
    };
    assert_eq!(
        origin(&live, &mut resolved, "tickets.tgt.max_life"),
        &by_ada
    );
    let idle_origin = origin(&live, &mut resolved, "tickets.tgt.idle");
    assert!(
        matches!(idle_origin, SettingOrigin::File { line: 2, .. }),
        "{idle_origin}"
    );

    std::fs::write(&file, "[web]\nprimary_color = \"#123456\"\n").unwrap();
    live.reload().unwrap();
    assert_eq!(minutes(&live), (30, 720), "kept across a reload");
    std::fs::write(&file, "[web]\nprimary_color = 5\n").unwrap();
    live.reload().unwrap_err();
    live.apply_cluster_settings(settings(&[("web.title", "\"New\"")]));
    assert_eq!(
        live.load().web.title,
        "New",
        "applied despite an invalid file"
    );
    assert_eq!(live.load().web.primary_color.0, "#123456");
    live.apply_cluster_settings(ClusterSettingMap::new());
    assert_eq!(minutes(&live), (120, 480), "the defaults are restored");
    assert_eq!(live.load().web.title, "Castor");
}

#[test]
fn invalid_settings_are_reported_and_valid_ones_apply() {
    let live = LiveConfig::from_loaded(load_local(
        "[tickets.tgt]\nmax_life = \"1h\"\nidle = \"1h\"\n",
    ));
    live.apply_cluster_settings(settings(&[
        ("a.later.key", "1"),
        ("cluster.name", "\"other\""),
        ("http.rest", "true"),
        ("saml.issuer", "\"a\nb"),
        ("tickets.remember_me.idle", "\"30d\""),
        ("tickets.remember_me.max_life", "\"30d\""),
        ("tickets.st.life", "\"1h\""),
        ("tickets.pt.life", "5"),
        ("web.title", &format!("\"{}\"", "a".repeat(MAX_VALUE_BYTES))),
    ]));
    let config = live.load();
    assert!(config.http.rest);
    // This value is valid only together with the longer `max_life`.
    assert_eq!(config.tickets.remember_me.idle.as_secs(), 30 * 86_400);
    assert_eq!(config.tickets.st.life.as_secs(), 10);
    let rejected = live.rejected_settings();
    for (line, expected) in rejected.iter().zip([
        "a.later.key: unknown setting",
        "cluster.name: cannot be set cluster-wide",
        "saml.issuer: the value is not valid TOML",
        "web.title: the value is longer",
        "tickets.pt.life: expected a duration",
        "tickets.st.life: \"1h\" is out of range",
    ]) {
        assert!(line.starts_with(expected), "{line}");
    }
    assert_eq!(rejected.len(), 6, "{rejected:?}");
}

#[test]
fn change_is_validated_against_all_sources() {
    let live = LiveConfig::from_loaded(load_local("[tickets.tgt]\nidle = \"3h\"\n"));
    live.apply_cluster_settings(settings(&[
        ("tickets.remember_me.max_life", "\"30d\""),
        ("tickets.remember_me.idle", "\"20d\""),
        ("a.later.key", "1"),
    ]));
    let message = |key: &str, value: Option<&str>| match live.validate_change(key, value) {
        Ok(_) => String::new(),
        Err(error) => error.to_string(),
    };
    assert_eq!(message("web.title", Some("\"Ours\"")), "");
    assert_eq!(message("web.title", None), "");
    for (key, value, expected) in [
        (
            "web.titel",
            Some("\"a\""),
            "web.titel: unknown setting; did you mean web.title?",
        ),
        (
            "ops.listen",
            Some("\"a\""),
            "ops.listen: cannot be set cluster-wide",
        ),
        (
            "web.title",
            Some("5"),
            "web.title: expected a string, found integer 5",
        ),
        (
            "tickets.st.life",
            Some("\"9h\""),
            "tickets.st.life: \"9h\" is out of range",
        ),
        // These conflict with a value in the node's file, or with another setting.
        (
            "tickets.tgt.max_life",
            Some("\"1h\""),
            "castor.toml:2: tickets.tgt.idle: is longer",
        ),
        (
            "tickets.remember_me.max_life",
            None,
            "tickets.remember_me.idle: is longer",
        ),
        (
            "tickets.tgt.idle",
            Some("\"9h\""),
            "tickets.tgt.idle: is longer",
        ),
    ] {
        let message = message(key, value);
        assert!(message.starts_with(expected), "{key}: {message}");
    }
    let error = live
        .validate_change("tickets.tgt.idle", Some("\"1h\""))
        .unwrap_err();
    assert!(
        matches!(error, ClusterSettingError::Overridden { .. }),
        "{error}"
    );
    assert!(error.to_string().contains("castor.toml:2"), "{error}");
    assert_eq!(
        live.load().tickets.tgt.idle.as_secs(),
        3 * 3600,
        "validation must not apply the change"
    );
}

#[test]
fn input_is_converted_to_toml() {
    for (key, input, toml) in [
        ("tickets.tgt.idle", "4h", "\"4h\""),
        ("tickets.tgt.idle", "\"4h\"", "\"4h\""),
        ("web.title", "5", "\"5\""),
        ("web.title", "\"Ours\"", "\"Ours\""),
        ("web.title", "Say \"hi\"", "'Say \"hi\"'"),
        ("http.rest", "true", "true"),
        ("tickets.max_sessions", "500", "500"),
        (
            "http.trusted_proxies",
            "10.0.0.1, ::1",
            "[\"10.0.0.1\", \"::1\"]",
        ),
    ] {
        let converted = input_to_toml(key, input).unwrap();
        assert_eq!(converted, toml, "{key}");
        let local = load_local("");
        validate_change(&local, &ClusterSettingMap::new(), key, Some(&converted)).unwrap();
    }
    assert!(input_to_toml("node.name", "a").is_err());
    assert!(input_to_toml("passkeys.allowed", r#"["jdoe", "asmith""#).is_err());
}

/// Addresses, paths, certificates and the node's identity differ between hosts.
#[test]
fn per_node_settings_cannot_be_shared() {
    let node_prefixes = [
        "node.",
        "ops.",
        "audit.",
        "log.",
        "services.",
        "http.tls.",
        "http.listen",
        "http.prefix",
        "cluster.",
    ];
    let path_suffixes = ["path", "folder", "file"];
    for spec in sections().into_iter().flat_map(|section| section.keys) {
        let key = spec.key.as_str();
        let is_path = path_suffixes.iter().any(|suffix| key.ends_with(suffix));
        let is_per_node =
            is_path || spec.secret || node_prefixes.iter().any(|prefix| key.starts_with(prefix));
        // Key rotation is cluster-wide: one node rotates the key for all.
        if is_per_node && key != "cluster.rotate_keys_after" {
            assert!(!spec.shareable, "{key}");
        }
    }
    assert!(find_shareable_spec("tickets.tgt.idle").is_ok());
}

proptest::proptest! {
    #[test]
    fn validation_and_merge_agree_on_arbitrary_values(index in 0_usize..100, value in ".{0,60}") {
        let keys: Vec<_> = sections().into_iter().flat_map(|section| section.keys).collect();
        let key = &keys[index % keys.len()].key;
        let live = LiveConfig::from_loaded(load_local(""));
        let is_valid = live.validate_change(key, Some(&value)).is_ok();
        live.apply_cluster_settings(settings(&[(key, &value)]));
        proptest::prop_assert_eq!(is_valid, live.rejected_settings().is_empty());
    }
}

#[test]
fn cluster_specific_settings_are_shareable() {
    for key in CLUSTER_SPECIFIC_SETTINGS {
        assert_eq!(check_shareable(key), Ok(()));
    }
}

#[test]
fn mfa_rule_is_enforced_even_if_the_node_rejects_it() {
    let without_voters = load_local("[cluster]\nadvertise = \"192.0.2.1:8445\"\n");

    for (value, expected) in [("[\"ada\"]", "ada"), ("{ later = \"syntax\" }", "*")] {
        let (merged, rejected) = merge(&without_voters, &settings(&[(MFA_RULE, value)]));

        let expected = [UserSelector::Name(expected.to_owned())];
        assert_eq!(merged.config.factors.demanded_of, expected);
        assert!(
            rejected.concat().contains("enforced nevertheless"),
            "{rejected:?}"
        );
    }
}
