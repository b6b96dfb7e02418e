//! Tests what counts when several sources have a key, and what a node says about a setting that it cannot take.

use super::*;
use crate::Live;
use crate::Sources;
use crate::load;
use crate::load_text;

fn own(text: &str) -> Loaded {
    let sources = Sources {
        file: Some("castor.toml".into()),
        ..Sources::default()
    };
    load_text(&sources, text).unwrap()
}

fn settings(pairs: &[(&str, &str)]) -> Settings {
    let pairs = pairs.iter().map(|(key, value)| {
        let setting = Shared {
            value: (*value).to_owned(),
            who: "ada".to_owned(),
            when: 0,
        };
        ((*key).to_owned(), setting)
    });
    pairs.collect()
}

fn origin<'a>(
    live: &Live,
    resolved: &'a mut Vec<super::super::schema::Resolved>,
    key: &str,
) -> &'a Origin {
    *resolved = live.resolved();
    &resolved.iter().find(|item| item.key == key).unwrap().origin
}

#[test]
fn the_file_of_a_node_counts_more_than_the_cluster_and_that_more_than_the_default() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("castor.toml");
    std::fs::write(&file, "[tickets.tgt]\nidle = \"1h\"\n").unwrap();
    let sources = Sources {
        file: Some(file.clone()),
        ..Sources::default()
    };
    let live = Live::start(load(&sources).unwrap());
    let changed = live.shares();
    live.share(settings(&[
        ("tickets.tgt.idle", "\"30m\""),
        ("tickets.tgt.max_life", "\"12h\""),
        ("web.title", "\"Ours\""),
    ]));
    assert!(changed.has_changed().unwrap());
    let minutes = |live: &Live| {
        let tgt = live.load().tickets.tgt.clone();
        (tgt.idle.as_secs() / 60, tgt.max_life.as_secs() / 60)
    };
    assert_eq!(minutes(&live), (60, 720));
    assert_eq!(live.load().web.title, "Ours");
    let mut all = Vec::new();
    let by_ada = Origin::Cluster {
        who: "ada".to_owned(),
        when: 0,
    };
    assert_eq!(origin(&live, &mut all, "tickets.tgt.max_life"), &by_ada);
    let place = origin(&live, &mut all, "tickets.tgt.idle");
    assert!(matches!(place, Origin::File { line: 2, .. }), "{place}");

    std::fs::write(&file, "[web]\nprimary_color = \"#123456\"\n").unwrap();
    live.reload().unwrap();
    assert_eq!(minutes(&live), (30, 720), "over a reload");
    std::fs::write(&file, "[web]\nprimary_color = 5\n").unwrap();
    live.reload().unwrap_err();
    live.share(settings(&[("web.title", "\"New\"")]));
    assert_eq!(live.load().web.title, "New", "beside a broken file");
    assert_eq!(live.load().web.primary_color.0, "#123456");
    live.share(Settings::new());
    assert_eq!(minutes(&live), (120, 480), "the defaults again");
    assert_eq!(live.load().web.title, "Castor");
}

#[test]
fn what_this_release_cannot_read_is_left_out_and_told_and_the_rest_is_in_force() {
    let live = Live::start(own("[tickets.tgt]\nmax_life = \"1h\"\nidle = \"1h\"\n"));
    live.share(settings(&[
        ("a.later.key", "1"),
        ("cluster.name", "\"other\""),
        ("http.rest", "true"),
        ("saml.issuer", "\"a\nb"),
        ("tickets.remember_me.idle", "\"30d\""),
        ("tickets.remember_me.max_life", "\"30d\""),
        ("tickets.st.life", "\"1h\""),
        ("tickets.pt.life", "5"),
        ("web.title", &format!("\"{}\"", "a".repeat(VALUE_BYTES_MAX))),
    ]));
    let config = live.load();
    assert!(config.http.rest);
    // Each of them alone would not fit the default of the other.
    assert_eq!(config.tickets.remember_me.idle.as_secs(), 30 * 86_400);
    assert_eq!(config.tickets.st.life.as_secs(), 10);
    let told = live.left_out();
    for (line, says) in told.iter().zip([
        "a.later.key: unknown setting",
        "cluster.name: cannot be set cluster-wide",
        "saml.issuer: the value is not valid TOML",
        "web.title: the value is longer",
        "tickets.pt.life: expected a duration",
        "tickets.st.life: \"1h\" is out of range",
    ]) {
        assert!(line.starts_with(says), "{line}");
    }
    assert_eq!(told.len(), 6, "{told:?}");
}

#[test]
fn a_change_is_judged_by_everything_that_this_node_has() {
    let live = Live::start(own("[tickets.tgt]\nidle = \"3h\"\n"));
    live.share(settings(&[
        ("tickets.remember_me.max_life", "\"30d\""),
        ("tickets.remember_me.idle", "\"20d\""),
        ("a.later.key", "1"),
    ]));
    let says = |key: &str, value: Option<&str>| match live.judge(key, value) {
        Ok(_) => String::new(),
        Err(unfit) => unfit.to_string(),
    };
    assert_eq!(says("web.title", Some("\"Ours\"")), "");
    assert_eq!(says("web.title", None), "");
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
        // The other value is in the file of this node, or the change would leave one without the other.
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
        let says = says(key, value);
        assert!(says.starts_with(expected), "{key}: {says}");
    }
    let hidden = live.judge("tickets.tgt.idle", Some("\"1h\"")).unwrap_err();
    assert!(matches!(hidden, Unfit::Hidden { .. }), "{hidden}");
    assert!(hidden.to_string().contains("castor.toml:2"), "{hidden}");
    assert_eq!(
        live.load().tickets.tgt.idle.as_secs(),
        3 * 3600,
        "nothing has changed"
    );
}

#[test]
fn a_value_is_written_as_people_type_it() {
    for (key, typed, toml) in [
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
        let written = written(key, typed).unwrap();
        assert_eq!(written, toml, "{key}");
        let own = own("");
        judge(&own, &Settings::new(), key, Some(&written)).unwrap();
    }
    assert!(written("node.name", "a").is_err());
    assert!(written("passkeys.allowed", r#"["jdoe", "asmith""#).is_err());
}

/// What differs between hosts cannot be shared: addresses, paths, certificates, and what a node is.
#[test]
fn what_belongs_to_a_node_cannot_be_shared() {
    let own = [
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
    let paths = ["path", "folder", "file"];
    for spec in sections().into_iter().flat_map(|section| section.keys) {
        let key = spec.key.as_str();
        let is_path = paths.iter().any(|end| key.ends_with(end));
        let belongs = is_path || spec.secret || own.iter().any(|begin| key.starts_with(begin));
        // One node changes the key for all.
        if belongs && key != "cluster.rotate_keys_after" {
            assert!(!spec.shared, "{key}");
        }
    }
    assert!(shareable("tickets.tgt.idle").is_ok());
}

proptest::proptest! {
    #[test]
    fn any_setting_is_answered_not_crashed_on(index in 0_usize..100, value in ".{0,60}") {
        let keys: Vec<_> = sections().into_iter().flat_map(|section| section.keys).collect();
        let key = &keys[index % keys.len()].key;
        let live = Live::start(own(""));
        let fits = live.judge(key, Some(&value)).is_ok();
        live.share(settings(&[(key, &value)]));
        proptest::prop_assert_eq!(fits, live.left_out().is_empty());
    }
}

#[test]
fn settings_of_one_cluster_are_settings() {
    for key in OF_ONE_CLUSTER {
        assert_eq!(check(key), Ok(()));
    }
}
