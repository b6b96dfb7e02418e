//! Generates the table of public paths in `docs/reference/proxies.md` from the router of a node.
//!
//! Operators block every path that the table lacks. A new route therefore fails this test until it has a row in
//! [`GROUPS`] and the page is current. `CASTOR_BLESS=1` writes the page.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use axum::Router;

use crate::util::TestCluster;
use crate::util::route_paths;

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/proxies.md");
const TABLE_HEADER: &str = "| paths | used by | open to |\n|---|---|---|\n";

/// A row of the table.
struct PathGroup {
    /// Exact paths, or prefixes followed by `*`. A path belongs to the first group that matches.
    patterns: &'static [&'static str],
    used_by: &'static str,
    open_to: &'static str,
}

const GROUPS: [PathGroup; 14] = [
    PathGroup {
        patterns: &[
            "/cas",
            "/cas/",
            "/cas/login",
            "/cas/logout",
            "/cas/account*",
            "/cas/assets/*",
        ],
        used_by: "browsers",
        open_to: "all users",
    },
    PathGroup {
        patterns: &["/cas/login/*", "/cas/clientredirect", "/cas/sp/*"],
        used_by: "browsers and [external IdPs](../operating/upstream.md)",
        open_to: "all users, and the IdPs",
    },
    PathGroup {
        patterns: &["/cas/password/*", "/.well-known/change-password"],
        used_by: "browsers, for a [password change or reset](../operating/password-reset.md)",
        open_to: "all users",
    },
    PathGroup {
        patterns: &["/cas/duo"],
        used_by: "browsers that return from [Duo](../operating/factors.md#duo)",
        open_to: "all users",
    },
    PathGroup {
        patterns: &[
            "/cas/validate",
            "/cas/serviceValidate",
            "/cas/samlValidate",
            "/cas/proxy*",
            "/cas/p3/*",
        ],
        used_by: "CAS services",
        open_to: "their servers",
    },
    PathGroup {
        patterns: &["/cas/idp/*"],
        used_by: "browsers, [SAML services](../operating/saml.md) and ECP clients",
        open_to: "all users, the services and their federations",
    },
    PathGroup {
        patterns: &["/idp/*"],
        used_by: "the same, for services that knew a [Shibboleth IdP](../operating/shibboleth.md)",
        open_to: "the same",
    },
    PathGroup {
        patterns: &["/cas/oidc/*"],
        used_by: "browsers, [OIDC clients](../operating/openid-connect.md) and devices",
        open_to: "all users, and the clients' servers",
    },
    PathGroup {
        patterns: &["/cas/oauth2.0/*"],
        used_by: "the same, for OAuth 2 and the device grant",
        open_to: "the same",
    },
    PathGroup {
        patterns: &["/cas/v1/*"],
        used_by: "API clients of the REST protocol; off unless `http.rest` is set",
        open_to: "their hosts only: passwords can be tried here",
    },
    PathGroup {
        patterns: &["/cas/console*"],
        used_by: "operators and the help desk, in the [console](../operating/console.md)",
        open_to: "the networks in `console.allow`",
    },
    PathGroup {
        patterns: &["/cas/doctor"],
        used_by: "[`castor doctor`](doctor.md), to check the reverse proxy",
        open_to: "the nodes",
    },
    PathGroup {
        patterns: &["/cas/actuator/health/*"],
        used_by: "health checks of the reverse proxy",
        open_to: "nobody: the proxy asks the nodes directly",
    },
    PathGroup {
        patterns: &["/cas/status"],
        used_by: "health checks that were set up for Apereo CAS 5",
        open_to: "the same",
    },
];

/// Trees of pages that are opened or blocked as a whole.
const TREES: [&str; 2] = ["/cas/account/", "/cas/console/"];

impl PathGroup {
    fn matches(&self, path: &str) -> bool {
        let mut patterns = self.patterns.iter();
        patterns.any(|pattern| match pattern.strip_suffix('*') {
            Some(start) => path.starts_with(start),
            None => path == *pattern,
        })
    }
}

fn list_paths(router: &Router) -> BTreeSet<String> {
    let paths = route_paths(router).into_iter().map(|path| {
        let tree = TREES.iter().find(|tree| path.starts_with(**tree));
        tree.map_or(path, |tree| format!("{tree}*"))
    });
    paths.collect()
}

fn render_table(mut paths: BTreeSet<String>) -> String {
    let mut table = TABLE_HEADER.to_owned();
    for group in &GROUPS {
        let matched = paths.extract_if(.., |path| group.matches(path));
        let matched: Vec<String> = matched.map(|path| format!("`{path}`")).collect();
        assert!(!matched.is_empty(), "no route matches {:?}", group.patterns);
        let (matched, used_by, open_to) = (matched.join(", "), group.used_by, group.open_to);
        writeln!(table, "| {matched} | {used_by} | {open_to} |").unwrap();
    }
    assert!(paths.is_empty(), "add a group for {paths:?}");
    table
}

#[tokio::test]
async fn manual_lists_every_public_path() {
    let cluster = TestCluster::single_node().await;
    let table = render_table(list_paths(&cluster.nodes[0].router));

    let page = std::fs::read_to_string(PAGE).unwrap();
    let (before, rest) = page.split_once(TABLE_HEADER).unwrap();
    let (_, after) = rest.split_once("\n\n").unwrap();
    let expected = format!("{before}{table}\n{after}");
    if std::env::var_os("CASTOR_BLESS").is_some() {
        std::fs::write(PAGE, &expected).unwrap();
    } else {
        assert!(
            page == expected,
            "the page is out of date; run with CASTOR_BLESS=1 to write:\n{table}"
        );
    }
}
