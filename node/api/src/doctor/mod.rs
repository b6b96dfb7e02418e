//! What the nodes of a cluster know of it, and what is wrong there. `castor doctor` and the console say the same.
//!
//! [`picture`] has what nodes tell; [`nodes`], [`hosts`] and [`upstreams`] judge it. It has no secrets, and no personal data
//! except conflicting user names.

mod accounts;
mod duo;
mod finding;
mod hosts;
mod nodes;
mod picture;
mod reach;
mod upstreams;
mod voters;

pub use finding::{Finding, Outcome, finding, only};
pub use hosts::ending;
pub use nodes::installed;
pub use picture::{
    About, Arrived, Certificates, Difference, Lacking, NodeUpstreams, Picture, ProxyChoice, Said,
    Settings, SignIns, UnfitDefinition, Upstreams, What,
};

/// Judges everything that the asked node knows of the cluster, with the subject of each check. `now` is in seconds since the
/// Unix epoch.
pub fn examine(picture: &Picture, now: i64) -> Vec<(&'static str, Outcome)> {
    let mut checks = vec![
        // First, because an isolated node takes all others for dead.
        ("seeds and majority", reach::examine(&picture.status)),
        ("nodes", nodes::states(picture)),
        ("links", nodes::links(picture)),
        ("size of datagrams", nodes::datagrams(picture)),
        ("clocks", nodes::clocks(&picture.status)),
        ("key rings", nodes::keys(picture)),
        ("join token", nodes::check_tokens(&picture.status)),
        ("releases", nodes::versions(picture)),
        ("definitions, settings and users", nodes::alike(picture)),
        ("stored definitions and settings", nodes::documents(picture)),
        ("one-time codes", voters::check_quorum(picture)),
        ("voter list", voters::check_target(picture)),
        ("Duo", duo::state(picture)),
        ("OpenID Connect", nodes::provider(picture)),
        (
            "API clients without MFA",
            hosts::programs(&picture.settings),
        ),
        ("certificates", hosts::certificates(picture, now)),
        ("files", hosts::files(picture)),
        ("receive buffers", hosts::buffers(picture)),
        ("open files", hosts::limits(picture)),
        ("space for logs", hosts::space(picture)),
        ("containers", hosts::containers(picture)),
        ("time-outs", hosts::times(&picture.settings)),
    ];
    checks.extend(accounts::examine(picture).map(|outcome| ("accounts after login", outcome)));
    checks.extend(accounts::examine_names(picture).map(|outcome| ("user names", outcome)));
    checks.extend(accounts::examine_subjects(picture).map(|outcome| ("reuse of sub", outcome)));
    checks.extend(upstreams::examine_proxy(picture).map(|outcome| ("outbound proxy", outcome)));
    checks.extend(upstreams::examine(picture, now).map(|outcome| ("other providers", outcome)));
    checks
}
