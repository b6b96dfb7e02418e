//! Checks that only account sources and decoders of stored data construct users. Rust's visibility
//! rules cannot express this across crates.

use crate::source::{Repository, SourceFile};

/// Each restricted item, with the paths under `node` that may use it in addition to `castor-user`.
const RESTRICTED: [(&str, &[&str]); 4] = [
    (
        "UserName::from_source",
        &[
            "authn/src/",
            "upstream/src/identity.rs",
            "upstream/src/rest.rs",
        ],
    ),
    (
        "UserName::from_stored",
        &[
            "commands/src/accounts/upstream.rs",
            "operators/src/admin/consents.rs",
            "operators/src/admin/ownership.rs",
            "src/app/deprovisioning.rs",
            "sso/src/factors/name_conflicts.rs",
            "sso/src/factors/ownership.rs",
        ],
    ),
    (
        "User::decode",
        &[
            "cluster/src/tickets/",
            "operators/src/admin/saml.rs",
            "services/src/testing.rs",
            "src/app/",
            "sso/src/sign_in/login/interrupt.rs",
        ],
    ),
    // For passwords.
    ("unicode_normalization", &["authn/src/unicode.rs"]),
];

pub(crate) fn check(repository: &Repository) -> Vec<String> {
    let files = repository
        .files(|file: &SourceFile| file.is_production() && !file.path.ends_with("tests.rs"));
    let mut findings = Vec::new();
    for (item, allowed) in RESTRICTED {
        let callers = files
            .iter()
            .filter(|file| file.production_text().contains(item));
        let paths: Vec<&str> = callers
            .filter_map(|file| file.path.strip_prefix("node/"))
            .collect();
        assert!(!paths.is_empty(), "no file uses {item}");
        for path in paths {
            if !path.starts_with("user/") && !allowed.iter().any(|prefix| path.starts_with(prefix))
            {
                findings.push(format!(
                    "node/{path}: uses {item}; take the user from an account source or a session"
                ));
            }
        }
    }
    findings
}
