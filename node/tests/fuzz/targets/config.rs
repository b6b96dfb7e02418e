//! Fuzzes configuration loading from a file, environment variables and `--set`.

use std::sync::LazyLock;

use castor_config::{ConfigSources, LoadedConfig, load_text, reference, sections};
use toml::de::DeTable;

const FILE: &str = "/nowhere/castor.toml";

/// The settings that name a secret file, without their section. The loader reads such files
/// immediately.
static SECRET_FILE_SETTINGS: LazyLock<Vec<String>> = LazyLock::new(|| {
    let keys = sections().into_iter().flat_map(|section| section.keys);
    let secret = keys.filter(|key| key.secret);
    let file_setting_name = |key: String| key.rsplit('.').next().map(|name| format!("{name}_file"));
    secret
        .filter_map(|key| file_setting_name(key.key))
        .collect()
});

/// The input is the file's text, followed by NUL-separated variables (`CASTOR_…=value`) and `--set`
/// arguments.
pub fn config(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else {
        return;
    };
    if may_open_files(text) {
        return;
    }
    let mut parts = text.split('\0');
    let file = parts.next().unwrap_or_default();
    let (env, set): (Vec<&str>, Vec<&str>) =
        parts.take(32).partition(|part| part.starts_with("CASTOR_"));
    let variable = |part: &str| {
        let (name, value) = part.split_once('=')?;
        Some((name.to_owned(), value.to_owned()))
    };
    let sources = ConfigSources {
        file: Some(FILE.into()),
        env: env.into_iter().filter_map(variable).collect(),
        set: set.into_iter().map(str::to_owned).collect(),
    };
    let max_bytes = 512 * bytes.len() + (1 << 20);
    match super::with_memory_limit(max_bytes, || load_text(&sources, file)) {
        Ok(loaded) => check_round_trip(&loaded),
        Err(error) => {
            let problems: Vec<&str> = error.problems.iter().map(|problem| &*problem.0).collect();
            assert!(!problems.is_empty());
            for problem in &problems {
                check_message(problem, file.matches('\n').count() + 1);
            }
            if let Some(other) = replace_token(file) {
                let reloaded =
                    load_text(&sources, &other).expect_err("still invalid with another token");
                let reloaded: Vec<&str> = reloaded
                    .problems
                    .iter()
                    .map(|problem| &*problem.0)
                    .collect();
                assert_eq!(problems, reloaded, "the error messages depend on a secret");
            }
        }
    }
}

/// Whether the text may name a file of this machine as a secret. Plain names are harmless, because their folder does
/// not exist. With escapes, both the key and the path could be hidden.
fn may_open_files(text: &str) -> bool {
    let text = text.to_ascii_lowercase();
    let has_escapes = text.contains("\\u") || text.contains("\\x");
    let names_secret_file = SECRET_FILE_SETTINGS
        .iter()
        .any(|name| text.contains(name.as_str()));
    has_escapes || (names_secret_file && text.contains('/'))
}

/// Checks that a problem is one line, and that it names an existing line of the file.
fn check_message(problem: &str, lines: usize) {
    assert!(
        !problem.is_empty() && !problem.chars().any(char::is_control),
        "not one line: {problem:?}"
    );
    let location = problem
        .strip_prefix(FILE)
        .and_then(|rest| rest.strip_prefix(':'));
    let line = location.and_then(|rest| rest.split(':').next()?.parse::<usize>().ok());
    assert!(
        line.is_none_or(|line| (1..=lines).contains(&line)),
        "{problem:?}"
    );
}

/// Checks that the resulting configuration, written as a file, gives the same configuration again.
fn check_round_trip(loaded: &LoadedConfig) {
    let mut text = String::new();
    for setting in &loaded.resolved {
        if let Some(value) = &setting.value {
            text.push_str(&format!("{} = {value}\n", setting.key));
        }
    }
    let sources = ConfigSources {
        file: Some(FILE.into()),
        ..ConfigSources::default()
    };
    let reloaded = load_text(&sources, &text).unwrap_or_else(|error| panic!("{error}\n{text}"));
    for (setting, reloaded_setting) in loaded.resolved.iter().zip(&reloaded.resolved) {
        assert_eq!(
            (&setting.key, &setting.value),
            (&reloaded_setting.key, &reloaded_setting.value)
        );
        assert!(
            !setting.secret || setting.value.is_none() || {
                let rendered = reference::render_effective(std::slice::from_ref(setting));
                rendered.starts_with(&format!("{} = ***  # ", setting.key))
            }
        );
    }
}

/// Replaces `ops.token`, if it is set, with a different secret of the same length.
fn replace_token(file: &str) -> Option<String> {
    let table = DeTable::parse(file).ok()?;
    let ops = table.get_ref().get("ops")?.get_ref().as_table()?;
    let token = ops.get("token")?;
    let (secret, location) = (token.get_ref().as_str()?, token.span());
    let other = format!("\"{}\"", "k".repeat(secret.len()));
    (!file.get(location.clone())?.contains('\n')).then(|| {
        format!(
            "{}{other}{}",
            &file[..location.start],
            &file[location.end..]
        )
    })
}
