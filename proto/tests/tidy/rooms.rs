//! Rooms of a crate: who imports whom, where a crate has more than one subject. Between crates, cargo and `layers` see to it.

use std::collections::BTreeSet;

use crate::source::{File, Hide, Repository, blank, line_of};

/// The floors of a crate, top first. A room may import rooms of lower floors, never its neighbours.
const FLOORS: [(&str, &[&[&str]]); 3] = [
    (
        "node/cluster/src/",
        &[
            &["testing"],
            &["snapshot", "keys", "voters"],
            &["tickets", "documents", "vote_recovery", "leave", "handover"],
            &["questions"],
        ],
    ),
    (
        "node/sso/src/",
        &[&["sign_in"], &["slo", "factors", "consents"], &["mail"]],
    ),
    (
        "node/operators/src/",
        &[&["actuator", "account", "console"], &["site"], &["admin"]],
    ),
];

pub(crate) fn check(repository: &Repository) -> Vec<String> {
    let files = repository
        .files(|f| f.path.starts_with("node/") && f.path.ends_with(".rs") && f.is_production());
    let mut findings = BTreeSet::new();
    for file in files {
        findings.extend(imports_of(file));
    }
    findings.into_iter().collect()
}

/// The first folder below the sources of a crate, or the name of a file there.
fn room_of(inside: &str) -> &str {
    let first = inside.split('/').next();
    first.unwrap_or(inside).trim_end_matches(".rs")
}

fn imports_of(file: &File) -> Vec<String> {
    let place = FLOORS
        .iter()
        .find_map(|(folder, floors)| Some((file.path.strip_prefix(folder)?, floors)));
    let Some((inside, floors)) = place else {
        return Vec::new();
    };
    let room = room_of(inside);
    if room == "lib" {
        return Vec::new();
    }
    let floor_of = |room: &str| floors.iter().position(|rooms| rooms.contains(&room));
    let Some(floor) = floor_of(room) else {
        return vec![format!(
            "{}: room {room} has no floor in proto/tests/tidy/rooms.rs",
            file.path
        )];
    };
    let code = blank(file.production_text(), Hide::CommentsAndStrings);
    let mut findings = Vec::new();
    for (offset, import) in imports(&code) {
        let target = import.split("::").next().unwrap_or_default();
        // Names that are no room are items of lib.rs.
        if target != room
            && let Some(other) = floor_of(target)
            && other <= floor
        {
            let line = line_of(&code, offset);
            findings.push(format!(
                "{}:{line}: {room} may not import {import}",
                file.path
            ));
        }
    }
    findings
}

/// What follows each `crate::`, groups taken apart.
fn imports(code: &str) -> Vec<(usize, String)> {
    let mut found = Vec::new();
    for (offset, matched) in code.match_indices("crate::") {
        let rest = code[offset + matched.len()..].trim_start();
        for path in heads(rest) {
            found.push((offset, path));
        }
    }
    found
}

/// The one or more paths that begin here, plain ones cut to two segments.
pub(crate) fn heads(rest: &str) -> Vec<String> {
    let Some(group) = rest.strip_prefix('{') else {
        let end = rest.find(|c: char| !c.is_ascii_alphanumeric() && !matches!(c, '_' | ':'));
        let path = rest[..end.unwrap_or(rest.len())].trim_end_matches(':');
        let segments: Vec<&str> = path.split("::").collect();
        let opens = rest[path.len()..].trim_start_matches(':').starts_with('{');
        if segments.len() == 1 && opens {
            let inner = rest[path.len()..].trim_start_matches(':');
            return heads(inner)
                .into_iter()
                .map(|tail| format!("{path}::{tail}"))
                .collect();
        }
        return vec![segments[..segments.len().min(2)].join("::")];
    };
    let mut depth = 0;
    let mut start = 0;
    let mut found = Vec::new();
    for (at, byte) in group.bytes().enumerate() {
        match byte {
            b'{' => depth += 1,
            b'}' if depth > 0 => depth -= 1,
            b',' | b'}' if depth == 0 => {
                let item = group[start..at].trim();
                if !item.is_empty() {
                    found.extend(heads(item));
                }
                start = at + 1;
                if byte == b'}' {
                    break;
                }
            }
            _ => {}
        }
    }
    found
}

#[test]
fn imports_are_taken_apart() {
    let code = "use crate::{cas::login::X, ops::{audit::Event, health}};\ncrate::web::y();\n\
                use crate::ops::{metrics, logging::L};";
    let paths: Vec<String> = imports(code).into_iter().map(|(_, p)| p).collect();
    let expected = [
        "cas::login",
        "ops::audit::Event",
        "ops::health",
        "web::y",
        "ops::metrics",
    ];
    assert_eq!(paths[..5], expected);
    assert_eq!(paths[5], "ops::logging::L");
}

#[test]
fn neighbours_do_not_import_each_other() {
    let text =
        "//! x\nuse crate::factors::Record;\nuse crate::mail::What;\nuse castor_ops::audit;\n";
    let file = File {
        path: "node/sso/src/slo/mod.rs".to_owned(),
        text: text.to_owned(),
    };
    let findings = imports_of(&file);
    assert_eq!(findings.len(), 1, "{findings:?}");
    assert!(findings[0].contains("slo may not import factors"));
}
